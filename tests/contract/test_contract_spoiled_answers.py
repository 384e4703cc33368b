"""An answer that is none is the store's fault: never the loss of a lease, never a yes, never a no.

What was written and not answered is unknown (pgctl/dcs/store.py). Here the real store does what it is asked, and what
comes back is spoiled on the way: by a gateway, a proxy with a page of its own, a server that dies in the middle.
"""

import contextlib
import uuid
from collections.abc import Callable, Iterator

import pytest

from pgctl.clock import SystemClock
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Applied, Store
from pgctl.errors import OutcomeUnknown, StoreUnreachable
from pgctl.units import Seconds
from tests.contract.conftest import Servers
from tests.contract.launchers import LAUNCHERS
from tests.contract.services_kubernetes import KubeApi
from tests.contract.spoiling_proxy import SPOILED_ANSWERS, SpoiledAnswer, SpoilingProxy, spoiling_proxy
from tests.contract.zookeeper_spoiling_proxy import (
    SPOILED_FRAMES,
    SpoiledFrame,
    ZookeeperSpoilingProxy,
    zookeeper_spoiling_proxy,
)
from tests.contract.zookeeper_spoiling_proxy import WRITES as ZK_WRITES

pytestmark = pytest.mark.contract

SOON, SHORT, TTL = Seconds(10), Seconds(0.1), Seconds(60)
EITHER = (StoreUnreachable, OutcomeUnknown)
WRITES = {"etcd3": r"/kv/txn|/lease/keepalive", "etcd": "^(PUT|DELETE) ", "consul": "^PUT ", "kubernetes": "^(PATCH|POST) "}
"""The requests of each store that change something."""


@pytest.fixture(params=WRITES)
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def between(kind: str, servers: Servers) -> Iterator[SpoilingProxy]:
    server = servers.get(kind)
    if isinstance(server, KubeApi):
        with spoiling_proxy(server.url, server.context) as found:
            yield found
    else:
        with spoiling_proxy(f"http://127.0.0.1:{server.port}") as found:
            yield found


@pytest.fixture
def store(kind: str, servers: Servers, between: SpoilingProxy) -> Iterator[Store]:
    """One that is reached by way of the spoiling_proxy, and holds the lead."""
    server, launcher, name = servers.get(kind), LAUNCHERS[kind], uuid.uuid4().hex
    options = {**launcher.options(server, between.port), **launcher.apart(server, name)}
    if isinstance(server, KubeApi):
        options["kubeconfig"] = server.kubeconfig(between.port, scheme="http")
    found = factory.open_store(StoreSection(kind, options, name, "prod"), SystemClock())
    assert isinstance(found.hold("a", ttl=TTL, budget=SOON), Applied)
    assert isinstance(found.put("config", "0", budget=SOON), Applied)
    yield found
    found.close()


def raised(call: Callable[[], object], spoiled: SpoiledAnswer | SpoiledFrame) -> StoreUnreachable | OutcomeUnknown:
    """What a verb raises; one that answers believed the spoiled."""
    try:
        answer = call()
    except EITHER as error:
        return error
    raise AssertionError(f"{spoiled.name}: it was taken for {answer}")


@pytest.mark.parametrize("spoiled", SPOILED_ANSWERS, ids=lambda spoiled: spoiled.name)
def test_no_spoiled_answer_is_believed(store: Store, between: SpoilingProxy, kind: str, spoiled: SpoiledAnswer) -> None:
    between.spoil_with(spoiled)
    for call in (
        lambda: store.renew(ttl=TTL, budget=SHORT),
        lambda: store.hold("a", ttl=TTL, budget=SHORT),
        lambda: store.delete("sync", budget=SHORT),
        lambda: store.snapshot(budget=SHORT),
    ):
        raised(call, spoiled)
    between.spoil_with(spoiled, WRITES[kind])
    raised(lambda: store.renew(ttl=TTL, budget=SHORT), spoiled)
    between.spoil_with(spoiled, WRITES[kind])
    error = raised(lambda: store.put("config", "1", budget=Seconds(1)), spoiled)
    assert spoiled.refuses or isinstance(error, OutcomeUnknown) and len(between.passed_on) == 1, (error, between.passed_on)
    between.spoil_with(None)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    found = store.snapshot(budget=SOON).items
    assert found["leader"].mine and found["config"].value == "1"


