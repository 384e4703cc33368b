"""A leader's guards work although its data directory hangs, or cannot be written."""

import pytest

from tests.sim import modes
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import NamesSet

pytestmark = pytest.mark.sim


def play(mode, *acts):
    return run(1, Plan(5.0, "", acts, mode, first="a", after=1.0))


def test_a_primary_whose_files_hang_is_stopped_before_its_lease_ends():
    outcome = play(Mode.ASYNCHRONOUS, Act(1, modes.HANG_FILES, "a", 40), Act(2, "kill agent", "a", 35))
    assert any("a: fence:" in line and "stopping PostgreSQL" in line for line in outcome.story)
    assert not outcome.violations


def test_a_lost_standby_is_replaced_although_the_configuration_cannot_be_written():
    outcome = play(Mode.SYNCHRONOUS, Act(1, modes.UNWRITABLE, "a", 40), Act(2, "lose host", "b", 40))
    names = [each for each in outcome.record.events if isinstance(each, NamesSet) and each.member == "a"]
    replaced_at = next(each.at for each in names if each.text == '"c"')
    unwritable_at = next(float(line.split()[0]) for line in outcome.story if modes.UNWRITABLE in line)
    assert replaced_at < unwritable_at + 30
    assert not outcome.violations
