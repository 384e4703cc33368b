"""Finds and disconnects the clients that hold up a standby's replay, or a shutdown.

There are four kinds of holdup, each with its own part of this module.

1. Sessions that block replay (`end_replay_blockers`). A promotion first replays all WAL. In a recovery conflict, replay
   waits for a session, for max_standby_streaming_delay or without end, and does not reload its configuration meanwhile.
   PostgreSQL shows which session that is only for a conflict on a lock. In the other conflicts, every session that may be
   the cause counts as a blocker.

2. Open transactions (`end_transactions`). The shutdown checkpoint waits for every session to end. A session that ignores
   SIGTERM can only be ended by a crash, which empties unlogged tables. So transactions are ended before the stop, when the
   stop can still be called off.

3. Walsenders before the shutdown checkpoint (`ShutdownWatch`). That checkpoint begins when every walsender is ready for it.
   A logical walsender is ready once its consumer has confirmed everything, a physical one once its socket accepts more. A
   consumer that is disconnected loses nothing: its slot stays at the last change that it confirmed. A stopping server opens
   no session, so `slow_receivers` lists the walsenders before the stop. A standby that has stalled by then is
   disconnected while clients still write (`end_stalled_standbys`). It would not have confirmed the last WAL either.

4. The archiver and the walsenders after the shutdown checkpoint (`LastWalWatch`). The postmaster waits until its archiver
   has tried every segment, and every standby has confirmed the last record. All WAL is on disk by then, and a segment that
   is not archived keeps its `.ready` file, so ending these processes loses nothing.

Source: PostgreSQL 15, storage/ipc/standby.c; replication/walsender.c (WalSndWaitStopping, WalSndDone); postmaster/pgarch.c.
"""

import math
import os
import re
import signal
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

from pgctl.model.failover.holdups import CANDIDATE_WITHIN, CONFIRM_WITHIN, SESSIONS_END_WITHIN, SlotPatience, briefly
from pgctl.model.server.server_state import Postmaster, ServerState
from pgctl.model.stored import sync
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, os_processes, postmasters
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant, Seconds

