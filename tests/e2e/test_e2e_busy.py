"""A cluster whose primary has much WAL since its last checkpoint, or whose candidate has yet to replay."""

import signal

import pytest

from tests.e2e.synchrony import await_synchronous
from tests.signals import send_all

pytestmark = pytest.mark.e2e
PID = "SELECT pid FROM pg_stat_activity WHERE backend_type = '{}'"
RECYCLING = {"use_pg_rewind": True, "parameters": {"shared_buffers": "16MB", "wal_keep_size": 0, "fsync": "off"}}


def test_a_busy_primary_that_crashes_is_replaced_and_rewound(build):
    cluster = build(settings={"synchronous_mode": True, "failover_on_crash": True, "postgresql": RECYCLING}).start()
    leader = cluster.leader()
    standby = await_synchronous(cluster)
    cluster.query(leader, "CREATE TABLE kept (n int)")
    for number in range(7):
        cluster.query(
            leader, f"SELECT pg_logical_emit_message(false, '', repeat('x', 10000000)); INSERT INTO kept VALUES ({number})"
        )
    cluster.wait_replayed(leader)
    cluster.wait_published(leader, standby)
    for (sender,) in cluster.query(leader, PID.format("walsender")):
        send_all([sender], signal.SIGSTOP)
    cluster.query(leader, "SET synchronous_commit = local; CREATE TABLE unsent ()")
    send_all([cluster.server(leader).pid], signal.SIGKILL)

    assert cluster.wait_leader(other_than=leader) == standby
    cluster.wait_healthy()
    cluster.wait_replayed(standby)
    assert cluster.query(leader, "SELECT count(*), to_regclass('unsent') FROM kept") == [(7, None)]
    assert "rewind done" in cluster.log(leader) and "reinitialize" not in cluster.log(leader)


def test_clients_write_while_a_switchover_waits_for_replay(build):
    cluster = build(nodes=2).start()
    leader = cluster.leader()
    (standby,) = cluster.replicas()
    ((startup,),) = cluster.query(standby, PID.format("startup"))
    send_all([startup], signal.SIGSTOP)
    try:
        cluster.query(leader, "CREATE TABLE batch AS SELECT generate_series(1, 10000) AS n")
        command = cluster.begin("switchover", "--candidate", standby, "--force")
        cluster.wait("the wait for replay", lambda: "has replayed" in str(cluster.api_document(leader, "/explain")))
        cluster.query(leader, "INSERT INTO batch VALUES (0)")
    finally:
        send_all([startup], signal.SIGCONT)
    output = command.communicate(timeout=60)
    assert command.returncode == 0, output
    assert cluster.query(standby, "SELECT count(*), pg_is_in_recovery() FROM batch") == [(10001, False)]


def test_a_crashed_primary_with_a_new_subscription_recovers_in_place(build):
    cluster = build(nodes=2, settings={"synchronous_mode": True, "failover_on_crash": True, "postgresql": RECYCLING}).start()
    leader = cluster.leader()
    await_synchronous(cluster)
    cluster.query(leader, "CREATE SUBSCRIPTION s CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)")
    cluster.query(leader, "ALTER SUBSCRIPTION s ENABLE")
    ((subscribed_at,),) = cluster.query(leader, "SELECT pg_current_wal_lsn() - '0/0'")
    cluster.query(leader, "SELECT pg_logical_emit_message(true, '', repeat('x', 10000000)) FROM generate_series(1, 7)")
    cluster.wait_replayed(leader)
    cluster.wait("a cycle of the leader", lambda: (cluster.member(leader).xlog_location or 0) > subscribed_at)
    send_all([cluster.server(leader).pid], signal.SIGKILL)

    cluster.wait("the start in place", lambda: "lame.90" in cluster.log(leader))
    cluster.wait_healthy()
    assert cluster.leader() == leader
