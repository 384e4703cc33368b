"""The real `drain` and `undrain` on clusters of several shapes. The first leader is a."""

from dataclasses import replace

import pytest

from tests.sim.generators import Act
from tests.sim.history import run
from tests.sim.plans import busy_plan
from tests.sim.record_procedures import Ran
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def drain(name, **shape):
    """Returns the commands that were run. The invariants check that nobody misses the member's host."""
    plan = busy_plan(Act(1, "pgctl drain MEMBER", name, 12.0, pause=4.0), first="a", after=0.0)
    outcome = run(2, replace(plan, **shape))
    assert not outcome.violations, shorter(outcome)
    return [each for each in outcome.record.events if isinstance(each, Ran)]


def test_a_standby_that_cascades_from_the_member_keeps_its_stream():
    ran = drain("b", tags=(("c", "replicatefrom", "b"),))
    assert [(each.procedure, each.code) for each in ran] == [("drain", 0), ("undrain", 0)]


def test_it_is_refused_if_that_standby_runs_patroni():
    refused, *_ = drain("b", tags=(("c", "replicatefrom", "b"),), patroni=(("c", "4.1.0"),))
    assert (refused.code, refused.dry_run.code) == (1, 1) and "Patroni would keep c streaming from it" in refused.output


def drain_beside_dead_agent(name, after, tags):
    """Drains the member so many seconds after the agent of d was killed, and returns that run."""
    plan = busy_plan(Act(after, "pgctl drain MEMBER", name, 12.0, pause=4.0), first="a", after=0.0)
    outcome = run(2, replace(plan, members=tuple("abcd"), tags=tags, lasting=(Act(0.0, "kill agent", "d"),)))
    assert not outcome.violations, shorter(outcome)
    return next(each for each in outcome.record.events if isinstance(each, Ran))


@pytest.mark.parametrize(("name", "tags"), [("b", (("d", "replicatefrom", "b"),)), ("a", ())])
@pytest.mark.parametrize("after", [1, 30], ids=["while its key lasts", "without its key"])
def test_it_is_refused_if_a_standby_without_its_agent_streams_from_the_member(name, tags, after):
    refused = drain_beside_dead_agent(name, after, tags)
    assert refused.code == 1 and "d may keep streaming from it" in refused.output
