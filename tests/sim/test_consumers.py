"""A logical slot continues wherever there is evidence that its consumer misses nothing."""

import pytest

from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import STOP_AGENT, Mode
from tests.sim.record_agents import ConsumerContinued

pytestmark = pytest.mark.sim


def continues(seed: int, kind: str) -> bool:
    outcome = run(seed, Plan(5.0, "", (Act(15.0 + seed / 37, kind, LEADER, 20.0),), Mode.LOGICAL))
    assert not outcome.violations and outcome.leaders > 1
    return any(isinstance(event, ConsumerContinued) for event in outcome.record.events)


def test_a_slot_continues_after_a_clean_stop():
    assert continues(1, STOP_AGENT)


@pytest.mark.parametrize("expected", [True, False])
def test_after_a_lost_host_has_returned_its_wal_decides_whether_the_slot_continues(expected):
    """In about half of the histories a record is still on its way to the standbys when the host is lost."""
    assert any(continues(seed, "lose host") is expected for seed in range(1, 30))
