"""How long a leader waits for its own server: what looks add to the memory, and when patience is over."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.actions import switchover as switchover_actions
from pgctl.ha.failover import crash_recovery, giving_way
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Job, StartPrimary, Stop
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, Lease, MemberConfig, View
from pgctl.model.members.member import MemberName
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.primitives.units import Instant, Wall

ME = MemberName("a")


class Life:
    """Looks at one server, one after the other; the memory goes on."""

    def __init__(self, settings: Settings | None = None, leader: str = "a") -> None:
        self.cluster = Cluster("c", leader=Leader(MemberName(leader), Revision(1), True), settings=settings or Settings())
        self.leads = leader == "a"
        self.memory = Memory()
        self.now = 1000.0

    def look(self, phase: Phase, after: float = 1.0, job: Job | None = None, ended: bool = False) -> View:
        self.now += after
        state = JobState(job, Instant(self.now - 1), ended, ended) if job is not None else None
        lease = Lease(self.leads, Instant(self.now + 20))
        view = View(
            Instant(self.now),
            Wall(self.now),
            MemberConfig(ME, "", "", ""),
            ServerState(phase),
            self.cluster,
            job=state,
            lease=lease,
            memory=self.memory,
        )
        self.memory = update_memory.update(view)
        return replace(view, memory=self.memory)


def test_a_third_crash_within_minutes_is_one_too_many() -> None:
    life = Life()
    for count in range(1, 4):
        life.look(Phase.PRIMARY, 30)
        life.look(Phase.DOWN)
        view = life.look(Phase.DOWN)
        assert len(view.recall(Downtime).crashes) == count
        assert str(giving_way.why_give_way(view)).startswith("it crashed 3 times") is (count == 3)
        life.look(Phase.STARTING, job=StartPrimary())


def test_old_crashes_do_not_count_and_a_stop_is_none() -> None:
    life = Life()
    for _ in range(3):
        life.look(Phase.PRIMARY, 200)
        life.look(Phase.DOWN)
    assert len(life.memory.of(Downtime).crashes) == 2
    life.look(Phase.PRIMARY)
    life.look(Phase.STOPPING, job=Stop())
    life.look(Phase.DOWN, job=Stop(), ended=True)
    assert len(life.memory.of(Downtime).crashes) == 2
    life.look(Phase.PRIMARY)
    life.look(Phase.HUNG)
    assert len(life.look(Phase.DOWN).memory.of(Downtime).crashes) == 3


def test_who_does_not_lead_counts_nothing() -> None:
    life = Life(leader="b")
    life.look(Phase.PRIMARY)
    memory = life.look(Phase.DOWN).memory
    assert (memory.of(Downtime).crashes, memory.of(Downtime).since, memory.of(Downtime).primary_up) == ((), None, False)


@pytest.mark.parametrize(
    ("settings", "seconds"),
    [
        (Settings(), 300.0),
        (Settings(primary_start_timeout=20), 20.0),
        (Settings(primary_start_timeout=0), 0.0),
        (Settings(synchronous_mode=SyncMode.ON), 10.0),
        (Settings(synchronous_mode=SyncMode.ON, primary_start_timeout=5), 5.0),
    ],
)
def test_the_time_to_come_up(settings: Settings, seconds: float) -> None:
    """Counted from the first look that found it away, through starts and failures, and ended by a primary."""
    life = Life(settings)
    life.look(Phase.PRIMARY)
    assert crash_recovery.is_start_overdue(life.look(Phase.DOWN)) is (seconds == 0)
    assert crash_recovery.is_start_overdue(life.look(Phase.STARTING, seconds, StartPrimary()))
    assert not crash_recovery.is_start_overdue(life.look(Phase.PRIMARY))


@pytest.mark.parametrize(
    ("settings", "seconds"),
    [
        (Settings(), 30.0),
        (Settings(primary_stop_timeout=5), 5.0),
        (Settings(primary_stop_timeout=5, synchronous_mode=SyncMode.ON), 5.0),
        (Settings(primary_stop_timeout=90, synchronous_mode=SyncMode.ON), 90.0),
    ],
)
def test_the_time_for_a_stop_in_order(settings: Settings, seconds: float) -> None:
    """As long as the operator says, in every mode."""
    view = Life(settings).look(Phase.PRIMARY)
    for effect in switchover_actions.step_aside(view).effects:
        if isinstance(effect, StartJob):
            assert getattr(effect.job, "timeout", None) == seconds
            return
    raise AssertionError("no stop was ordered")


def test_no_time_runs_in_a_pause() -> None:
    """The leader's host was reset in a pause of hours: at its end the server has not failed to come up yet."""
    life = Life(Settings(pause=True))
    life.look(Phase.PRIMARY)
    life.look(Phase.DOWN, 9000)
    life.look(Phase.DOWN, 9000)
    life.cluster = life.cluster._replace(settings=Settings())
    assert giving_way.why_give_way(life.look(Phase.DOWN)) is None
    assert giving_way.why_give_way(life.look(Phase.DOWN, 300)) is not None


@pytest.mark.parametrize(("limit", "patience"), [(300, 300), (20, 20), (1, 10), (0, 300)])
@pytest.mark.parametrize("mode", [SyncMode.OFF, SyncMode.ON])
def test_a_promotion_has_its_time(limit: int, patience: int, mode: SyncMode) -> None:
    life = Life(Settings(primary_start_timeout=limit, synchronous_mode=mode))
    life.look(Phase.STANDBY)
    assert not crash_recovery.is_promotion_overdue(life.look(Phase.STANDBY, patience - 1))
    assert crash_recovery.is_promotion_overdue(life.look(Phase.STANDBY, 1))
    assert not crash_recovery.is_promotion_overdue(life.look(Phase.PRIMARY))


def test_a_standby_of_another_leader_is_not_to_be_promoted() -> None:
    life = Life(leader="b")
    life.look(Phase.STANDBY)
    assert not crash_recovery.is_promotion_overdue(life.look(Phase.STANDBY, 9000))
