"""A DCS that loses all keys while no agent runs costs no synchronous commit, and a logical consumer no silent gap."""

import shutil
from pathlib import Path

import pytest

from pgctl.postgresql.config import dcs_copies
from tests.e2e.cluster import START

pytestmark = [pytest.mark.e2e, pytest.mark.expiry]

FEED = {"feed": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}}


def data_dir(cluster, name):
    return Path(cluster.plan.data_dir(cluster.plan.node(name)))


def kept(cluster, name):
    return dcs_copies.read_names(data_dir(cluster, name), "demo")


def standby_comes_back_first(cluster, leader, standby):
    """The leader has committed a row without it, and it has no copy of the logical slot."""
    cluster.wait("the standby is synchronous", lambda: kept(cluster, standby).synchronous == ("pg1", "pg2"))
    cluster.lose_host(standby)
    cluster.query(leader, "CREATE TABLE t AS SELECT 7 AS n")
    cluster.lose_host(leader)
    cluster.empty_store()
    shutil.rmtree(data_dir(cluster, standby) / "pg_replslot/feed", ignore_errors=True)
    cluster.start_agent(standby)
    cluster.wait("it waits", lambda: any(leader in each for each in getattr(cluster.member(standby), "problems", ())))
    assert f"{leader} may have synchronous commits" in cluster.pgctl("list", "--check").stderr
    assert cluster.leader() is None


def test_a_standby_waits_for_the_member_with_the_last_commits(build):
    cluster = build({"synchronous_mode": True}, nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()
    standby_comes_back_first(cluster, leader, standby)
    cluster.start_agent(leader)
    assert cluster.query(cluster.wait_leader(), "SELECT n FROM t") == [(7,)]


def test_an_operator_promotes_it_and_the_slot_that_it_lacks_stays_lost(build):
    settings = {"synchronous_mode": True, "slots": FEED, "postgresql": {"parameters": {"wal_level": "logical"}}}
    cluster = build(settings, nodes=2)
    leader, standby = cluster.names
    for name in cluster.names:  # the slot is older than the standby's WAL, so no restart can copy it
        cluster.start_agent(name)
        cluster.wait("the slot is known", lambda name=name: kept(cluster, name).slots == ("feed",), START)
    standby_comes_back_first(cluster, leader, standby)
    done = cluster.pgctl("failover", "--candidate", standby, "--force")
    assert done.returncode == 0, done.stderr
    cluster.wait("the loss is reported", lambda: "logical slot feed is lost" in cluster.pgctl("list", "--check").stderr)
    assert cluster.query(standby, "SELECT 1 FROM pg_replication_slots WHERE slot_type = 'logical'") == []
