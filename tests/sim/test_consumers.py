"""A logical slot continues wherever there is evidence that its consumer misses nothing."""

import pytest

from pgctl.ha.slots import awaited_standbys, gaps
from tests.sim.generators import LEADER, NAMES, Act, Plan
from tests.sim.history import run
from tests.sim.modes import STOP_AGENT, Mode
from tests.sim.record_agents import ConsumerContinued

pytestmark = pytest.mark.sim


def continues(seed: int, kind: str, version: int = 0) -> bool:
    outcome = run(seed, Plan(5.0, "", (Act(15.0 + seed / 37, kind, LEADER, 20.0),), Mode.LOGICAL, version=version))
    assert not outcome.violations and outcome.leaders > 1
    return any(isinstance(event, ConsumerContinued) for event in outcome.record.events)


def test_a_slot_continues_after_a_clean_stop():
    assert continues(1, STOP_AGENT)


@pytest.mark.parametrize("expected", [True, False])
def test_after_a_lost_host_has_returned_its_wal_decides_whether_the_slot_continues(expected):
    """In about half of the histories a record is still on its way to the standbys when the host is lost."""
    assert any(continues(seed, "lose host") is expected for seed in range(1, 30))


def test_a_failover_slot_continues_whenever_the_host_is_lost():
    assert all(continues(seed, "lose host", 170006) for seed in range(1, 5))


def test_a_failover_slot_is_stopped_if_its_consumer_has_not_waited_for_the_standbys(monkeypatch):
    cuts = (Act(15.0, "cut link", LEADER, 20.0, name) for name in NAMES)
    plan = Plan(5.0, "", (*cuts, Act(17.0, "lose host", LEADER, 20.0)), Mode.LOGICAL, version=170006)
    monkeypatch.setattr(awaited_standbys, "for_parameter", lambda _: ())
    assert not run(1, plan).violations
    monkeypatch.setattr(gaps, "_is_guarded", lambda *_: True)
    assert "every change or an error" in {finding.invariant for finding in run(1, plan).violations}
