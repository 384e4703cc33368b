"""A standby outside `/sync` takes over with the WAL of a synchronous standby that cannot be promoted."""

import pytest

from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import STALL, Mode
from tests.sim.record import KeySet
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def test_the_replay_of_the_synchronous_standby_hangs():
    acts = (Act(5, STALL, "b", 45), Act(30, "lose host", "a", 20))
    tags = (("c", "nosync", True),)
    outcome = run(1, Plan(5.0, "", acts, Mode.SYNCHRONOUS, beside=(Mode.STRICT,), tags=tags, first="a", after=1.0))
    assert not outcome.violations, shorter(outcome)
    taken = next(each for each in outcome.record.events if isinstance(each, KeySet) and each.holder not in (None, "a"))
    assert (taken.holder, taken.sync.standbys) == ("c", ("b",))


def test_the_synchronous_standby_returns_after_it_has_left_the_failsafe_topology():
    acts = (Act(5, "kill agent", "b", 45), Act(20, "lose host", "a", 60))
    tags = (("c", "nosync", True),)
    beside = (Mode.STRICT, Mode.FAILSAFE)
    outcome = run(1, Plan(9.0, "", acts, Mode.SYNCHRONOUS, beside=beside, tags=tags, first="a", after=1.0))
    assert not outcome.violations, shorter(outcome)
    taken = next(each for each in outcome.record.events if isinstance(each, KeySet) and each.holder not in (None, "a"))
    assert (taken.holder, taken.sync.standbys) == ("c", ("b",))
