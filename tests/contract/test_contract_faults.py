"""What every store with a server obeys when that server is frozen, killed, restarted, slow, or answers to nobody.

What pgctl/dcs/store.py promises, under faults: a write that certainly was not applied raises StoreUnreachable, one that may
have been raises OutcomeUnknown, and no fault of the way or the server is ever a `Rejected`.
"""

import contextlib
import signal
import threading
import time
from collections.abc import Callable, Iterator

import pytest

from pgctl.clock import SystemClock
from pgctl.dcs.store import Applied, Rejected, Store
from pgctl.errors import OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.model.cluster import Revision
from pgctl.units import Seconds
from tests.contract import services
from tests.contract.conftest import SERVERS, BreakableBackend, served
from tests.contract.launchers import EVERY
from tests.contract.services import wait_for
from tests.contract.timing import Timer

pytestmark = pytest.mark.contract

SOON = Seconds(10)
TTL = Seconds(30)
CLOCK = SystemClock()
EITHER = (OutcomeUnknown, StoreUnreachable)


def took(call: Callable[[], object], *errors: type[PgctlError]) -> tuple[Timer, str]:
    """How long it took until one of these errors, and its words."""
    timer = Timer()
    with pytest.raises(errors) as caught:
        call()
    return timer, str(caught.value)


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
                store.watch(since, heard.append, budget=SOON)
            except StoreUnreachable:
                done.wait(0.1)

    thread = threading.Thread(target=watch)
    thread.start()
    yield heard
    done.set()
    store.close()
    thread.join(15)
    assert not thread.is_alive()


# --- nobody there ---


def test_when_nothing_listens_a_write_was_certainly_not_applied(breakable: BreakableBackend) -> None:
    (port,) = services.free_ports(1)
    store = served(breakable.kind, breakable.server, port, "nobody").open()
    timer, said = took(lambda: store.put("config", "1", budget=Seconds(1)), StoreUnreachable)
    assert timer.real > 0.8 and timer.own < 1.5
    assert f"could not connect to 127.0.0.1:{port}: connection refused" in said
    took(lambda: store.hold("a", ttl=TTL, budget=Seconds(0.3)), StoreUnreachable)
    took(lambda: store.delete("leader", budget=Seconds(0.3)), StoreUnreachable)
    took(lambda: store.snapshot(budget=Seconds(0.3)), StoreUnreachable)
    took(lambda: store.watch(Revision(1), lambda keys: None, budget=Seconds(5)), StoreUnreachable)
    store.close()


@pytest.mark.parametrize("breakable", SERVERS, indirect=True)
def test_a_killed_server_is_unreachable_and_never_says_no(breakable: BreakableBackend) -> None:
    store = breakable.direct.open()
    held(store)
    breakable.server.kill()
    calls: list[Callable[[], object]] = [
        lambda: store.put("config", "1", budget=Seconds(0.5)),
        lambda: store.renew(ttl=TTL, budget=Seconds(0.5)),
        lambda: store.hold("a", ttl=TTL, budget=Seconds(0.5)),
        lambda: store.delete("leader", budget=Seconds(0.5)),
        lambda: store.snapshot(budget=Seconds(0.5)),
    ]
    for call in calls:
        timer, _ = took(call, *EITHER)
        assert timer.own < 1.2


# --- restarted ---


@pytest.mark.parametrize("breakable", SERVERS, indirect=True)
def test_a_restarted_server_is_found_again_with_lease_and_keys(breakable: BreakableBackend) -> None:
    store = breakable.direct.open()
    leader = held(store)
    breakable.server.kill()
    threading.Timer(0.5, breakable.server.start).start()
    wait_for(breakable.server.healthy, within=60, what="the server")
    assert isinstance(settled(lambda: store.renew(ttl=TTL, budget=SOON)), Applied)
    assert store.snapshot(budget=SOON).items["leader"].mine
    assert isinstance(store.delete("leader", expect=leader.revision, budget=SOON), Applied)


@pytest.mark.parametrize("breakable", SERVERS, indirect=True)
def test_a_watch_survives_a_restart_and_misses_nothing(breakable: BreakableBackend) -> None:
    store, other = breakable.direct.open(), breakable.direct.open()
    other.put("config", "0", budget=SOON)
    with watched(store, store.snapshot(budget=SOON).revision) as heard:
        time.sleep(0.3)
        breakable.server.kill()
        time.sleep(0.3)
        breakable.server.start()
        wait_for(breakable.server.healthy, within=60, what="the server")
        assert isinstance(settled(lambda: other.put("config", "1", budget=SOON)), Applied)
        wait_for(lambda: any("config" in keys or not keys for keys in heard), within=15, what="the change")


