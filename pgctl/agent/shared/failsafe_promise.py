"""This member's promise to a leader that cannot reach the DCS. It is kept in memory and in a file that outlives the agent.

Invariant: while a promise stands, the agent does not create or take over the leader key.

`pgctl.ha.failover.failsafe` says what depends on this. The REST server makes promises and the loop takes the key; one lock
keeps them apart. An attempt to take the key begins (`begin_attempt`) before the request is sent, and ends (`end_attempt`)
when the shared lease has the result. No promise is made during an attempt or while the leader lock is held. None is made
while the fence is armed either, because the server may then accept writes under a previous agent's lease. No attempt begins
while a promise stands.

A promise is written to the file before it is made, so an agent that is killed and restarted finds it. There is no fsync,
because a file's pages outlive a process. They do not outlive a reboot. So a missing record, or one from another boot, means
that a promise may have been made until a moment ago.

The record is one pwrite of fixed size into an allocated block, so a full disk does not stop it.
"""

import os
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from pgctl.agent.shared import disk_record
from pgctl.agent.shared.disk_record import SECOND, boot_id, sealed
from pgctl.agent.shared.lease import SharedLease
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.primitives import file_versions
from pgctl.primitives.errors import explained
from pgctl.primitives.units import Instant, show_duration

FILE, SIZE = "promise", 512
_MAGIC = b"pgpromi1"
_RECORD = struct.Struct("<8s16sq64s")


class PromiseFile:
    """Keeps one promise in the run directory across restarts of the agent. Both methods raise OSError."""

    def __init__(self, run_dir: str) -> None:
        self._path = f"{run_dir}/{FILE}"
        self._boot = boot_id()

    def load(self) -> Promise | None:
        """The promise of a previous agent since this boot, long expired if it made none. None if that is unknown.

        Raises ServerError if a later release wrote it.
        """
        with open(self._path, "a+b") as file:
            os.posix_fallocate(file.fileno(), 0, SIZE)
            file_versions.check_record(self._path, os.pread(file.fileno(), SIZE, 0), _MAGIC)
            record = disk_record.read(file.fileno(), _RECORD.size)
        if not record.startswith(_MAGIC + self._boot):
            return None
        _, _, until, name = _RECORD.unpack(record)
        return Promise(Instant(until / SECOND), Ping(name.rstrip(b"\0").decode(errors="replace"), "", ""))

    def save(self, promise: Promise) -> None:
        name = (promise.ping.name if promise.ping else "").encode()[:64]
        record = sealed(_RECORD.pack(_MAGIC, self._boot, int(promise.until * SECOND), name))
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(file, record, 0)
        finally:
            os.close(file)


class SharedPromise:
    """Any thread may read it. The REST server accepts promises; the loop begins and ends attempts."""

    def __init__(self, lease: SharedLease, record: PromiseFile, armed: Callable[[], bool]) -> None:
        """`armed` tells whether the fence guards a server that may accept writes, also under a previous agent's lease."""
        self._lease = lease
        self._armed = armed
        self._record = record
        self._lock = threading.Lock()
        self._promise: Promise | None = None
        self._attempting = False

    def load(self, now: Instant) -> None:
        """Takes over the previous agent's promise when this one starts. Raises ServerError."""
        with explained(
            "could not prepare the file of promises in the run directory",
            hint="The run directory must be writable and have disk space for one block.",
        ):
            recorded = self._record.load()
            # The file names only the last leader that has asked.
            self._promise = replace(recorded, to_others_until=recorded.until) if recorded else Promise(now)
            if recorded is None:
                self._record.save(Promise(Instant(0), Ping("", "", "")))

    def read(self) -> Promise | None:
        return self._promise

    def accept(self, ping: Ping, until: Instant, now: Callable[[], Instant]) -> str | None:
        """Makes a promise, and never shortens one that stands. Returns why it cannot, else None."""
        with self._lock:
            if self._attempting or self._lease.read().left(now()) > 0 or self._armed():
                return "this member is the leader, or is about to be, or its server may still accept writes"
            before = self._promise
            longest = max(until, before.until) if before is not None and before.ping is not None else until
            promise = Promise(longest, ping, _bound_to_others_until(before, ping, until - now()))
            try:
                self._record.save(promise)
            except OSError as error:
                return f"the promise could not be kept: {error.strerror}"
            self._promise = promise
            return None

    def release(self, promise: Promise, now: Instant) -> bool:
        """Ends what was promised to that promise's leader. Returns False if it is not the latest promise any more."""
        with self._lock:
            if self._promise is not promise:
                return False
            self._promise = replace(promise, until=max(now, promise.to_others_until), released=True)
            with suppress(OSError):  # the longer promise in the file would only make a new agent wait
                self._record.save(self._promise)
            return True

    def begin_attempt(self, now: Instant) -> str | None:
        """Call before requesting the leader key, and `end_attempt` after. Returns why that is forbidden, else None."""
        with self._lock:
            promise = self._promise
            if promise is not None and promise.ping is not None and now < promise.until:
                return f"promised to {promise.ping.name} for {show_duration(promise.until - now)} more"
            self._attempting = True
            return None

    def end_attempt(self) -> None:
        """Call when the shared lease has the DCS's answer, or when no answer came."""
        with self._lock:
            self._attempting = False


def _bound_to_others_until(before: Promise | None, ping: Ping, ttl: float) -> Instant:
    """Returns until when earlier promises may bind this member to another leader than the sender of the ping."""
    if before is None:
        return Instant(0)
    if before.ping is None:
        return Instant(before.until + ttl)
    return before.to_others_until if before.ping.name == ping.name else before.until
