"""Histories in which the operator meets Patroni. With seed 1 b is the first leader."""

from dataclasses import replace

import pytest

from tests.sim import modes
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.patroni_model import OLD, VERSIONS
from tests.sim.record_procedures import Ran
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim

ACTS = (
    Act(1, "restart", "a"),
    Act(10, "reinitialize", "c"),
    Act(25, "switchover", "a"),
    Act(35, "drain", "c", 5),
    Act(45, "lose host", LEADER, 20),
)


@pytest.mark.parametrize("patroni", [(("a", OLD), ("b", OLD), ("c", OLD)), (("c", VERSIONS[0]),)], ids=["alone", "mixed"])
def test_patroni_does_what_it_can_and_refuses_the_rest(patroni):
    outcome = run(1, Plan(9.0, "", ACTS, patroni=patroni))
    assert not outcome.violations, shorter(outcome)
    story = "\n".join(outcome.story)
    assert "a answers POST /restart: 200 restarted successfully" in story
    assert "c answers POST /reinitialize: 200 reinitialize started" in story
    assert 'b answers POST /switchover: 200 Successfully switched over to "a"' in story
    assert "c answers POST /drain: 501" in story


def test_without_a_leader_an_agent_of_pgctl_takes_the_failover_to_a_member_under_patroni():
    tags = (("c", "nofailover", True),)
    acts = (
        Act(1.0, "pgctl pause", LEADER, 70),
        Act(8.0, "lose host", LEADER, 60),
        Act(25.0, "pgctl failover --candidate MEMBER", "b"),
    )
    outcome = run(1, Plan(9.0, "", acts, after=0.0, tags=tags, first="a", patroni=(("b", VERSIONS[0]),)))
    assert not outcome.violations, shorter(outcome)
    assert any('POST /failover to c {"candidate":"b"}' in line for line in outcome.story)
    assert any("b: accepts writes (promoted)" in line for line in outcome.story)


def test_patroni_restarts_a_standby_while_there_is_no_leader():
    tags = (("b", "nofailover", True), ("c", "nofailover", True))
    plan = Plan(
        5.0,
        "",
        (Act(2.0, "pgctl restart MEMBER", "b"),),
        Mode.STANDBY,
        after=0.0,
        tags=tags,
        first="a",
        patroni=tuple((name, VERSIONS[0]) for name in "abc"),
        lasting=(Act(0.0, "cut store", LEADER),),
    )
    outcome = run(1, plan)
    assert not outcome.violations, shorter(outcome)
    ran = next(each for each in outcome.record.events if isinstance(each, Ran))
    assert (ran.effects["sim"].before.leader, ran.code) == (None, 0)


def test_a_value_that_keeps_the_voters_of_an_emptied_dcs_down_is_overridden_on_their_hosts():
    acts = (Act(18.9, "power cut", LEADER, 8), Act(19.0, modes.SET_UNUSABLE, "other"), Act(22.9, "empty store", LEADER))
    outcome = run(63000404, Plan(15.0, "", acts, Mode.QUORUM, patroni=(("b", VERSIONS[0]), ("c", VERSIONS[0]))))
    assert not outcome.violations, shorter(outcome)
    assert "b: the operator overrides shared_buffers" in "\n".join(outcome.story)


def test_the_waits_for_a_delayed_standby_and_for_a_cascade_overlap():
    tags = (("b", "nofailover", True), ("b", "nosync", True), ("c", "replicatefrom", "a"), ("d", "replicatefrom", "a"))
    plan = Plan(30.0, "", (Act(2.0, "pgctl switchover", LEADER),), Mode.QUORUM, count=2, after=0.0, tags=tags, first="a")
    plan = replace(plan, members=tuple("abcd"), patroni=tuple((name, VERSIONS[0]) for name in "abcd"), delayed=("b",))
    outcome = run(74000606, plan)
    assert not outcome.violations, shorter(outcome)
    (ran,) = (each for each in outcome.record.events if isinstance(each, Ran))
    assert ran.code == 0 and ran.idle > 2 * ran.effects["sim"].before.loop_wait


MAY_FAIL = "b gets no WAL, so its restart may fail"
FAILS = "b gets no WAL, so it cannot replay"


@pytest.mark.parametrize(
    ("version", "changes", "codes", "warning"),
    [
        (OLD, (modes.LOWER_LIMIT,), (0, 1), MAY_FAIL),
        (OLD, (modes.CHANGE_SIZE,), (0, 0), MAY_FAIL),
        (VERSIONS[0], (modes.LOWER_LIMIT,), (1, 1), FAILS),
        (VERSIONS[0], (modes.CHANGE_SIZE,), (0, 0), None),
        (None, (modes.LOWER_LIMIT, modes.CHANGE_SIZE), (1, 1), FAILS),
    ],
)
def test_a_restart_announces_that_a_standby_without_wal_keeps_its_limit(version, changes, codes, warning):
    acts = (*(Act(1, change, "b", 1.0) for change in changes), Act(15, modes.PENDING, "a", 2.0))
    plan = Plan(9.0, "", acts, after=0.0, first="a", lasting=(Act(0, modes.REFUSE_STREAM, "b"),))
    outcome = run(1, replace(plan, patroni=tuple((name, version) for name in "abc" if version)))
    assert not outcome.violations, shorter(outcome)
    (ran,) = (each for each in outcome.record.events if isinstance(each, Ran))
    assert (ran.dry_run.code, ran.code) == codes
    assert [text for text in (MAY_FAIL, FAILS) if text in ran.output] == ([warning] if warning else [])
    assert "b will be restarted, and try to stream, which it does not do now." in ran.announcement.steps
