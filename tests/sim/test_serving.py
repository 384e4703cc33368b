"""Histories in which a primary runs and does not serve. `simulate --more "hang disk"` draws others."""

import re

import pytest

from tests.sim import modes
from tests.sim.generators import LEADER, NAMES, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import WritesBegan
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def kills(*acts: Act, mode: Mode = Mode.ASYNCHRONOUS, after: float = 10.0) -> list[str]:
    """The rules that killed a server, in order. No invariant is violated."""
    outcome = run(1, Plan(15.0, "", acts, mode, after=after))
    assert not outcome.violations
    return re.findall(r"lead\.2[57]", "\n".join(outcome.story))


@pytest.mark.parametrize("mode", [Mode.ASYNCHRONOUS, Mode.STRICT, Mode.QUORUM])
def test_a_hanging_disk_causes_one_failover(mode: Mode) -> None:
    assert kills(Act(10.0, "hang disk", LEADER, 70.0), mode=mode) == ["lead.25"]


def test_a_postmaster_is_restarted_once_and_then_replaced() -> None:
    assert kills(*(Act(at, "hang postmaster", LEADER, 45.0) for at in (10.0, 60.0))) == ["lead.27", "lead.25"]


def test_nothing_moves_while_all_disks_hang() -> None:
    """The leader's is the last to hang, and the first to return."""
    others = (Act(9.0, "hang disk", name, 90.0) for name in NAMES)
    assert kills(*others, Act(10.0, "hang disk", LEADER, 70.0)) == []


def test_trouble_that_follows_the_primary_causes_two_failovers() -> None:
    acts = (Act(at, "hang disk", LEADER, 55.0) for at in (10.0, 70.0, 130.0))
    assert kills(*acts, after=90.0) == ["lead.25"] * 2


def test_a_manual_failover_replaces_a_primary_whose_disk_hangs_in_maintenance_mode():
    faults = (Act(6, "hang server", "a", 100), Act(7, modes.HANG_FILES, "a", 100))
    outcome = run(1, Plan(9.0, "", (Act(2, "pause", "a", 110), *faults, Act(30, "failover", "b")), first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)
    first, second = (event for event in outcome.record.events if isinstance(event, WritesBegan))
    assert second.member == "b" and second.at - first.at < 80
