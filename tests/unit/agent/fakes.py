"""Fakes of what an agent works with, such as a server without a process, and a whole agent that is made of them."""

import json
import threading
import time
from collections.abc import Callable
from dataclasses import fields
from types import SimpleNamespace
from typing import Any

from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.driver import Driver
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.loop import Loop
from pgctl.agent.reload import Reloaded
from pgctl.agent.services import Services
from pgctl.agent.shared.command_queue import CommandQueue
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.leader_record import SharedLeaderRecord
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import PublishedState
from pgctl.agent.shared.role_checks import RoleChecks
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Tasks
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.workers.host_watch import HostWatch
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.lease_renewal import LeaseRenewer, LoopProgress
from pgctl.agent.workers.logical_slots import LogicalSlotWorker
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.agent.workers.prober import Prober
from pgctl.agent.workers.store_watcher import StoreWatcher
from pgctl.config.sections import BootstrapSection, CtlSection, WatchdogSection
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.effects import HoldLease, MoveFence, PublishMember
from pgctl.ha.types.view import MemberConfig
from pgctl.model.members.member import Member, MemberName, State
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.clone_plan import ClonePlan
from pgctl.model.server.server_config import Replacement, ServerConfig, SlotPlan, StopMode, Upstream
from pgctl.model.server.server_state import ControlData, Phase, Positions, ServerState
from pgctl.model.settings.poolers import Pooler
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.failsafe import Promise
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql.failures import Failures
from pgctl.postgresql.process.holdups import EndedTransactions
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import ConfigError, ServerError
from pgctl.primitives.net import Response
from pgctl.primitives.units import Instant, Seconds, Wall
from pgctl.rest import schema
from pgctl.rest.client import MemberClient
from tests.inproc import CallOutcome, Fault, InprocStore, SharedStore
from tests.unit.agent.all_handlers import HANDLERS

SETTINGS = Settings(ttl=12)


class FakeClock:
    """Moves when it is told, and by its own sleeping."""

    def __init__(self, now: float = 1000.0) -> None:
        self.time = now

    def now(self) -> Instant:
        return Instant(self.time)

    def wall(self) -> Wall:
        return Wall(1_700_000_000.0 + self.time)

    def sleep(self, duration: Seconds) -> None:
        self.time += max(0.0, duration)


def refuse_positions(budget: Seconds) -> Positions:
    """As a server that takes no more sessions."""
    raise ServerError("sorry, too many clients already")


class FakePromiseFile:
    """Keeps a promise as the file in the run directory does; `kept` survives the cell."""

    def __init__(self, kept: Promise | None = None) -> None:
        self.kept = kept
        self.full = False

    def load(self) -> Promise | None:
        return self.kept

    def save(self, promise: Promise) -> None:
        if self.full:
            raise OSError(28, "No space left on device")
        self.kept = promise


class FakeLeaderRecordFile:
    """`kept` is on the disk, which refuses the methods in `failing`."""

    def __init__(self, kept=None):
        self.kept = kept
        self.failing = ()

    def load(self):
        return self.kept

    def save(self, record):
        self._change("save", record)

    def remove(self):
        self._change("remove", None)

    def _change(self, method, record):
        if method in self.failing:
            raise ServerError("could not write the record")
        self.kept = record


def no_promise(lease: SharedLease) -> SharedPromise:
    """A cell that has promised nothing, of an agent that did not just boot."""
    return SharedPromise(lease, FakePromiseFile(), lambda: False)


class FakeWatchdogDevice:
    """A watchdog device: what it was told, in order; what it takes, and whether it fails, is set."""

    def __init__(self) -> None:
        self.told: list[str] = []
        self.fault = ""
        self.broken = False
        self.takes: int | None = None

    def unusable_reason(self) -> str | None:
        return self.fault or None

    def open(self) -> None:
        self._tell("open")

    def set_timeout(self, seconds: int) -> int:
        self._tell(f"timeout {seconds}")
        return seconds if self.takes is None else self.takes

    def ping(self) -> None:
        self._tell("ping")

    def close(self) -> bool:
        self._tell("close")
        return True

    def abandon(self) -> None:
        self.told.append("abandon")

    def _tell(self, word: str) -> None:
        if self.broken:
            raise OSError(5, "Input/output error")
        self.told.append(word)


