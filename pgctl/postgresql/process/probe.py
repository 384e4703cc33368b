"""Reads the state of the local server: `ServerState`. Changes nothing, and never raises for a sick server.

A running server gets one query on a persistent connection. For a stopped one pg_controldata is read. The status in
postmaster.pid is checked first, so a starting or stopping server is not queried. Only the cycle thread uses this.

A reading takes one of three ways:

- The files say that the server is down, starting or stopping. The state comes from the files (`_state_from_files`).
- The server is up, and answers the query (`_state_by_query`). The state comes from the result (`_state_from_row`).
- The server is up, but the query fails (`_state_after_failed_query`). If the failure shows that the server hangs or is
  starting again, the state comes from the files. Otherwise it is taken to serve its clients, and its last state is updated.
"""

import json
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from pgctl.model.server import agent_files
from pgctl.model.server.server_state import UNANSWERED, ControlData, Phase, Postmaster, ServerState, Slot, WalEnd
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import data_check, files, kept_files, pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import (
    controldata,
    holdups,
    missing_wal,
    pending_restart,
    postmasters,
    rewinding,
    without_session,
)
from pgctl.postgresql.sql import connection, observations, queries, wraparound
from pgctl.postgresql.sql.connection import Connection, NoAnswer, QueryFailed, SessionRefused
from pgctl.postgresql.wal import segments, waldump
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

_WALDUMP_TIMEOUT_S = 1.0
"""Seconds for pg_waldump, which prints the last pages."""
_REPORT_WAL_WAIT_AFTER_S = 15.0
"""Seconds after which a starting standby is reported to wait for WAL."""
_QUERY_CANCELED = "57014"
"""The SQLSTATE query_canceled, as after statement_timeout."""

_PHASES_WITHOUT_DATA = (Phase.EMPTY, Phase.UNREADABLE)
_NOT_UP = (Phase.DOWN, Phase.STARTING, Phase.STOPPING)


def phase_from_files(instance: Instance) -> Phase:
    """Returns the phase, without a query. A server that is `ready` counts as a standby if it has a signal file.

    A new cluster counts as starting until it has its roles, as it could refuse the agent's login before.
    """
    phase, _ = _phase_and_postmaster(instance)
    return phase


def has_signal_file(instance: Instance) -> bool:
    """Returns whether a file in the data directory makes the server start in archive recovery."""
    return any((instance.data_dir / f"{kind}.signal").exists() for kind in ("standby", "recovery"))


def _phase_and_postmaster(instance: Instance) -> tuple[Phase, Postmaster | None]:
    try:
        if files.is_empty(instance.data_dir):
            return Phase.EMPTY, None
        if not (instance.data_dir / files.PG_CONTROL).is_file():
            return Phase.UNREADABLE, None
    except OSError:
        return Phase.UNREADABLE, None
    pid_file = postmasters.read_pid_file(instance.pid_file)
    if pid_file is None or (postmaster := postmasters.verify(instance, pid_file)) is None:
        return Phase.DOWN, None
    if pid_file.status == "ready" and not kept_files.exists(instance.data_dir, agent_files.UNFINISHED):
        return (Phase.STANDBY if has_signal_file(instance) else Phase.PRIMARY), postmaster
    return (Phase.STOPPING if pid_file.status == "stopping" else Phase.STARTING), postmaster