# --- frozen ---


@pytest.mark.parametrize("breakable", SERVERS, indirect=True)
def test_a_short_watch_of_a_frozen_server_fails(breakable: BreakableBackend) -> None:
    """The agent takes a short watch without an error for the store's return."""
    store = breakable.direct.open()
    since = store.snapshot(budget=SOON).revision
    breakable.server.signal(signal.SIGSTOP)
    try:
        took(lambda: store.watch(since, lambda keys: None, budget=Seconds(0.2)), StoreUnreachable)
    finally:
        breakable.server.signal(signal.SIGCONT)


def test_a_frozen_server_costs_the_budget_and_the_outcome_is_unknown(breakable: BreakableBackend) -> None:
    store = breakable.direct.open()
    leader = held(store)
    breakable.server.signal(signal.SIGSTOP)
    unknown = EITHER if EVERY[breakable.kind].greets else (OutcomeUnknown,)
    calls: list[tuple[Callable[[], object], tuple[type[PgctlError], ...]]] = [
        (lambda: store.snapshot(budget=Seconds(1)), (StoreUnreachable,)),
        (lambda: store.renew(ttl=TTL, budget=Seconds(1)), EITHER),
        (lambda: store.put("config", "1", budget=Seconds(1)), unknown),
        (lambda: store.delete("sync", budget=Seconds(1)), unknown),
        (lambda: store.hold("a", ttl=TTL, budget=Seconds(1)), EITHER),
    ]
    for call, errors in calls:
        timer, _ = took(call, *errors)
        assert timer.real > 0.8 and timer.own < 1.5
    breakable.server.signal(signal.SIGCONT)
    wait_for(breakable.server.healthy, within=20, what="the server to be well")
    assert isinstance(settled(lambda: store.renew(ttl=TTL, budget=SOON)), Applied)
    item = store.snapshot(budget=SOON).items["leader"]
    assert item.mine and item.revision == leader.revision


def test_an_unknown_hold_is_settled_by_repeating_it(breakable: BreakableBackend) -> None:
    store = breakable.direct.open()
    store.put("members/a", "1", ttl=TTL, budget=SOON)
    breakable.server.signal(signal.SIGSTOP)
    took(lambda: store.hold("a", ttl=TTL, budget=Seconds(0.5)), *EITHER)
    breakable.server.signal(signal.SIGCONT)
    wait_for(breakable.server.healthy, within=20, what="the server to be well")
    assert isinstance(settled(lambda: store.hold("a", ttl=TTL, budget=SOON)), Applied)
    assert store.snapshot(budget=SOON).items["leader"].mine


# --- a bad way ---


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
    assert isinstance(store.put("config", "1", budget=SOON), Applied)


@pytest.mark.parametrize("breakable", SERVERS, indirect=True)
def test_a_watch_that_is_shorter_than_the_way_does_not_fail(breakable: BreakableBackend) -> None:
    """After a failure the agent tries short watches. If all of them failed, it would never watch a far store again."""
    store = breakable.distant.open()
    since = store.put("config", "1", budget=SOON).revision
    breakable.direct.open().put("config", "2", budget=SOON)
    breakable.proxy.delay = 0.2
    store.watch(since, lambda keys: None, budget=Seconds(0.2))
    heard: list[frozenset[str]] = []
    store.watch(since, heard.append, budget=Seconds(2))
    assert heard


def test_a_way_slower_than_the_budget_leaves_a_write_unknown(breakable: BreakableBackend) -> None:
    store = breakable.distant.open()
    store.put("config", "1", budget=SOON)
    breakable.proxy.delay = 1.0
    timer, _ = took(lambda: store.put("config", "2", budget=Seconds(0.6)), OutcomeUnknown)
    assert timer.own < 1.0
    timer, _ = took(lambda: store.snapshot(budget=Seconds(0.6)), StoreUnreachable)
    assert timer.own < 1.0


def test_a_write_whose_answer_was_lost_is_unknown_and_was_applied(breakable: BreakableBackend) -> None:
    store, other = breakable.distant.open(), breakable.direct.open()
    seen = store.put("config", "1", budget=SOON)
    assert isinstance(seen, Applied)
    breakable.proxy.deaf = True
    took(lambda: store.put("config", "2", budget=Seconds(0.7)), OutcomeUnknown)
    wait_for(lambda: other.snapshot(budget=SOON).items["config"].value == "2", within=5, what="the write")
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
            wait_for(lambda: any(name in keys or not keys for keys in heard), within=5, what="the change")  # noqa: B023