_CLIENT_DESCRIPTION = (
    "concat_ws(', ', 'pid ' || a.pid, 'user ' || a.usename, 'application ' || nullif(a.application_name, ''))"
)
"""Names a client without its statement, which may hold secrets."""
_REPLAY_BLOCKERS = f"""
SELECT a.pid, 'a query (' || {_CLIENT_DESCRIPTION} || ')' AS who
FROM pg_stat_activity a, pg_stat_activity replay
WHERE replay.backend_type = 'startup' AND a.backend_type = 'client backend'
  AND a.pid <> pg_backend_pid() AND a.application_name NOT IN ('pgctl heartbeat', 'pgctl promotion')
  AND CASE WHEN replay.wait_event_type = 'Lock' THEN a.pid IN (
               SELECT held.pid FROM pg_locks held JOIN pg_locks wanted USING (database, relation)
               WHERE held.granted AND wanted.pid = replay.pid AND NOT wanted.granted)
           WHEN replay.wait_event = 'RecoveryConflictSnapshot' THEN a.backend_xmin IS NOT NULL
           WHEN replay.wait_event = ANY(%s) THEN a.xact_start IS NOT NULL END
ORDER BY a.xact_start"""
"""This lists the sessions that the startup process may be waiting for. Its parameter is `_CONFLICT_EVENTS`.

In a conflict on a lock they are the lock's holders, in one on a snapshot all sessions with a snapshot, and in any other all
sessions in a transaction. The agent's own sessions are left out.
"""
_CONFLICT_EVENTS = ["RecoveryConflictSnapshot", "RecoveryConflictTablespace", "BufferPin", "BufferCleanup"]
"""Wait events of the startup process in a recovery conflict, beside those of the type Lock."""
_AWAITING_WAL_EVENTS = ("RecoveryWalStream", "RecoveryRetrieveRetryInterval")
"""Wait events of a startup process that has replayed all the WAL that it has."""
_SLOW_WALSENDERS = f"""
SELECT a.pid, a.application_name, a.datid IS NOT NULL, coalesce(s.slot_name, ''),
       CASE WHEN a.datid IS NULL THEN 'a standby' ELSE concat_ws(' of the slot ', 'the logical consumer', s.slot_name) END
       || ' (' || {_CLIENT_DESCRIPTION} || ')'
FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) LEFT JOIN pg_replication_slots s ON s.active_pid = a.pid
WHERE a.datid IS NOT NULL OR r.sent_lsn - coalesce(r.write_lsn, '0/0') > 65536"""
"""This lists the logical walsenders, and the physical ones with enough WAL on its way (64 kB) to fill a socket.

Only a logical walsender is connected to a database, and so has a `datid`.
"""
_UNCONFIRMED_STANDBYS = f"""
SELECT a.pid, r.write_lsn::text, a.application_name, 'a standby (' || {_CLIENT_DESCRIPTION} || ')'
FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)
WHERE a.datid IS NULL AND r.replay_lsn IS NOT NULL AND r.write_lsn < pg_current_wal_flush_lsn()"""
"""This lists the standbys that have WAL to confirm. pg_receivewal, which seldom reports, has no `replay_lsn`."""
_TERMINATE_WALSENDER = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE pid = %s"
_OPEN_TRANSACTIONS = f"""
SELECT a.pid, a.xact_start::text, 'a transaction (' || {_CLIENT_DESCRIPTION} || ')' FROM pg_stat_activity a
WHERE a.backend_type = 'client backend' AND a.xact_start IS NOT NULL AND a.wait_event IS DISTINCT FROM 'SyncRep'
  AND a.pid <> pg_backend_pid() AND a.application_name <> 'pgctl heartbeat'
ORDER BY a.xact_start"""
"""A commit that waits for a standby is left out: ending it would show its rows to others before they are replicated."""
_TERMINATE = f"SELECT pg_terminate_backend(pid) FROM ({_OPEN_TRANSACTIONS}) t (pid, began) WHERE pid = %s AND began = %s"
"""This ends a session only if it is still in the same transaction."""
_QUERY_TIMEOUT_S = 5.0
_POLL_INTERVAL = Seconds(0.02)
_STATES_BEFORE_CHECKPOINT = ("in production", "in archive recovery")
"""pg_control shows one of these states until the shutdown checkpoint begins."""
_SIGNAL_INTERVAL_S = 0.25
"""A walsender with a full socket needs a second signal, because it hangs again when it sends its FATAL message."""
_STOP_ARCHIVER_AFTER_S = 1.0
"""So long after the shutdown checkpoint, the archiver is told to begin no further segment."""
_END_ARCHIVE_COMMAND_AFTER_S = 3.0
"""So long after the shutdown checkpoint, an archive_command that still runs is ended."""
_WALSENDER_TITLE = re.compile(r": walsender (.*?\S+[)\]]|.*)")
"""This takes the user and the client's address from `postgres: walsender replicator 10.0.0.2(41234) streaming 0/3000060`."""


def with_replay_wait(state: ServerState, row: Mapping[str, Any], conn: Connection, deadline: Instant) -> ServerState:
    """Returns the state, completed with what replay waits for: sessions, more WAL, or recovery_min_apply_delay.

    `row` is the result of `queries.read_state`. Raises ServerError.
    """
    if row["replay_wait"] is None:  # there is no startup process, as on a primary
        return state
    wait_event_type, wait_event = row["replay_wait"]
    if wait_event_type == "Lock" or wait_event in _CONFLICT_EVENTS:
        return replace(
            state, replay_blockers=tuple(client for _, client in conn.rows(_REPLAY_BLOCKERS, [_CONFLICT_EVENTS], deadline))
        )
    if wait_event in _AWAITING_WAL_EVENTS:
        return replace(state, awaits_wal=True)
    # Replay lacks no WAL and has no conflict. Unless it is paused, only recovery_min_apply_delay can hold it back.
    return state if state.replay_paused else replace(state, delayed_by=float(row["apply_delay"]))


def end_replay_blockers(conn: Connection, deadline: Instant) -> tuple[str, ...]:
    """Ends the sessions that replay waits for now, and names them. Raises ServerError."""
    rows = conn.rows(f"SELECT who, pg_terminate_backend(pid) FROM ({_REPLAY_BLOCKERS}) found", [_CONFLICT_EVENTS], deadline)
    return tuple(client for client, was_terminated in rows if was_terminated)


class EndedTransactions(NamedTuple):
    """This describes the transactions that were `terminated`, and those of them that are `stuck`: they did not end."""

    terminated: tuple[str, ...] = ()
    stuck: tuple[str, ...] = ()


