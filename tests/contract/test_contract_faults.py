"""What every store with a server obeys when that server is frozen, killed, restarted, slow, or answers to nobody.

What pgctl/dcs/store.py promises, under faults: a write that certainly was not applied raises StoreUnreachable, one that may
have been raises OutcomeUnknown, and no fault of the way or the server is ever a `Rejected`.
"""

import contextlib
import itertools
import signal
import threading
from collections.abc import Callable, Iterator
from functools import partial

import pytest

from pgctl.dcs import streams
from pgctl.dcs.store import Applied, Rejected, Store
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract import services
from tests.contract.conftest import LEASES, BreakableBackend, backend_of, served
from tests.contract.launchers import EVERY
from tests.contract.services import PATIENCE, wait_for
from tests.contract.watches import watching

pytestmark = pytest.mark.contract

SOON = Seconds(PATIENCE)
BRIEF = Seconds(0.2)
"""A budget that is meant to run out."""
TO_SEND = Seconds(1)
"""The same, for a request that must have been sent by then."""
TTL = Seconds(120)
CLOCK = SystemClock()
EITHER = (OutcomeUnknown, StoreUnreachable)

every_lease = pytest.mark.parametrize("breakable", LEASES, indirect=True)


def fails(call: Callable[[], object], *errors: type[PgctlError], not_before: float = 0) -> str:
    """The message of one of these errors. The fault lasts until the call has ended, so only its budget can end it."""
    begun = CLOCK.now()
    with pytest.raises(errors) as caught:
        call()
    assert CLOCK.now() - begun >= not_before
    return str(caught.value)


def settled(write: Callable[[], Applied | Rejected]) -> Applied | Rejected:
    """A write that is harmless twice, repeated while the store is coming back."""
    for _ in range(5):
        with contextlib.suppress(*EITHER):
            return write()
    return write()


def held(store: Store) -> Applied:
    answer = store.hold("a", ttl=TTL, budget=SOON)
    assert isinstance(answer, Applied)
    return answer


@contextlib.contextmanager
def watched(store: Store, since: Revision) -> Iterator[list[frozenset[str]]]:
    """What a watch hears, taken up again after each failure as the agent's watcher does."""
    heard: list[frozenset[str]] = []
    done = threading.Event()

    def watch() -> None:
        while not done.is_set():
            try:
                store.watch(since, heard.append, budget=Seconds(3600))
            except StoreUnreachable:
                done.wait(0.1)

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    yield heard
    done.set()
    store.close()
    thread.join(PATIENCE)
    assert not thread.is_alive()


# --- nobody there ---


def test_when_nothing_listens_a_write_was_certainly_not_applied(breakable: BreakableBackend) -> None:
    (port,) = services.free_ports(1)
    store = served(breakable.kind, breakable.server, port, "nobody").open()
    said = fails(lambda: store.put("config", "1", budget=TO_SEND), StoreUnreachable, not_before=0.8 * TO_SEND)
    assert f"could not connect to 127.0.0.1:{port}: connection refused" in said
    fails(lambda: store.hold("a", ttl=TTL, budget=BRIEF), StoreUnreachable)
    fails(lambda: store.delete("leader", budget=BRIEF), StoreUnreachable)
    fails(lambda: store.snapshot(budget=BRIEF), StoreUnreachable)
    fails(lambda: store.watch(Revision(1), lambda keys: None, budget=Seconds(5)), StoreUnreachable)
    store.close()


def test_a_killed_server_never_says_no_and_is_found_again_with_lease_keys_and_watch(breakable: BreakableBackend) -> None:
    store, watcher, other = (breakable.direct.open() for _ in range(3))
    leader = held(store)
    with watched(watcher, watcher.snapshot(budget=SOON).revision) as heard:
        other.put("status", "0", budget=SOON)
        wait_for(lambda: heard, what="the watch to run")
        breakable.server.kill()
        for call in (
            partial(store.put, "sync", "1"),
            partial(store.renew, ttl=TTL),
            partial(store.hold, "a", ttl=TTL),
            partial(store.delete, "leader"),
            store.snapshot,
        ):
            fails(partial(call, budget=BRIEF), *EITHER)
        heard.clear()
        breakable.server.start()
        wait_for(breakable.server.healthy, what="the server")
        assert isinstance(settled(lambda: other.put("config", "1", budget=SOON)), Applied)
        wait_for(lambda: any("config" in keys or not keys for keys in heard), what="the change")
    assert isinstance(settled(lambda: store.renew(ttl=TTL, budget=SOON)), Applied)
    assert store.snapshot(budget=SOON).items["leader"].mine
    assert isinstance(store.delete("leader", expect=leader.revision, budget=SOON), Applied)


