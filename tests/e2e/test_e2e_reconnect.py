"""After a restart of the primary, commits do not wait for the standby's next attempt to connect."""

import pytest

pytestmark = pytest.mark.e2e


def test_the_synchronous_standby_connects_without_its_retry_interval(build):
    cluster = build(settings={"synchronous_mode": True, "synchronous_mode_strict": True}, nodes=2).start()
    leader = cluster.wait_leader()
    (standby,) = cluster.replicas()
    cluster.wait("the standby is synchronous", lambda: cluster.read().sync.is_standby(standby))
    assert cluster.pgctl("edit-config", "-p", "wal_retrieve_retry_interval=1h", "--force").returncode == 0
    cluster.wait("it would sleep", lambda: cluster.query(standby, "SHOW wal_retrieve_retry_interval") == [("1h",)])
    restart = cluster.pgctl("restart", cluster.plan.scope, leader, "--force")
    assert restart.returncode == 0, restart.stderr
    assert cluster.query(leader, "SELECT sync_state FROM pg_stat_replication") == [("sync",)]
