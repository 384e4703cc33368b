"""The cluster changes between a request and its point of no return."""

from pathlib import Path

import pytest

pytestmark = pytest.mark.e2e


def test_a_standby_is_not_restarted_if_the_leader_is_lost_during_its_checkpoint(build):
    cluster = build(nodes=2).start()
    cluster.wait_settled()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    server = cluster.server(standby)
    with cluster.slow_checkpoint(standby):
        restart = cluster.begin("restart", standby, "--force")
        cluster.wait_job(standby, "restart")
        cluster.lose_host(leader)
        cluster.end_lease(leader)
    said = "".join(restart.communicate(timeout=120))
    assert restart.returncode == 1 and f"{leader} is no longer the leader, and {standby} may have to take over" in said, said
    assert cluster.wait_leader(other_than=leader) == standby
    assert cluster.server(standby) == server


@pytest.mark.slow
def test_a_reinitialization_whose_host_was_lost_is_reported_until_it_is_repeated(build):
    cluster = build(nodes=2).start()
    (standby,) = cluster.replicas()
    assert cluster.pgctl("edit-config", "--force", "-s", "postgresql.basebackup.max-rate=100k").returncode == 0
    assert cluster.pgctl("reinit", standby, "--force").returncode == 0
    shelter = Path(f"{cluster.plan.data_dir(cluster.plan.node(standby))}.replaced")
    cluster.wait("the data are moved away", shelter.exists)
    cluster.kill_agent(standby)
    cluster.start_agent(standby)
    cluster.wait("doctor says so", lambda: "the clone was not finished" in cluster.pgctl("doctor").stdout)

    assert cluster.pgctl("edit-config", "--force", "-s", "postgresql.basebackup=null").returncode == 0
    assert cluster.pgctl("reinit", standby, "--force", "--wait").returncode == 0
    assert "the clone was not finished" not in cluster.pgctl("doctor").stdout