class FakeWatchdog(Watchdog):
    """The real one over a noted device."""

    def __init__(self, device: FakeWatchdogDevice, clock: Clock, run_dir: str, mode: str, margin: int) -> None:
        super().__init__(WatchdogSection(mode, "/dev/noted", safety_margin=margin), run_dir, clock)
        self._device = device


def fake_watchdog(
    device: FakeWatchdogDevice, clock: Clock, mode: str = "off", run_dir: str = "/nonexistent", margin: int = 5
) -> FakeWatchdog:
    return FakeWatchdog(device, clock, run_dir, mode, margin)


def unwatched(clock: Clock) -> Watchdog:
    return Watchdog(WatchdogSection(mode="off"), "", clock)


class FakeFence(Fence):
    """A fence without a process: what it was told, in order."""

    def __init__(self) -> None:
        self.told: list[tuple[Any, ...]] = []
        self.lives = True
        self._armed = False
        self.missed_deadline = None

    def start(self) -> None:
        self.told.append(("start",))
        self.lives = True

    def alive(self) -> bool:
        return self.lives

    @property
    def armed(self) -> bool:
        return self._armed

    def arm(self, deadline: Instant, margin: Seconds) -> None:
        self._armed = True
        self.told.append(("arm", deadline, margin))

    def move(self, deadline: Instant, margin: Seconds) -> None:
        self.told.append(("move", deadline, margin))

    def disarm(self) -> None:
        self._armed = False
        self.told.append(("disarm",))

    def tick(self) -> None:
        self.told.append(("tick",))


class FakeLeaseRenewer(LeaseRenewer):
    """Renews nothing; keeps what the loop noted."""

    def __init__(self) -> None:
        self.noted: list[LoopProgress] = []
        self.is_failing = False

    def note_progress(self, progress: LoopProgress) -> None:
        self.noted.append(progress)


