"""No acknowledged commit is lost if `/sync` has become untrue, and some agent has seen a sign of that."""

import pytest

from tests.sim import modes
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode

pytestmark = pytest.mark.sim


def violated(*acts, beside=()):
    """Plays the acts on a cluster that a leads, and in which only b may be synchronous."""
    plan = Plan(9.0, "", acts, Mode.SYNCHRONOUS, 1, beside=beside, tags=(("c", "nosync", True),), first="a", after=1.0)
    return {violation.invariant for violation in run(1, plan).violations}


def test_a_standby_whose_volume_goes_back_under_its_agent():
    acts = (Act(5.05, modes.TAKE_SNAPSHOT, "b"), Act(5.3, "lose host", "a", 30), Act(7.3, modes.REVERT, "b"))
    assert not violated(*acts)


def test_weakened_names_are_remembered_across_a_restart_of_the_agent_without_the_dcs():
    acts = (
        Act(3, "cut store from all", "a", 20),
        Act(10, modes.REFUSE_STREAM, "b", 50),
        Act(11, modes.ALTER_SYSTEM, "a"),
        Act(18, "restart agent", "a", 1),
        Act(35, "lose host", "a", 30),
        Act(35, "lose host", "c", 30),
    )
    assert not violated(*acts, beside=(Mode.STRICT, Mode.FAILSAFE))
