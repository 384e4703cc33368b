"""Stores on a real ZooKeeper, for the tests of what only ZooKeeper does."""

import uuid
from collections.abc import Callable, Iterator

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Applied, Rejected, Store
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds
from tests.contract.conftest import Servers

SOON = Seconds(30)
TTL = Seconds(30)
CLOCK = SystemClock()
Open = Callable[..., Store]


@pytest.fixture
def opened() -> Iterator[Open]:
    """Opens stores of one fresh cluster, and closes them."""
    stores: list[Store] = []
    namespace = uuid.uuid4().hex

    def open_store(*ports: int, **options: object) -> Store:
        hosts = [f"127.0.0.1:{port}" for port in ports]
        stores.append(factory.open_store(StoreSection("zookeeper", {"hosts": hosts, **options}, namespace, "prod"), CLOCK))
        return stores[-1]

    yield open_store
    for store in stores:
        store.close()


@pytest.fixture
def port(servers: Servers) -> int:
    return servers.get("zookeeper").port


def applied(answer: Applied | Rejected) -> Applied:
    assert isinstance(answer, Applied), answer
    return answer


def keys_of(store: Store) -> set[str]:
    return set(store.snapshot(budget=SOON).items)
