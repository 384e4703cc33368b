"""The simulated PostgreSQL server, behind the interface of `pgctl.postgresql.server.Server`.

Each method blocks the agent's thread for as long as the real one might. What a postmaster was told to do, it does whether or
not the agent lives. tests/contract runs the same jobs on this class and on the real one.
"""

from collections.abc import Callable, Mapping
from copy import copy
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, Self

from pgctl.model.event_history.events import LostWal
from pgctl.model.failover.holdups import CHECKPOINT_STEP
from pgctl.model.members.member import FailedStart
from pgctl.model.server import history_files, permissions
from pgctl.model.server.clone_plan import ClonePlan
from pgctl.model.server.hot_pages import Region
from pgctl.model.server.permissions import Permission, Removal
from pgctl.model.server.server_config import (
    ChangeForecast,
    LogicalPlan,
    LogicalResult,
    Replacement,
    ServerConfig,
    SlotPlan,
    StopMode,
    StreamsToStop,
    Upstream,
)
from pgctl.model.server.server_state import (
    ABSENT_STANDBY,
    UNANSWERED,
    ControlData,
    Phase,
    Positions,
    Postmaster,
    PredecessorState,
    ServerState,
)
from pgctl.model.server.serving import Cause
from pgctl.model.stored.drains import Closing, Sessions
from pgctl.model.wal.timelines import Parting, TimelineHistory
from pgctl.postgresql.failures import Failures
from pgctl.postgresql.process import serving
from pgctl.postgresql.process.holdups import EndedTransactions
from pgctl.postgresql.server import transitions
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.errors import NotBegun, ServerError, StillStarting
from pgctl.primitives.units import Instant
from tests.sim import changes_model, logical_model, stored, workload_model
from tests.sim.postgres_model import RECORD, Server, position, records, server_name
from tests.sim.record import StartFailed
from tests.sim.record_agents import ConsumerContinued, PromotionWaited, RewindLackedWal, Rewound, SlotChanged
from tests.sim.record_procedures import ChangeTried
from tests.sim.scheduler import Event, sleep

LOOK = 0.05
"""Seconds between two looks at a server that an operation waits for."""
RELOAD = 0.2
"""The most seconds until a server has read its configuration, after it was told to."""
REPLAY = 0.01
"""Seconds to replay a record."""
SPREAD = 4
"""A checkpoint that PostgreSQL begins by itself takes so many times as long as an immediate one."""
UP = (Phase.PRIMARY, Phase.STANDBY)


def nothing(*_: object, **__: object) -> None:
    pass