def end_transactions(instance: Instance, conn: Connection, patience: float) -> EndedTransactions:
    """Waits up to `patience` seconds for the transactions that are open now, and then terminates them.

    Transactions that begin meanwhile continue. Raises ServerError.
    """
    overdue = _wait_for_transactions(instance, conn, _read_transactions(instance, conn), patience)
    if instance.cancelled():
        return EndedTransactions()
    for pid_and_start in overdue:
        conn.rows(_TERMINATE, pid_and_start, instance.after(_QUERY_TIMEOUT_S))
    stuck = _wait_for_transactions(instance, conn, overdue, SESSIONS_END_WITHIN)
    return EndedTransactions(terminated=tuple(overdue.values()), stuck=tuple(stuck.values()))


_Transactions = dict[tuple[int, str], str]
"""This maps the pid and the start time of each transaction to its description."""


def _read_transactions(instance: Instance, conn: Connection) -> _Transactions:
    rows = conn.rows(_OPEN_TRANSACTIONS, None, instance.after(_QUERY_TIMEOUT_S))
    return {(pid, began): description for pid, began, description in rows}


def _wait_for_transactions(instance: Instance, conn: Connection, watched: _Transactions, seconds: float) -> _Transactions:
    """Waits up to `seconds` for these transactions to end, and returns those that are still open."""
    until = instance.after(seconds)
    while watched and instance.clock.now() < until and not instance.cancelled():
        instance.clock.sleep(_POLL_INTERVAL)
        watched = {key: description for key, description in _read_transactions(instance, conn).items() if key in watched}
    return watched


def end_stalled_standbys(
    instance: Instance, conn: Connection, candidate: str, among: Collection[str] | None
) -> tuple[str, ...]:
    """Disconnects the standbys that lack WAL and confirm none within CONFIRM_WITHIN, except `candidate`, and names them.

    If `among` is given, only the standbys with these names are disconnected. A walsender that outlasts its signals is left
    to `ShutdownWatch`. Raises ServerError, also on a server in recovery.
    """

    def is_dispensable(application_name: str) -> bool:
        is_listed = among is None or any(sync.is_shown_as(name, application_name) for name in among)
        return is_listed and not sync.is_shown_as(candidate, application_name)

    def read_unconfirmed() -> set[tuple[int, str, str]]:
        rows = conn.rows(_UNCONFIRMED_STANDBYS, None, instance.after(_QUERY_TIMEOUT_S))
        return {(pid, lsn, client) for pid, lsn, name, client in rows if is_dispensable(name)}

    def await_progress(standbys: set[tuple[int, str, str]], seconds: float) -> set[tuple[int, str, str]]:
        """Returns those that are still connected at the same position after that time."""
        until = instance.after(seconds)
        while standbys and instance.clock.now() < until:
            instance.clock.sleep(_POLL_INTERVAL)
            standbys = standbys & read_unconfirmed()
        return standbys

    stalled = await_progress(read_unconfirmed(), CONFIRM_WITHIN)
    if instance.cancelled():
        return ()
    connected = stalled
    for _ in range(2):  # see _SIGNAL_INTERVAL_S
        for pid, _lsn, _client in connected:
            conn.rows(_TERMINATE_WALSENDER, [pid], instance.after(_QUERY_TIMEOUT_S))
        connected = await_progress(connected, _SIGNAL_INTERVAL_S)
    return tuple(client for _pid, _lsn, client in sorted(stalled))


class Receiver(NamedTuple):
    """The client of a walsender. It is allowed to hold up a shutdown for `patience` seconds."""

    description: str
    patience: float


def slow_receivers(
    conn: Connection,
    candidate: str,
    deadline: Instant,
    *,
    patient: bool = False,
    slot_patience: SlotPatience = briefly,
) -> dict[int, Receiver]:
    """Returns the clients of the walsenders that could hold up a shutdown, by the walsender's pid. Raises ServerError.

    The standby `candidate`, which is to be promoted, may take longer than the others. With `patient` it has no limit.
    `slot_patience` gives the time of the logical consumers.
    """
    candidate_patience = math.inf if patient else CANDIDATE_WITHIN
    receivers = {}
    for pid, application_name, is_logical, slot, description in conn.rows(_SLOW_WALSENDERS, None, deadline):
        is_candidate = bool(candidate) and sync.is_shown_as(candidate, application_name)
        standby_patience = candidate_patience if is_candidate else CONFIRM_WITHIN
        receivers[pid] = Receiver(description, slot_patience(slot) if is_logical else standby_patience)
    return receivers


