"""Histories from the sweep of a point-in-time recovery that the sample does not play."""

import pytest

from tests.sim import sweep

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
