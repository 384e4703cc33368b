"""All clusters of a namespace are read from ZooKeeper, also if one of them is busy or hidden by an ACL."""

import uuid
from contextlib import ExitStack, closing

import pytest
from kazoo.security import make_digest_acl_credential

from pgctl.config.sections import StoreSection
from pgctl.dcs import cluster_store, factory
from pgctl.dcs.zookeeper import tree
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import StoreUnreachable

pytestmark = [pytest.mark.contract, pytest.mark.store("zookeeper")]
BUDGET = 30.0


@pytest.fixture
def open_scope(servers):
    hosts = {"hosts": f"127.0.0.1:{servers.get('zookeeper').port}"}
    namespace = uuid.uuid4().hex
    with ExitStack() as stack:

        def open_store(scope, **options):
            section = StoreSection("zookeeper", hosts | options, namespace, scope)
            return stack.enter_context(closing(factory.open_store(section, SystemClock())))

        yield open_store


def test_a_hidden_cluster_is_named_and_the_others_are_read(open_scope):
    open_scope("open").put("leader", "a", budget=BUDGET)
    acls = {f"digest:{make_digest_acl_credential('owner', 'secret')}": ["ALL"]}
    open_scope("hidden", set_acls=acls, auth_data={"digest": "owner:secret"}).put("leader", "b", budget=BUDGET)
    namespace = open_scope("")
    snapshot = namespace.snapshot(budget=BUDGET)
    assert (set(snapshot.items), snapshot.denied) == ({"open/leader"}, {"hidden"})
    with pytest.raises(StoreUnreachable, match="read hidden"):
        cluster_store.read_clusters(namespace, budget=BUDGET)


def test_a_key_may_change_during_every_reading(open_scope, monkeypatch):
    busy = open_scope("busy")
    busy.put("status", "1", budget=BUDGET)
    read_nodes = tree.read_nodes

    def read_and_write(*arguments, **options):
        nodes = read_nodes(*arguments, **options)
        busy.put("status", "2", budget=BUDGET)
        return nodes

    monkeypatch.setattr(tree, "read_nodes", read_and_write)
    assert set(open_scope("").snapshot(budget=BUDGET).items) == {"busy/status"}
