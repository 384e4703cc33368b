"""A DCS that answers and accepts no writes costs no more than its absence."""

import json
from itertools import groupby

import pytest

from pgctl.dcs import keys
from pgctl.dcs.client_errors import Refusal
from pgctl.primitives.errors import OutcomeUnknown
from tests.sim import modes
from tests.sim.dcs_model import MemberStore
from tests.sim.generators import SYNCHRONOUS, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import WritesBegan, WritesEnded
from tests.sim.scheduler import sleep
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


@pytest.fixture(params=["renewals work", "renewals are refused", "writes hang"])
def any_form(request, monkeypatch):
    call = MemberStore._call

    def call_or_fail(store, verb, budget, apply):
        is_write = store._world.dcs_only_reads and verb in ("put", "hold", "delete", "renew")
        if is_write and request.param == "renewals are refused":
            raise Refusal("the DCS", "forbidden")
        if is_write and request.param == "writes hang":
            sleep(budget)
            raise OutcomeUnknown("no answer in time")
        return call(store, verb, budget, apply)

    monkeypatch.setattr(MemberStore, "_call", call_or_fail)


def changes_of_primary(*acts):
    """Returns how writes ended and began again while the DCS accepted none, from second 2 on."""
    acts = (Act(2, modes.ONLY_READS, "a", 40), *acts)
    outcome = run(1, Plan(9.0, "", acts, Mode.FAILSAFE, beside=(Mode.SYNCHRONOUS,), first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)
    healed_at = next(float(line.split()[0]) for line in outcome.story if "everything heals" in line)
    changes = [event for event in outcome.record.events if isinstance(event, WritesBegan | WritesEnded)]
    return [(event.member, event.how) for event in changes[1:] if event.at < healed_at]


def test_the_primary_continues_and_a_new_agent_inherits_the_lease(any_form):
    assert changes_of_primary(Act(15, "restart agent", "a", 0.5)) == []


@pytest.mark.parametrize("away_for", [pytest.param(2, marks=pytest.mark.slow), 12])
def test_the_last_leader_resumes_after_a_power_cut(any_form, away_for):
    assert changes_of_primary(Act(10, "lose host", "a", away_for)) == [("a", "lost"), ("a", "started")]


def test_the_last_leader_awaits_no_election_that_cannot_take_place():
    """The standbys still read its lock when it returns."""
    acts = (Act(2, modes.ONLY_READS, "a", 30), Act(10, "lose host", "a", 1))
    outcome = run(1, Plan(9.0, "", acts, Mode.FAILSAFE, beside=(Mode.SYNCHRONOUS,), first="a", after=0.0))
    lost, resumed = [event for event in outcome.record.events if isinstance(event, WritesBegan | WritesEnded)][1:3]
    assert not outcome.violations and resumed.at - lost.at < 5


def test_a_crashed_primary_is_started_again(any_form):
    assert changes_of_primary(Act(15, "crash server", "a")) == [("a", "crashed"), ("a", "started")]


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, Mode.QUORUM])
def test_a_crashed_primary_needs_no_write_of_sync_while_its_lease_is_renewed(mode):
    acts = (Act(2, modes.ONLY_READS, "a", 20), Act(6, "crash server", "a"))
    outcome = run(1, Plan(9.0, "", acts, mode, first="a", after=0.0))
    crashed, started = [event for event in outcome.record.events if isinstance(event, WritesBegan | WritesEnded)][1:3]
    assert not outcome.violations and started.member == "a" and started.at - crashed.at < 10


def test_a_leader_whose_lease_is_renewed_outlives_a_standby_and_keeps_its_record():
    """It would take that standby out of `/sync` and `/failsafe`, and so give up its record."""
    assert changes_of_primary(Act(5, "lose host", "b", 15), Act(30, "restart agent", "a", 0.5)) == []


def test_no_primary_stops_for_a_scheduled_switchover():
    assert changes_of_primary(Act(0.5, "scheduled switchover", "b", number=10)) == []


def test_a_primary_that_has_stopped_for_a_switchover_starts_again():
    """Its shutdown lasts until the DCS accepts no writes, so it cannot release the leader lock."""
    changes = changes_of_primary(Act(0.5, "slow stop", "a", 3, number=2), Act(1.2, "switchover", SYNCHRONOUS))
    assert changes == [("a", "stopped"), ("a", "started")]


@pytest.mark.parametrize(("mode", "lost", "seconds"), [(Mode.ASYNCHRONOUS, "a", 2.0), (Mode.SYNCHRONOUS, SYNCHRONOUS, 1.2)])
def test_slow_writes_do_not_count_as_refused(monkeypatch, mode, lost, seconds):
    """They take less than retry_timeout, so a lost primary or synchronous standby is replaced."""
    call = MemberStore._call

    def write_slowly(store, verb, budget, apply):
        delay = seconds if store._node.slow_store and verb in ("put", "hold", "delete") else 0.0
        sleep(min(delay, budget))
        if delay >= budget:
            raise OutcomeUnknown("no answer in time")
        return call(store, verb, budget - delay, apply)

    monkeypatch.setattr(MemberStore, "_call", write_slowly)
    monkeypatch.setattr(MemberStore, "_slowness", lambda store: 0.0)
    acts = (Act(1, modes.SLOW_STORE, "a", 35, number=15), Act(6, "lose host", lost, 30))
    outcome = run(1, Plan(9.0, "", acts, Mode.FAILSAFE, beside=(mode,), first="a", after=0.0))
    healed_at = outcome.record.healed_at
    assert not outcome.violations, shorter(outcome)
    assert any(healed_at - 10 < at < healed_at - 5 for at, _, _ in outcome.record.acknowledged)


def test_the_key_follows_a_server_while_writes_arrive_and_get_no_answer(monkeypatch):
    call = MemberStore._call
    states = []

    def lose_answers_to_writes(store, verb, budget, apply):
        answer = call(store, verb, budget, apply)
        if not store._node.slow_store or store._member != "a" or verb not in ("put", "hold", "delete"):
            return answer
        states.append(json.loads(store._shared_store.rows[keys.member("a")].value)["state"])
        raise OutcomeUnknown("no answer in time")

    monkeypatch.setattr(MemberStore, "_call", lose_answers_to_writes)
    monkeypatch.setattr(MemberStore, "_slowness", lambda store: 0.0)
    acts = (Act(1, modes.SLOW_STORE, "a", 25, number=15), Act(6, "crash server", "a"))
    outcome = run(1, Plan(9.0, "", acts, Mode.FAILSAFE, beside=(Mode.SYNCHRONOUS,), first="a", after=0.0))
    assert not outcome.violations, shorter(outcome)
    changes = [state for state, _ in groupby(states)]
    assert changes[:2] == ["running", "crashed"] and changes[-1] == "running"
