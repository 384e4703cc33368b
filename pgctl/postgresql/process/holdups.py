"""Finds and disconnects the clients that hold up a standby's replay, or a shutdown.

A promotion first replays all WAL. Replay waits for a session that it conflicts with, for max_standby_streaming_delay or
without end, and does not read its configuration meanwhile. PostgreSQL names the sessions only for a lock. In the other
conflicts every session that may be the cause counts.

The shutdown checkpoint begins when every walsender is ready for it. A logical one is ready once its consumer has confirmed
everything, a physical one once its socket accepts more. A consumer that is disconnected loses nothing: its slot stays at the
last change that it confirmed. A stopping server opens no session, so the walsenders are listed before.

After that checkpoint the postmaster waits until its archiver has tried every segment, and every standby has confirmed the
last record. All WAL is on disk by then, and what is not archived keeps its `.ready` mark, so ending them loses nothing.

The checkpoint also waits for every session to end. One that ignores SIGTERM can only be ended by a crash, which empties
unlogged tables. So transactions are ended before the stop, when it can still be called off.

Source: PostgreSQL 15, storage/ipc/standby.c; replication/walsender.c (WalSndWaitStopping, WalSndDone); postmaster/pgarch.c.
"""

import math
import os
import re
import signal
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

from pgctl.model.failover.holdups import CANDIDATE_WITHIN, CONFIRM_WITHIN, SESSIONS_END_WITHIN
from pgctl.model.server.server_state import ServerState
from pgctl.model.stored import sync
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, postmasters
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant, Seconds

_WHO = "concat_ws(', ', 'pid ' || a.pid, 'user ' || a.usename, 'application ' || nullif(a.application_name, ''))"
"""Names a client without its statement, which may hold secrets."""
_SESSIONS = f"""
SELECT a.pid, 'a query (' || {_WHO} || ')' AS who
FROM pg_stat_activity a, pg_stat_activity replay
WHERE replay.backend_type = 'startup' AND a.backend_type = 'client backend'
  AND a.pid <> pg_backend_pid() AND a.application_name <> 'pgctl heartbeat'
  AND CASE WHEN replay.wait_event_type = 'Lock' THEN a.pid IN (
               SELECT held.pid FROM pg_locks held JOIN pg_locks wanted USING (database, relation)
               WHERE held.granted AND wanted.pid = replay.pid AND NOT wanted.granted)
           WHEN replay.wait_event = 'RecoveryConflictSnapshot' THEN a.backend_xmin IS NOT NULL
           WHEN replay.wait_event = ANY(%s) THEN a.xact_start IS NOT NULL END
ORDER BY a.xact_start"""
_CONFLICTS = ["RecoveryConflictSnapshot", "RecoveryConflictTablespace", "BufferPin", "BufferCleanup"]
"""Wait events of the startup process in a recovery conflict, beside those of the type Lock."""
_AWAITS_WAL = ("RecoveryWalStream", "RecoveryRetrieveRetryInterval")
_RECEIVERS = f"""
SELECT a.pid, a.application_name, a.datid IS NOT NULL,
       CASE WHEN a.datid IS NULL THEN 'a standby' ELSE concat_ws(' of the slot ', 'the logical consumer', s.slot_name) END
       || ' (' || {_WHO} || ')'
FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) LEFT JOIN pg_replication_slots s ON s.active_pid = a.pid
WHERE a.datid IS NOT NULL OR r.sent_lsn - coalesce(r.write_lsn, '0/0') > 65536"""
"""Logical walsenders, and physical ones with enough WAL on its way to fill a socket."""
_TRANSACTIONS = f"""
SELECT a.pid, a.xact_start::text, 'a transaction (' || {_WHO} || ')' FROM pg_stat_activity a
WHERE a.backend_type = 'client backend' AND a.xact_start IS NOT NULL AND a.wait_event IS DISTINCT FROM 'SyncRep'
  AND a.pid <> pg_backend_pid() AND a.application_name <> 'pgctl heartbeat'
ORDER BY a.xact_start"""
"""Not a commit that waits for a standby: ending it would show its rows to others, although they are not replicated."""
_TERMINATE = f"SELECT pg_terminate_backend(pid) FROM ({_TRANSACTIONS}) t (pid, began) WHERE pid = %s AND began = %s"
_ANSWER_WITHIN, _POLL = 5.0, Seconds(0.02)
_BEFORE_CHECKPOINT = ("in production", "in archive recovery")
_AGAIN = 0.25
"""Seconds between two signals. A walsender with a full socket needs a second one, as it tries to send its last words."""
_LAST_SEGMENT, _ARCHIVE_WITHIN = 1.0, 3.0
"""Seconds after the shutdown checkpoint: the archiver begins no further segment, and its command is ended."""


def with_replay(state: ServerState, row: Mapping[str, Any], conn: Connection, deadline: Instant) -> ServerState:
    """The state with what its replay waits for; `row` is the probe's. Raises ServerError."""
    if row["replay_wait"] is None:
        return state
    kind, event = row["replay_wait"]
    if kind == "Lock" or event in _CONFLICTS:
        return replace(state, replay_blockers=tuple(who for _, who in conn.rows(_SESSIONS, [_CONFLICTS], deadline)))
    if event in _AWAITS_WAL:
        return replace(state, awaits_wal=True)
    return state if state.replay_paused else replace(state, delayed_by=float(row["apply_delay"]))


