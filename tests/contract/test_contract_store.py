"""What every store obeys: the seven verbs of pgctl/dcs/store.py, alone and against each other."""

import json
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest

from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore, read_clusters
from pgctl.dcs.store import ABSENT, Applied, Rejected, Store
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown
from pgctl.primitives.units import Seconds
from tests.contract.conftest import EVERY_SERVER, LEASES, ONE_SERVER, Backend
from tests.contract.services import PATIENCE, in_processes, wait_for
from tests.contract.watches import watching

pytestmark = pytest.mark.contract

SOON = Seconds(PATIENCE)
TTL = Seconds(120)
SHORT = Seconds(2)
"""The ttl where expiry is the subject."""
CLOCK = SystemClock()

every_server = pytest.mark.parametrize("backend", ["inproc", "sqlite", *EVERY_SERVER], indirect=True)
every_lease = pytest.mark.parametrize("backend", ["inproc", "sqlite", *LEASES], indirect=True)
one_server = pytest.mark.parametrize("backend", ["sqlite", *ONE_SERVER], indirect=True)


def values(store: Store) -> Mapping[str, str]:
    return {key: item.value for key, item in store.snapshot(budget=SOON).items.items()}


def applied(answer: Applied | Rejected) -> Applied:
    assert isinstance(answer, Applied), answer
    return answer


def lasting(backend: Backend, *members: str) -> Mapping[str, str]:
    """What is left of these keys when their lease has ended."""
    return {} if backend.members_expire else dict.fromkeys(members, "1")


def revision(store: Store) -> Revision:
    return store.snapshot(budget=SOON).revision


# --- snapshot, put, delete ---


def test_an_empty_store_has_no_keys(backend: Backend) -> None:
    assert values(backend.open()) == {}


def test_a_trial_write_changes_no_key(backend: Backend) -> None:
    store, other = backend.open(), backend.open()
    store.try_write(budget=SOON)
    assert values(store) == {}
    applied(store.put("status", "1", budget=SOON))
    applied(store.hold("a", ttl=TTL, budget=SOON))
    before = store.snapshot(budget=SOON).items
    other.try_write(budget=SOON)
    applied(store.renew(ttl=TTL, budget=SOON))
    assert store.snapshot(budget=SOON).items == before


def test_what_was_written_is_read_by_others(backend: Backend) -> None:
    store, other = backend.open(), backend.open()
    first = applied(store.put("config", "1", budget=SOON))
    second = applied(store.put("config", "2", budget=SOON))
    found = other.snapshot(budget=SOON)
    assert (found.items["config"].value, found.items["config"].revision) == ("2", second.revision)
    assert first.revision != second.revision
    assert second.deadline is None


@pytest.mark.parametrize("backend", ["sqlite", *LEASES], indirect=True)  # the store in memory holds one cluster
def test_without_a_scope_all_clusters_are_read_at_once(backend: Backend) -> None:
    for scope, ttl in (("test", 20), ("prod", 40)):
        store = backend.open(scope)
        applied(store.put("config", json.dumps({"ttl": ttl}), budget=SOON))
        applied(store.put(f"members/{scope}-a", json.dumps({"state": "running"}), ttl=TTL, budget=SOON))
        applied(store.hold(f"{scope}-a", ttl=TTL, budget=SOON))
    every = factory.open_store(backend.section._replace(scope=""), CLOCK)
    backend.opened.append(every)
    found = read_clusters(every, budget=SOON)
    assert [(each.scope, each.leader_name, each.settings.ttl) for each in found] == [
        ("prod", "prod-a", 40),
        ("test", "test-a", 20),
    ]
    assert [[(member.name, member.state) for member in each.members] for each in found] == [
        [("prod-a", "running")],
        [("test-a", "running")],
    ]


@every_server
def test_a_put_is_compared_with_the_revision_expected(backend: Backend) -> None:
    store = backend.open()
    first = applied(store.put("sync", "1", expect=ABSENT, budget=SOON))
    assert isinstance(store.put("sync", "x", expect=ABSENT, budget=SOON), Rejected)
    second = applied(store.put("sync", "2", expect=first.revision, budget=SOON))
    assert isinstance(store.put("sync", "x", expect=first.revision, budget=SOON), Rejected)
    assert isinstance(store.put("absent", "x", expect=second.revision, budget=SOON), Rejected)
    assert values(store) == {"sync": "2"}


