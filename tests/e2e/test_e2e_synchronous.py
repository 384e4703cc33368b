"""Synchronous replication for real: what was acknowledged outlives the primary's host, in each mode; nobody waits long.

The judge is a client that writes all the time: what it was told is committed must be there in the end.
"""

import logging
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager

import psycopg2
import pytest
from psycopg2.extras import PhysicalReplicationConnection

from pgctl.postgresql.process import os_processes
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import Build
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.synchrony import NAMES, WAITING, standbys, synchronous
from tests.e2e.writer import Writer, note
from tests.signals import send_all

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]
log = logging.getLogger("e2e")

WAIT = "commits wait for one"


def survives(cluster: Cluster, count: int) -> None:
    """A standby restarts, one crashes, the primary moves, its host is lost: no acknowledged commit is."""
    cluster.wait("synchronous standbys are published", synchronous(cluster, count))
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        for what, harm in (
            ("restart of a synchronous standby", lambda name: cluster.pgctl("restart", name, "--force")),
            ("kill -9 of a synchronous standby", cluster.kill_server),
        ):
            writer.wait_more(20)
            since = writer.acknowledged[-1].at
            harm(standbys(cluster)[0])
            writer.wait_more(20)
            cluster.wait_healthy()
            # In quorum mode the other standby keeps the writes going, so they do not show that the leader has noticed.
            cluster.wait_published(*cluster.replicas())
            cluster.wait_published(cluster.wait_leader())
            cluster.wait("as many are synchronous again", synchronous(cluster, count))
            log.info("%s: %.0f ms without a write", what, writer.gap(since) * 1000)
        done = cluster.pgctl("switchover", "--candidate", standbys(cluster)[0], "--force")
        assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words()
        cluster.wait("as many are synchronous again", synchronous(cluster, count))
        writer.wait_more(20)
        leader, listed = cluster.wait_leader(), standbys(cluster)
        cluster.lose_host(leader)
        successor = cluster.wait_leader(other_than=leader)
        writer.wait_more(20)
    assert successor in listed
    assert writer.lost() == ()
    assert detector.overlaps == ()
    note("all of it", writer)


@pytest.mark.expiry
@pytest.mark.slow
def test_nothing_acknowledged_is_lost_in_priority_mode(build: Build) -> None:
    survives(build(settings={"synchronous_mode": "on"}).start(), 1)


@pytest.mark.expiry
def test_nothing_acknowledged_is_lost_in_quorum_mode(build: Build) -> None:
    survives(build(settings={"synchronous_mode": "quorum"}).start(), 2)


@pytest.mark.expiry
def test_standbys_that_start_without_an_upstream_vote_in_quorum_mode(build: Build) -> None:
    """All hosts are lost, and only the standbys return. Each votes once it has replayed its own WAL.

    The archive is so slow to answer that the startup process never sleeps.
    """
    slow_archive = {
        "parameters": {"wal_retrieve_retry_interval": "100ms"},
        "recovery_conf": {"restore_command": "sleep 0.2; false"},
    }
    cluster = build(settings={"synchronous_mode": "quorum", "postgresql": slow_archive}).start()
    cluster.wait("synchronous standbys are published", synchronous(cluster, 2))
    leader, listed = cluster.wait_leader(), standbys(cluster)
    with Writer(cluster) as writer:
        writer.wait_more(20)
        for name in (leader, *listed):
            cluster.lose_host(name)
        cluster.wait("the leader lock has expired", lambda: cluster.read().leader is None)
        for name in listed:
            cluster.start_agent(name)
        cluster.wait_leader(other_than=leader)
        writer.wait_more(20)
    assert writer.lost() == ()


@pytest.mark.expiry
def test_strict_mode_holds_commits_back_until_somebody_confirms(build: Build) -> None:
    """Without a standby a commit waits, and is acknowledged once one is back; then the host is lost, and it is not."""
    cluster = build(nodes=2, settings={"synchronous_mode": "on", "synchronous_mode_strict": True}).start()
    cluster.wait("a synchronous standby is published", synchronous(cluster, 1))
    leader, (other,) = cluster.wait_leader(), cluster.replicas()
    with Writer(cluster) as writer:
        writer.wait_more(20)
        cluster.lose_host(other)
        cluster.wait("the leader says that commits wait", lambda: "commits wait for one" in cluster.log(leader))
        cluster.wait("the client waits", lambda: cluster.query(leader, WAITING) == [(1,)])
        there = len(writer.acknowledged)
        cluster.wait("its key is gone", lambda: cluster.member(other) is None)
        assert len(writer.acknowledged) == there
        assert standbys(cluster) == (other,)
        cluster.start_agent(other)
        writer.wait_more(20)
        cluster.wait("it is synchronous", synchronous(cluster, 1))
        cluster.lose_host(leader)
        assert cluster.wait_leader(other_than=leader) == other
        cluster.start_agent(leader)
        writer.wait_more(20)
    assert writer.lost() == ()


