"""Drains among other faults. With seed 1 b is the first leader."""

import pytest

from tests.sim import swarm
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import DRAIN, Mode
from tests.sim.record import KeySet
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim

LEADER_LOST = Act(20, "lose host", "b", 25)


@pytest.mark.parametrize(
    ("acts", "leaders"),
    [
        pytest.param((Act(1, DRAIN, "a", 50), LEADER_LOST), ["bc"], id="a is not promoted"),
        pytest.param((Act(1, DRAIN, "c", 50), LEADER_LOST), ["ba"], id="c is not promoted"),
        pytest.param((Act(1, DRAIN, "a", 50), Act(1, DRAIN, "c", 50), LEADER_LOST), ["ba", "bc"], id="one of two is left"),
        pytest.param((Act(1, DRAIN, "b", 30), Act(12, "reboot", "b", 5)), ["ba", "bc"], id="the leader moves once"),
    ],
)
def test_who_leads(acts, leaders):
    outcome = run(1, Plan(9.0, "", acts, Mode.SYNCHRONOUS, after=1.0))
    assert not outcome.violations, shorter(outcome)
    assert "".join(each.holder or "" for each in outcome.record.events if isinstance(each, KeySet)) in leaders


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(swarm.FIRST_WITH_DRAINS + 5, swarm.FIRST_WITH_DRAINS + 160, 8))
def test_no_seed_with_a_drain_breaks_an_invariant(seed):
    outcome = run(seed, mode=Mode.SWARM)
    assert not outcome.violations, shorter(outcome)