def test_a_late_correction_does_not_replace_a_member_key_that_was_written_anew(backend: Backend) -> None:
    store = backend.open("a")
    applied(store.put("members/a", "1", ttl=TTL, budget=SOON))
    seen = store.snapshot(budget=SOON).items["members/a"].revision
    applied(store.put("members/a", "2", expect=seen, ttl=TTL, budget=SOON))
    assert values(store) == {"members/a": "2"}
    seen = store.snapshot(budget=SOON).items["members/a"].revision
    applied(store.put("members/a", "3", ttl=TTL, budget=SOON))
    assert isinstance(store.put("members/a", "late", expect=seen, ttl=TTL, budget=SOON), Rejected)
    applied(store.renew(ttl=TTL, budget=SOON))
    assert values(store) == {"members/a": "3"}


def test_a_key_written_again_with_the_same_value_has_a_new_revision(backend: Backend) -> None:
    store = backend.open()
    first = applied(store.put("sync", "1", budget=SOON))
    applied(store.put("sync", "1", budget=SOON))
    assert isinstance(store.put("sync", "2", expect=first.revision, budget=SOON), Rejected)


def test_a_key_made_anew_is_not_the_one_seen_before(backend: Backend) -> None:
    store = backend.open()
    first = applied(store.put("failover", "{}", budget=SOON))
    store.delete("failover", budget=SOON)
    applied(store.put("failover", "{}", budget=SOON))
    assert isinstance(store.put("failover", "x", expect=first.revision, budget=SOON), Rejected)


def test_delete(backend: Backend) -> None:
    store = backend.open()
    assert isinstance(store.delete("initialize", budget=SOON), Applied)
    first = applied(store.put("initialize", "", budget=SOON))
    assert isinstance(store.delete("initialize", expect=Revision(first.revision + 999), budget=SOON), Rejected)
    assert isinstance(store.delete("initialize", expect=ABSENT, budget=SOON), Rejected)
    assert values(store) == {"initialize": ""}
    applied(store.delete("initialize", expect=first.revision, budget=SOON))
    assert isinstance(store.delete("initialize", expect=first.revision, budget=SOON), Rejected)
    assert values(store) == {}


def test_clusters_do_not_see_each_other(backend: Backend) -> None:
    stores = [backend.open(scope) for scope in ("prod", "prod2", "pro")]
    for number, store in enumerate(stores):
        applied(store.put("leader", str(number), budget=SOON))
    stores[0].delete("leader", budget=SOON)
    assert [values(store) for store in stores] == [{}, {"leader": "1"}, {"leader": "2"}]


@pytest.mark.parametrize("value", ["", "Zo\u00eb \u2713 \U0001f418\n\t\"'\\", "x" * 200_000, "0", "null", " "], ids=len)
def test_values_come_back_as_they_were_written(backend: Backend, value: str) -> None:
    store = backend.open()
    applied(store.put(f"members/{backend.member}", value, budget=SOON))
    assert values(backend.open()) == {f"members/{backend.member}": value}


@pytest.mark.slow
@one_server
def test_a_thousand_members(backend: Backend) -> None:
    stores = [backend.open() for _ in range(4)]
    document = json.dumps({"conn_url": "postgres://h:5432/postgres", "xlog_location": 1, "padding": "x" * 300})

    def write(number: int) -> None:
        applied(stores[number % 4].put(f"members/m{number:03}", document, ttl=Seconds(300), budget=SOON))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(write, range(1000)))
    found = backend.open().snapshot(budget=SOON).items
    assert len(found) == 1000 and {item.value for item in found.values()} == {document}


def test_documents_that_make_no_sense_stop_nobody(backend: Backend) -> None:
    """Written by hand, or by a program that broke off: read as far as they go, and the cluster can still be led."""
    store = backend.open()
    for key in ("config", "status", "sync", "history", "failover", "failsafe", "initialize", "members/a", "members/b/c"):
        applied(store.put(key, '{"broken": [1, ', budget=SOON))
    cluster = ClusterStore(store, "prod").read(budget=SOON)
    assert [member.name for member in cluster.members] == ["a"] and cluster.leader is None
    applied(store.hold("a", ttl=TTL, budget=SOON))


# --- the lease ---


