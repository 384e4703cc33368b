"""A cluster in Kubernetes whose lead goes from ConfigMaps to a Lease and back, one agent restarted after the other."""

import signal
from collections.abc import Iterator
from dataclasses import replace

import pytest

from pgctl.cli.demo import files
from tests.e2e import cluster as clusters
from tests.e2e.served import ServedCluster, served
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.store("kubernetes")]


@pytest.fixture
def cluster(tmp_path) -> Iterator[ServedCluster]:
    if reason := clusters.why_not("sqlite"):
        pytest.skip(reason)
    with served(tmp_path, "kubernetes", {}, clusters.QUICK) as found:
        yield found


def restart_with(cluster: ServedCluster, *, leases: bool) -> None:
    """Every agent, as a StatefulSet does it; the leader last."""
    section = {**cluster.plan.outside["kubernetes"], "use_leases": leases}
    cluster.plan = replace(cluster.plan, outside={"kubernetes": section})
    files.write_all(cluster.plan)
    for name in (*cluster.replicas(), cluster.wait_leader()):
        cluster.signal_agent(name, signal.SIGTERM)
        cluster.agents[name].wait(timeout=60)
        cluster.start_agent(name)
        cluster.wait_healthy()


def test_it_loses_nothing_and_never_has_two_primaries(cluster: ServedCluster) -> None:
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        for leases in (True, False):
            writer.wait_more(10)
            leader = cluster.wait_leader()
            restart_with(cluster, leases=leases)
            assert cluster.wait_leader() != leader
            writer.wait_more(10)
    note(f"kubernetes: to a Lease and back, last leader {cluster.leader()}", writer)
    assert writer.lost() == () and detector.overlaps == ()
