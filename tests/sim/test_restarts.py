"""A restart that is scheduled for all members. With seed 1 b is the first leader."""

import pytest

from tests.sim import swarm
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import SCHEDULED_RESTART, Mode
from tests.sim.record import JobStarted
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim

SCHEDULE = Act(1, SCHEDULED_RESTART, LEADER, 30, number=14.0)
SLOW = Act(2, "slow stop", "a", 25, number=8.0)


def play(*acts):
    outcome = run(1, Plan(9.0, "", acts, Mode.SYNCHRONOUS, after=1.0))
    assert not outcome.violations, shorter(outcome)
    return outcome.record


@pytest.mark.parametrize(
    ("acts", "restarted"),
    [
        pytest.param((), "acb", id="the leader is last"),
        pytest.param((Act(2, "lose host", "a", 40),), "cb", id="an unreachable member is skipped"),
        pytest.param((Act(3, "restart agent", "a", 1),), "acb", id="it outlives an agent"),
        pytest.param((Act(2, "fail jobs", "a", 20),), "a", id="a failure stops the rest"),
        pytest.param((SLOW, Act(20, "lose host", "a", 30)), "a", id="so does a host that is lost in its turn"),
        pytest.param((SLOW, Act(20, "restart agent", "a", 1)), "a", id="or an agent"),
        pytest.param((Act(10, "pause", "a", 10),), "", id="maintenance mode"),
    ],
)
def test_members_take_turns(acts, restarted):
    events = play(SCHEDULE, *acts).events
    assert "".join(each.member for each in events if isinstance(each, JobStarted) and each.scheduled) == restarted


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(swarm.FIRST_WITH_RESTARTS + 3, swarm.FIRST_WITH_RESTARTS + 80, 4))
def test_no_seed_with_a_scheduled_restart_breaks_an_invariant(seed):
    outcome = run(seed, mode=Mode.SWARM)
    assert not outcome.violations, shorter(outcome)
