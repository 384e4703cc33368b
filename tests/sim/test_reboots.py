"""Hosts are rebooted one after another, as by a playbook that does not ask pgctl."""

from dataclasses import replace

import pytest

from tests.sim import swarm
from tests.sim.generators import LEADER, OTHER, SYNCHRONOUS, Act
from tests.sim.history import run
from tests.sim.record import WritesBegan, WritesEnded
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim

TTL = 30.0
BOOTS = (Act(35, "reboot", OTHER, 3.0), Act(35, "reboot", SYNCHRONOUS, 3.0))


@pytest.mark.parametrize(
    "acts",
    [
        pytest.param((*BOOTS, Act(50, "reboot", LEADER, 60.0)), id="the standbys do not remember their promises"),
        pytest.param((*BOOTS, Act(40, "reboot", LEADER, 60.0)), id="no standby is synchronous yet"),
        pytest.param((Act(35, "cut store", LEADER, 20.0), Act(60, "reboot", LEADER, 60.0)), id="the standbys have promised"),
    ],
)
def test_the_leader_serves_until_a_standby_can_take_over(acts):
    outcome = run(1, replace(swarm.AS_SET_UP, ttl=TTL, acts=acts, probes=False))
    assert not outcome.violations, shorter(outcome)
    first, ended, second = (event for event in outcome.record.events if isinstance(event, WritesBegan | WritesEnded))
    assert second.member != first.member and second.at - ended.at < 2.0  # in simulated time
