"""Finds and disconnects the clients that hold up a standby's replay, or a shutdown.

A promotion first replays all WAL. Replay waits for a session that it conflicts with, for max_standby_streaming_delay or
without end, and does not read its configuration meanwhile. PostgreSQL names the sessions only for a lock. In the other
conflicts every session that may be the cause counts.

The shutdown checkpoint begins when every walsender is ready for it. A logical one is ready once its consumer has confirmed
everything, a physical one once its socket accepts more. A consumer that is disconnected loses nothing: its slot stays at the
last change that it confirmed. A stopping server opens no session, so the walsenders are listed before.

After that checkpoint the postmaster waits until its archiver has tried every segment. Those that it has not archived keep
their `.ready` marks, so a server that starts again loses nothing if the archiver is ended.

Source: PostgreSQL 15, storage/ipc/standby.c; replication/walsender.c (WalSndWaitStopping, WalSndDone); postmaster/pgarch.c.
"""

import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from pgctl.model import sync
from pgctl.model.holdups import CONFIRM_WITHIN
from pgctl.model.server import ServerState
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata
from pgctl.postgresql.process import postmaster as postmasters
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant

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


def slow_receivers(conn: Connection, spared: str, deadline: Instant) -> dict[int, str]:
    """The walsenders that could hold up a shutdown, except that of the standby `spared`. Raises ServerError."""
    rows = conn.rows(_RECEIVERS, None, deadline)
    return {pid: who for pid, name, logical, who in rows if logical or not (spared and sync.is_shown_as(spared, name))}


class ShutdownWatch:
    """Ends these walsenders if the shutdown checkpoint has not begun CONFIRM_WITHIN after the first call."""

    def __init__(self, instance: Instance, receivers: Mapping[int, str]) -> None:
        self._instance, self._receivers = instance, receivers
        self._due: Instant | None = None

    def __call__(self) -> tuple[str, ...]:
        """Names those that it has signalled now. To be called again and again while the server stops."""
        instance = self._instance
        self._due = self._due or instance.after(CONFIRM_WITHIN)
        if not self._receivers or instance.clock.now() < self._due:
            return ()
        self._due = instance.after(_AGAIN)
        postmaster, control = postmasters.find(instance), controldata.read_if_possible(instance)
        waits = control is not None and control.state in _BEFORE_CHECKPOINT
        left = postmasters.children(postmaster.pid) if postmaster is not None and waits else []
        self._receivers = {pid: who for pid, who in self._receivers.items() if pid in left}
        for pid in self._receivers:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return tuple(self._receivers.values())


class ArchiverWatch:
    """Ends the archiver of a server that is to start again, once the server waits for nothing else."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._due = Instant(0)
        self._safe_at: Instant | None = None

    def __call__(self) -> tuple[str, ...]:
        """Names the archiver if it has signalled it now. To be called again and again while the server stops."""
        instance, now = self._instance, self._instance.clock.now()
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
        sending = any(": walsender" in title for title in titles.values())
        if archivers and not sending and now >= self._safe_at + _ARCHIVE_WITHIN:
            postmasters.send(postmaster, signal.SIGQUIT)  # which it passes on to the archiver's command
        return ("the archiver",) if archivers else ()