class LocalServer:
    """It is its own `Instance` too. `observer` hears of what cannot be undone."""

    poolers = ()

    def __init__(self, node: Any, observer: Any) -> None:
        self.node = node
        self.world = node.world
        self.cancelled: Callable[[], bool] = lambda: False
        self.progress = nothing
        self.instance = self.wal_dir = self.data_dir = self
        self.failures = Failures(node.clock)
        self._observer = observer
        self._answer = ServerState(Phase.DOWN)
        self._exit: Event | None = None
        self._in_cycle = False
        self._insists = False
        self._is_conf_incomplete = False

    def for_job(self, progress: object, cancelled: Callable[[], bool]) -> Self:
        own = copy(self)
        own.cancelled = cancelled
        own.progress = progress
        return own

    def configured(self) -> Self:
        return self

    def set_dynamic_section(self, document: object) -> None:
        self._in_cycle = True  # a cycle has read the DCS, and probes the server next

    end_orphans = wait_for_callback = close = keep_data = check_slot_copy = staticmethod(nothing)

    def check_restart(self, conf: ServerConfig) -> None:
        """No dry run shows that a server cannot start with `changes_model.UNUSABLE`."""

    def rejected_parameters(self, section: object, *, with_own: bool = False) -> tuple[()]:
        return ()

    def forecast_change(self, patch: Mapping[str, Any]) -> ChangeForecast:
        return ChangeForecast(tuple(name for name in patch.get("parameters") or () if name in changes_model.DEFAULTS))

    def insist(self) -> None:
        self._insists = True

    def failed_start(self) -> FailedStart | None:
        return self.node.server.changes.failure()

    # --- time and chance ------------------------------------------------------------------------------------------------

    @property
    def model(self) -> Server:
        """The server, with all that clients and replication have done by now."""
        self.world.catch_up()
        return self.node.server

    def after(self, seconds: float) -> Instant:
        return Instant(self.node.clock.now() + seconds)

    def work(self, least: float, most: float) -> None:
        """Takes so many seconds."""
        sleep(self.world.random.uniform(least, most))

    def _step(self, budget: float = float("inf")) -> None:
        """Takes the time of a query, or of writing a small file."""
        sleep(self.world.random.uniform(0.0005, 0.01) + min(self.node.slow_steps, budget))

    def _seldom(self, least: float, most: float, longest: float) -> float:
        """Mostly few seconds, and one time in ten up to `longest`."""
        random = self.world.random
        seconds = random.uniform(least, longest if random.random() < 0.1 and not self.world.is_never_slow else most)
        if seconds > most:
            self.world.slow_steps.append((self.world.now, self.world.now + seconds))
        return seconds

    def need_disk_space(self) -> None:
        self.node.touch_files(writes=True)
        if self.node.fail_jobs:
            self.work(0.05, 0.5)
            raise ServerError("No space left on device")

    def require(self, operation: Operation) -> None:
        transitions.require(operation, self.model.phase)

    def new_identifier(self) -> str:
        return str(7_000_000_000_000_000_000 + self.world.random.randrange(10**9))

    # --- readings -------------------------------------------------------------------------------------------------------

    def end_client_sessions(self, closing: Closing) -> Sessions:
        """Simulated clients keep no session on a standby."""
        return Sessions()

    def long_transactions(self) -> tuple[()]:
        """Simulated clients commit at once."""
        return ()

    def probe_replication(self, last: ServerState, budget: float) -> ServerState:
        return self.probe(budget)

    def probe(self, budget: float) -> ServerState:
        self._step(budget)
        self.node.touch_files()
        server = self.model
        state = self._with_last_commit(server.look(self.world.replication.senders(server)))
        state = replace(state, altered_sync_names=server.altered_names, conf_write_due=self._is_conf_incomplete)
        is_ended = state.phase in (Phase.STOPPING, Phase.DOWN)
        state = replace(state, was_read_only_subscriber=is_ended and server.written_names == ABSENT_STANDBY)
        if server.writable:
            self.world.record.probes.append((self.world.now, server.name))
        if self.world.questioner is not None:
            self.world.questioner.truth.note(self.node)
        if self.node.dies_in_cycle and self._in_cycle:
            self.node.dies_in_cycle = False
            self.node.crash_server()
            state = replace(state, senders=())
        self._in_cycle = False
        self._exit = self.node.postmaster_exit if state.running else None
        if not server.refuses_login or state.phase not in UP:
            self._answer = state
            return state
        # Files and processes still show the positions. What only a session tells is old, or unknown after a new start.
        old = self._answer
        if (old.postmaster, old.phase) != (state.postmaster, state.phase):
            old = ServerState(state.phase)
        return replace(
            state,
            senders=old.senders,
            sync_names=old.sync_names,
            checkpointer_idle=old.checkpointer_idle,
            problem=UNANSWERED,
        )

    def _with_last_commit(self, state: ServerState) -> ServerState:
        server = self.node.server
        replayed = server.flushed - server.unreplayed
        commits = self.world.record.commits
        last = next((commits[server.wal[at]] for at in reversed(range(replayed)) if server.wal[at] in commits), None)
        if last is None:
            return state
        wall = round(self.world.clock.wall() - self.world.now) + last[0]
        if state.phase is Phase.STANDBY:
            return replace(state, replay_timestamp=datetime.fromtimestamp(wall, UTC).isoformat())
        crashed = state.phase is Phase.DOWN and server.control == "in production"
        return replace(state, wal_written_at=wall) if crashed and server.flushed > server.checkpoint_at else state

    def own_wal(self, source: Upstream, budget: float) -> LostWal | None:
        other = self._reached(source)
        if other is None:
            raise ServerError("the source does not answer")
        own = set(self.model.wal) - set(other.wal)
        return LostWal(len(own) * RECORD, len(own & self.world.record.commits.keys())) if own else None

    def postmaster_fd(self) -> Event | None:
        return self._exit

    def is_running(self) -> bool:
        return self.node.server.running

    def has_died(self, postmaster: Postmaster) -> bool:
        return not self.is_running() or self.node.server.born != postmaster.started

    def serves(self, postmaster: Postmaster) -> bool:
        return self.node.server.phase in UP and self.node.server.born == postmaster.started

    def positions(self, budget: float) -> Positions:
        if (positions := self.model.positions()) is None:
            sleep(budget if self.node.server.still else 0.0)
            raise ServerError("the server does not answer")
        return positions

    def timeline_began(self, timeline: int) -> float | None:
        return self.node.clock.wall()  # simulated files have no times

    def timeline_history(self, timeline: int) -> TimelineHistory | None:
        return self.node.server.history() if timeline == self.node.server.timeline else None

    def upstream_history(self, upstream: Upstream, budget: float, *, replayed: object = None) -> TimelineHistory:
        self._step(budget)
        other = self._reached(upstream)
        if other is None or other.phase not in UP or other.identifier != self.node.server.identifier:
            raise ServerError("the upstream does not answer, or is of another cluster")
        return other.history()._replace(parted=Parting.UNSEEN if self.model.has_parted_unseen(other) else None)

    def missing_wal(self, leader: Upstream, lsn: int, budget: float) -> str:
        self._step(budget)
        return "000000010000000000000002" if self.node.server.incomplete else ""

    def state_of(self, server: Upstream | None, identifier: str, wal_end: object, budget: float) -> PredecessorState | None:
        self._step(budget)
        state = None
        other = self.world.servers.get(server_name(server) if server else self.model.upstream)
        if other is None:
            raise ServerError("a query returned no row")
        if other.still or not self.world.host_runs(other.name) or not self.world.linked(self.node.name, other.name):
            sleep(budget)
            state = PredecessorState.SILENT
        elif not other.running:
            state = PredecessorState.REFUSING
        elif other.phase not in UP:
            return PredecessorState.UNDISCLOSED
        elif identifier in ("", other.identifier):
            return PredecessorState.STANDBY if other.standby else PredecessorState.PRIMARY
        return PredecessorState.SHUT_DOWN if wal_end is not None and self.ends_with_shutdown(wal_end) else state

    def sync_names_of(self, upstream: Upstream, budget: float) -> str:
        self._step(budget)
        other = self._reached(upstream)
        if other is None or other.phase not in UP:
            raise ServerError("the upstream does not answer")
        return other.names_text

    def activity(self, budget: float) -> str:
        self._step(budget)
        return ""

    def _reached(self, upstream: Upstream | None) -> Server | None:
        """That server, if it answers this host."""
        other = self.world.servers.get(server_name(upstream) if upstream else "")
        return other if other is not None and other.serves and self.world.linked(self.node.name, other.name) else None

    # --- small changes --------------------------------------------------------------------------------------------------

    def write_conf(self, conf: ServerConfig, *, reload: bool, on_reload=lambda: None) -> bool:
        self._step()
        try:
            self.node.touch_files(writes=conf != self.node.server.conf or self.node.server.altered_names is not None)
        except ServerError:
            written = self.node.server.conf or conf
            if written.closed or written.read_only or not (reload and conf.serves_commits):
                raise
            self.model.altered_names = conf.sync_names or ""  # a line can still be added to postgresql.auto.conf
            self._is_conf_incomplete = True
            self.reload()
            return True
        server = self.model
        if self._is_conf_incomplete:
            server.altered_names, self._is_conf_incomplete = None, False
        before = server.upstream
        server.configure(conf)
        if server.upstream != before:
            self.world.replication.reserve(server, conf.upstream)
        if reload:
            self.reload()
            on_reload()
        return True

    def reload(self) -> None:
        self.world.at(self.world.random.uniform(0.001, RELOAD), self.node.server.reload)

    def change_slots(self, plan: SlotPlan) -> None:
        self._step()
        server = self.model
        before = set(server.slots)
        server.change_slots(plan)
        if logical_model.resume(server, plan):
            self._note_consumer(server)
        for name in sorted(before - set(server.slots)):
            self.world.note(SlotChanged(self.world.now, server.name, name, False))

    def maintain_logical_slots(self, plan: LogicalPlan, stopped: object) -> tuple[LogicalResult, tuple[str, ...]]:
        if plan.create or plan.advance or plan.make_failover:
            self.work(0.02, 2.0)
            logical_model.maintain(self.model, plan, records, hears_leader=self._reached(plan.leader) is not None)
        leader = self._reached(plan.leader) if plan.check_failover or plan.make_synced else None
        return logical_model.compare(self.model, leader, plan) if leader else LogicalResult(), ()

    def nudge_standbys(self, budget: float) -> None:
        self._step(budget)

    def wake_recovery(self) -> None:
        """The simulated standby does not sleep between its attempts."""

    def request_checkpoint(self, budget: float) -> None:
        if self.model.dirty:
            workload_model.force_checkpoint(self.world, self.model)

    def run_callback(self, action: str, role: str) -> None:
        self._observer.told = "" if action == "on_stop" else role

    def end_replay_blockers(self) -> tuple[str, ...]:
        return ()

    def settle_upgrade(self) -> None:
        """What a new agent does with the data that an interrupted upgrade has prepared."""
        self.node.server.prepared = ""

    # --- stopping -------------------------------------------------------------------------------------------------------

    def kill_at_once(self, postmaster: Postmaster) -> None:
        if self.model.born == postmaster.started:
            self.node.crash_server("killed")

    def checkpoint(self, *, deadline: Instant) -> bool:
        self.work(0.01, 0.2)
        if self.model.dirty:
            workload_model.force_checkpoint(self.world, self.model)
        while (self.node.slow_checkpoints or self.model.checkpointing) and self.is_running() and not self.cancelled():
            if self.model.checkpointing:
                self.progress(CHECKPOINT_STEP)
            elif self.node.clock.now() >= deadline:
                return False
            sleep(5 * LOOK)
        return True

    def end_stalled_standbys(self, candidate: str, among: object) -> tuple[str, ...]:
        return ()

    def end_transactions(self, patience: float) -> EndedTransactions:
        return EndedTransactions()

    def send_padding_ahead(self, standby: str) -> None:
        """The simulated WAL has no segments."""

    def watch_shutdown(self, *_: object, **__: object) -> Callable[[], tuple[str, ...]]:
        return tuple

    watch_last_wal = watch_shutdown

    def stop(
        self,
        mode: StopMode,
        *,
        deadline: Instant | None,
        before_signal: Callable[[], None] = nothing,
        on_safe: Callable[[ControlData], None] = nothing,
        on_closed: Callable[[], None] = nothing,
        meanwhile: Callable[[], None] = nothing,
        drain: bool = False,
        patient: bool = False,
    ) -> ControlData | None:
        before_signal()
        server, exited = self.model, self.node.postmaster_exit
        if not server.running:
            return server.look().control
        if patient and deadline is not None:
            deadline = Instant(deadline + server.dirty)
        if mode is not StopMode.IMMEDIATE:
            self.node.stop_server()
        while mode is not StopMode.IMMEDIATE and not exited.is_set():
            if server.phase not in UP:
                on_closed()
                on_closed = nothing
            if server.shut_down:
                on_safe(server.look().control)
                on_safe = nothing
            if self.cancelled():
                raise ServerError("the stop was cancelled")
            if deadline is not None and self.node.clock.now() >= deadline:
                break
            exited.wait(LOOK)
        self.world.catch_up()
        self.node.crash_server("stopped")
        on_closed()
        self.node.touch_files()
        return server.look().control

    # --- starting and promoting -----------------------------------------------------------------------------------------

    def start(self, conf: ServerConfig, *, deadline: Instant, archive_first: bool = False) -> None:
        self.require(Operation.START)
        self.need_disk_space()
        server = self.model
        server.configure(conf)
        server.apart = self._observer.follows_other_version() or server.apart or (conf.closed and not conf.standby)
        if conf.standby:
            server.history_files = history_files.for_start(*server.files_and_end(), conf.timelines)
            self.world.replication.reserve(server, conf.upstream)
        elif not server.apart:
            self._observer.passed_point_of_no_return(promotes=False)
        self._try_changes(standby=conf.standby)
        self.work(0.0, 0.005)
        self.require(Operation.START)
        self.node.postmaster_began = self.node.clock.now()
        server.start(standby=conf.standby)
        number = server.starts
        recovers_for = server.recovers_for or server.dirty or self._seldom(0.1, 0.8, 15.0)
        self.world.at(recovers_for, lambda: server.come_up() if server.starts == number else None)
        self.await_start(deadline=deadline)

    def _try_changes(self, *, standby: bool) -> None:
        """Raises ServerError if the server does not start with its parameters, and its agent knows no fallback."""
        node, world = self.node, self.world
        changes = node.server.changes
        is_leader = stored.holder(world.shared_store) == node.name
        if self._insists or not changes.has_failed:
            for change in sorted(changes.at_next_start(standby=standby)):
                world.tell(f"{node.name}: starts with {change}")
                world.fleet[0].note(
                    ChangeTried(world.now, node.name, change, is_leader, self._insists, not changes.is_unusable)
                )
            if changes.is_unusable:
                self.work(0.05, 3.0)
        if changes.is_unusable and node.patroni:
            world.note(StartFailed(world.now, "fail jobs", node.name, world.now + 10.0))
            raise ServerError("the server did not start", detail=changes_model.NO_MEMORY)
        changes.start(standby=standby)

    def await_start(self, *, deadline: Instant) -> None:
        server = self.node.server
        while server.phase is Phase.STARTING:
            if self.cancelled() or self.node.clock.now() >= deadline:
                raise StillStarting("the server is still starting")
            sleep(LOOK)
        if server.phase not in UP:
            raise ServerError("the server did not come up")

    def history_to_restart_with(self, lsn: object) -> TimelineHistory | None:
        return history_files.for_promotion(*self.model.files_and_end(), is_archived=lambda history: False)

    def ends_with_shutdown(self, lsn: object) -> bool:
        return any(self.model.tail in server.shutdowns for server in self.world.servers.values())

    def promote(
        self,
        *,
        timeline: int,
        lsn: object,
        stop_streams: StreamsToStop = StreamsToStop(),
        deadline: Instant,
        point_of_no_return: Callable[[], bool],
        held_up: object,
        on_open: Callable[[], None],
    ) -> int:
        self.require(Operation.PROMOTE)
        self.need_disk_space()
        self.work(0.0, 0.2)
        if not point_of_no_return():
            raise ServerError("the promotion was refused at the last moment")
        self._observer.passed_point_of_no_return(promotes=True)
        self.work(0.0, 0.005)
        server = self.model
        number = server.promoted_in = server.starts
        if server.backlog:
            self.world.note(PromotionWaited(self.world.now, server.name, server.backlog))
        replays_for = server.unreplayed * REPLAY + server.backlog
        self.world.at(self._seldom(0.05, 0.3, 8.0) + replays_for, lambda: self._promoted(number, timeline, stop_streams))
        while server.phase is Phase.STANDBY and server.starts == number and self.node.clock.now() < deadline:
            sleep(LOOK)
        if server.phase is not Phase.PRIMARY:
            raise ServerError("the server was not promoted")
        on_open()
        return server.timeline

    def _promoted(self, number: int, timeline: int, stop_streams: StreamsToStop) -> None:
        server = self.node.server
        if server.promotion_hangs and server.starts == number:
            self.world.at(1.0, lambda: self._promoted(number, timeline, stop_streams))
        elif server.starts == number and server.phase is Phase.STANDBY:
            timeline = max(server.timeline + 1, timeline)
            while timeline in self.world.foreign_timelines:
                timeline += 1
            logical_model.stop(server, stop_streams, position(len(server.wal)))
            self._note_consumer(server)
            server.promote(timeline)
            self.world.at(self._seldom(0.1, 1.0, 8.0) + SPREAD * server.dirty, lambda: self._first_checkpoint(number))

    def _note_consumer(self, server: Server) -> None:
        if (gap := logical_model.gap(server, self.world.servers.values())) is not None:
            self.world.note(ConsumerContinued(self.world.now, server.name, gap))

    def _first_checkpoint(self, number: int) -> None:
        """From then on pg_control carries the new timeline."""
        server = self.node.server
        if server.starts == number and server.writable:
            server.checkpoint()

    # --- making and replacing the data ----------------------------------------------------------------------------------

    def bootstrap(self, section: object, conf: ServerConfig, *, on_state: object) -> None:
        self.require(Operation.BOOTSTRAP)
        self.need_disk_space()
        self.work(0.5, 2.0)
        self.need_disk_space()  # for the operator's script
        if self.cancelled():
            raise ServerError("the bootstrap was cancelled")
        self.model.configure(conf)
        self.model.initdb(self.new_identifier())

    def recover_backup(self, conf: ServerConfig, timeline: int) -> None:
        self.need_disk_space()
        self.work(0.5, 3.0)
        self.require(Operation.START)
        self.model.recover(timeline)

    def check_source(self, source: Upstream | None, conf: ServerConfig, identifier: str = "") -> None:
        origin = self._reached(source)
        if origin is None:
            raise NotBegun("the source does not answer")
        if (identifier or self.node.server.identifier) not in (None, origin.identifier):
            raise NotBegun("the source has the data of another cluster")

    def plan_clone(self, source: Upstream | None, methods: tuple[str, ...] | None, *, loss_accepted: bool) -> ClonePlan:
        return ClonePlan()

    def check_set_aside(self, *, required: bool) -> bool:
        return True

    def set_data_aside(self, reason: str, *, required: bool, former: bool = False) -> str:
        self.require(Operation.REMOVE)
        self._take_out_of_service(None)
        return "a directory beside it"

    def _take_out_of_service(self, replacing: Replacement | None) -> None:
        """Empties the data directory. Its data are kept for the time of a clone, or else for good."""
        server = self.model
        incomplete = server.incomplete
        if replacing is not None:
            if incomplete and server.replaced is not None:
                replacing = replacing._replace(wal_end=server.replaced_end)
                server.put_back_replaced()
            if server.replaced is not None:
                server.set_aside.append(server.replaced.wal)
            server.replaced, server.replaced_end, server.cloning = server.snapshot(), replacing.wal_end, True
            server.replaced.incomplete = server.incomplete
        elif not self.node.mutation.sets_nothing_aside:
            server.set_aside.append(server.wal)
        self._observer.removes_data(incomplete=incomplete)
        server.empty()

    def clone(self, source: Upstream | None, conf: ServerConfig, *, replacing: Replacement | None = None) -> None:
        """The copy has the data of the source as they are at its end. The disk has room for both."""
        self.require(Operation.CLONE if replacing is None else Operation.REMOVE)
        if replacing is not None and self.model.phase is not Phase.EMPTY:
            self._take_out_of_service(replacing)
        try:
            self.need_disk_space()
            self.work(0.75, 3.0)
            self.require(Operation.CLONE)
            self._copy(self._reached(source))
        except ServerError:
            self.recover_interrupted_clone()
            raise
        targets = self.world.recovery_targets
        self.world.recovery_targets = {key: target for key, target in targets.items() if key[0] != self.node.name}
        self.model.cloning = False
        self.model.is_refused = False  # a base backup logs in as a stream does, so that fault was in the former data
        self.node.clones += 1

    def recover_interrupted_clone(self) -> None:
        if self.node.patroni:  # it has deleted the former data, and clones again
            self.model.cloning = False
        elif self.model.cloning:
            self.model.put_back_replaced()

    def put_back_replaced_data(self) -> None:
        self.require(Operation.REMOVE)
        self.model.put_back_replaced()

    def mark_data(self, yields_to: str) -> None:
        self.node.touch_files(writes=True)
        self.model.yields_to = yields_to

    def remove_replaced_data(self, permission: Permission | None) -> None:
        permissions.require(permission, Removal.REPLACED_DATA)
        server = self.model
        replaced, server.replaced = server.replaced, None
        if replaced is not None:
            self._observer.discarded(replaced.wal)

    def rewind(self, source: Upstream, conf: ServerConfig, *, before: Callable[[], None]) -> None:
        self.need_disk_space()
        self.check_source(source, conf)
        if not self._reached(source).writable:
            raise NotBegun("the source is no primary")
        before()
        self._observer.gives_up_data()
        self.stop(StopMode.FAST, deadline=self.after(60.0))
        self.require(Operation.REWIND)
        self.work(0.5, 2.0)
        server, origin = self.model, self._reached(source)
        if origin is None or not origin.writable:
            raise ServerError("the source does not answer")
        origin.checkpoint()  # as `postgresql.operations.rewind` has it do
        world = self.world
        self.require(Operation.REWIND)  # pg_rewind refuses a server that somebody has started meanwhile
        world.note(Rewound(world.now, server.name, origin.name, origin.writable, origin.checkpointed))
        if server.redo is not None and origin.recycled > server.redo:
            world.note(RewindLackedWal(world.now, server.name))
            raise ServerError("could not find previous WAL record")
        before_rewind = server.wal
        if not self.node.mutation.rewinds_nothing:
            self._copy(origin)
        self._observer.discarded(before_rewind)

    def _copy(self, origin: Server | None) -> None:
        if origin is None or self.cancelled():
            raise ServerError("the source does not answer, or the copy was cancelled")
        self.model.copy_from(origin)
        self.model.incomplete = self.node.copies_incomplete