class FakeServer(Server):
    """A server that does what `fails` and `holds` say: calls are noted by name; none reaches a process."""

    def __init__(self, phase: Phase = Phase.DOWN) -> None:
        self.phase = phase
        self.failures = Failures(FakeClock())
        self.stop_deadline: Instant | None = None
        self.calls: list[str] = []
        self.fails: dict[str, list[ServerError]] = {}
        self.holds: dict[str, threading.Event] = {}
        self.reason = ""
        self.history: TimelineHistory | None = None
        self.promoted_at: float | None = 1e9
        self.lost = None
        self.holdups: tuple[str, ...] = ()
        self.control = ControlData("shut down", "7000000000000000001", Lsn(1000), 1)
        self.bug: Exception | None = None
        self.named_poolers: tuple[Pooler, ...] = ()
        self.configured_callbacks: tuple[str, ...] = ()

    def for_job(self, progress: Callable[[str], None], cancelled: Callable[[], bool]) -> "FakeServer":
        self.progress = progress
        return self

    def kill_at_once(self, postmaster) -> None:
        self.calls.append("kill_at_once")

    def end_orphans(self, *, must_end: bool = True) -> None:
        self._do("end_orphans")

    def _do(self, verb: str) -> None:
        self.calls.append(verb)
        if verb in self.holds:
            assert self.holds[verb].wait(PATIENCE)
        if self.fails.get(verb):
            raise self.fails[verb].pop(0)

    @property
    def poolers(self) -> tuple[Pooler, ...]:
        return self.named_poolers

    def pause_poolers(self, paused: tuple[Pooler, ...], longest: Seconds) -> str:
        self._do("pause poolers")
        return "all paused"

    def resume_pooler(self, pooler: Pooler) -> str | None:
        try:
            self._do(f"resume {pooler}")
        except ServerError as error:
            return str(error)
        return None

    def has_callback(self, action: str) -> bool:
        return action in self.configured_callbacks

    def callback_ended(self, longest: Seconds) -> bool:
        return True

    def is_running(self) -> bool:
        return self.probe(Seconds(1.0)).running

    def probe_replication(self, last: ServerState, budget: Seconds) -> ServerState:
        return self.probe(budget)

    def probe(self, budget: Seconds) -> ServerState:
        if self.bug is not None:
            raise self.bug
        up = self.phase in (Phase.PRIMARY, Phase.STANDBY)
        return ServerState(
            self.phase,
            control=None if up else self.control,
            lsn=Lsn(1000) if up else None,
            system_identifier="7000000000000000001",
            timeline=1,
        )

    def has_died(self, postmaster) -> bool:
        return False

    def request_checkpoint(self, budget: Seconds) -> None:
        pass

    def postmaster_fd(self) -> int | None:
        return None

    def check_slot_copy(self, conf: ServerConfig) -> None:
        self._do("check_slot_copy")

    def check_restart(self, conf: ServerConfig) -> None:
        self._do("check_restart")

    def insist(self) -> None:
        pass

    def failed_start(self) -> None:
        return None

    def set_dynamic_section(self, document: Any) -> None:
        self.calls.append("set_dynamic_section")

    def timeline_began(self, timeline: int) -> float | None:
        return self.promoted_at

    def timeline_history(self, timeline: int) -> TimelineHistory | None:
        return self.history

    def upstream_history(self, upstream: Upstream, budget: Seconds, *, replayed: Lsn | None = None) -> TimelineHistory:
        self._do("upstream_history")
        return TimelineHistory(1)

    def missing_wal(self, leader, lsn, budget):
        return ""

    def state_of(self, server, identifier, wal_end, budget):
        return None

    def sync_names_of(self, upstream, budget):
        return ""

    def activity(self, budget):
        return ""

    def own_wal(self, source, budget):
        if self.fails.get("own_wal"):
            raise self.fails["own_wal"].pop(0)
        return self.lost

    def write_conf(self, conf: ServerConfig, *, reload: bool, on_reload=lambda: None) -> bool:
        self._do("write_conf")
        on_reload()
        return True

    def change_slots(self, plan: SlotPlan) -> None:
        self._do("change_slots")

    def wake_recovery(self) -> None:
        self._do("wake_recovery")

    def nudge_standbys(self, budget: Seconds) -> None:
        self._do("nudge_standbys")

    def end_replay_blockers(self) -> tuple[str, ...]:
        return self.holdups

    def watch_shutdown(self, candidate: str, **_: object) -> Callable[[], tuple[str, ...]]:
        return lambda: self.holdups

    def end_stalled_standbys(self, candidate: str, among: object) -> tuple[str, ...]:
        return ()

    def end_transactions(self, patience: float) -> EndedTransactions:
        return EndedTransactions()

    def watch_last_wal(self, patience: float = 0.0, grace: float = 0.0) -> Callable[[], tuple[str, ...]]:
        return lambda: ()

    def run_callback(self, action: str, role: str) -> None:
        self._do(f"{action} {role}")

    def await_start(self, *, deadline: Instant) -> None:
        self._do("await_start")

    def wait_for_callback(self, longest: Seconds) -> None:
        self._do("wait for callback")

    def start(
        self,
        conf: ServerConfig,
        *,
        deadline: Instant,
        archive_first: bool = False,
    ) -> None:
        self._do("archive and start" if archive_first else "start")
        self.phase = Phase.STANDBY if conf.standby else Phase.PRIMARY

    def checkpoint(self, *, deadline: Instant) -> bool:
        self._do("checkpoint")
        return True

    def stop(
        self,
        mode: StopMode,
        *,
        deadline: Instant | None,
        before_signal: Callable[[], None] = lambda: None,
        on_safe: Callable[[ControlData], None] | None = None,
        on_closed: Callable[[], None] = lambda: None,
        meanwhile: Callable[[], None] = lambda: None,
        drain: bool = False,
        patient: bool = False,
    ) -> ControlData | None:
        before_signal()
        on_closed()
        meanwhile()
        self._do(f"stop {mode}")
        self.stop_deadline = deadline
        self.phase = Phase.DOWN
        return self.control

    def history_to_restart_with(self, lsn: int | None) -> None:
        return None

    def promote(
        self,
        *,
        timeline: int = 0,
        lsn: int | None = None,
        stop_streams: object = None,
        deadline: Instant,
        point_of_no_return: Callable[[], bool],
        held_up: Callable[[], None],
        on_open: Callable[[], None],
    ) -> int:
        self._do("pre_promote")
        if not point_of_no_return():
            raise ServerError("the promotion was refused")
        held_up()
        self._do("promote")
        self.phase = Phase.PRIMARY
        on_open()
        return 2

    def bootstrap(
        self,
        section: BootstrapSection,
        conf: ServerConfig,
        *,
        on_state: Callable[[State], object] = bool,
    ) -> None:
        self.progress("running initdb")
        on_state(State.RUNNING_CUSTOM_BOOTSTRAP)
        self._do("bootstrap")

    def put_back_replaced_data(self) -> None:
        self._do("put back")

    def mark_data(self, yields_to: str) -> None:
        self._do("mark data")

    def remove_replaced_data(self, permission) -> None:
        self._do("remove replaced data")

    def clone(
        self,
        source: Upstream | None,
        conf: ServerConfig,
        *,
        replacing: Replacement | None = None,
    ) -> None:
        self.progress("copied 1 of 2 MB")
        self.reason = replacing.reason if replacing else ""
        if replacing and replacing.permission:
            self._do("delete first")
        self._do("replace" if replacing else "clone")

    def check_source(self, source: Upstream | None, conf: ServerConfig, identifier: str = "") -> None:
        if self.fails.get("check_source"):
            raise self.fails["check_source"].pop(0)

    def rewind(
        self,
        source: Upstream,
        conf: ServerConfig,
        *,
        before: Callable[[], None] = lambda: None,
    ) -> None:
        self._do("rewind")
        before()

    clone_plan = ClonePlan()

    def plan_clone(self, source, methods, *, loss_accepted):
        return self.clone_plan

    def check_set_aside(self, *, required):
        if required and self.fails.get("check_set_aside"):
            raise self.fails["check_set_aside"].pop(0)
        return not self.fails.get("check_set_aside")

    def set_data_aside(self, reason, *, required, former=False):
        self.reason = reason
        self._do("set_data_aside")
        return "/data.diverged-20261218T140500"

    def close(self) -> None:
        self.calls.append("close")