@every_server
def test_hold_creates_a_key_that_nobody_else_can_hold(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    before = CLOCK.now()
    held = applied(a.hold("a", ttl=TTL, budget=SOON))
    assert held.deadline is not None and before + TTL <= held.deadline <= CLOCK.now() + TTL
    refused = b.hold("b", ttl=TTL, budget=SOON)
    assert isinstance(refused, Rejected) and refused.reason == "leader is held by a"
    assert isinstance(b.hold("a", ttl=TTL, budget=SOON), Rejected)  # the name alone is not enough
    assert a.snapshot(budget=SOON).items["leader"].mine
    assert not b.snapshot(budget=SOON).items["leader"].mine


@every_lease
def test_a_repeated_hold_is_applied_and_changes_nothing(backend: Backend) -> None:
    a = backend.open()
    first = applied(a.hold("a", ttl=TTL, budget=SOON))
    again = applied(a.hold("a", ttl=TTL, guard={"sync": Revision(77)}, budget=SOON))
    assert again.revision == first.revision
    assert first.deadline is not None and again.deadline is not None and again.deadline >= first.deadline
    assert isinstance(a.hold("other", ttl=TTL, budget=SOON), Rejected)


@every_lease
def test_a_key_that_was_released_can_be_held(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    held = applied(a.hold("a", ttl=TTL, budget=SOON))
    applied(a.delete("leader", expect=held.revision, budget=SOON))
    applied(b.hold("b", ttl=TTL, budget=SOON))
    assert isinstance(a.hold("a", ttl=TTL, budget=SOON), Rejected)
    assert values(a) == {"leader": "b"}


@every_server
def test_hold_checks_its_guards(backend: Backend) -> None:
    a = backend.open()
    seen = applied(a.put("sync", "1", budget=SOON)).revision
    applied(a.put("sync", "2", budget=SOON))
    assert isinstance(a.hold("a", ttl=TTL, guard={"sync": seen}, budget=SOON), Rejected)
    assert isinstance(a.hold("a", ttl=TTL, guard={"sync": ABSENT}, budget=SOON), Rejected)
    assert isinstance(a.hold("a", ttl=TTL, guard={"failover": seen}, budget=SOON), Rejected)
    assert values(a) == {"sync": "2"}
    applied(a.put("failover", "1", budget=SOON))
    applied(a.delete("failover", budget=SOON))  # absent is absent, whether it was ever there or not
    now = a.snapshot(budget=SOON).items["sync"].revision
    applied(a.hold("a", ttl=TTL, guard={"sync": now, "failover": ABSENT}, budget=SOON))


@every_lease
def test_all_keys_of_a_lease_end_with_it_and_not_before(backend: Backend) -> None:
    """A watch reports it, and a new lease is granted afterwards."""
    a, b, watcher = (backend.open() for _ in range(3))
    applied(b.put("members/b", "1", ttl=TTL, budget=SOON))
    applied(a.put("status", "1", budget=SOON))
    applied(a.put("members/a", "1", ttl=SHORT, budget=SOON))
    held = applied(a.hold("a", ttl=SHORT, budget=SOON))
    values(b)  # some stores count from the first reading
    seen = watcher.snapshot(budget=SOON)
    assert held.deadline is not None
    if "leader" in seen.items:
        with watching(watcher, seen.revision) as heard:
            heard.wait("leader")
    found = values(b)
    assert "leader" not in found and CLOCK.now() >= held.deadline  # others never see it end before its holder does
    kept = {**lasting(backend, "members/a"), "members/b": "1", "status": "1"}
    wait_for(lambda: values(b) == kept, what="the member key to expire")
    assert isinstance(a.renew(ttl=SHORT, budget=SOON), Rejected)
    applied(a.put("members/a", "1", ttl=TTL, budget=SOON))
    assert applied(a.hold("a", ttl=TTL, budget=SOON)).deadline
    assert {key for key, item in a.snapshot(budget=SOON).items.items() if item.mine} == {"leader", "members/a"}


@every_lease
def test_renew_and_hold_extend_from_now(backend: Backend) -> None:
    a = backend.open()
    assert isinstance(a.renew(ttl=TTL, budget=SOON), Rejected)
    applied(a.put("members/a", "1", ttl=TTL, budget=SOON))
    for extend in (partial(a.hold, "a"), a.renew):
        before = CLOCK.now()
        values(a)  # etcd counts from the last reading, if that is recent
        if backend.kind == "zookeeper":  # it counts from a ping that was answered a second before the renewal
            wait_for(
                lambda extend=extend, end=before + TTL: applied(extend(ttl=TTL, budget=SOON)).deadline >= end, what="a ping"
            )
        deadline = applied(extend(ttl=TTL, budget=SOON)).deadline
        assert deadline is not None and before + TTL <= deadline <= CLOCK.now() + TTL


@every_lease
def test_a_key_outlives_its_first_ttl_if_renewed_lengthened_or_taken_over(backend: Backend) -> None:
    """One wait for all three: until a lease that was granted after theirs has expired."""
    ttl = Seconds(10)
    scopes = ("renewed", "lengthened", "inherited", "expiring")
    renewed, lengthened, earlier, expiring = map(backend.open, scopes)
    readers, restarted = [*map(backend.open, scopes)], backend.open("inherited")

    applied(lengthened.put("members/a", "1", ttl=ttl, budget=SOON))
    applied(lengthened.hold("a", ttl=ttl, budget=SOON))
    values(readers[1])  # some stores count from the first reading
    before = CLOCK.now()
    deadline = applied(lengthened.renew(ttl=TTL, budget=SOON)).deadline
    assert deadline is not None and before + TTL <= deadline <= CLOCK.now() + TTL

    held = applied(earlier.hold("a", ttl=ttl, budget=SOON))
    values(readers[2])
    applied(restarted.put("leader", "a", expect=held.revision, ttl=TTL, budget=SOON))

    applied(renewed.hold("a", ttl=ttl, budget=SOON))
    values(readers[0])
    applied(expiring.hold("a", ttl=ttl, budget=SOON))
    while values(readers[3]):
        applied(renewed.renew(ttl=ttl, budget=SOON))
        time.sleep(0.2)

    assert [values(reader) for reader in readers[:3]] == [
        {"leader": "a"},
        {"leader": "a", "members/a": "1"},
        {"leader": "a"},
    ]
    for store in (renewed, lengthened, restarted):
        assert all(item.mine for item in store.snapshot(budget=SOON).items.values())


@every_lease
def test_writing_a_key_does_not_extend_the_lease(backend: Backend) -> None:
    """Else a member that must lose the leader lock would keep it by publishing itself. The lease is a shortened one."""
    a, b = backend.open(), backend.open()
    applied(a.put("members/a", "1", ttl=TTL, budget=SOON))
    applied(a.hold("a", ttl=TTL, budget=SOON))
    before = CLOCK.now()
    deadline = applied(a.renew(ttl=SHORT, budget=SOON)).deadline
    assert deadline is not None and before + SHORT <= deadline <= CLOCK.now() + SHORT
    mine = {key for key, item in a.snapshot(budget=SOON).items.items() if item.mine}
    assert mine == {"leader", "members/a"} or CLOCK.now() >= deadline

    def expired() -> bool:
        try:
            put = a.put("members/a", "1", ttl=SHORT, budget=SOON)
        except OutcomeUnknown:  # ZooKeeper's session ended during the write
            put = None
        assert (isinstance(put, Applied) and put.deadline == deadline) or CLOCK.now() >= deadline
        time.sleep(0.1)
        return "leader" not in values(b)

    wait_for(expired, what="the leader lock to expire")
    assert CLOCK.now() >= deadline


# --- races ---


@every_lease
def test_of_many_threads_one_holds(backend: Backend) -> None:
    stores = [backend.open() for _ in range(6)]
    with ThreadPoolExecutor(len(stores)) as pool:
        for _ in range(5):
            asked = [pool.submit(store.hold, f"m{at}", ttl=TTL, budget=SOON) for at, store in enumerate(stores)]
            (winner,) = [at for at, answer in enumerate(asked) if isinstance(answer.result(), Applied)]
            assert values(stores[0]) == {"leader": f"m{winner}"}
            applied(stores[winner].delete("leader", budget=SOON))


_CONTENDER = """
import json, sys, time
from pgctl.primitives.clock import SystemClock
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
for number in range(20):
    store = factory.open_store(StoreSection(**{**json.loads(sys.argv[1]), "scope": f"prod{number}"}), SystemClock())
    answer = store.hold("%s", ttl=300, budget=60)
    if type(answer).__name__ == "Applied":
        print(number)
    store.close()
"""


@one_server
def test_of_many_processes_one_holds(backend: Backend) -> None:
    assert backend.section is not None
    arguments = [json.dumps(backend.section._asdict())]
    written = in_processes([_CONTENDER % f"m{number}" for number in range(4)], arguments)
    won = {f"prod{number}": f"m{at}" for at, text in enumerate(written) for number in text.split()}
    assert sum(len(text.split()) for text in written) == 20
    assert {scope: values(backend.open(scope)) for scope in won} == {scope: {"leader": name} for scope, name in won.items()}


def test_compared_writes_lose_no_update(backend: Backend) -> None:
    backend.open().put("config", "0", budget=SOON)

    def count(store: Store) -> None:
        done = 0
        while done < 10:
            item = store.snapshot(budget=SOON).items["config"]
            done += isinstance(store.put("config", str(int(item.value) + 1), expect=item.revision, budget=SOON), Applied)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, [backend.open() for _ in range(4)]))
    assert values(backend.open()) == {"config": "40"}


