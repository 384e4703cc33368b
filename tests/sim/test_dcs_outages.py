"""Outages of the DCS in failsafe mode: some drawn histories, and what others have found."""

import pytest

from tests.sim import modes
from tests.sim.agent import LeaderRecordFile
from tests.sim.faults import Injector
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.plans import busy_plan
from tests.sim.record import WritesBegan, WritesEnded
from tests.sim.scheduler import sleep
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=[pytest.mark.slow] * (seed >= 10)) for seed in range(100)])
def test_no_seed_breaks_an_invariant(seed):
    outcome = run(seed, mode=Mode.OUTAGE)
    assert not outcome.violations, shorter(outcome)


@pytest.mark.parametrize("later_by", [4.0, 30.0])
def test_the_first_member_back_fetches_the_wal_of_one_that_still_lacks_the_dcs(later_by):
    acts = (
        Act(1, "cut store from all", "a", 25),
        Act(1.1, "cut store", "b", 25 + later_by),
        Act(8, modes.REFUSE_STREAM, "c", 5),
        Act(10, "lose host", "a", 45),
    )
    outcome = run(1, Plan(5.0, "", acts, Mode.FAILSAFE, first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)
    assert [event.member for event in outcome.record.events if isinstance(event, WritesBegan)][-1] == "c"
    assert any("c: race.45" in line and "from b" in line for line in outcome.story)
    assert not any("b: job rewind" in line for line in outcome.story)


def test_no_candidate_waits_forever_for_an_agent_that_has_never_read_the_dcs():
    acts = (Act(3, "lose host", "a", 40), Act(3, "cut store", "c", 40), Act(3.1, "restart agent", "c", 1))
    outcome = run(1, Plan(15.0, "", acts, first="a", tags=(("c", "failover_priority", 2),), after=0.0))
    assert not outcome.violations, shorter(outcome)
    assert [event.member for event in outcome.record.events if isinstance(event, WritesBegan)] == ["a", "b"]


@pytest.mark.parametrize(
    ("beside", "more"), [((), ()), ((Mode.FAILSAFE,), (Act(6, "cut store", "c", 40), Act(5.9, modes.BLOCK_REST, "c", 14)))]
)
def test_a_position_from_before_the_last_commits_is_no_vote(beside, more):
    """Only c confirms the last commits of a, after its own last cycle. Then a reports that it is no primary any more."""
    acts = (Act(6, "cut store", "a", 40), Act(10.5, "stick loop", "c", 35), Act(10.6, modes.REFUSE_STREAM, "b", 30), *more)
    outcome = run(1, Plan(15.0, "", acts, Mode.QUORUM, count=1, beside=beside, first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)


def test_a_standby_without_the_dcs_votes_for_a_switchover_in_a_pause():
    acts = (Act(1, "pause", "a", 70), Act(7, "cut store", "c", 60), Act(11, "switchover", "b"))
    outcome = run(1, Plan(15.0, "", acts, Mode.QUORUM, count=1, first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)
    stopped = next(event for event in outcome.record.events if isinstance(event, WritesEnded))
    promoted = next(event for event in outcome.record.events if isinstance(event, WritesBegan) and event.member == "b")
    assert promoted.at - stopped.at < 5


@pytest.mark.parametrize("more", [(), (Act(7, "refuse login", "c", 30),)], ids=["", "the query for the vote fails"])
def test_a_position_from_an_earlier_election_is_no_vote(monkeypatch, more):
    """The loop of c sticks when it has seen no leader. Then a gets its lock back, and only c confirms its last commits."""
    monkeypatch.setattr(Injector, "_calm", lambda injector: True)
    lock_lost = (Act(5.5, modes.OPEN, "a", 2), Act(5.9, modes.STALL_AT_LOCK, "a", 0.4), Act(6, "revoke lease", "a"))
    acts = (
        *lock_lost,
        Act(6.2, "stick loop", "c", 35),
        *more,
        Act(8, modes.REFUSE_STREAM, "b", 30),
        Act(8.3, "full disk", "a", 30),
    )
    outcome = run(1, Plan(15.0, "", acts, Mode.QUORUM, count=1, first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)


def test_a_leader_with_a_slow_disk_gets_its_lock_back_after_an_outage(monkeypatch):
    """It removes its leader record first, which takes longer than a cycle waits."""

    def flush(file):
        if file._node.name == "a" and 1022 < file._node.world.now < 1050:  # from the end of the outage on
            sleep(3)

    monkeypatch.setattr(LeaderRecordFile, "_flush", flush)
    outcome = run(1, busy_plan(Act(3, "cut store from all", "a", 20), first="a"))
    assert not outcome.violations, shorter(outcome)
    assert not any(isinstance(event, WritesEnded) for event in outcome.record.events)
