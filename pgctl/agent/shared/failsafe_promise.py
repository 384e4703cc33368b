"""Keeps this member's failsafe promise, in memory and in a file that outlives the agent.

In failsafe mode, a leader that cannot reach the DCS sends a *ping* to every member. Each answers with the *promise* not to
acquire the leader lock for some time, and on these promises the leader keeps its server the primary.

Invariant: while a promise stands, the agent does not create or take over the leader key.

`pgctl.ha.lease.failsafe` says what depends on this. The REST server makes promises and the loop takes the key; one lock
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
from pgctl.agent.shared.disk_record import SECOND, boot_id, with_checksum
from pgctl.agent.shared.lease import SharedLease
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.primitives import file_versions
from pgctl.primitives.errors import explained
from pgctl.primitives.units import Instant, show_duration

FILE = "promise"
SIZE = 512
_MAGIC = b"pgpromi1"
_RECORD = struct.Struct("<8s16sq64s")
"""The fields are the magic, the boot ID, the end of the promise in nanoseconds, and the leader's name."""


class PromiseFile:
    """Keeps one promise in the run directory across restarts of the agent. Both methods raise OSError."""

    def __init__(self, run_dir: str) -> None:
        self._path = f"{run_dir}/{FILE}"
        self._boot = boot_id()

    def load(self) -> Promise | None:
        """Returns the promise of a previous agent since this boot, or None if that is unknown.

        If no agent has made a promise since the boot, the result is the forgotten one that the first of them found.

        Raises ServerError if a later release wrote it.
        """
        with open(self._path, "a+b") as file:
            os.posix_fallocate(file.fileno(), 0, SIZE)
            file_versions.check_record(self._path, os.pread(file.fileno(), SIZE, 0), _MAGIC)
            record = disk_record.read(file.fileno(), _RECORD.size)
        if not record.startswith(_MAGIC + self._boot):
            return None
        _magic, _boot_id, until_ns, padded_name = _RECORD.unpack(record)
        leader = padded_name.rstrip(b"\0").decode(errors="replace")
        # Earlier releases wrote neither a name nor a time after a boot.
        return Promise(
            Instant(until_ns / SECOND), None if until_ns and not leader else Ping(leader, conn_url="", api_url="")
        )

    def save(self, promise: Promise) -> None:
        name = (promise.ping.name if promise.ping else "").encode()[:64]
        record = with_checksum(_RECORD.pack(_MAGIC, self._boot, int(promise.until * SECOND), name))
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(file, record, 0)
        finally:
            os.close(file)


class SharedPromise:
    """Holds the promise for all threads. The REST server makes promises, and the loop begins and ends attempts."""

    def __init__(self, lease: SharedLease, record: PromiseFile, armed: Callable[[], bool]) -> None:
        """`armed` tells whether the fence guards a server that may accept writes, also under a previous agent's lease."""
        self._lease = lease
        self._is_fence_armed = armed
        self._record = record
        self._lock = threading.Lock()
        self._promise: Promise | None = None
        """It is None until `load`. A promise without a `ping` stands for the unknown promises from before a reboot.

        Its `until` is not an end, but the latest time at which one of those can have been made.
        """
        self._is_attempting = False

    def load(self, now: Instant, *, is_outdated: bool = False) -> None:
        """Takes over the previous agent's promise when this one starts. Raises ServerError.

        If the file `is_outdated`, another program may have made promises since, which are as unknown as after a reboot.
        """
        with explained(
            "could not prepare the file of promises in the run directory",
            hint="The run directory must be writable and have disk space for one block.",
        ):
            recorded = self._record.load()
            if is_outdated and recorded is not None:
                recorded = Promise(max(now, recorded.until))
                self._record.save(recorded)
            # The file names only the last leader that has asked, so the promise may bind this member to others too.
            self._promise = replace(recorded, to_others_until=recorded.until) if recorded else Promise(now)
            if recorded is None:  # the next agent must wait only for what is then left of the TTL
                self._record.save(self._promise)

    def read(self) -> Promise | None:
        return self._promise

    def accept(self, ping: Ping, until: Instant, now: Callable[[], Instant]) -> str | None:
        """Promises the sender of `ping` not to acquire the leader lock before `until`. Returns why it cannot, or else None.

        A promise that stands is never shortened.
        """
        with self._lock:
            if self._is_attempting or self._lease.read().seconds_left(now()) > 0 or self._is_fence_armed():
                return "this member is the leader, or is about to be, or its server may still accept writes"
            previous = self._promise
            latest_end = until
            if previous is not None and previous.ping is not None:
                latest_end = max(until, previous.until)
            promise = Promise(latest_end, ping, to_others_until=_bound_to_others_until(previous, ping, until - now()))
            try:
                self._record.save(promise)
            except OSError as error:
                return f"the promise could not be kept: {error.strerror}"
            self._promise = promise
            return None

    def release(self, promise: Promise, now: Instant) -> bool:
        """Ends the promise early, because its leader has resigned. What was promised to other leaders still stands.

        Returns False, and changes nothing, if a newer promise has been made meanwhile.
        """
        with self._lock:
            if self._promise is not promise:
                return False
            self._promise = replace(promise, until=max(now, promise.to_others_until), released=True)
            with suppress(OSError):  # the longer promise in the file would only make a new agent wait
                self._record.save(self._promise)
            return True

    def begin_attempt(self, now: Instant) -> str | None:
        """Begins an attempt to acquire the leader lock, and returns None. If a promise forbids it, returns the reason."""
        with self._lock:
            promise = self._promise
            if promise is not None and promise.ping is not None and now < promise.until:
                return f"promised to {promise.ping.name} for {show_duration(promise.until - now)} more"
            self._is_attempting = True
            return None

    def end_attempt(self) -> None:
        """Allows promises again. The loop calls it once the shared lease has the DCS's answer, or when no answer came."""
        with self._lock:
            self._is_attempting = False


def _bound_to_others_until(previous: Promise | None, ping: Ping, ttl: float) -> Instant:
    """Returns until when earlier promises may bind this member to another leader than the sender of the ping."""
    if previous is None:
        return Instant(0)
    if previous.ping is None:  # a reboot has made the promises unknown, and any of them ends within one TTL
        return Instant(previous.until + ttl)
    return previous.to_others_until if previous.ping.name == ping.name else previous.until
