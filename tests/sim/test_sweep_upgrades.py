"""A sample of the sweep of major upgrades."""

from dataclasses import replace

import pytest

from pgctl.ha.replication import yielding
from pgctl.upgrade.rules.jobs import HandOverUpgrade, UpgradeData
from tests.sim import modes, sweep
from tests.sim.generators import Act
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import ActBegan, WritesBegan, WritesEnded
from tests.sim.sweep_tables import FOR_GOOD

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


@pytest.mark.parametrize(
    ("mode", "beside"), [(Mode.ASYNCHRONOUS, ()), (Mode.SYNCHRONOUS, ()), (Mode.QUORUM, (Mode.FAILSAFE,))]
)
@pytest.mark.parametrize("protocol", ["live-upgrade", "upgrade-in-place"])
def test_the_primary_starts_again_if_the_dcs_fills_up_after_its_stop(protocol, mode, beside):
    plan = replace(sweep.undisturbed(protocol, "major"), mode=mode, beside=(*beside, Mode.UPGRADE))
    events = run(sweep.SEED, plan).record.events
    began = next(event.at for event in events if isinstance(event, ActBegan))
    stopped = next(event.at for event in events if isinstance(event, WritesEnded))
    filling = Act(stopped - began + 0.01, modes.ONLY_READS, "a", FOR_GOOD)
    outcome = run(sweep.SEED, replace(plan, acts=(*plan.acts, filling)))
    openings = [each for each in outcome.record.events if isinstance(each, WritesBegan) and each.at > stopped]
    assert not outcome.violations
    assert (openings[0].member, openings[0].how) == ("a", "started") and openings[0].at < outcome.record.healed_at
    assert sweep.has_served(outcome)


@pytest.mark.parametrize(
    ("name", "before"),
    [
        pytest.param(
            "live-upgrade/major-async/started-by-hand/b",
            "StartJob follow for upgrade by upgrade.05",
            id="converted data accept no write",
        ),
        pytest.param("live-upgrade/major/read-only-dcs", "WriteUpgrade upgraded", id="a promise ends before the stop"),
        pytest.param("live-upgrade/major/read-only-dcs", "HoldLease", id="a subscriber's stop is no demotion"),
        pytest.param("live-upgrade/major-async/frozen-agent", "MoveFence armed", id="nor is it if the fence has made it"),
        pytest.param(
            "live-upgrade/major-async/power-cut/b", "StartJob change over by upgrade.65", id="a closed server has not served"
        ),
        pytest.param("live-upgrade/major-async/hung-directory", "WriteHistory", id="an old probe adds no downtime"),
        pytest.param("upgrade-in-place/major/hung-directory", "WriteConf '' ", id="nor a wait for standbys"),
        pytest.param("live-upgrade/major/emptied-dcs", "HoldLease", id="a clone is used without the plan"),
        pytest.param("live-upgrade/major/power-cut/c", "ReleaseLease", id="a subscriber's timeline is not listed"),
        pytest.param("live-upgrade/major-async/lost-answer", "WriteHistory", id="a late event keeps its downtime"),
        pytest.param(
            "live-upgrade/major-async/unwritable-directory", "StartJob change over by upgrade.65", id="a mark stays"
        ),
        pytest.param("rollback/major/emptied-dcs", "WriteSync a  0", id="both versions yield"),
        pytest.param(
            "live-upgrade/major/promoted-by-hand/c", "StartJob build upgrade by follow.85", id="a stop comes first"
        ),
        pytest.param("rollback/major/snapshot/a", "MoveFence armed", id="stale data keep no leader lock"),
        pytest.param("rollback/major/snapshot/c", "WriteInitialize", id="nor do those of the former leader"),
        pytest.param("live-upgrade/major/snapshot/c", "HoldLease", id="a fallback replaces lost data"),
        pytest.param("rollback/major/snapshot/a", "WriteUpgrade upgraded", id="a fallback replaces stale data"),
        pytest.param("upgrade-in-place/major/snapshot/a", "StartJob start by lame.90", id="the former version serves again"),
    ],
)
def test_a_disturbance_between_two_steps(name, before):
    assert sweep.play(_history(name, before))[1] == []