class ShutdownWatch:
    """This terminates the walsenders that keep the shutdown checkpoint from beginning.

    Each is given its receiver's `patience`, counted from the first call.
    """

    def __init__(self, instance: Instance, receivers: Mapping[int, Receiver]) -> None:
        self._instance = instance
        self._receivers = receivers
        self._first_call_at: Instant | None = None
        self._next_check_at = Instant(0)

    def __call__(self) -> tuple[str, ...]:
        """Signals the overdue walsenders, and returns their descriptions. Call it repeatedly while the server stops."""
        instance = self._instance
        now = self._instance.clock.now()
        self._first_call_at = self._first_call_at or now
        overdue = {
            pid: receiver.description
            for pid, receiver in self._receivers.items()
            if now >= self._first_call_at + receiver.patience
        }
        if not overdue or now < self._next_check_at:
            return ()
        self._next_check_at = instance.after(_SIGNAL_INTERVAL_S)
        postmaster = postmasters.find(instance)
        control = controldata.read_if_possible(instance)
        checkpoint_waits = control is not None and control.state in _STATES_BEFORE_CHECKPOINT
        blocking_pids = {*os_processes.children(postmaster.pid)} if postmaster is not None and checkpoint_waits else set()
        # A walsender is forgotten once it has ended, or once the checkpoint no longer waits.
        self._receivers = {pid: receiver for pid, receiver in self._receivers.items() if pid in blocking_pids}
        for pid in self._receivers.keys() & overdue:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return tuple(description for pid, description in overdue.items() if pid in blocking_pids)


class LastWalWatch:
    """This shortens the stop of a server that is to start again, after it has written its shutdown checkpoint.

    Only the archiver and the walsenders still work then, to pass on the last WAL. The walsenders get `patience` seconds for
    that, counted from the first call.

    There are two steps. First SIGTERM tells the archiver to begin no further segment. Once neither the archiver nor the
    walsenders have time left, an immediate stop (SIGQUIT) ends whichever of them remain. Both steps come `grace`
    seconds later. If there is a grace, its time starts over with each file that the archiver completes.
    """

    def __init__(self, instance: Instance, patience: float, grace: float = 0.0) -> None:
        self._instance = instance
        self._patience = patience
        self._grace = grace
        self._next_check_at = Instant(0)
        self._first_call_at: Instant | None = None
        self._counts_from: Instant | None = None
        self._waiting_files = 0

    def __call__(self) -> tuple[str, ...]:
        """Ends the overdue archiver and walsenders, and returns their descriptions.

        Call it repeatedly while the server stops.
        """
        instance = self._instance
        now = self._instance.clock.now()
        self._first_call_at = self._first_call_at or now
        if now < self._next_check_at:
            return ()
        self._next_check_at = instance.after(_SIGNAL_INTERVAL_S)
        control = controldata.read_if_possible(instance)
        if control is None or not control.cleanly_stopped:
            return ()
        waiting_files = len(list(instance.wal_dir.glob("archive_status/*.ready"))) if self._grace else 0
        if self._counts_from is None or waiting_files < self._waiting_files:
            self._counts_from = now
        self._waiting_files = waiting_files
        postmaster = postmasters.find(instance)
        # Right after the checkpoint no process is looked at, so that all may finish by themselves.
        if now < self._counts_from + self._grace + _STOP_ARCHIVER_AFTER_S:
            return ()
        return _end_archiver_and_walsenders(
            postmaster,
            is_archiver_overdue=now >= self._counts_from + self._grace + _END_ARCHIVE_COMMAND_AFTER_S,
            are_walsenders_overdue=now >= self._first_call_at + self._patience,
        )


def _end_archiver_and_walsenders(
    postmaster: Postmaster | None, *, is_archiver_overdue: bool, are_walsenders_overdue: bool
) -> tuple[str, ...]:
    """Takes the two steps that `LastWalWatch` describes, and returns a description of each process that is told to end."""
    titles = postmasters.titles(postmaster)
    archiver_pids = [pid for pid, title in titles.items() if ": archiver" in title]
    for pid in archiver_pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    descriptions = ["the archiver"] if archiver_pids else []
    wal_clients = [match[1] for match in map(_WALSENDER_TITLE.search, titles.values()) if match]
    archiver_has_time = bool(archiver_pids) and not is_archiver_overdue
    walsenders_have_time = bool(wal_clients) and not are_walsenders_overdue
    if (archiver_pids or wal_clients) and not archiver_has_time and not walsenders_have_time:
        postmasters.send_signal(postmaster, signal.SIGQUIT)  # the postmaster passes this on to the archiver's command
        descriptions += [f"a receiver of WAL ({client})" for client in wal_clients]
    return tuple(descriptions)
