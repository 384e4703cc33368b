"""The stores under contract: each test gets a fresh cluster in each of them."""

import signal
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Store
from pgctl.primitives.clock import SystemClock
from tests.contract import services_kubernetes
from tests.contract.kubernetes_namespace import SOON, Namespace
from tests.contract.kubernetes_proxy import KubernetesProxy, between
from tests.contract.launchers import EVERY, LAUNCHERS, Server
from tests.contract.proxy import Proxy, proxy
from tests.contract.services import Etcd, wait_for
from tests.contract.services_kubernetes import Admitting, KubeApi
from tests.inproc import InprocStore, SharedStore

CLOCK = SystemClock()


@dataclass
class Backend:
    """Where a cluster is kept. `open` gives a new store object: another process, as far as the store can tell."""

    kind: str
    make: Callable[[str], Store]
    section: StoreSection | None = None
    scope: str = "prod"
    opened: list[Store] = field(default_factory=list)
    member: str = "n\u00f6de 1"
    """The oddest name that a member may have."""
    members_expire: bool = True
    """Whether a member's key hangs on its lease."""

    def open(self, scope: str | None = None) -> Store:
        store = self.make(scope or self.scope)
        self.opened.append(store)
        return store

    def close(self) -> None:
        for store in self.opened:
            store.close()


@dataclass
class BreakableBackend:
    """A cluster on a server that the test may harm, and a proxy before it."""

    kind: str
    server: Server
    proxy: Proxy
    direct: Backend
    """Stores opened here speak to the server itself,"""
    distant: Backend
    """and here through the proxy."""


class Servers:
    """One running server for all stores that are served alike, started when it is first asked for."""

    def __init__(self, factory: pytest.TempPathFactory) -> None:
        self._stack = ExitStack()
        self._factory = factory
        self._running: dict[object, Server] = {}

    def get(self, kind: str) -> Server:
        serve = EVERY[kind].serve
        if serve not in self._running:
            self._running[serve] = self._stack.enter_context(serve(self._factory.mktemp(kind)))
        return self._running[serve]

    def close(self) -> None:
        """Ends the servers. `get` would start new ones."""
        self._running.clear()
        self._stack.close()


_SERVERS = pytest.StashKey[list[Servers]]()


def _servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    with closing(Servers(request.getfixturevalue("tmp_path_factory"))) as made:
        request.config.stash.setdefault(_SERVERS, []).append(made)
        yield made


@pytest.fixture(scope="session")
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    """Servers that no test may harm."""
    yield from _servers(request)


@pytest.fixture(scope="session")
def breakable_servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    """Servers to be harmed: each test finds them healthy."""
    yield from _servers(request)


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Ends the servers when a worker has run its group of tests, because idle servers take processor time too."""
    if hasattr(item.config, "workerinput") and nextitem and _group(nextitem) != _group(item):
        for each in item.config.stash.get(_SERVERS, []):
            each.close()


def _group(item: pytest.Item) -> object:
    marker = item.get_closest_marker("xdist_group")
    return marker and marker.args


@pytest.fixture
def etcd_node(servers: Servers) -> Etcd:
    node = servers.get("etcd3")
    assert isinstance(node, Etcd)
    return node


def _slow_except(*quick: str) -> list[object]:
    return [each if each in quick else pytest.param(each, marks=pytest.mark.slow) for each in EVERY]


SERVED = _slow_except(*LAUNCHERS)
"""Each kind of DCS once. Other versions and modes repeat them, so they are slow."""
LEASES = _slow_except(*LAUNCHERS, "kubernetes with leases")
"""For tests of the leader lock, which Kubernetes has two ways to keep."""
EVERY_SERVER = _slow_except(*EVERY)
"""For the few quick tests that show that every version and mode works at all."""
ONE_SERVER = _slow_except("etcd3")
"""For what takes a server many seconds, and shows little of it that other tests do not."""


@pytest.fixture(params=["inproc", "sqlite", *SERVED])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Backend]:
    found = _backend(request.param, request, tmp_path)
    yield found
    found.close()


@pytest.fixture(params=SERVED)
def breakable(request: pytest.FixtureRequest, breakable_servers: Servers) -> Iterator[BreakableBackend]:
    server = breakable_servers.get(request.param)
    scope = uuid.uuid4().hex
    with proxy(server.port) as between:
        found = BreakableBackend(
            request.param,
            server,
            between,
            served(request.param, server, server.port, scope),
            served(request.param, server, between.port, scope),
        )
        yield found
        found.direct.close()
        found.distant.close()
    server.signal(signal.SIGCONT)
    if not server.healthy():
        server.kill()
        server.start()
    wait_for(server.healthy, what=f"{request.param} to be well again")


def _backend(kind: str, request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    if kind == "inproc":
        shared_stores: dict[str, SharedStore] = {}
        return Backend(kind, lambda scope: InprocStore(shared_stores.setdefault(scope, SharedStore(CLOCK)), "m", CLOCK))
    if kind == "sqlite":
        return backend_of(StoreSection(kind, {"path": str(tmp_path / "store")}, f"test-{uuid.uuid4().hex}", "prod"))
    server = request.getfixturevalue("servers").get(kind)
    return served(kind, server, server.port, uuid.uuid4().hex)


def served(kind: str, server: Server, port: int, name: str, more: Mapping[str, object] | None = None) -> Backend:
    """A cluster of that name on a server, reached at that port, with `more` options."""
    launcher = EVERY[kind]
    options = {**launcher.options(server, port), **launcher.apart(server, name), **(more or {})}
    found = backend_of(StoreSection(launcher.kind or kind, options, f"test-{name}", "prod"))
    bare, admit = found.make, launcher.admit

    def make(scope: str) -> Store:
        return Admitting(bare(scope), partial(admit, server, options, scope)) if admit else bare(scope)

    return replace(found, make=make, member=launcher.member, members_expire=launcher.members_expire)


def backend_of(section: StoreSection) -> Backend:
    def make(scope: str) -> Store:
        return factory.open_store(StoreSection(section.kind, section.options, section.namespace, scope), CLOCK)

    return Backend(section.kind, make, section)


@pytest.fixture
def namespace(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> Iterator[Namespace]:
    # An agent leaves labels and Services to its next renewal after a second. Tests renew once, also on a slow server.
    monkeypatch.setattr("pgctl.dcs.kubernetes.store._ROUTING_WITHIN", SOON)
    server = servers.get("kubernetes")
    assert isinstance(server, KubeApi)
    found = Namespace(server)
    yield found
    found.close()


@pytest.fixture
def middle(namespace: Namespace) -> Iterator[KubernetesProxy]:
    with between(namespace.server) as found:
        yield found


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Namespace]:
    """On a server that the test may maltreat, where rights are looked at."""
    with services_kubernetes.kubernetes(tmp_path, "--authorization-mode=RBAC") as server:
        found = Namespace(server)
        yield found
        found.close()