def test_a_watch_with_spoiled_answers_fails_or_waits(store: Store, between: SpoilingProxy, kind: str) -> None:
    """It may say that anything may have changed; it names no key."""
    heard: list[frozenset[str]] = []
    since = store.snapshot(budget=SOON).revision
    for spoiled in SPOILED_ANSWERS[:: 4 if kind == "consul" else 1]:  # its client repeats each for two seconds
        between.spoil_with(spoiled)
        with contextlib.suppress(StoreUnreachable):
            store.watch(since, heard.append, budget=SHORT)
        assert between.passed_on, spoiled.name
    assert not any(heard)


@pytest.fixture
def beyond(servers: Servers) -> Iterator[ZookeeperSpoilingProxy]:
    with zookeeper_spoiling_proxy(servers.get("zookeeper").port) as found:
        yield found


@pytest.fixture
def ensemble(beyond: ZookeeperSpoilingProxy) -> Iterator[tuple[Store, Store]]:
    """ZooKeeper by way of its spoiling_proxy: a store that holds the lead, and one of a cluster without a leader."""
    options, namespace = {"hosts": [f"127.0.0.1:{beyond.port}"]}, uuid.uuid4().hex
    leading, waiting = (
        factory.open_store(StoreSection("zookeeper", options, namespace, scope), SystemClock()) for scope in ("prod", "test")
    )
    assert isinstance(leading.hold("a", ttl=TTL, budget=SOON), Applied)
    assert isinstance(leading.put("config", "0", budget=SOON), Applied)
    assert isinstance(leading.put("members/b", "0", budget=SOON), Applied)  # makes the directory of members
    assert isinstance(waiting.put("members/a", "0", ttl=TTL, budget=SOON), Applied)
    yield leading, waiting
    leading.close()
    waiting.close()


@pytest.mark.parametrize("spoiled", SPOILED_FRAMES, ids=lambda spoiled: spoiled.name)
def test_no_spoiled_answer_of_zookeeper_is_believed(
    ensemble: tuple[Store, Store], beyond: ZookeeperSpoilingProxy, spoiled: SpoiledFrame
) -> None:
    store, waiting = ensemble
    beyond.spoil_with(spoiled)
    for call in (
        lambda: store.renew(ttl=TTL, budget=SHORT),
        lambda: store.hold("a", ttl=TTL, budget=SHORT),
        lambda: store.delete("sync", budget=SHORT),
        lambda: store.snapshot(budget=SHORT),
    ):
        raised(call, spoiled)
    beyond.spoil_with(None)
    assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    store.snapshot(budget=SOON)
    deletion = () if spoiled.of_bodies else (lambda: store.delete("config", budget=Seconds(2)),)
    for write in (
        lambda: store.put("config", "1", budget=Seconds(2)),
        lambda: store.put("fresh", "1", budget=Seconds(2)),
        lambda: waiting.hold("a", ttl=TTL, budget=Seconds(2)),
        lambda: store.put("members/a", "1", ttl=TTL, budget=Seconds(2)),
        *deletion,
    ):
        beyond.spoil_with(spoiled, ZK_WRITES)
        error = raised(write, spoiled)
        assert spoiled.refuses or isinstance(error, OutcomeUnknown) and beyond.passed_on == 1, (error, beyond.passed_on)
        beyond.spoil_with(None)
        assert isinstance(store.renew(ttl=TTL, budget=SOON), Applied)
    assert store.snapshot(budget=SOON).items["leader"].mine
