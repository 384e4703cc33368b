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