# --- what the agent's `Prober` does to a server -------------------------------------------------------------------------


def _write(directory: LocalServer) -> None:
    directory.node.touch_files()
    while directory.node.server.disk_hangs:
        sleep(0.5)


def _log_in(instance: LocalServer, *_: object) -> serving.LoginProbe:
    server, until = instance.node.server, instance.after(serving.LOGIN_WITHIN)
    while server.running and (server.postmaster_hangs or server.still):
        if instance.node.clock.now() >= until:
            return serving.LoginProbe(Cause.POSTMASTER)
        sleep(0.5)
    return serving.LoginProbe()


SERVING = SimpleNamespace(write_block=_write, log_in=_log_in, LOGIN_WITHIN=serving.LOGIN_WITHIN)
POSTMASTERS = SimpleNamespace(is_alive=lambda postmaster: True)


# --- prewarming ---------------------------------------------------------------------------------------------------------


def _list_hot_regions(instance: LocalServer, *_: object) -> list[Region]:
    return [Region(1663, 5, 16384, 0, 0, 0, 1)] if instance.node.server.warms_for else []


def _read_into_cache(directory: LocalServer, _regions: object, _most: int, is_over: Callable[[], bool]) -> tuple[int, bool]:
    clock = directory.node.clock
    until = clock.now() + directory.node.server.warms_for
    while clock.now() < until and not is_over():
        sleep(0.25)
    return 0, clock.now() >= until


PREWARM = SimpleNamespace(list_hot_regions=_list_hot_regions, read_into_cache=_read_into_cache)
