"""etcd's leader whose disk hangs: it does not hear that it was replaced, and answers renewals as before."""

from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Applied, Store
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds
from tests.contract import services
from tests.contract.cut_off_leader import Holder, read, written
from tests.contract.hanging_disk import hanging_disk
from tests.contract.services import Etcd, wait_for

CLOCK = SystemClock()

pytestmark = [pytest.mark.contract, pytest.mark.store("etcd3")]


@pytest.mark.parametrize(
    "program",
    [services.etcd_program, pytest.param(services.newer_etcd_program, marks=pytest.mark.slow)],
    ids=["in PATH", "3.5"],
)
@pytest.mark.needs("strace")
def test_a_replaced_leader_lends_nothing(program: Callable[[], str], tmp_path: Path) -> None:
    """Its client knows no other member, as behind a proxy. The key is free at some time, and nobody believes to have it."""
    with services.etcd(tmp_path, 3, program=program(), fsync=True) as nodes:
        (hanging,) = [node for node in nodes if node.leads()]
        others = [node for node in nodes if node is not hanging]
        with closing(opened([hanging])) as ours, closing(opened(others)) as theirs:
            holder = Holder(ours)
            holder.start()
            try:
                with hanging_disk(hanging.pid):
                    wait_for(lambda: written(theirs, "new"), what="another leader of etcd")
                    wait_for(lambda: read(theirs, "leader") is None, what="the key to be free")
                    free = CLOCK.now()
                    taken = theirs.hold("b", ttl=Seconds(60), budget=Seconds(10))
                    assert isinstance(taken, Applied) and not holder.lost
                    CLOCK.sleep(Seconds(1))
                    assert holder.believed <= free
                wait_for(lambda: bool(holder.lost), what="the old holder to be told no")
            finally:
                holder.stop()


def opened(nodes: Sequence[Etcd]) -> Store:
    options = {"hosts": [node.url for node in nodes], "use_proxies": True}
    return factory.open_store(StoreSection("etcd3", options, "hangs", "prod"), CLOCK)
