"""A pair of clusters keeps its invariants, and the histories notice when a part of the guard is missing."""

import pytest

from pgctl.ha import superseded
from tests.sim import two_sites
from tests.sim.two_sites import Act, Plan

pytestmark = pytest.mark.sim

LOST_SITE = Plan((Act(0, "cut link", lasts=45), Act(1, "power cut", lasts=20), Act(8, "promote", "west")))
CUT_OFF = Plan((Act(0, "cut link", lasts=25), Act(7, "promote", "west")))
PLANS = {
    "an interrupted switch": Plan((Act(0, "switch"), Act(0.3, "lose host", lasts=12)), sizes=(2, 2)),
    "a lost site": LOST_SITE,
    "a promotion while cut off": CUT_OFF,
    "a promotion gets what is archived": CUT_OFF._replace(repository=True),
    "a logical consumer, there and back": Plan((Act(0, "switch"),), consumer=True),
}


def check(seed, plan=None, script=None):
    outcome = two_sites.run(seed, plan, script)
    assert outcome.violations == {}, "\n".join(outcome.story)


@pytest.mark.parametrize("name", PLANS)
def test_the_primary_role_moves_safely(name):
    check(1, PLANS[name])


def test_a_failover_does_not_wait_for_the_other_site():
    def script(history):
        history.begin()
        history.play(Act(5, "cut link", lasts=999), Act(2, "lose host", lasts=999))
        history.expect("the failover has waited", lambda: history.east.writes, within=40)

    check(1, Plan(sizes=(3, 1)), script)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "answer", "plan", "violation"),
    [
        ("is_cleared", True, LOST_SITE, "two servers accept writes"),
        ("keeps_own_wal", False, CUT_OFF, "acknowledged commits are lost"),
    ],
)
def test_a_guard_that_is_broken_is_noticed(monkeypatch, function, answer, plan, violation):
    monkeypatch.setattr(superseded, function, lambda view: answer)
    assert violation in two_sites.run(1, plan).violations