# --- frozen ---


def test_a_short_watch_of_a_frozen_server_fails(breakable: BreakableBackend) -> None:
    """The agent takes a short watch without an error for the store's return."""
    store = breakable.direct.open()
    since = store.snapshot(budget=SOON).revision
    breakable.server.signal(signal.SIGSTOP)
    try:
        fails(lambda: store.watch(since, lambda keys: None, budget=Seconds(0.2)), StoreUnreachable)
    finally:
        breakable.server.signal(signal.SIGCONT)


@pytest.mark.parametrize("breakable", ["etcd3", "etcd"], indirect=True)
def test_a_watch_follows_the_requests_away_from_a_lost_host(
    breakable: BreakableBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "_MAX_STREAM_AGE", 3600.0)
    hosts = [f"127.0.0.1:{port}" for port in (breakable.proxy.port, breakable.server.port)]
    store, other = backend_of(breakable.direct.section._replace(options={"hosts": hosts})).open(), breakable.direct.open()
    with watching(store, store.snapshot(budget=SOON).revision) as heard:
        other.put("status", "0", budget=SOON)
        heard.wait("status")
        store.snapshot(budget=SOON)
        breakable.proxy.deaf = True
        other.put("config", "1", budget=SOON)
        settled(lambda: store.snapshot(budget=TO_SEND))
        heard.wait("config")


@every_lease
def test_a_frozen_server_costs_the_budget_and_the_outcome_is_unknown(breakable: BreakableBackend) -> None:
    store = breakable.direct.open()
    leader = held(store)
    breakable.server.signal(signal.SIGSTOP)
    unknown = EITHER if EVERY[breakable.kind].greets else (OutcomeUnknown,)
    for call, budget, errors in (
        (store.snapshot, BRIEF, (StoreUnreachable,)),
        (partial(store.renew, ttl=TTL), BRIEF, EITHER),
        (partial(store.put, "config", "1"), TO_SEND, unknown),
        (partial(store.delete, "sync"), TO_SEND, unknown),
        (partial(store.hold, "a", ttl=TTL), BRIEF, EITHER),
    ):
        fails(partial(call, budget=budget), *errors, not_before=0.8 * budget)
    breakable.server.signal(signal.SIGCONT)
    wait_for(breakable.server.healthy, what="the server to be well")
    assert isinstance(settled(lambda: store.renew(ttl=TTL, budget=SOON)), Applied)
    item = store.snapshot(budget=SOON).items["leader"]
    assert item.mine and item.revision == leader.revision


@every_lease
def test_an_unknown_hold_is_settled_by_repeating_it(breakable: BreakableBackend) -> None:
    store = breakable.direct.open()
    store.put("members/a", "1", ttl=TTL, budget=SOON)
    breakable.server.signal(signal.SIGSTOP)
    fails(lambda: store.hold("a", ttl=TTL, budget=BRIEF), *EITHER)
    breakable.server.signal(signal.SIGCONT)
    wait_for(breakable.server.healthy, what="the server to be well")
    assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
    assert store.snapshot(budget=SOON).items["leader"].mine


# --- a bad way ---


@every_lease
def test_on_a_slow_way_a_lease_counts_from_before_the_request_was_sent(breakable: BreakableBackend) -> None:
    store = breakable.distant.open()
    held(store)
    breakable.proxy.delay = 0.2
    verbs: list[Callable[[], Applied | Rejected]] = [
        lambda: store.renew(ttl=TTL, budget=SOON),
        lambda: store.hold("a", ttl=TTL, budget=SOON),
    ]
    for verb in verbs:
        before = CLOCK.now()
        answer = verb()
        after = CLOCK.now()
        assert isinstance(answer, Applied) and answer.deadline is not None
        assert after - before >= 0.4 and answer.deadline <= after + TTL - 0.4
    assert store.snapshot(budget=SOON).items["leader"].mine