class Probe:
    """This reads the server's state. It keeps a session, pidfds and the last answer between two readings."""

    def __init__(self) -> None:
        self._instance: Instance
        self._conn: Connection | None = None
        self._exit_watch: postmasters.ExitWatch | None = None
        self._backend_pid: int | None = None
        """The process of the session that is kept."""
        self._wal_receiver_pid: int | None = None
        """The WAL receiver, if the last reading has found it streaming."""
        self._last_state: ServerState | None = None
        self._last_row: Mapping[str, Any] | None = None
        """This is the last result of `queries.read_state`."""
        self._slot_by_text: dict[str, Slot] = {}
        """These are the slots of that result, by the texts of their rows."""
        self._last_postmaster: Postmaster | None = None
        """The last postmaster that was found."""
        self._awaited_segment = ""
        """A starting standby waits for this WAL segment, since `_awaited_since`."""
        self._awaited_since = Instant(0)

    def state(self, instance: Instance, budget: Seconds) -> ServerState:
        """Returns the server's state within `budget`. It never raises for a sick server: `problem` says what is wrong.

        A server that still runs without its data counts as hung. That is checked last, as the data may vanish during the
        reading.
        """
        self._instance = instance
        self._wal_receiver_pid = None
        state = self._read(instance.after(budget))
        if not state.running and (postmaster := self.postmaster_without_data(instance)):
            what_happened = "was replaced" if state.phase is Phase.DOWN else "is gone or cannot be read"
            problem = f'the server still runs, but "{instance.data_dir}/global/pg_control" {what_happened}'
            return ServerState(Phase.HUNG, postmaster=postmaster, problem=problem, lost_data=True)
        return state

    def _read(self, deadline: Instant) -> ServerState:
        instance = self._instance
        try:
            phase, postmaster = _phase_and_postmaster(instance)
            if phase is Phase.EMPTY:  # a clone method with `no_leader` can restore data without any other member
                methods = (instance.options.section.get(name) for name in instance.options.create_replica_methods)
                return ServerState(phase, restorable=any(pg_options.is_on(method, "no_leader") for method in methods))
            if phase is Phase.UNREADABLE:
                return ServerState(phase, problem=self._why_unreadable())
            self._last_postmaster = postmaster or self._last_postmaster
            if postmaster is None or phase in _NOT_UP:
                return self._state_when_not_up(phase, postmaster)
            return self._state_by_query(postmaster, deadline)
        except ServerError as error:
            return ServerState(Phase.UNREADABLE, problem=str(error))

    def refresh_replication(self, instance: Instance, last: ServerState, deadline: Instant) -> ServerState | None:
        """Returns the last state of a primary with its present positions and walsenders. Raises ServerError.

        Returns None if anything else may have changed, such as the role or a setting. The whole state must be read then.
        """
        session = self.session
        is_healthy_primary = last.phase is Phase.PRIMARY and not last.problem
        if session is None or self._last_row is None or last.postmaster is None or not is_healthy_primary:
            return None
        row = queries.read_replication(session, deadline)
        has_changed = queries.server_fingerprint(row) != queries.server_fingerprint(self._last_row)
        if has_changed or not postmasters.accepts_connections(instance.pid_file, last.postmaster):
            return None
        return replace(
            last,
            lsn=queries.parse_lsn(row["lsn"]),
            senders=queries.senders(row["senders"]),
            commits_wait=row["commits_wait"],
            checkpointer_idle=row["checkpointer"] in queries.IDLE_CHECKPOINTER,
        )

    def known_postmaster(self) -> Postmaster | None:
        """Returns the last postmaster that was found, if it still runs. It reads no file, and any thread may call it."""
        postmaster = self._last_postmaster
        return postmaster if postmaster is not None and postmasters.is_alive(postmaster) else None

    def may_be_primary(self, postmaster: Postmaster) -> bool:
        """Returns whether a reading has found this postmaster, and not as a standby. It reads no file."""
        last = self._last_state
        standby = last.postmaster if last is not None and last.phase is Phase.STANDBY else None
        return postmaster == self._last_postmaster and (standby is None or standby.pid != postmaster.pid)

    def postmaster_without_data(self, instance: Instance) -> Postmaster | None:
        """Returns the postmaster if it still runs after its data directory was removed, moved, replaced or damaged.

        Such a server may still accept writes. Any thread may call this.
        """
        last_postmaster = self._last_postmaster
        phase = phase_from_files(instance)
        # A directory that was replaced looks like that of a stopped server, while the postmaster works in the old one.
        is_replaced = (
            phase is Phase.DOWN
            and last_postmaster is not None
            and postmasters.works_elsewhere(instance, last_postmaster.pid)
        )
        if phase not in _PHASES_WITHOUT_DATA and not is_replaced:
            return None
        found_postmaster = None if is_replaced else postmasters.find(instance)
        postmaster = found_postmaster or last_postmaster
        return postmaster if postmaster is not None and postmasters.is_alive(postmaster) else None

    def _why_unreadable(self) -> str:
        """Returns why the data directory cannot be used, for people."""
        data_dir = self._instance.data_dir
        try:
            data_check.require_access(data_dir)
            files.is_empty(data_dir)
        except ServerError as error:
            return error.with_hint
        except OSError as error:
            return f'"{data_dir}" cannot be read: {error.strerror}'
        if rewinding.was_interrupted(data_dir):  # pg_rewind 13 empties pg_control first
            return f'an interrupted rewind left "{data_dir}" without its pg_control; reinitialize the member to replace it'
        return f'"{data_dir}" is not empty, but holds no global/pg_control; reinitialize the member to replace it'

    def _state_when_not_up(self, phase: Phase, postmaster: Postmaster | None) -> ServerState:
        """Closes the kept session, and returns the state of a server that is down, starting or stopping."""
        self._disconnect()
        return self._state_from_files(phase, None if phase is Phase.DOWN else postmaster)

    def _state_from_files(self, phase: Phase, postmaster: Postmaster | None = None, problem: str = "") -> ServerState:
        """Returns the state that the files show, for a server that is down, is not queried, or did not answer."""
        is_down = phase is Phase.DOWN
        control = controldata.read(self._instance) if is_down else controldata.read_if_possible(self._instance)
        if is_down and control is None:
            return ServerState(Phase.UNREADABLE, problem=self._why_unreadable())
        has_crashed = is_down and control is not None and control.state in ("in production", "in crash recovery")
        logs_hint_bits = control is not None and (control.checksums or control.wal_log_hints)
        wal_end = self._find_wal_end(control) if phase in (Phase.DOWN, Phase.STARTING) else None
        return ServerState(
            phase,
            postmaster=postmaster,
            control=control,
            version=files.known_major(self._instance.data_dir) * 10000,
            system_identifier=control.system_identifier if control else None,
            timeline=control.last_timeline if is_down and control else None,
            wal_end=wal_end,
            next_record_end=waldump.next_record_end(self._instance, wal_end) if wal_end else None,
            wal_written_at=segments.last_write(self._instance, control.redo_wal_file) if control and has_crashed else None,
            checkpoint_timeline=control.checkpoint_timeline if is_down and control else None,
            redo_lsn=control.redo_lsn if control else None,
            can_rewind=self._can_rewind(logs_hint_bits),
            problem=problem or (self._describe_wal_wait() if phase is Phase.STARTING else ""),
        )

    def _find_wal_end(self, control: ControlData | None) -> WalEnd | None:
        """Returns where the local WAL ends. It is None if unknown, and for a base backup that is not replayed to its end."""
        if control is None or control.incomplete or (self._instance.data_dir / "backup_label").exists():
            return None
        return waldump.read_end(self._instance, self._instance.after(_WALDUMP_TIMEOUT_S))

    def _describe_wal_wait(self) -> str:
        """Returns a message if a starting standby has long been waiting for the same segment; otherwise empty."""
        segment, _ = missing_wal.awaited_at_start(self._instance)
        now = self._instance.clock.now()
        if segment != self._awaited_segment:
            self._awaited_segment = segment
            self._awaited_since = now
        if segment and now - self._awaited_since > _REPORT_WAL_WAIT_AFTER_S:
            return f"it is not consistent yet, and waits for WAL that no source has had so far, {segment}"
        return ""

    def _state_by_query(self, postmaster: Postmaster, deadline: Instant) -> ServerState:
        """Queries the server for its state. If that fails, the state comes from its files and processes.

        The query is repeated once after an error, because a promotion during the query causes one. An open session is kept
        after an SQL error, as the server may not allow another one.
        """
        failure = ServerError("no query was tried")
        attempt_began = self._instance.clock.wall()
        for _ in range(2):
            try:
                return self._query_state(postmaster, deadline)
            except (NoAnswer, SessionRefused) as error:
                failure = error
                break
            except ServerError as error:
                failure = error
                if isinstance(error, QueryFailed) and error.sqlstate == _QUERY_CANCELED:
                    break  # another try would outlast the deadline, and that closes the session
        return self._state_after_failed_query(postmaster, failure, attempt_began, deadline)

    def _query_state(self, postmaster: Postmaster, deadline: Instant) -> ServerState:
        """Queries the server once, and remembers the result for the next reading. Raises ServerError."""
        conn = self.connection(self._instance, deadline)
        row = queries.read_state(conn, self._last_row, deadline)
        ages = wraparound.read(conn, row["ages"], int(row["version"]), deadline)
        subscribes = row["may_subscribe"] and not row["recovery"]
        subscriptions = observations.async_subscriptions(conn, deadline) if subscribes else ()
        state = replace(self._state_from_row(postmaster, row), wraparound=ages, async_subscriptions=subscriptions)
        state = holdups.with_replay_wait(state, row, conn, deadline)
        self._last_state = self._with_end_of_files(state, deadline)
        self._last_row = row
        return self._last_state

    def _with_end_of_files(self, state: ServerState, deadline: Instant) -> ServerState:
        """Adds for a standby that has not asked for WAL yet where pg_wal ends, or that its replay stands there.

        Its wait event may never show that: while a restore_command is slow to fail, the startup process does not sleep.
        """
        if state.phase is not Phase.STANDBY or state.awaits_wal or state.receive_lsn is not None:
            return state
        wal_end = waldump.read_end(self._instance, min(deadline, self._instance.after(_WALDUMP_TIMEOUT_S)))
        if wal_end != (state.timeline, state.replay_lsn):
            return replace(state, wal_end=wal_end)
        stands_still = self._last_state is not None and self._last_state.replay_lsn == state.replay_lsn
        return replace(state, awaits_wal=stands_still)

    def _state_after_failed_query(
        self, postmaster: Postmaster, failure: ServerError, attempt_began: float, deadline: Instant
    ) -> ServerState:
        """Returns the state after a failed query: the server has stopped meanwhile, hangs, restarts, or still serves."""
        phase_by_files = phase_from_files(self._instance)
        if phase_by_files in _NOT_UP:
            return self._state_when_not_up(phase_by_files, postmaster)
        attempt = without_session.Attempt(failure, attempt_began, self._backend_pid)
        phase = without_session.phase_by_answer(self._instance, attempt, phase_by_files, deadline)
        is_hung_or_starting = phase is not phase_by_files  # `phase_by_answer` returns no other new phase
        if is_hung_or_starting:
            return self._state_from_files(phase, postmaster, failure.with_hint)
        return self._updated_last_state(phase_by_files, postmaster, failure.with_hint)

    def _updated_last_state(self, phase_by_files: Phase, postmaster: Postmaster, problem: str) -> ServerState:
        """Returns the last state, updated from files and processes, for a server that serves but did not answer."""
        control = controldata.read_if_possible(self._instance)
        last = self._last_state
        phase = without_session.role(control, phase_by_files)
        last_pid = last.postmaster.pid if last is not None and last.postmaster is not None else None
        if last is None or last_pid != postmaster.pid or last.phase != phase:
            # No earlier state is of this postmaster in this role, so the files provide one. Like a state that comes from a
            # query, it has no `control`.
            last = replace(self._state_from_files(phase, postmaster), control=None)
        state = without_session.bring_up_to_date(self._instance, last, phase, control, postmaster)
        self._last_state = state
        # Only a query can show that a standby is `detached`, which means cut off from every upstream.
        return replace(state, detached=False, problem=f"{UNANSWERED}: {problem}")

    @property
    def session(self) -> Connection | None:
        """Returns the session that is kept, if there is one. Any thread may use it."""
        conn = self._conn
        return None if conn is None or conn.closed else conn

    def connection(self, instance: Instance, deadline: Instant) -> Connection:
        """Returns the session that is kept, opened if there is none. For the cycle thread alone. Raises ServerError."""
        if self._conn is None or self._conn.closed:
            self._conn = connection.local(instance, "heartbeat", deadline, timeout=queries.STATEMENT_TIMEOUT)
            self._backend_pid = self._conn.backend_pid
        return self._conn

    def _state_from_row(self, postmaster: Postmaster, row: Mapping[str, Any]) -> ServerState:
        """Returns the state of a server that has answered the query. `row` is the result of `queries.read_state`."""
        in_recovery: bool = row["recovery"]
        settings: Mapping[str, str | None] = row["settings"]
        wal_receiver = row["receiver"] if in_recovery else None
        receiver_status, received_timeline, upstream_lsn, receiver_pid = wal_receiver or (None, None, None, None)
        is_streaming = receiver_status == "streaming"
        self._wal_receiver_pid = receiver_pid if is_streaming else None
        positions = queries.positions(row)
        if is_streaming and received_timeline:
            timeline = received_timeline
        elif in_recovery:
            timeline = self._standby_timeline(row, positions.replay_lsn)
        else:
            timeline = int(row["wal_file"][:8], 16)  # a segment's name begins with its timeline
        logs_hint_bits = "on" in (settings.get("wal_log_hints"), settings.get("data_checksums"))
        # A standby that does not stream may have stopped in the middle of a record; `next_record_end` says where that record
        # would end.
        replay_end = WalEnd(timeline, positions.replay_lsn) if positions.replay_lsn and not is_streaming else None
        archive_state = "in archive recovery" if in_recovery and settings.get("restore_command") else None
        return ServerState(
            positions.phase,
            postmaster=Postmaster(postmaster.pid, postmaster.started, positions.start_time),
            version=int(row["version"]),
            system_identifier=row["system_identifier"],
            timeline=timeline,
            replication_state="streaming" if is_streaming else archive_state,
            next_record_end=waldump.next_record_end(self._instance, replay_end) if replay_end else None,
            detached=row["detached"],
            apply_delay=float(row["apply_delay"]) if in_recovery else 0.0,
            upstream_lsn=queries.parse_lsn(upstream_lsn),
            senders=queries.senders(row["senders"]),
            awaited_slots=queries.awaited_slots(row),
            may_subscribe=row["may_subscribe"],
            slots=self._slots(row["slots"] or ()),
            sync_names=settings.get("synchronous_standby_names") or "",
            synchronous_commit=settings.get("synchronous_commit") or "on",
            local_commits=queries.local_commits(row),
            commits_wait=row["commits_wait"],
            checkpointer_idle=row["checkpointer"] in queries.IDLE_CHECKPOINTER,
            pending_restart=pending_restart.parameters(
                self._instance, row["pending"] or (), row["limits"] or {}, standby=in_recovery
            ),
            waits_for_disk=row["waits_for_disk"],
            checkpoint_timeline=row["checkpoint_timeline"],
            redo_lsn=queries.parse_lsn(row["redo"]),
            archive_failure=row["archive_failure"] or "",
            archived_at=row["archived_at"],
            can_rewind=self._can_rewind(logs_hint_bits),
        ).with_positions(positions)

    def _slots(self, texts: Sequence[str]) -> tuple[Slot, ...]:
        """Returns the slots with these rows. There may be a thousand, and few of them change between two readings."""
        known = self._slot_by_text
        new_texts = [text for text in texts if text not in known]
        known |= zip(new_texts, queries.slots(json.loads(f"[{','.join(new_texts)}]")), strict=True)
        self._slot_by_text = {text: known[text] for text in texts}
        return tuple(self._slot_by_text.values())

    def _standby_timeline(self, row: Mapping[str, Any], replayed: Lsn | None) -> int:
        """Returns the timeline being replayed, by the WAL files. pg_control may be one behind until a restartpoint."""
        by_files = segments.timeline_at(self._instance, replayed) if replayed else None
        return by_files or int(row["control_timeline"] or row["checkpoint_timeline"])

    def _can_rewind(self, logs_hint_bits: bool) -> bool:
        """Returns whether pg_rewind is enabled and installed, and the WAL has the changes of hint bits that it needs."""
        program = self._instance.program("pg_rewind")
        path = self._instance.environment.get("PATH")
        return self._instance.options.use_pg_rewind and logs_hint_bits and shutil.which(program, path=path) is not None

    def _disconnect(self) -> None:
        if self._conn is not None:
            self._conn.close()
            self._conn = None

    def exit_watch_fd(self) -> int | None:
        """Returns a descriptor that becomes readable when the server or its WAL receiver exits or crashes; or None.

        After the WAL receiver's exit, the descriptor stays readable until a call of `state` has found that the stream has
        ended. While no WAL receiver is watched, a descriptor that has become readable is replaced at the next call.
        """
        watch = self._exit_watch
        # Besides the postmaster one child is watched, because the postmaster ends all its children when any one crashes.
        child_pid = self._wal_receiver_pid or self._backend_pid
        processes = self._last_postmaster, child_pid
        # A fired watch of a WAL receiver stays, so that the caller keeps waking up until a reading sees the stream's end.
        needs_new_watch = (
            watch is None or watch.watched != processes or (watch.has_fired() and self._wal_receiver_pid is None)
        )
        if needs_new_watch:
            self._close_exit_watch()
            with suppress(OSError):  # without a free descriptor, the next cycle notices the exit
                self._exit_watch = postmasters.ExitWatch(*processes)
        return self._exit_watch.fileno() if self._exit_watch else None

    def _close_exit_watch(self) -> None:
        if self._exit_watch is not None:
            self._exit_watch.close()
            self._exit_watch = None

    def close(self) -> None:
        self._disconnect()
        self._close_exit_watch()
