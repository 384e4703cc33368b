"""A leader that alone has lost the DCS hands over on request, and by itself where clients ask Consul's catalog."""

from dataclasses import replace

import pytest

from tests.sim import swarm
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import KeyRequested, Resigned

pytestmark = pytest.mark.sim

TTL = 9.0
CUT = Act(12, "cut store", "a", 50)
ALONE = Plan(TTL, "", (CUT,), Mode.SYNCHRONOUS, 1, beside=(Mode.FAILSAFE,), first="a", after=1.0)


def play(*acts, **changes):
    """Returns the resignations and the takeovers of a history that violates no invariant."""
    outcome = run(1, replace(ALONE, acts=(CUT, *acts), **changes))
    assert not outcome.violations
    events = outcome.record.events
    takeovers = [event for event in events if isinstance(event, KeyRequested) and event.member != "a"]
    return [event for event in events if isinstance(event, Resigned)], takeovers


@pytest.mark.parametrize(
    ("kind", "candidate", "mode"),
    [
        ("switchover", "b", Mode.SYNCHRONOUS),
        ("switchover", "c", Mode.SYNCHRONOUS),
        ("switchover", "c", Mode.QUORUM),
        ("switchover", "b", Mode.ASYNCHRONOUS),
        ("failover", "c", Mode.SYNCHRONOUS),
    ],
)
def test_the_candidate_takes_over_without_waiting_out_its_promise(kind, candidate, mode):
    (resignation,), (takeover,) = play(Act(30, kind, candidate), mode=mode)
    assert (resignation.member, takeover.member) == ("a", candidate)
    assert 0 < takeover.at - resignation.at < TTL / 3


@pytest.mark.parametrize(("register_service", "handovers"), [(True, 1), (False, 0)])
def test_only_the_clients_of_a_catalog_make_it_hand_over_by_itself(register_service, handovers):
    resignations, takeovers = play(register_service=register_service)
    assert len(resignations) == len(takeovers) == handovers


def test_it_stays_if_commits_would_lack_a_standby_in_strict_mode():
    assert play(register_service=True, members=("a", "b"), beside=(Mode.FAILSAFE, Mode.STRICT)) == ([], [])


def test_it_stays_if_the_candidate_lacks_the_dcs_too():
    assert play(Act(28, "cut store", "b", 30), Act(30, "switchover", "b", number=8.0)) == ([], [])


def test_the_swarm_draws_it():
    outcomes = [run(swarm.FIRST_WITH_LEADER_ALONE + 1 + 8 * index, mode=Mode.SWARM) for index in range(4)]
    assert not any(outcome.violations for outcome in outcomes)
    assert any(isinstance(event, Resigned) for outcome in outcomes for event in outcome.record.events)


def test_a_candidate_that_loses_the_dcs_at_once_is_shown_as_the_last_leader():
    assert not run(2100833, mode=Mode.SWARM).violations


def test_a_leader_that_has_just_booted_is_not_taken_for_one_without_the_dcs():
    """It cannot tell what it has promised. In strict mode a leader without the DCS would need a third member."""
    beside = (Mode.FAILSAFE, Mode.STRICT)
    outcome = run(1, replace(ALONE, ttl=30.0, acts=(Act(2, "switchover", "b"),), beside=beside, members=("a", "b")))
    assert not outcome.violations and outcome.record.end.holder == "b"
