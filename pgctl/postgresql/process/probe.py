"""Reads the state of the local server: `ServerState`. Changes nothing, and never raises for a sick server.

A running server gets one query on a persistent connection. For a stopped one pg_controldata is read. The status in
postmaster.pid is checked first, so a starting or stopping server is not queried. Only the cycle thread uses this.
"""

import shutil
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from pgctl.model.server.server_state import UNANSWERED, ControlData, Phase, Postmaster, ServerState, WalEnd
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files, pg_options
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

_WAL_END_WITHIN = 1.0
"""Seconds for pg_waldump, which prints the last pages."""
_WAL_LATE = 15.0
"""Seconds after which a starting standby is reported to wait for WAL."""
_TIMED_OUT = "57014"
"""The SQLSTATE query_canceled, as after statement_timeout."""

_NO_DATA = (Phase.EMPTY, Phase.UNREADABLE)
_NOT_UP = (Phase.DOWN, Phase.STARTING, Phase.STOPPING)


def phase_from_files(instance: Instance) -> Phase:
    """The phase, without a query. A server that is `ready` counts as a standby if it has a signal file.

    A new cluster counts as starting until it has its roles, as it could refuse the agent's login before.
    """
    return _phase_and_postmaster(instance)[0]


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
    if pid_file.status == "ready" and not files.unfinished(instance.data_dir).exists():
        recovering = any((instance.data_dir / f"{kind}.signal").exists() for kind in ("standby", "recovery"))
        return (Phase.STANDBY if recovering else Phase.PRIMARY), postmaster
    return (Phase.STOPPING if pid_file.status == "stopping" else Phase.STARTING), postmaster


