"""Histories from the sweep of a point-in-time recovery that the sample does not play."""

from dataclasses import replace

import pytest

from tests.sim import sweep
from tests.sim.history import run

pytestmark = pytest.mark.sim


@pytest.mark.parametrize(
    ("disturbance", "before"),
    [
        pytest.param("read-only-dcs", "c: WriteConf '\"b\"' ", id="the command ends although a key still shows a clone"),
        pytest.param("pause", "c: HoldLease", id="the requested promotion ends in maintenance mode"),
        pytest.param("power-cut/c", "c: MoveFence armed", id="the event of the promotion is lost"),
        pytest.param("promoted-by-hand/b", "c: KeepLeaderRecord removed", id="a rewound member diverges again"),
    ],
)
def test_a_disturbance_between_two_steps(disturbance, before):
    histories = sweep.histories([f"recovery/on/{disturbance}"])
    history = next(each for each in histories if "{0.member}: {0.what}".format(sweep.step_of(each)) == before)
    assert sweep.play(history)[1] == []


def test_a_leader_that_is_lost_before_its_stop_still_keeps_its_data():
    histories = sweep.histories(["recovery/on/power-cut/a"])
    plan = sweep.plan_of(next(each for each in histories if sweep.step_of(each).what == "StartJob stop by lead.70"))
    *others, power_cut = plan.acts
    outcome = run(sweep.SEED, replace(plan, acts=(*others, replace(power_cut, lasts=2 * plan.ttl)), after=plan.after + 20))
    story = "\n".join(outcome.story)
    assert "c: restored.57" in story and "a: job stop by lead.70" not in story
    assert "a: job reinitialize" in story and "a: job rewind" not in story
    assert outcome.violations == []
