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
