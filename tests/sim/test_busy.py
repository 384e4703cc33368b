"""Histories of a cluster whose checkpoints, replay and crash recovery take time. With seed 1 b is the first leader."""

from dataclasses import replace
from itertools import pairwise

import pytest

from tests.sim.checkers import Result
from tests.sim.generators import LEADER, NAMES, SYNCHRONOUS, Act
from tests.sim.history import run
from tests.sim.modes import BACKLOG, DYING, Mode
from tests.sim.plans import DIRTY, busy_plan
from tests.sim.record import WritesBegan
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def played(*acts, **settings):
    outcome = run(1, busy_plan(*acts, **settings))
    assert not outcome.violations, shorter(outcome)
    return outcome


def held(outcome):
    return {finding.invariant for finding in outcome.findings if finding.result is Result.YES}


def openings(outcome):
    return [event.how for event in outcome.record.events if isinstance(event, WritesBegan)]


def longest_gap(outcome):
    return max(later - earlier for earlier, later in pairwise(sorted(at for at, _, _ in outcome.record.acknowledged)))


@pytest.mark.parametrize("members", [NAMES, NAMES[:2]])
def test_a_new_primary_gets_its_synchronous_standby_before_its_checkpoint(members):
    outcome = played(DIRTY, Act(8, "switchover", SYNCHRONOUS), members=members)
    assert "no checkpoint delays synchronous commits" in held(outcome)


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, Mode.ASYNCHRONOUS])
def test_a_lost_primary_is_rewound_after_the_new_one_has_recycled_wal(mode):
    assert "a rewind finds its WAL" in held(played(DIRTY, Act(20, "lose host", LEADER, 40), mode=mode))


def test_a_candidate_replays_its_backlog_while_clients_write():
    outcome = played(Act(5, BACKLOG, LEADER, 30, number=30.0), Act(6, "switchover", SYNCHRONOUS))
    assert "a switchover waits for replay" in held(outcome)


def test_the_last_answer_of_a_dying_primary_does_not_prevent_the_failover():
    outcome = played(DIRTY, Act(8, DYING, LEADER), members=NAMES[:2])
    assert openings(outcome) == ["made", "promoted"]


@pytest.mark.parametrize("crash", ["crash server", "kill backend"])
@pytest.mark.parametrize(
    ("settings", "opening"),
    [({}, "promoted"), ({"failover_on_crash": False}, "started"), ({"mode": Mode.ASYNCHRONOUS}, "started")],
)
def test_a_long_crash_recovery_is_awaited_only_if_that_is_asked_for_or_saves_commits(crash, settings, opening):
    outcome = played(replace(DIRTY, number=6.0), Act(8, crash, LEADER), is_never_slow=True, **settings)
    assert openings(outcome) == ["made", opening]
    assert (longest_gap(outcome) < 2) == (opening == "promoted")
