"""Clusters whose members are in several sites: the loss of a site, and a switchover to one."""

from dataclasses import replace

import pytest

from pgctl.model.settings.settings_table import CrossSite
from tests.sim import cross_site, swarm
from tests.sim.generators import FIVE, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import WritesBegan
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim

SITES = (("a", "east"), ("b", "east"), ("c", "west"), ("d", "west"), ("e", "north"))
SPREAD = Plan(9.0, "", (), Mode.QUORUM, 1, after=1.0, members=FIVE, voters=FIVE, first="a", sites=SITES)
LOSE_EAST = (Act(5, "lose host", "a", 30), Act(5, "lose host", "b", 30))


def primaries(outcome, until=float("inf")):
    return [event.member for event in outcome.record.events if isinstance(event, WritesBegan) and event.at < until]


def promoted_without_east(outcome):
    """Returns the members that were promoted before the hosts of the site east came back."""
    back_at = min(event.until for event in outcome.record.events if getattr(event, "kind", "") == "lose host")
    return primaries(outcome, back_at)[1:]


@pytest.mark.parametrize("mode", [Mode.QUORUM, pytest.param(Mode.SYNCHRONOUS, marks=pytest.mark.slow)])
def test_another_site_takes_over_with_every_commit(mode):
    outcome = run(1, replace(SPREAD, mode=mode, acts=LOSE_EAST))
    assert not outcome.violations, shorter(outcome)
    assert promoted_without_east(outcome) in (["c"], ["d"], ["e"])


@pytest.mark.slow
def test_without_sites_the_same_loss_leaves_no_primary():
    """`ANY 1` over all standbys may have been satisfied by b alone."""
    outcome = run(1, replace(SPREAD, acts=LOSE_EAST, sites=()))
    assert not outcome.violations, shorter(outcome)
    assert promoted_without_east(outcome) == []


@pytest.mark.slow
@pytest.mark.parametrize("mode", [Mode.QUORUM, Mode.SYNCHRONOUS, Mode.ASYNCHRONOUS])
@pytest.mark.parametrize("kind", ["switchover", "scheduled switchover"])
@pytest.mark.parametrize(("member", "expected"), [("e", "e"), ("a", "b")], ids=["another site", "its own site"])
def test_a_switchover_goes_to_the_site(mode, kind, member, expected):
    outcome = run(1, replace(SPREAD, mode=mode, acts=(Act(5, kind, member, number=15.0),), after=30.0))
    assert not outcome.violations, shorter(outcome)
    assert primaries(outcome) == ["a", expected]


def test_only_later_seeds_of_the_swarm_have_sites():
    assert all(replace(swarm.plan(seed, Mode.SWARM), questions=0) == swarm.draw(seed) for seed in range(60))
    later = [swarm.plan(swarm.FIRST_WITH_SITES + seed, Mode.SWARM) for seed in range(20)]
    assert {bool(plan.sites) for plan in later} == {True, False}


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [seed for seed in (*range(1000, 1040), 1389, 1229145) if swarm.plan(seed, Mode.SWARM).sites]
)
def test_no_seed_with_sites_breaks_an_invariant(seed):
    outcome = run(seed, mode=Mode.SWARM)
    assert not outcome.violations, shorter(outcome)


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, pytest.param(Mode.QUORUM, marks=pytest.mark.slow)])
def test_with_local_only_a_failover_stays_in_the_site_and_a_switchover_may_leave_it(mode):
    acts = (Act(5, "lose host", "a", 15), Act(35, "switchover", "c"))
    outcome = run(1, replace(SPREAD, mode=mode, cross_site="local_only", acts=acts, after=5.0))
    assert not outcome.violations, shorter(outcome)
    assert primaries(outcome) in (["a", "b", "c"], ["a", "b", "d"])
    assert outcome.record.end.sync.standbys in (("c",), ("d",))


def test_the_swarm_draws_every_mode():
    plans = (swarm.plan(cross_site.FIRST_SEED + seed, Mode.SWARM) for seed in range(100))
    assert {plan.cross_site for plan in plans} == {"", *CrossSite}


@pytest.mark.parametrize("command", ["pgctl upgrade", "pgctl drain MEMBER"])
def test_the_primary_is_moved_although_its_synchronous_standby_has_the_tag_nofailover(command):
    sites = (("a", "west"), ("b", "west"), ("c", "north"))
    acts = (Act(4, "install binaries", "a", 1), Act(5, command, "a", 5))
    plan = Plan(9.0, "b", acts, Mode.SYNCHRONOUS, 1, first="a", sites=sites, cross_site="prefer_local")
    outcome = run(1, plan)
    assert not outcome.violations and primaries(outcome)[:2] == ["a", "c"]
