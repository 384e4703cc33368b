"""The ways a leader steps down besides a switchover: it crashes too often, is not to be waited for, or its key is another's.

Who takes over, and how long nobody could write.
"""

import json

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]


def crash(cluster: Cluster, name: str) -> None:
    """kill -9 of a postmaster that runs; waits until the agent has looked at it as a primary before."""
    cluster.wait("the primary runs", lambda: cluster.writable(name))
    state = json.loads(cluster.raw_get(f"members/{name}"))
    assert state["role"] == "primary"
    cluster.kill_server(name)


def test_a_primary_that_is_not_waited_for_is_replaced_at_once(build) -> None:
    """primary_start_timeout 0: no start in place, and nobody waits for the lease to end."""
    cluster = build(settings={"primary_start_timeout": 0}).start()
    leader = cluster.wait_leader()
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        writer.wait_more(20)
        crash(cluster, leader)
        assert cluster.wait_leader(other_than=leader) != leader
        writer.wait_more(20)
        cluster.wait_healthy()
    note("crash with primary_start_timeout 0", writer)
    assert detector.overlaps == ()


def test_a_primary_that_crashes_again_and_again_is_replaced(cluster: Cluster) -> None:
    """Twice it comes back in place; the third time somebody else leads."""
    leader = cluster.wait_leader()
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        for _ in range(2):
            writer.wait_more(20)
            crash(cluster, leader)
            cluster.wait("it is back in place", lambda: cluster.writable(leader))
            assert cluster.leader() == leader
            cluster.wait_healthy()
        crash(cluster, leader)
        assert cluster.wait_leader(other_than=leader) != leader
        writer.wait_more(20)
        cluster.wait_healthy()
    note("three crashes", writer)
    assert "crashed 3 times" in cluster.log(leader)
    assert detector.overlaps == ()


def test_a_primary_whose_key_is_another_s_stops_at_once(cluster: Cluster) -> None:
    """Without giving up a key that is not its own."""
    leader = cluster.wait_leader()
    with SplitBrainDetector(cluster) as detector:
        cluster.raw_put("leader", "nobody")
        cluster.wait("the primary stops", lambda: not cluster.writable(leader))
        assert cluster.raw_get("leader") == "nobody"
        cluster.raw_delete("leader")
        cluster.wait_leader()
        cluster.wait_healthy()
    assert detector.overlaps == ()
