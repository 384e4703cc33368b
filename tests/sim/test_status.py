"""Histories that are about the verdict: lasting trouble that it can see, and then the loss of the leader's host."""

import os
import random
from dataclasses import replace

import pytest

from tests.sim import swarm
from tests.sim.checks.status import PROBED_WITHIN
from tests.sim.generators import LEADER, NAMES, OTHER, SYNCHRONOUS, Act, Plan
from tests.sim.history import run
from tests.sim.modes import STALL
from tests.sim.record_agents import StatusTaken
from tests.sim.shrink import shorter

SEEDS = int(os.environ.get("PGCTL_STATUS_SEEDS", "6"))
PREDICTED = "failover goes as predicted"


def plan(seed: int) -> Plan:
    """With the settings and tags of the swarm."""
    rng, drawn = random.Random(f"status {seed}"), swarm.draw(2 * seed + 1)
    lost = Act(rng.uniform(25, 40), "lose host", LEADER, 2 * drawn.ttl + 21)
    troubles = (
        *((kind, member) for kind in ("lose host", "kill agent") for member in (SYNCHRONOUS, OTHER)),
        *(("cut link", LEADER),) * 2,
        ("pause", LEADER),
    )
    before = (
        Act(rng.uniform(2, 14), kind, member, lost.at + lost.lasts, rng.choice(NAMES))
        for kind, member in rng.sample(troubles, rng.randint(0, 2))
    )
    return replace(drawn, members=NAMES, voters=(), acts=(*sorted(before, key=lambda act: act.at), lost), asks_status=True)


@pytest.mark.sim
@pytest.mark.parametrize("seed", range(SEEDS))
def test_what_the_verdict_predicts_comes_true(seed: int) -> None:
    outcome = run(seed, plan(seed))
    assert not outcome.violations, shorter(outcome)
    assert next(each for each in outcome.findings if each.invariant == PREDICTED).result.value == "yes"


@pytest.mark.sim
def test_a_leader_that_cannot_replace_its_stalled_standby_without_the_dcs_is_not_healthy():
    acts = (Act(10, STALL, SYNCHRONOUS, 25), Act(11, "cut store", LEADER, 25))
    outcome = run(1, replace(swarm.AS_SET_UP, ttl=30.0, probes=False, acts=acts, asks_status=True))
    assert not outcome.violations, shorter(outcome)
    assert any(each.level != "healthy" for each in outcome.record.events if isinstance(each, StatusTaken))


@pytest.mark.sim
@pytest.mark.parametrize("at", [5.0, 7.5, 11.0])
@pytest.mark.parametrize("ttl", [9.0, 30.0])
def test_a_hung_postmaster_shows_in_time_wherever_it_falls_between_two_probes(ttl, at):
    plan = Plan(ttl, "", (Act(at, "hang postmaster", LEADER, 35.0),), asks_status=True)
    outcome = run(1, plan)
    assert not outcome.violations, shorter(outcome)
    hang, report = (next(line for line in outcome.story if words in line) for words in ("hang postmaster", "lead.83"))
    assert float(report.split()[0]) - float(hang.split()[0]) <= PROBED_WITHIN + plan.document["loop_wait"]
    assert "it has 20 s to recover" in report  # a third of the timeout has passed, and no more
