"""A pair of clusters keeps its invariants, and the histories notice when a part of the guard is missing."""

import pytest

from pgctl.ha.failover import superseded
from pgctl.pair.rules import protocol
from tests.sim import two_sites
from tests.sim.two_sites import Act, Plan

pytestmark = pytest.mark.sim

LOST_SITE = Plan((Act(0, "cut link", lasts=45), Act(1, "power cut", lasts=20), Act(8, "promote", "west")))
CUT_OFF = Plan((Act(0, "cut link", lasts=25), Act(7, "promote", "west")))
AFTER_HANDOVER = Plan((Act(0, "switch"), Act(0.05, "cut link", lasts=30), Act(15, "promote", "west")))
PLANS = {
    "an interrupted switch": Plan((Act(0, "switch"), Act(0.3, "lose host", lasts=12)), sizes=(2, 2)),
    "a lost site": LOST_SITE,
    "a promotion while cut off": CUT_OFF,
    "a promotion gets what is archived": CUT_OFF._replace(repository=True),
    "a logical consumer, there and back": Plan((Act(0, "switch"),), consumer=True),
    "a promotion after an interrupted switch": AFTER_HANDOVER,
    "settings are replaced at both sites": Plan((Act(0, "replace settings", "west"), Act(0, "replace settings"))),
    "the servers meet before the agents do": Plan((*AFTER_HANDOVER.acts, Act(0, "cut agents", lasts=60))),
    "a withdrawal after the partner has stepped down": Plan(
        (Act(0, "cut one way", lasts=30), Act(7, "promote", "west"), Act(10, "withdraw", "west"))
    ),
}


def check(seed, plan=None, script=None):
    outcome = two_sites.run(seed, plan, script)
    assert outcome.violations == {}, "\n".join(outcome.story)


@pytest.mark.parametrize("name", PLANS)
def test_the_primary_role_moves_safely(name):
    check(1, PLANS[name])


FINDING_SEEDS = (982, 23, 5, 12)
"""They have found two terms of one number, `PUT /config`, an ignored repository, and a gap for the logical consumer."""


@pytest.mark.parametrize("seed", [*FINDING_SEEDS, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(30, 90))])
def test_a_history_of_two_sites(seed):
    check(seed)


def test_a_failover_does_not_wait_for_the_other_site():
    def script(history):
        history.begin()
        history.play(Act(5, "cut link", lasts=999), Act(2, "lose host", lasts=999))
        history.expect("the failover has waited", lambda: history.east.writes, within=40)

    check(1, Plan(sizes=(3, 1)), script)


def test_a_withdrawn_promotion_does_not_interrupt_production():
    def script(history):
        history.begin()
        history.play(*CUT_OFF.acts, Act(10, "withdraw", "west"))
        assert history.west.writes
        history.expect("the pair does not settle", history.is_settled)
        production = history.east.host().server
        assert (production.writable, production.starts, production.kept_logs) == (True, 1, [])
        history.end()

    check(1, Plan(sizes=(1, 2)), script)


def test_a_partner_that_never_existed_is_not_waited_for():
    def script(history):
        history.start(history.east)
        history.play(Act(5, "power cut", lasts=5))
        history.expect("production waits", lambda: history.east.writes, within=40)

    check(1, Plan(), script)


@pytest.mark.parametrize("name", ["east", "west"])
def test_a_partner_that_was_declared_lost_is_waited_for_only_after_its_return(name):
    def script(history):
        site = getattr(history, name)
        history.begin()
        history.play(Act(0, "power cut", site.partner.name, 60), Act(8, "promote", name), Act(8, "power cut", name, 2))
        history.expect("it waits for a lost partner", lambda: site.writes, within=40)
        history.expect("the pair does not settle", history.is_settled, steady=4)
        history.play(Act(0, "cut link", lasts=999), Act(0, "power cut", name, 2))
        history.wait(40)
        assert not site.writes

    check(1, Plan(), script)


def test_a_pair_with_two_terms_of_one_number_recovers(monkeypatch):
    """Earlier releases gave an emergency promotion the number of the handover."""
    forced = protocol.with_emergency_promotion

    def without_skipping(view, pair):
        record = forced(view, pair)
        return record._replace(term=record.term._replace(number=2))

    monkeypatch.setattr(protocol, "with_emergency_promotion", without_skipping)
    check(1, AFTER_HANDOVER)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "answer", "plan", "violation"),
    [
        ("is_cleared", True, LOST_SITE, "two servers accept writes"),
        ("may_have_abandoned_commits", False, CUT_OFF, "acknowledged commits are lost"),
    ],
)
def test_a_guard_that_is_broken_is_noticed(monkeypatch, function, answer, plan, violation):
    monkeypatch.setattr(superseded, function, lambda view: answer)
    assert violation in two_sites.run(1, plan).violations
