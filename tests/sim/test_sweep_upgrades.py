"""A sample of the sweep of major upgrades."""

import pytest

from pgctl.ha import yielding
from pgctl.upgrade.rules.jobs import HandOverUpgrade, UpgradeData
from tests.sim import sweep
from tests.sim.record import WritesEnded

pytestmark = pytest.mark.sim


def _history(name, step):
    """Returns the first history of that name whose step is described so."""
    return next(each for each in sweep.histories([name]) if sweep.step_of(each).what == step)


@pytest.mark.parametrize("protocol", ["live-upgrade", "rollback"])
@pytest.mark.parametrize("disturbance", ["late-write", "lost-answer", "restart"])
def test_a_handover_of_unknown_outcome_loses_nothing(protocol, disturbance):
    assert sweep.play(_history(f"{protocol}/major/{disturbance}", "WriteUpgrade upgraded"))[1] == []


def test_a_handover_that_the_dcs_refuses_lets_the_primary_start_again(monkeypatch):
    history = _history("live-upgrade/major-async/read-only-dcs", "WriteUpgrade upgraded")
    assert sweep.has_served(sweep.play(history)[0])
    monkeypatch.setattr(yielding, "undo", lambda *_: None)
    assert not sweep.has_served(sweep.play(history)[0])


@pytest.mark.parametrize(("protocol", "job"), [("live-upgrade", HandOverUpgrade), ("upgrade-in-place", UpgradeData)])
def test_the_primary_does_not_stop_if_the_dcs_fills_up_during_the_preparation(protocol, job):
    record = sweep.play(_history(f"{protocol}/major/read-only-dcs", f"StartJob {job.name} by lead.55"))[0].record
    assert not [event for event in record.events if isinstance(event, WritesEnded) and event.at < record.healed_at]