def test_a_watch_that_is_shorter_than_the_way_does_not_fail(breakable: BreakableBackend) -> None:
    """After a failure the agent tries short watches. If all of them failed, it would never watch a far store again."""
    store = breakable.distant.open()
    since = store.put("config", "1", budget=SOON).revision
    breakable.direct.open().put("config", "2", budget=SOON)
    breakable.proxy.delay = 0.2
    store.watch(since, lambda keys: None, budget=Seconds(0.2))
    with watched(store, since) as heard:
        wait_for(lambda: heard, what="the change")


def test_a_way_slower_than_the_budget_leaves_a_write_unknown(breakable: BreakableBackend) -> None:
    store = breakable.distant.open()
    store.put("config", "1", budget=SOON)
    breakable.proxy.delay = 5.0
    fails(lambda: store.put("config", "2", budget=TO_SEND), OutcomeUnknown)
    fails(lambda: store.snapshot(budget=BRIEF), StoreUnreachable)


def test_a_write_whose_answer_was_lost_is_unknown_and_was_applied(breakable: BreakableBackend) -> None:
    store, other = breakable.distant.open(), breakable.direct.open()
    seen = store.put("config", "1", budget=SOON)
    assert isinstance(seen, Applied)
    breakable.proxy.deaf = True
    fails(lambda: store.put("config", "2", budget=TO_SEND), OutcomeUnknown)
    wait_for(lambda: other.snapshot(budget=SOON).items["config"].value == "2", what="the write")
    breakable.proxy.deaf = False
    breakable.proxy.cut()
    assert isinstance(store.put("config", "3", expect=seen.revision, budget=SOON), Rejected)


def test_a_cut_connection_is_made_again(breakable: BreakableBackend) -> None:
    store, other = breakable.distant.open(), breakable.direct.open()
    held(store)
    with watched(store, store.snapshot(budget=SOON).revision) as heard:
        for number in range(3):
            breakable.proxy.cut()
            assert store.snapshot(budget=SOON).items["leader"].mine
            assert isinstance(settled(lambda: store.renew(ttl=TTL, budget=SOON)), Applied)
            heard.clear()
            other.put(f"key{number}", "1", budget=SOON)
            name = f"key{number}"
            wait_for(lambda: any(name in keys or not keys for keys in heard), what="the change")  # noqa: B023


@every_lease
@pytest.mark.parametrize("write", ["reclaim", "release"])
def test_a_late_write_spares_a_key_that_was_created_again(breakable: BreakableBackend, write: str) -> None:
    """The leader lock passes to a successor while the write's first request is on its way, then its second, and so on."""
    former, successor = breakable.direct.open(), breakable.direct.open()
    overtaken = 0
    for passing in itertools.count():
        seen = held(former).revision
        late = breakable.distant.open()
        late.snapshot(budget=SOON)
        late.put("members/a", "1", ttl=TTL, budget=SOON)  # it has its connections and its lease before the count begins
        pieces, lock, successions = itertools.count(), threading.Lock(), []

        def succeed(passing=passing, seen=seen, pieces=pieces, lock=lock, successions=successions) -> None:
            with lock:
                if next(pieces) == passing and isinstance(former.delete("leader", expect=seen, budget=SOON), Applied):
                    successions.append(successor.hold("b", ttl=TTL, budget=SOON))

        breakable.proxy.before_request = succeed
        if write == "reclaim":
            answer = late.put("leader", "a", expect=seen, ttl=TTL, budget=SOON)
        else:
            answer = late.delete("leader", expect=seen, budget=SOON)
        breakable.proxy.before_request = lambda: None
        with lock:
            late.close()
        if not successions:
            break
        overtaken += 1
        assert isinstance(successions[0], Applied) and isinstance(answer, Rejected)
        leader = successor.snapshot(budget=SOON).items["leader"]
        assert (leader.value, leader.mine) == ("b", True)
        successor.delete("leader", budget=SOON)
    assert overtaken and isinstance(answer, Applied)
