"""The whole cluster stops, and starts again without a failover."""

import pytest

from tests.e2e.cluster import Cluster

pytestmark = pytest.mark.e2e


def test_all_servers_stay_down_with_new_agents_and_the_same_primary_starts(cluster: Cluster) -> None:
    leader = cluster.wait_leader()
    cluster.query(leader, "CREATE TABLE kept AS SELECT 42 AS n")
    timeline = cluster.member(leader).timeline
    for _ in range(2):
        stopped = cluster.pgctl("stop", "--force", timeout=200)
        assert stopped.returncode == 0, stopped.stdout + stopped.stderr
    cluster.kill_agent(leader)
    cluster.start_agent(leader)
    cluster.wait(
        "its agent decides", lambda: cluster.pgctl("explain", "-f", "json").stdout.count('"rule": "resting.90"') == 3
    )
    assert [cluster.server(name) for name in cluster.names] == [None] * 3
    started = cluster.pgctl("start", timeout=200)
    assert started.returncode == 0, started.stdout + started.stderr
    assert (cluster.leader(), cluster.read().settings.pause) == (leader, False)
    cluster.wait_healthy()
    assert cluster.member(leader).timeline == timeline
    assert [cluster.query(name, "TABLE kept") for name in cluster.names] == [[(42,)]] * 3
