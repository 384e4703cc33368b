"""Where an acknowledged commit could be lost, or a member with all of them be taken for one without."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from pgctl.postgresql.process import os_processes
from tests.e2e.synchrony import WAITING, standbys, synchronous
from tests.signals import send_all

pytestmark = pytest.mark.e2e

POSITIONS = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint, (pg_current_wal_insert_lsn() - '0/0')::bigint"


def failover(cluster):
    return json.loads(cluster.pgctl("status", "-f", "json").stdout)["failover"]


def test_a_voter_confirms_nothing_for_a_primary_that_was_only_frozen(build):
    cluster = build({"synchronous_mode": "quorum"}).start()
    former = cluster.wait_leader()
    cluster.wait("both standbys vote", synchronous(cluster, 2))
    cluster.query(former, "CREATE TABLE t (n int)")
    postmaster = cluster.server(former).pid
    server = [postmaster, *os_processes.children(postmaster)]
    candidate, voter = standbys(cluster)
    cluster.signal_agent(former, signal.SIGSTOP)
    cluster.kill_fence(former)
    cluster.kill_agent(former)
    cluster.signal_agent(candidate, signal.SIGSTOP)
    send_all(server, signal.SIGSTOP)
    cluster.end_lease(former)
    cluster.wait("the voter stops receiving", lambda: cluster.api_document(voter, "/patroni")["pgctl"]["detached"])
    cluster.signal_agent(candidate, signal.SIGCONT)
    leader = cluster.wait_leader(other_than=former)
    send_all(server, signal.SIGCONT)
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(cluster.query, former, "INSERT INTO t VALUES (1)")
        cluster.wait("its commit waits", lambda: cluster.query(former, WAITING) == [(1,)])
        cluster.wait("no standby is left to it", lambda: cluster.query(former, "TABLE pg_stat_replication") == [])
        assert not commit.done()
        send_all([postmaster], signal.SIGQUIT)
    assert commit.exception() is not None and cluster.query(leader, "TABLE t") == []


def test_a_standby_whose_wal_ends_inside_a_record_is_promoted_after_a_power_cut(build):
    cluster = build({"synchronous_mode": True}, nodes=2).start()
    former = cluster.wait_leader()
    cluster.wait("the standby is synchronous", synchronous(cluster, 1))
    (standby,) = standbys(cluster)
    cluster.query(former, "CREATE TABLE t AS SELECT 7 AS n")
    with closing(cluster.connect(former)) as client, client.cursor() as open_transaction:
        open_transaction.execute("BEGIN")

        def half_a_record_is_published():
            """A message of several pages ends in one that is not full, and only full ones are flushed."""
            [(flushed, inserted)] = cluster.query(former, POSITIONS)
            if flushed % 8192:
                open_transaction.execute("SELECT pg_logical_emit_message(true, 'test', repeat('x', 50000))")
            last_full_page_end = inserted - inserted % 8192
            return flushed == last_full_page_end and cluster.read().status.slots.get(standby) == flushed

        cluster.wait("half a record is published", half_a_record_is_published)
        confirmed = cluster.read().status.slots[standby]
        cluster.signal_agent(standby, signal.SIGSTOP)
        cluster.lose_host(former)
        cluster.lose_host(standby)
    cluster.end_lease(former)
    cluster.start_agent(standby)
    assert cluster.query(cluster.wait_leader(other_than=former), "TABLE t") == [(7,)]
    cluster.wait("the promotion is recorded", lambda: cluster.read().history.lines)
    assert cluster.read().history.lines[-1].lsn < confirmed


def test_nothing_is_promised_while_a_role_or_database_lowers_synchronous_commit(build):
    cluster = build({"synchronous_mode": True}, nodes=2).start()
    leader = cluster.wait_leader()
    cluster.wait("no data loss is promised", lambda: "no data loss" in failover(cluster)["text"])
    cluster.query(leader, "CREATE ROLE app; ALTER ROLE app IN DATABASE template1 SET synchronous_commit = 'OFF'")
    who = "the role app in the database template1"
    cluster.wait("the leader reports it", lambda: cluster.read().local_commits == who)
    said = failover(cluster)
    assert said["ready"] and who in said["text"] and "no data loss" not in said["text"]
    cluster.query(leader, "DROP ROLE app")
    cluster.wait("it is over", lambda: not cluster.read().local_commits)
