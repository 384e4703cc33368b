"""The dictionary store under a clock that is set by hand: faults, delays, and the end of leases, to the second."""

import pytest

from pgctl.dcs.store import Applied, Rejected
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.inproc import CallOutcome, Fault, InprocStore, SharedStore
from tests.unit.dcs.manual_clock import ManualClock

BUDGET = Seconds(2)
TTL = Seconds(30)


def world(fault: Fault = Fault(), verb: str = "") -> tuple[ManualClock, SharedStore, InprocStore, InprocStore]:
    """Clock, shared_store, and members a and b; `fault` befalls a's calls of `verb`."""
    clock = ManualClock()
    shared_store = SharedStore(clock, lambda member, name: fault if (member, name) == ("a", verb) else Fault())
    return clock, shared_store, InprocStore(shared_store, "a", clock), InprocStore(shared_store, "b", clock)


def test_a_lease_ends_at_its_instant() -> None:
    clock, shared_store, a, b = world()
    held = a.hold("a", ttl=TTL, budget=BUDGET)
    assert isinstance(held, Applied) and held.deadline == 130 and shared_store.next_deadline() == 130
    clock.time = 129.999
    assert isinstance(b.hold("b", ttl=TTL, budget=BUDGET), Rejected)
    clock.time = 130
    assert isinstance(a.renew(ttl=TTL, budget=BUDGET), Rejected)
    assert isinstance(b.hold("b", ttl=TTL, budget=BUDGET), Applied)


def test_a_refused_call_changes_nothing_and_takes_no_time() -> None:
    clock, shared_store, a, _ = world(Fault(CallOutcome.REFUSED), "hold")
    with pytest.raises(StoreUnreachable):
        a.hold("a", ttl=TTL, budget=BUDGET)
    assert shared_store.values() == {} and clock.time == 100


@pytest.mark.parametrize(
    ("fault", "there"),
    [
        (Fault(CallOutcome.REQUEST_LOST), False),
        (Fault(CallOutcome.REPLY_LOST), True),
        (Fault(CallOutcome.SERVED, Seconds(3)), True),  # served too late
    ],
)
def test_a_lost_message_costs_the_budget_and_the_outcome_is_unknown(fault: Fault, there: bool) -> None:
    clock, shared_store, a, _ = world(fault, "put")
    with pytest.raises(OutcomeUnknown):
        a.put("config", "1", budget=BUDGET)
    assert (shared_store.values() == {"config": "1"}) is there and clock.time == 102


@pytest.mark.parametrize("fate", [CallOutcome.REFUSED, CallOutcome.REQUEST_LOST, CallOutcome.REPLY_LOST])
def test_a_lost_reading_is_never_unknown(fate: CallOutcome) -> None:
    _, _, a, _ = world(Fault(fate), "snapshot")
    with pytest.raises(StoreUnreachable):
        a.snapshot(budget=BUDGET)


def test_a_delay_shortens_the_belief_and_not_the_promise() -> None:
    clock, shared_store, a, _ = world(Fault(delay=Seconds(1.5)), "hold")
    held = a.hold("a", ttl=TTL, budget=BUDGET)
    assert isinstance(held, Applied) and held.deadline == 130
    assert clock.time == 101.5 and shared_store.next_deadline() == 131.5


def test_a_plan_may_change_and_an_unknown_hold_is_settled_by_repeating_it() -> None:
    _, shared_store, a, _ = world(Fault(CallOutcome.REPLY_LOST), "hold")
    with pytest.raises(OutcomeUnknown):
        a.hold("a", ttl=TTL, budget=BUDGET)
    shared_store.plan = lambda member, verb: Fault()
    assert isinstance(a.hold("a", ttl=TTL, budget=BUDGET), Applied)
    assert a.snapshot(budget=BUDGET).items["leader"].mine


def test_listeners_hear_of_every_change() -> None:
    clock, shared_store, a, b = world()
    heard: list[frozenset[str]] = []
    shared_store.listeners.append(heard.append)
    a.hold("a", ttl=Seconds(5), budget=BUDGET)
    a.put("members/a", "{}", ttl=TTL, budget=BUDGET)
    b.put("config", "1", budget=BUDGET)
    b.put("config", "2", expect=shared_store.revision, budget=BUDGET)
    clock.time += 5
    assert shared_store.values() == {"config": "2"}
    assert heard == [{"leader"}, {"members/a"}, {"config"}, {"config"}, {"leader", "members/a"}]


def test_the_same_plan_gives_the_same_history() -> None:
    def history() -> list[object]:
        _, shared_store, a, b = world(Fault(CallOutcome.REQUEST_LOST), "renew")
        told: list[object] = [a.hold("a", ttl=TTL, budget=BUDGET)]
        with pytest.raises(OutcomeUnknown):
            a.renew(ttl=TTL, budget=BUDGET)
        return [*told, b.snapshot(budget=BUDGET), shared_store.values()]

    assert history() == history()


def test_a_lease_that_ends_early_takes_its_keys_along_and_a_lock_delay_keeps_them_free() -> None:
    clock, shared, a, b = world()
    assert isinstance(a.hold("a", ttl=TTL, budget=BUDGET), Applied)
    shared.end_early(shared.rows["leader"].lease, Seconds(5))
    assert a.snapshot(budget=BUDGET).items == {}
    assert isinstance(a.renew(ttl=TTL, budget=BUDGET), Rejected)
    for store, name in ((a, "a"), (b, "b")):
        refused = store.hold(name, ttl=TTL, budget=BUDGET)
        assert isinstance(refused, Rejected) and "lock delay" in refused.reason
    clock.sleep(Seconds(5))
    assert isinstance(b.hold("b", ttl=TTL, budget=BUDGET), Applied)