class Probe:
    """Keeps a connection, a pidfd and the last answer between two readings."""

    def __init__(self) -> None:
        self._instance: Instance
        self._conn: Connection | None = None
        self._exit_watch: postmasters.ExitWatch | None = None
        self._backend: int | None = None
        """The process of the session that is kept."""
        self._receiver: int | None = None
        """The WAL receiver, if the last reading has found it streaming."""
        self._last: ServerState | None = None
        self._row: Mapping[str, Any] | None = None
        """The last whole answer."""
        self._seen: Postmaster | None = None
        """The last postmaster that was found."""
        self._awaited = "", Instant(0)
        """The WAL segment that a starting standby waits for, and since when."""

    def state(self, instance: Instance, budget: Seconds) -> ServerState:
        """See `Server.probe`. A server that outlives its data is hung, whenever during the reading they went."""
        self._instance = instance
        self._receiver = None
        found = self._read(instance.after(budget))
        if not found.running and (postmaster := self.without_data(instance)):
            fate = "was replaced" if found.phase is Phase.DOWN else "is gone or cannot be read"
            problem = f'the server still runs, but "{instance.data_dir}/global/pg_control" {fate}'
            return ServerState(Phase.HUNG, postmaster=postmaster, problem=problem, lost_data=True)
        return found

    def _read(self, deadline: Instant) -> ServerState:
        instance = self._instance
        try:
            phase, postmaster = _phase_and_postmaster(instance)
            if phase is Phase.EMPTY:
                section, methods = instance.options.section, instance.options.create_replica_methods
                return ServerState(
                    phase, restorable=any(pg_options.is_on(section.get(name), "no_leader") for name in methods)
                )
            if phase is Phase.UNREADABLE:
                return ServerState(phase, problem=self._unreadable())
            self._seen = postmaster or self._seen
            if postmaster is None or phase in _NOT_UP:
                return self._not_up(phase, postmaster)
            return self._up(postmaster, deadline)
        except ServerError as error:
            return ServerState(Phase.UNREADABLE, problem=str(error))

    def with_replication(self, instance: Instance, last: ServerState, deadline: Instant) -> ServerState | None:
        """Returns the last state of a primary with its present positions and walsenders. Raises ServerError.

        Returns None if more than that may have changed, so that the whole state must be read.
        """
        session = self.session
        is_sound_primary = last.phase is Phase.PRIMARY and not last.problem
        if session is None or self._row is None or last.postmaster is None or not is_sound_primary:
            return None
        row = queries.read_replication(session, deadline)
        if queries.epoch(row) != queries.epoch(self._row) or not postmasters.serves(instance.pid_file, last.postmaster):
            return None
        return replace(
            last,
            lsn=queries.position(row["lsn"]),
            senders=queries.senders(row["senders"]),
            commits_wait=row["commits_wait"],
            checkpointer_idle=row["checkpointer"] in queries.IDLE_CHECKPOINTER,
        )

    def without_data(self, instance: Instance) -> Postmaster | None:
        """The postmaster, if it still runs after its data directory was removed, moved, replaced or damaged. It may still
        accept writes.

        Any thread may call this.
        """
        seen = self._seen
        phase = phase_from_files(instance)
        replaced = phase is Phase.DOWN and seen is not None and postmasters.works_elsewhere(instance, seen.pid)
        if phase not in _NO_DATA and not replaced:
            return None
        postmaster = seen if replaced else postmasters.find(instance) or seen
        return postmaster if postmaster is not None and postmasters.is_alive(postmaster) else None

    def _unreadable(self) -> str:
        """Why the data directory cannot be used, for people."""
        data_dir = self._instance.data_dir
        try:
            files.is_empty(data_dir)
        except OSError as error:
            return f'"{data_dir}" cannot be read: {error.strerror}'
        if rewinding.cut_short(data_dir):  # pg_rewind 13 empties pg_control first
            return f'an interrupted rewind left "{data_dir}" without its pg_control; reinitialize the member to replace it'
        return f'"{data_dir}" is not empty, but holds no global/pg_control; reinitialize the member to replace it'

    def _not_up(self, phase: Phase, postmaster: Postmaster | None) -> ServerState:
        self._disconnect()
        return self._from_files(phase, None if phase is Phase.DOWN else postmaster)

    def _from_files(self, phase: Phase, postmaster: Postmaster | None = None, problem: str = "") -> ServerState:
        """The state by the files: of a server that is down, is not queried, or did not answer."""
        down = phase is Phase.DOWN
        control = controldata.read(self._instance) if down else controldata.read_if_possible(self._instance)
        if down and control is None:
            return ServerState(Phase.UNREADABLE, problem=self._unreadable())
        timeline = control.checkpoint_timeline if down and control else None
        crashed = down and control is not None and control.state in ("in production", "in crash recovery")
        hints = control is not None and (control.checksums or control.wal_log_hints)
        end = self._find_wal_end(control) if phase in (Phase.DOWN, Phase.STARTING) else None
        return ServerState(
            phase,
            postmaster=postmaster,
            control=control,
            version=files.known_major(self._instance.data_dir) * 10000,
            system_identifier=control.system_identifier if control else None,
            timeline=timeline,
            wal_end=end,
            next_record_end=waldump.next_record_end(self._instance, end) if end else None,
            wal_written_at=segments.last_write(self._instance) if crashed else None,
            checkpoint_timeline=timeline,
            redo_lsn=control.redo_lsn if control else None,
            can_rewind=self._can_rewind(hints),
            problem=problem or (self._missing_wal() if phase is Phase.STARTING else ""),
        )

    def _find_wal_end(self, control: ControlData | None) -> WalEnd | None:
        if control is None or control.incomplete or (self._instance.data_dir / "backup_label").exists():
            return None
        return waldump.read_end(self._instance, self._instance.after(_WAL_END_WITHIN))

    def _missing_wal(self) -> str:
        """A message if a starting standby has long been waiting for the same segment; otherwise empty."""
        (name, _), now = missing_wal.awaited_at_start(self._instance), self._instance.clock.now()
        if name != self._awaited[0]:
            self._awaited = name, now
        late = name and now - self._awaited[1] > _WAL_LATE
        return f"it is not consistent yet, and waits for WAL that no source has had so far, {name}" if late else ""

    def _up(self, postmaster: Postmaster, deadline: Instant) -> ServerState:
        """The state by a query, repeated once after an error, as a promotion during the query causes one.

        An open session is kept after any error, as the server may not allow another one.
        """
        failure = ServerError("no query was tried")
        attempt_began = self._instance.clock.wall()
        for _ in range(2):
            try:
                conn = self.connection(self._instance, deadline)
                row = queries.read_state(conn, self._row, deadline)
                ages = wraparound.read(conn, row["ages"], int(row["version"]), deadline)
                subscriptions = observations.async_subscriptions(conn, deadline) if row["may_subscribe"] else ()
                state = replace(self._state(postmaster, row), wraparound=ages, async_subscriptions=subscriptions)
                self._last = holdups.with_replay(state, row, conn, deadline)
                self._row = row
                return self._last
            except (NoAnswer, SessionRefused) as error:
                failure = error
                break
            except ServerError as error:
                failure = error
                if isinstance(error, QueryFailed) and error.sqlstate == _TIMED_OUT:
                    break  # another try would outlast the deadline, and that closes the session
        again = phase_from_files(self._instance)
        if again in _NOT_UP:
            return self._not_up(again, postmaster)
        attempt = without_session.Attempt(failure, attempt_began, self._backend)
        phase = without_session.phase_by_answer(self._instance, attempt, again, deadline)
        if phase is not again:
            return self._from_files(phase, postmaster, failure.with_hint)
        return self._unanswered(again, postmaster, failure.with_hint)

    def _unanswered(self, by_signal: Phase, postmaster: Postmaster, problem: str) -> ServerState:
        """The state of a server that is up but did not answer the query."""
        control = controldata.read_if_possible(self._instance)
        last = self._last
        phase = without_session.role(control, by_signal)
        if last is None or last.postmaster is None or (last.postmaster.pid, last.phase) != (postmaster.pid, phase):
            last = replace(self._from_files(phase, postmaster), control=None)
        now = without_session.bring_up_to_date(self._instance, last, phase, control, postmaster)
        self._last = now
        return replace(now, detached=False, problem=f"{UNANSWERED}: {problem}")

    @property
    def session(self) -> Connection | None:
        """The session that is kept, if there is one. Any thread may use it."""
        kept = self._conn
        return None if kept is None or kept.closed else kept

    def connection(self, instance: Instance, deadline: Instant) -> Connection:
        """The session that is kept, opened if there is none. For the cycle thread alone. Raises ServerError."""
        if self._conn is None or self._conn.closed:
            self._conn = connection.local(instance, "heartbeat", deadline, timeout=queries.STATEMENT_TIMEOUT)
            self._backend = self._conn.backend_pid
        return self._conn

    def _state(self, postmaster: Postmaster, row: Mapping[str, Any]) -> ServerState:
        recovering: bool = row["recovery"]
        settings: Mapping[str, str | None] = row["settings"]
        receiver, streamed, heard, receiver_pid = (recovering and row["receiver"]) or (None, None, None, None)
        streaming = receiver == "streaming"
        self._receiver = receiver_pid if streaming else None
        reached = queries.positions(row)
        if recovering:
            timeline = (streaming and streamed) or self._standby_timeline(row, reached.replay_lsn)
        else:
            timeline = int(row["wal_file"][:8], 16)
        hints = "on" in (settings.get("wal_log_hints"), settings.get("data_checksums"))
        replayed = WalEnd(timeline, reached.replay_lsn) if reached.replay_lsn and not streaming else None
        archive = "in archive recovery" if recovering and settings.get("restore_command") else None
        return ServerState(
            reached.phase,
            postmaster=Postmaster(postmaster.pid, postmaster.started, reached.start_time),
            version=int(row["version"]),
            system_identifier=row["system_identifier"],
            timeline=timeline,
            replication_state="streaming" if streaming else archive,
            next_record_end=waldump.next_record_end(self._instance, replayed) if replayed else None,
            detached=row["detached"],
            apply_delay=float(row["apply_delay"]) if recovering else 0.0,
            upstream_lsn=queries.position(heard),
            senders=queries.senders(row["senders"]),
            slots=queries.slots(row["slots"]),
            sync_names=settings.get("synchronous_standby_names") or "",
            synchronous_commit=settings.get("synchronous_commit") or "on",
            local_commits=queries.local_commits(row),
            commits_wait=row["commits_wait"],
            checkpointer_idle=row["checkpointer"] in queries.IDLE_CHECKPOINTER,
            pending_restart=pending_restart.parameters(
                self._instance, row["pending"] or (), row["limits"] or {}, standby=recovering
            ),
            waits_for_disk=row["waits_for_disk"],
            checkpoint_timeline=row["checkpoint_timeline"],
            redo_lsn=queries.position(row["redo"]),
            archive_failure=row["archive_failure"] or "",
            archived_at=row["archived_at"],
            can_rewind=self._can_rewind(hints),
        ).at(reached)

    def _standby_timeline(self, row: Mapping[str, Any], replayed: Lsn | None) -> int:
        """The timeline being replayed, by the WAL files; pg_control may be one behind until the next restartpoint."""
        by_files = segments.timeline_at(self._instance, replayed) if replayed else None
        return by_files or int(row["control_timeline"] or row["checkpoint_timeline"])

    def _can_rewind(self, hints: bool) -> bool:
        program = self._instance.program("pg_rewind")
        path = self._instance.environment.get("PATH")
        return self._instance.options.use_pg_rewind and hints and shutil.which(program, path=path) is not None

    def _disconnect(self) -> None:
        if self._conn is not None:
            self._conn.close()
            self._conn = None

    def postmaster_fd(self) -> int | None:
        """See `Server.postmaster_fd`. The end of a stream stays readable until a reading has seen it."""
        watch = self._exit_watch
        watched = self._seen, self._receiver or self._backend
        if watch is None or watch.watched != watched or (watch.has_fired() and self._receiver is None):
            self._close_exit_watch()
            with suppress(OSError):  # without a free descriptor, the next cycle notices the exit
                self._exit_watch = postmasters.ExitWatch(*watched)
        return self._exit_watch.fileno() if self._exit_watch else None

    def _close_exit_watch(self) -> None:
        if self._exit_watch is not None:
            self._exit_watch.close()
            self._exit_watch = None

    def close(self) -> None:
        self._disconnect()
        self._close_exit_watch()
