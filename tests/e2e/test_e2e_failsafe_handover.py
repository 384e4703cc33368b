"""A primary whose agent alone has lost the DCS is moved by a switchover, without a loss and without a second primary."""

from contextlib import ExitStack

import pytest

from tests.contract.launchers import LAUNCHERS
from tests.contract.proxy import proxy
from tests.e2e.editing import edit
from tests.e2e.served import ServedCluster, outside
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.expiry]

SETTINGS = {"ttl": 15, "loop_wait": 1, "retry_timeout": 3, "failsafe_mode": True, "synchronous_mode": True}
KINDS = [
    pytest.param(kind, marks=[pytest.mark.store(kind), *([] if kind == "etcd3" else [pytest.mark.slow])])
    for kind in ("etcd3", "etcd", "consul", "zookeeper", "kubernetes")
]


@pytest.fixture(params=KINDS)
def linked(request, tmp_path):
    """Yields a cluster, and for each member the proxy that is its only way to the DCS."""
    kind = request.param
    with ExitStack() as stack:
        store = stack.enter_context(outside(tmp_path / "store", kind, "e2e", {}))
        cluster = ServedCluster(str(tmp_path / "cluster"), store, settings=SETTINGS, head_start=True)
        links = {name: stack.enter_context(proxy(store.server.port)) for name in cluster.names}
        for name, link in links.items():
            options = LAUNCHERS[kind].options(store.server, link.port)
            edit(cluster.plan, name, lambda document, options=options: document[kind].update(options))
        yield stack.enter_context(cluster.running()), links


def test_a_switchover_works_while_only_the_leader_lacks_the_dcs(linked):
    cluster, links = linked
    leader = cluster.wait_leader()
    cluster.wait("the members are named", lambda: set(cluster.read().failsafe_members) == set(cluster.names))
    cluster.wait("a standby is synchronous", lambda: cluster.read().sync.standbys)
    candidate = next(name for name in cluster.replicas() if not cluster.read().sync.lists(name))
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        links[leader].refuses = True
        links[leader].cut()
        cluster.wait("the leader lock has expired", lambda: cluster.read().leader is None)
        status = cluster.pgctl("status")
        cluster.wait(
            "the leader's host does not take it for an outage of the DCS",
            lambda: "this host cannot read the DCS" in cluster.pgctl("status", on=leader).stdout,
        )
        switchover = cluster.pgctl("switchover", "--candidate", candidate, "--force")
        assert switchover.returncode == 0, switchover.stderr
        writer.wait_more(10)
        links[leader].refuses = False
        cluster.wait_healthy()
    note(f"{cluster.kind}: a switchover in failsafe mode", writer)
    assert "`pgctl switchover" in status.stdout
    assert cluster.wait_leader() == candidate
    assert detector.overlaps == () and writer.lost() == ()
    assert "failover" not in {event.what for event in cluster.read().event_history.events}