def end_replay_blockers(conn: Connection, deadline: Instant) -> tuple[str, ...]:
    """Ends the sessions that replay waits for now, and names them. Raises ServerError."""
    rows = conn.rows(f"SELECT who, pg_terminate_backend(pid) FROM ({_SESSIONS}) found", [_CONFLICTS], deadline)
    return tuple(who for who, ended in rows if ended)


class Ended(NamedTuple):
    """The transactions that were terminated, and those of them that are still there."""

    terminated: tuple[str, ...] = ()
    stuck: tuple[str, ...] = ()


def end_transactions(instance: Instance, conn: Connection, patience: float) -> Ended:
    """Waits for the transactions that are open now, and then terminates them. New ones continue. Raises ServerError."""

    def read() -> dict[tuple[int, str], str]:
        return {(pid, began): who for pid, began, who in conn.rows(_TRANSACTIONS, None, instance.after(_ANSWER_WITHIN))}

    def outlasting(watched: dict[tuple[int, str], str], seconds: float) -> dict[tuple[int, str], str]:
        until = instance.after(seconds)
        while watched and instance.clock.now() < until and not instance.cancelled():
            instance.clock.sleep(_POLL)
            watched = {key: who for key, who in read().items() if key in watched}
        return watched

    long = outlasting(read(), patience)
    if instance.cancelled():
        return Ended()
    for key in long:
        conn.rows(_TERMINATE, key, instance.after(_ANSWER_WITHIN))
    return Ended(tuple(long.values()), tuple(outlasting(long, SESSIONS_END_WITHIN).values()))


class Receiver(NamedTuple):
    """A client of a walsender, and the seconds for which it may hold up a shutdown."""

    who: str
    patience: float


def slow_receivers(conn: Connection, candidate: str, deadline: Instant, *, patient: bool = False) -> dict[int, Receiver]:
    """The walsenders that could hold up a shutdown, by pid. Raises ServerError.

    The standby `candidate` gets longer, and with `patient` as long as it takes.
    """
    longer = math.inf if patient else CANDIDATE_WITHIN
    return {
        pid: Receiver(who, longer if candidate and not logical and sync.is_shown_as(candidate, name) else CONFIRM_WITHIN)
        for pid, name, logical, who in conn.rows(_RECEIVERS, None, deadline)
    }


class ShutdownWatch:
    """Ends each of these walsenders if the shutdown checkpoint has not begun in its time, counted from the first call."""

    def __init__(self, instance: Instance, receivers: Mapping[int, Receiver]) -> None:
        self._instance = instance
        self._receivers = receivers
        self._begun: Instant | None = None
        self._due = Instant(0)

    def __call__(self) -> tuple[str, ...]:
        """Names those that it has signalled now. To be called again and again while the server stops."""
        instance = self._instance
        now = self._instance.clock.now()
        self._begun = self._begun or now
        late = {pid: each.who for pid, each in self._receivers.items() if now >= self._begun + each.patience}
        if not late or now < self._due:
            return ()
        self._due = instance.after(_AGAIN)
        postmaster = postmasters.find(instance)
        control = controldata.read_if_possible(instance)
        waits = control is not None and control.state in _BEFORE_CHECKPOINT
        left = postmasters.children(postmaster.pid) if postmaster is not None and waits else []
        self._receivers = {pid: each for pid, each in self._receivers.items() if pid in left}
        for pid in self._receivers.keys() & late:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return tuple(who for pid, who in late.items() if pid in left)


class LastWalWatch:
    """Ends a server that is to start again, once it has written its shutdown checkpoint and only passes WAL on.

    Its walsenders get `patience` seconds for that, counted from the first call, and at least CONFIRM_WITHIN.
    """

    def __init__(self, instance: Instance, patience: float) -> None:
        self._instance = instance
        self._patience = patience
        self._due = Instant(0)
        self._begun: Instant | None = None
        self._safe_at: Instant | None = None

    def __call__(self) -> tuple[str, ...]:
        """Names those that it has signalled now. To be called again and again while the server stops."""
        instance = self._instance
        now = self._instance.clock.now()
        self._begun = self._begun or now
        if now < self._due:
            return ()
        self._due = instance.after(_AGAIN)
        control = controldata.read_if_possible(instance)
        if control is None or not control.cleanly_stopped:
            return ()
        self._safe_at = self._safe_at or now
        postmaster = postmasters.find(instance)
        titles = postmasters.titles(postmaster) if now >= self._safe_at + _LAST_SEGMENT else {}
        archivers = [pid for pid, title in titles.items() if ": archiver" in title]
        for pid in archivers:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        ended = ["the archiver"] if archivers else []
        senders = [found[1] for title in titles.values() if (found := re.search(r": walsender (.*?\S+[)\]]|.*)", title))]
        archives = archivers and now < self._safe_at + _ARCHIVE_WITHIN
        sends = senders and now < self._begun + self._patience
        if (archivers or senders) and not archives and not sends:
            postmasters.send(postmaster, signal.SIGQUIT)  # which it passes on to the archiver's command
            ended += [f"a receiver of WAL ({who})" for who in senders]
        return tuple(ended)
