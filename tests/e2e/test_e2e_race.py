"""Who leads next when the leader's host is lost: by tags, by lag, and by an administrator's word. On etcd."""

import pytest

from pgctl.model.members.member import State
from tests.e2e.cluster import Cluster
from tests.e2e.editing import tag
from tests.e2e.split_brain import SplitBrainDetector

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]

MEGABYTES = "SELECT count(pg_logical_emit_message(true, 'burst', repeat('x', 1024))) FROM generate_series(1, 4096)"
"""More than maximum_lag_on_failover, which is one; on disk when it returns."""


def test_a_member_that_may_not_lead_is_passed_over(cluster: Cluster) -> None:
    leader, (barred, other) = cluster.wait_leader(), cluster.replicas()
    tag(cluster, barred, nofailover=True)
    with SplitBrainDetector(cluster) as detector:
        cluster.lose_host(leader)
        cluster.end_lease(leader)
        assert cluster.wait_leader(other_than=leader) == other
        refused = cluster.pgctl("switchover", "--candidate", barred, "--force")
        assert refused.returncode == 1 and "nofailover" in refused.stderr, refused.stderr
        assert cluster.leader() == other
    assert detector.overlaps == ()


def test_of_two_that_have_the_same_the_preferred_one_leads(cluster: Cluster) -> None:
    leader, (second, first) = cluster.wait_leader(), cluster.replicas()
    tag(cluster, second, failover_priority=2)
    tag(cluster, first, failover_priority=3)
    with SplitBrainDetector(cluster) as detector:
        cluster.lose_host(leader)
        cluster.end_lease(leader)
        assert cluster.wait_leader(other_than=leader) == first
        explained = cluster.pgctl("explain", first)
        assert explained.returncode == 0, explained.stderr
    assert detector.overlaps == ()


@pytest.mark.expiry
def test_one_that_lags_leads_by_order_alone(cluster: Cluster) -> None:
    """Only a standby that misses megabytes is left: nobody is promoted, that is explained, and an order is carried out.

    Those that had more come back, and give up what the new leader never had.
    """
    leader, (late, other) = cluster.wait_leader(), cluster.replicas()
    cluster.lose_host(late)
    cluster.query(leader, MEGABYTES)
    at = cluster.query(leader, "SELECT pg_current_wal_flush_lsn() - '0/0'")[0][0]

    def published() -> bool:
        state = cluster.read()
        return state is not None and state.status.optime >= int(str(at))

    cluster.wait("the leader has published where it is", published)
    for name in (other, leader):
        cluster.lose_host(name)
    cluster.start_agent(late)
    cluster.wait("the lease is over", lambda: cluster.leader() is None)
    cluster.wait("the late one runs", lambda: (found := cluster.member(late)) is not None and found.state == State.RUNNING)
    cluster.wait(
        "the late one says why it does not lead", lambda: "behind" in cluster.pgctl("explain", late, "-f", "tsv").stdout
    )
    assert cluster.leader() is None and not cluster.writable(late)
    done = cluster.pgctl("failover", "--candidate", late, "--force", "--no-wait")
    assert done.returncode == 0, done.stdout + done.stderr
    assert cluster.wait_leader() == late
    cluster.heal()
    assert cluster.leader() == late
    cluster.wait("the log is measured by the new leader's", lambda: not published())
    cluster.lose_host(late)
    assert cluster.wait_leader(other_than=late) in (leader, other)
