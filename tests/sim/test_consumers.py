"""A logical slot continues wherever there is evidence that its consumer misses nothing."""

import pytest

from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import STOP_AGENT, Mode
from tests.sim.record_agents import ConsumerContinued

pytestmark = pytest.mark.sim


@pytest.mark.parametrize(("kind", "continues"), [(STOP_AGENT, True), ("lose host", False)])
def test_a_slot_continues_if_the_new_primary_is_known_to_have_all_wal(kind, continues):
    outcome = run(1, Plan(5.0, "", (Act(15.0, kind, LEADER, 20.0),), Mode.LOGICAL))
    assert not outcome.violations and outcome.leaders > 1
    assert any(isinstance(event, ConsumerContinued) for event in outcome.record.events) is continues