def test_of_a_delete_and_a_put_one_wins(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    with ThreadPoolExecutor(2) as pool:
        for number in range(15):
            seen = applied(a.put("failover", str(number), budget=SOON)).revision
            put = pool.submit(a.put, "failover", "new", expect=seen, budget=SOON)
            delete = pool.submit(b.delete, "failover", expect=seen, budget=SOON)
            won = isinstance(put.result(), Applied), isinstance(delete.result(), Applied)
            assert sorted(won) == [False, True]
            assert values(a) == ({"failover": "new"} if won[0] else {})


@every_lease
def test_one_store_serves_many_threads(backend: Backend) -> None:
    store = backend.open()

    def work(number: int) -> bool:
        applied(store.put(f"members/m{number}", "1", ttl=TTL, budget=SOON))
        applied(store.renew(ttl=TTL, budget=SOON))
        return store.snapshot(budget=SOON).items[f"members/m{number}"].mine

    with ThreadPoolExecutor(6) as pool:
        assert all(pool.map(work, range(30)))
    assert all(item.mine for item in store.snapshot(budget=SOON).items.values())


@every_lease
def test_a_holder_believes_no_longer_than_others_wait(backend: Backend) -> None:
    """Renewals come ever later, until one comes too late: nobody else may hold while the first still believes."""
    holder, other = backend.open(), backend.open()
    believed = applied(holder.hold("a", ttl=Seconds(1), budget=SOON)).deadline or 0.0

    def take() -> float:
        wait_for(lambda: isinstance(other.hold("b", ttl=TTL, budget=SOON), Applied), what="the leader lock")
        return CLOCK.now()

    with ThreadPoolExecutor(1) as pool:
        taken = pool.submit(take)
        for pause in (0.9, 0.98, 1.05):
            time.sleep(pause)
            if isinstance(renewed := holder.renew(ttl=Seconds(1), budget=SOON), Rejected):
                break
            believed = renewed.deadline or 0.0
        assert taken.result() >= believed


# --- watch ---


@every_server
def test_a_watch_tells_of_what_others_write_and_delete(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    with watching(a, revision(a)) as heard:
        applied(b.put("failover", "{}", budget=SOON))
        heard.wait("failover")
        heard.clear()
        applied(b.delete("failover", budget=SOON))
        heard.wait("failover")


@every_server
def test_a_watch_brings_the_new_value_of_a_members_key(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    with watching(a, revision(a)) as heard:
        applied(b.put("members/b", '{"state":"running"}', ttl=Seconds(60), budget=SOON))
        heard.wait("members/b")
    texts = [keys.texts["members/b"] for keys in heard if "members/b" in keys]
    assert texts[-1] == b.snapshot(budget=SOON).items["members/b"].value


def test_a_watch_misses_nothing_since_its_reading(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    applied(b.put("status", "0", budget=SOON))
    since = revision(a)
    applied(b.put("config", "1", budget=SOON))
    applied(b.put("sync", "1", budget=SOON))
    applied(b.delete("sync", budget=SOON))
    with watching(a, since) as heard:
        # Where a store compares what it sees, a key that came and went has changed nothing.
        wait_for(lambda: any("config" in keys or not keys for keys in heard), what="the change")
    assert not any("status" in keys for keys in heard)  # which was seen


def test_a_watch_ends_with_its_budget(backend: Backend) -> None:
    a = backend.open()
    since, begun = revision(a), CLOCK.now()
    a.watch(since, lambda keys: None, budget=Seconds(0.5))
    assert CLOCK.now() - begun > 0.4


def test_an_error_of_the_listener_comes_out_of_the_watch(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    since = revision(a)
    applied(b.put("config", "1", budget=SOON))

    def fail(keys: frozenset[str]) -> None:
        raise KeyError(*keys)

    with pytest.raises(KeyError, match="config"):
        a.watch(since, fail, budget=SOON)


def test_a_watch_is_woken_by_each_change(backend: Backend) -> None:
    """All changes share one patience: a watch that only polls now and then runs out of it."""
    a, b = backend.open(), backend.open()
    with watching(a, revision(a)) as heard:
        until = CLOCK.now() + PATIENCE
        for key in (f"key{number}" for number in range(20)):
            applied(b.put(key, "1", budget=SOON))
            heard.wait(key)
            if CLOCK.now() > until:
                pytest.fail(f"the watch got no further than {key}")


def test_several_watches_of_one_store_run_beside_its_writes(backend: Backend) -> None:
    a, b = backend.open(), backend.open()
    since = revision(a)
    with ExitStack() as stack:
        watches = [stack.enter_context(watching(a, since)) for _ in range(3)]
        applied(b.put("config", "1", budget=SOON))
        applied(a.put("sync", "1", budget=SOON))
        for heard in watches:
            heard.wait("config")
            heard.wait("sync")