def test_a_member_whose_name_another_receiver_uses_is_not_synchronous(build: Build) -> None:
    """Both come from one address. The other standby takes its place, and it returns when the name is its own again."""
    cluster = build(settings={"synchronous_mode": "quorum"}).start()
    cluster.wait("both standbys are published", synchronous(cluster, 2))
    leader, (doubled, other) = cluster.wait_leader(), cluster.replicas()
    ((lsn,),) = cluster.query(leader, "SELECT pg_current_wal_flush_lsn()")
    login = {"user": "replicator", "password": cluster.plan.passwords["replication"], "application_name": doubled.upper()}
    port = cluster.plan.node(leader).port
    receiver = psycopg2.connect(host="127.0.0.1", port=port, connection_factory=PhysicalReplicationConnection, **login)
    with closing(receiver):
        receiver.cursor().start_replication_expert(f"START_REPLICATION {lsn}")
        cluster.wait("only the other is synchronous", lambda: synchronous(cluster, 1)() and standbys(cluster) == (other,))
        connections = (f"(pid {receiver.get_backend_pid()}, no slot)", f", slot {doubled})")
        cluster.wait("status names both", lambda: all(each in cluster.pgctl("status").stdout for each in connections))
    cluster.wait("both standbys are published again", synchronous(cluster, 2))


@contextmanager
def frozen_server(cluster: Cluster, name: str) -> Iterator[None]:
    """All processes of a member's server stand still; its agent works, and PostgreSQL's connections stay open."""
    server = cluster.server(name)
    assert server is not None
    family = [server.pid, *os_processes.children(server.pid)]
    send_all(family, signal.SIGSTOP)
    try:
        yield
    finally:
        send_all(reversed(family), signal.SIGCONT)


@pytest.mark.expiry
def test_a_frozen_standby_is_taken_off_the_list(build: Build) -> None:
    """PostgreSQL alone would believe in it for wal_sender_timeout, in which no commit is acknowledged."""
    cluster = build(settings={"synchronous_mode": "on"}).start()
    assert cluster.pgctl("edit-config", "--force", "-p", "wal_sender_timeout=10min").returncode == 0
    cluster.wait("a synchronous standby is published", synchronous(cluster, 1))
    (frozen,) = standbys(cluster)
    with Writer(cluster) as writer:
        writer.wait_more(20)
        since = writer.acknowledged[-1].at
        with frozen_server(cluster, frozen):
            cluster.wait("another one is synchronous", lambda: standbys(cluster) not in ((frozen,), ()))
            writer.wait_more(50)
            log.info("SIGSTOP of a synchronous standby: %.0f ms without a write", writer.gap(since) * 1000)
        cluster.wait_healthy()
        writer.wait_more(20)
    assert writer.lost() == ()


def test_names_set_by_hand_are_taken_back(build: Build) -> None:
    """ALTER SYSTEM would have commits acknowledged to nobody, while `/sync` still promises that a standby has them."""
    cluster = build(nodes=2, settings={"synchronous_mode": "on"}).start()
    cluster.wait("a synchronous standby is published", synchronous(cluster, 1))
    leader, (listed,) = cluster.wait_leader(), standbys(cluster)
    cluster.query(leader, "ALTER SYSTEM SET synchronous_standby_names = ''")
    cluster.query(leader, "SELECT pg_reload_conf()")
    cluster.wait("the agent says so", lambda: "postgresql.auto.conf" in cluster.log(leader))
    cluster.wait("the names are in force again", lambda: listed in str(cluster.query(leader, NAMES)[0][0]))
    # The standby leaves `/sync` if commits could bypass it, and returns once it has proven to have them all.
    cluster.wait("the standby is published again", lambda: standbys(cluster) == (listed,))
    assert cluster.query(leader, "SELECT count(*) FROM pg_file_settings WHERE sourcefile LIKE '%auto.conf'") == [(0,)]


@pytest.mark.expiry
@pytest.mark.slow
def test_strict_mode_waits_for_a_frozen_standby(build: Build) -> None:
    cluster = build(nodes=2, settings={"synchronous_mode": "on", "synchronous_mode_strict": True}).start()
    cluster.wait("a synchronous standby is published", synchronous(cluster, 1))
    leader, (other,) = cluster.wait_leader(), cluster.replicas()
    with Writer(cluster) as writer:
        writer.wait_more(20)
        before = cluster.log(leader).count(WAIT)
        with frozen_server(cluster, other):
            cluster.wait("the leader says that commits wait", lambda: cluster.log(leader).count(WAIT) > before)
            with pytest.raises(AssertionError):
                writer.wait_more(1, timeout=3.0)
            assert standbys(cluster) == (other,)
        writer.wait_more(20)
    assert writer.lost() == ()


def test_a_switchover_in_a_pause_gets_the_votes_of_the_quorum(build: Build) -> None:
    cluster = build(settings={"synchronous_mode": "quorum"}).start()
    cluster.wait("both standbys are published", synchronous(cluster, 2))
    leader, candidate = cluster.wait_leader(), cluster.replicas()[0]
    assert cluster.pgctl("pause", "--wait").returncode == 0
    done = cluster.pgctl("switchover", "--candidate", candidate, "--force")
    assert done.returncode == 0, done.stderr
    assert cluster.wait_leader(other_than=leader) == candidate