PATIENCE = Seconds(60.0)
"""How long a test waits for what must happen. Only a test that fails waits that long."""


def no_thread(thread: threading.Thread) -> None:
    """Stands in for `Thread.start` in a process that has reached its limit."""
    raise RuntimeError("can't start new thread")


def eventually(true: Callable[[], bool], within: float = PATIENCE) -> bool:
    """Whether it becomes true in time."""
    end = time.monotonic() + within
    while not true():
        if time.monotonic() > end:
            return False
        time.sleep(0.005)
    return True


class FakeMembers(MemberClient):
    """The other members, as they answer; those without an answer are silent, and nothing is sent anywhere."""

    def __init__(self, answers=()):
        super().__init__(CtlSection())
        self.answers = dict(answers)
        self.listening = False
        self.asked = 0
        self.calls = []

    def status(self, members, *, budget, optional=frozenset(), grace=0.0, path=None, are_enough=None, first=frozenset()):
        self.asked += 1
        return tuple(
            schema.read_status(name, json.dumps(self.answers[name], default=str))
            if name in self.answers
            else PeerStatus(name, False, problem="no answer within 1.0 s")
            for name in (member.name for member in members)
        )

    def listens(self, conn_url, patience):
        return self.listening

    def call(self, call, *, budget):
        self.calls.append(call)
        return Response(200, {}, b"restarted successfully")


def shared_services(**given) -> SharedServices:
    """Has a clock, tasks, and what is given."""
    clock = given.setdefault("clock", FakeClock())
    return SharedServices(**{field.name: None for field in fields(SharedServices)} | {"tasks": Tasks(clock)} | given)


class SteppedTasks(Tasks):
    """The test keeps the time of these tasks, and stands in for the published state."""

    def _run_scheduler(self) -> None:
        pass

    def see(self, view, seconds):
        """Lets the seconds pass, and waits for the tasks that are due in each."""
        for _ in range(seconds):
            self.last_view = view
            self.follow(view)
            self.begin_due()
            self.wait(PATIENCE)
            self._clock.sleep(1)


def rest_services(host: MemberConfig, clock: Clock | None = None) -> SimpleNamespace:
    """What the REST server of an agent without a loop works with."""
    clock, wakeup, lease = clock or SystemClock(), Wakeup(), SharedLease()
    promise = no_promise(lease)
    return SimpleNamespace(
        clock=clock,
        wakeup=wakeup,
        command_queue=CommandQueue(wakeup),
        lease=lease,
        promise=promise,
        leader_record=SharedLeaderRecord(FakeLeaderRecordFile()),
        published_state=PublishedState("prod", host, clock.now(), clock.wall(), lease, promise, Tasks(clock)),
        role_checks=RoleChecks(),
        client=FakeMembers(),
        server=SimpleNamespace(positions=refuse_positions),
    )


