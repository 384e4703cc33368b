"""Which keys call for a cycle, and a watch over a store that comes and goes."""

import select

import pytest

from pgctl.agent.shared.tasks import Tasks
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.workers.store_watcher import AwaitedChanges, StoreWatcher, needs_cycle
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds
from tests.inproc import CallOutcome, Fault, InprocStore, SharedStore
from tests.unit.agent.fakes import PATIENCE


@pytest.mark.parametrize(("keys", "awaited", "woken"), [
    (set(), AwaitedChanges(), True),
    ({"leader"}, AwaitedChanges(), True),
    ({"config", "status"}, AwaitedChanges(), True),
    ({"status"}, AwaitedChanges(), False),
    ({"status"}, AwaitedChanges(is_switchover_near=True), True),
    ({"history"}, AwaitedChanges(is_switchover_near=True), False),
    ({"failsafe"}, AwaitedChanges(), True),
    ({"history", "events", "optime/leader"}, AwaitedChanges(), False),
    ({"members/b"}, AwaitedChanges(known_members=frozenset({"a", "b"})), False),
    ({"members/b"}, AwaitedChanges(known_members=frozenset({"a", "b"}), wakes_on_members=True), True),
    ({"members/b"}, AwaitedChanges(known_members=frozenset({"b", "c"}), awaited_members=frozenset({"b"})), True),
    ({"members/c"}, AwaitedChanges(known_members=frozenset({"b", "c"}), awaited_members=frozenset({"b"})), False),
    ({"members/a"}, AwaitedChanges(own_name="a"), False),
    ({"members/a"}, AwaitedChanges(wakes_on_members=True, own_name="a"), False),
    ({"members/a", "members/b"}, AwaitedChanges(wakes_on_members=True, own_name="a"), True),
    ({"members/c"}, AwaitedChanges(known_members=frozenset({"a", "b"})), True),
    ({"members/b", "leader"}, AwaitedChanges(known_members=frozenset({"b"})), True),
    ({"leader", "failover"}, AwaitedChanges(ignores_all_keys=True), False),
    (set(), AwaitedChanges(ignores_all_keys=True), False),
])  # fmt: skip
def test_keys_that_matter(keys: set[str], awaited: AwaitedChanges, woken: bool) -> None:
    assert needs_cycle(frozenset(keys), awaited) is woken


def wakes(wakeup: Wakeup, within: float = PATIENCE) -> bool:
    heard = bool(select.select([wakeup.fileno()], [], [], within)[0])
    wakeup.clear()
    return heard


def test_it_wakes_the_loop_for_a_change_and_when_the_store_is_back() -> None:
    clock, wakeup = SystemClock(), Wakeup()
    shared_store = SharedStore(clock)
    mine, other = InprocStore(shared_store, "a", clock), InprocStore(shared_store, "b", clock)
    store = ClusterStore(mine, "prod")
    watcher = StoreWatcher(store, wakeup)
    watcher.awaited = AwaitedChanges(known_members=frozenset({"a", "b"}))
    tasks = Tasks(clock)
    tasks.start([watcher.task])
    tasks.follow(None)
    other.put("leader", "b", budget=Seconds(1))
    assert wakes(wakeup)
    other.put("members/b", "{}", budget=Seconds(1))
    assert not wakes(wakeup, within=0.2)
    shared_store.plan = lambda member, verb: Fault(CallOutcome.REFUSED if member == "a" else CallOutcome.SERVED)
    other.put("status", "1", budget=Seconds(1))
    assert not wakes(wakeup, within=0.3)
    shared_store.plan = lambda member, verb: Fault()
    assert wakes(wakeup)
    tasks.stop()
    store.close()
    tasks.wait(PATIENCE)
