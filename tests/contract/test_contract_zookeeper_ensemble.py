"""A lease on three servers of ZooKeeper, of which some are killed, frozen, or lead no more and do not know it."""

import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

import pytest

from pgctl.dcs.store import Applied, Store
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract import services_zookeeper
from tests.contract.services import wait_for
from tests.contract.services_zookeeper import Zookeeper
from tests.contract.zookeeper_stores import CLOCK, SOON, TTL, applied, opened

pytestmark = [pytest.mark.contract, pytest.mark.store("zookeeper")]
__all__ = ["opened"]

Open = Callable[..., Store]
AWAY = (StoreUnreachable, OutcomeUnknown)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[Zookeeper]]:
    with services_zookeeper.ensemble(tmp_path_factory.mktemp("three"), 3, "syncLimit=4") as servers:
        yield servers


@pytest.fixture
def three(running: Sequence[Zookeeper]) -> Iterator[Sequence[Zookeeper]]:
    """Each test finds them well, whatever the last one did."""
    yield running
    for server in running:
        server.signal(signal.SIGCONT)
    for server in running:
        if not server.healthy():
            server.kill()
            server.start()
    for server in running:
        wait_for(server.healthy, what=f"ZooKeeper at port {server.port}")


def leading(servers: Sequence[Zookeeper]) -> Zookeeper:
    """One that was frozen goes on saying that it leads, for a moment."""

    def found() -> list[Zookeeper]:
        return [server for server in servers if "Mode: leader" in server.says("srvr")]

    wait_for(lambda: len(found()) == 1, what="the servers to agree on a leader")
    return found()[0]


def renewed(store: Store, ttl: Seconds = TTL) -> bool:
    """Never a no: it is the store that is away."""
    try:
        return bool(applied(store.renew(ttl=ttl, budget=Seconds(1))))
    except StoreUnreachable:
        return False


def written(store: Store, value: str) -> bool:
    with suppress(*AWAY):
        return isinstance(store.put("config", value, budget=Seconds(2)), Applied)
    return False


@pytest.mark.slow
def test_a_lease_outlives_any_one_server(three: Sequence[Zookeeper], opened: Open) -> None:
    store = opened(*(server.port for server in three))
    held = applied(store.hold("a", ttl=TTL, budget=SOON))
    for server in three:
        server.kill()
        wait_for(lambda: renewed(store), what="a renewal by way of the others")
        assert store.snapshot(budget=SOON).items["leader"].revision == held.revision
        server.start()
        # Starting may take longer than the lease lasts.
        wait_for(lambda server=server: renewed(store) and server.healthy(), what="the server")
    assert store.snapshot(budget=SOON).items["leader"].mine


def test_a_lease_outlives_a_server_that_falls_silent(three: Sequence[Zookeeper], opened: Open) -> None:
    """Nobody closes the connection then: as when its host is lost."""
    ttl = Seconds(24)
    store = opened(*(server.port for server in three))
    held = applied(store.hold("a", ttl=ttl, budget=SOON))
    (owner,) = store._lease.owners()  # type: ignore[attr-defined]
    (server,) = [server for server in three if f"sid=0x{owner:x}," in server.says("cons")]
    server.signal(signal.SIGSTOP)
    wait_for(lambda: renewed(store, ttl), what="a renewal by way of the others")
    assert store.snapshot(budget=SOON).items["leader"].revision == held.revision


def test_without_a_majority_nothing_is_known(three: Sequence[Zookeeper], opened: Open) -> None:
    store = opened(*(server.port for server in three))
    applied(store.hold("a", ttl=TTL, budget=SOON))
    for server in three[:2]:
        server.kill()
    wait_for(lambda: not renewed(store), what="renewals to fail")
    with pytest.raises(StoreUnreachable):
        store.snapshot(budget=Seconds(1))
    for server in three[:2]:
        server.start()
    wait_for(lambda: renewed(store), what="renewals")
    assert store.snapshot(budget=SOON).items["leader"].mine


def test_a_leader_that_was_frozen_and_deposed_confirms_nothing_and_tells_nothing_old(
    three: Sequence[Zookeeper], opened: Open
) -> None:
    """It wakes up alone, and believes for a moment that it still leads. Whoever asks it hears nothing, or the truth."""
    first = leading(three)
    others = [server for server in three if server is not first]
    ours, theirs = opened(first.port), opened(*(server.port for server in others))
    applied(ours.hold("a", ttl=TTL, budget=SOON))
    applied(theirs.put("config", "old", budget=SOON))
    assert ours.snapshot(budget=SOON).items["config"].value == "old"
    first.signal(signal.SIGSTOP)
    wait_for(lambda: written(theirs, "new"), what="another leader")
    for server in others:
        server.signal(signal.SIGSTOP)
    believed: list[object] = []

    def ask(question: Callable[[], object]) -> None:
        until = time.monotonic() + 3
        while time.monotonic() < until:
            with suppress(*AWAY):
                believed.append(question())

    questions: list[Callable[[], object]] = [
        lambda: ours.renew(ttl=TTL, budget=Seconds(1)),
        lambda: ours.snapshot(budget=Seconds(1)).items["config"].value,
    ]
    askers = [threading.Thread(target=ask, args=(question,)) for question in questions]
    for asker in askers:
        asker.start()
    CLOCK.sleep(Seconds(0.3))  # so that they have asked
    first.signal(signal.SIGCONT)
    for asker in askers:
        asker.join(20)
    assert believed == []