class FakeAgent:
    """The agent of member `a`: its real parts over a store in memory, a fake server, fence and watchdog device."""

    def __init__(self, phase=Phase.DOWN, clock=None, settings=SETTINGS, watchdog="off", run_dir="/nonexistent", server=None):
        self.clock = clock or FakeClock()
        self.settings = settings
        self.shared_store = SharedStore(self.clock)
        self.store = ClusterStore(InprocStore(self.shared_store, "a", self.clock), "prod")
        self.server, self.fence, self.wakeup = server or FakeServer(phase), FakeFence(), Wakeup()
        self.host = MemberConfig(
            MemberName("a"), "postgres://192.0.2.1:5432/postgres", "http://192.0.2.1:8008/patroni", "4.1.0"
        )
        self.lease = SharedLease()
        self.promise = no_promise(self.lease)
        self.tasks = Tasks(self.clock)
        self.published_state = PublishedState(
            "prod", self.host, self.clock.now(), self.clock.wall(), self.lease, self.promise, self.tasks
        )
        self.poolers = PoolerWorker(self.server)
        self.jobs = Jobs(
            Steps(
                self.server, self.poolers, BootstrapSection(), self.clock, lambda: self.driver.may_write(), self.wakeup.set
            )
        )
        self.device = FakeWatchdogDevice()
        self.command_queue = CommandQueue(self.wakeup)
        self.leader_record_file = FakeLeaderRecordFile()
        self.services = Services(
            "a",
            self.clock,
            self.wakeup,
            self.command_queue,
            self.store,
            self.server,
            MemberClient(CtlSection(), clock=self.clock),
            self.lease,
            self.promise,
            SharedLeaderRecord(self.leader_record_file),
            self.published_state,
            self.tasks,
            None,
            self.fence,
            fake_watchdog(self.device, self.clock, watchdog, run_dir),
            self.jobs,
            LogicalSlotWorker(self.server.maintain_logical_slots, self.tasks),
            self.poolers,
            Prober(lambda: self.server.configured(), self.clock, self.wakeup.set, self.tasks),
            HostWatch(self.clock, self.wakeup.set, lambda budget: None, lambda: None),
        )
        self.driver = Driver(self.services, settings)
        self.driver.begin()

    def lead(self) -> None:
        """Takes the leader key, arms the fence and publishes the member."""
        self.driver.perform(HoldLease())
        self.driver.perform(MoveFence(True))
        self.driver.perform(PublishMember(Member(MemberName("a"), state="running", role="primary")))

    def write(self, key: str, value: str) -> None:
        """Writes to the store as another member."""
        InprocStore(self.shared_store, "b", self.clock).put(key, value, budget=Seconds(1))

    def fail_calls(self, outcome: CallOutcome = CallOutcome.REPLY_LOST) -> None:
        """From now on each call of the store ends so."""
        self.shared_store.plan = lambda member, verb: Fault(outcome)


class LoopingAgent(FakeAgent):
    """With its loop, which runs real cycles: `thread` runs it, or `loop.turn()` one cycle."""

    def __init__(self, clock=None, server=None):
        super().__init__(Phase.EMPTY, clock or SystemClock(), Settings(), server=server)
        self.reloads: list[str] = []
        self.lease_renewer = FakeLeaseRenewer()
        self.executor = CommandExecutor(
            self.services,
            self.services.jobs,
            self.reload,
            lambda section: (),
            lambda handler, command: None,
            HANDLERS,
        )
        self.watcher = StoreWatcher(self.store, self.wakeup)
        self.loop = Loop(self.services, self.driver, self.executor, self.lease_renewer, self.watcher, self.host, self.reload)
        self.thread = threading.Thread(target=self.loop.run)

    def reload(self) -> Reloaded:
        self.reloads.append("read")
        if len(self.reloads) > 1:
            raise ConfigError("the configuration is wrong")
        return Reloaded()

    @property
    def cycles(self) -> Instant:
        return self.published_state.read().cycle_done_at
