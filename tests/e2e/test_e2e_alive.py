"""A refused login, or an archive that hangs, neither stops a primary nor keeps another member from taking over."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg2
import pytest

from pgctl.cli.demo import plan as plans
from pgctl.primitives.units import Seconds
from tests.e2e.cluster import Cluster

SETTINGS = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5}

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]


@pytest.mark.parametrize(
    ("mode", "role"), [pytest.param("off", "Replica", marks=pytest.mark.slow), ("quorum", "Quorum Standby")]
)
def test_agents_that_cannot_log_in_keep_the_cluster_up(build, mode, role):
    """In quorum mode a promotion would ask the server which names are in force."""
    settings = {**SETTINGS, "synchronous_mode": mode}
    with build(nodes=2, settings=settings).running() as cluster:
        first = cluster.wait_leader()
        (second,) = cluster.replicas()
        cluster.wait("the standby has its role", lambda: role in cluster.pgctl("list").stdout)
        before = cluster.server(first)
        cluster.query(first, f"ALTER USER {plans.SUPERUSER} PASSWORD 'changed'")
        for name in cluster.names:
            cluster.wait("the new password counts there", lambda name=name: accepts(cluster, name, "changed"))
            session = cluster.connect(name, password="changed")
            with session, session.cursor() as cursor:
                cursor.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'pgctl%'")
            session.close()
        cluster.wait("the check names both", lambda: all(name in problems(cluster) for name in cluster.names))
        cluster.clock.sleep(Seconds(12))  # a silent server is stopped after 5
        assert (cluster.leader(), cluster.server(first)) == (first, before), cluster.last_words()
        assert "password authentication failed" in cluster.pgctl("explain", first).stdout

        changed = cluster.pgctl("switchover", "--candidate", second, "--force")
        assert cluster.leader() == second, changed.stdout + changed.stderr + cluster.last_words()
        session = cluster.connect(second, password="changed")
        with session, session.cursor() as cursor:
            cursor.execute("SELECT pg_is_in_recovery()")
            assert cursor.fetchone() == (False,)
        session.close()


def accepts(cluster, name, password):
    with suppress(psycopg2.OperationalError):
        cluster.connect(name, password=password).close()
        return True
    return False


@pytest.mark.parametrize("count", [1, 2])
def test_commits_do_not_wait_for_ever_where_the_agent_cannot_log_in(build, count):
    """The agent cannot ask which names are in force. It still releases each synchronous standby whose host is lost."""
    settings = {**SETTINGS, "ttl": 10, "retry_timeout": 3, "synchronous_mode": True, "synchronous_node_count": count}
    with (
        ThreadPoolExecutor() as pool,  # ends last, so that a commit that still waits ends with its server
        build(settings=settings).running() as cluster,
    ):
        first = cluster.wait_leader()
        cluster.wait_settled()
        cluster.wait("the synchronous standbys are published", lambda: len(cluster.read().sync.standbys) == count)
        standbys = sorted(cluster.replicas(), key=cluster.read().sync.is_standby, reverse=True)
        client = cluster.connect(first)
        cursor = client.cursor()
        cursor.execute("SET statement_timeout = 0")
        cursor.execute("CREATE TABLE t ()")
        cursor.execute(f"ALTER USER {plans.SUPERUSER} PASSWORD 'changed'")
        cursor.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'pgctl%'")
        cluster.wait("the agent is refused", lambda: first in problems(cluster))
        for standby in standbys:
            cluster.lose_host(standby)
            commit = pool.submit(cursor.execute, "INSERT INTO t DEFAULT VALUES")
            cluster.wait(f"a commit is done without {standby}", commit.done)
            commit.result()
        client.close()
        assert cluster.leader() == first


def problems(cluster: Cluster) -> str:
    done = cluster.pgctl("list", "--check")
    return done.stderr if done.returncode == 1 and "password authentication failed" in done.stderr else ""


@pytest.mark.slow
def test_a_hanging_archive_command_does_not_hold_a_switchover_up(build):
    """The server is shut down, and its archiver never ends: writes go on elsewhere long before it is killed."""
    with build(nodes=2, settings=SETTINGS).running() as cluster:
        first = cluster.wait_leader()
        (second,) = cluster.replicas()
        cluster.query(first, "ALTER SYSTEM SET archive_command = 'sleep 1000'")
        cluster.query(first, "ALTER SYSTEM SET archive_mode = 'on'")
        assert cluster.pgctl("restart", cluster.plan.scope, first, "--force").returncode == 0
        cluster.wait_healthy()
        cluster.query(first, "SELECT pg_switch_wal()")
        cluster.query(first, "CREATE TABLE t ()")
        old = cluster.server(first)
        order = cluster.pgctl("switchover", "--candidate", second, "--force", timeout=120)
        assert cluster.leader() == second, order.stdout + order.stderr + cluster.last_words()
        assert "job.27" in cluster.log(first)
        cluster.wait("the former leader is its standby", lambda: cluster.server(first) not in (None, old), 90)
        cluster.wait_healthy(90)


@pytest.mark.slow
def test_a_long_checkpoint_does_not_hold_writes_up(build):
    """A switchover waits for it, longer than a stop may take, and the primary accepts writes meanwhile."""
    with build(nodes=2, settings=SETTINGS).running() as cluster:
        first = cluster.wait_leader()
        (second,) = cluster.replicas()
        cluster.query(first, "CREATE TABLE t ()")
        ((checkpointer,),) = cluster.query(first, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
        os.kill(int(str(checkpointer)), signal.SIGSTOP)
        with ThreadPoolExecutor() as pool:
            order = pool.submit(cluster.pgctl, "switchover", "--candidate", second, "--force", timeout=180)
            cluster.wait("the checkpoint is ordered", lambda: "stop starts" in cluster.log(first))
            for _ in range(35):
                cluster.query(first, "INSERT INTO t DEFAULT VALUES")
                cluster.clock.sleep(Seconds(1))
            os.kill(int(str(checkpointer)), signal.SIGCONT)
            done = order.result()
        assert cluster.leader() == second, done.stdout + done.stderr + cluster.last_words()
        assert cluster.query(second, "SELECT count(*) FROM t") == [(35,)]


@pytest.mark.slow
def test_a_server_that_serves_nobody_gives_way(build):
    """It starts, and every session ends at a catalogue that cannot be read."""
    settings = {**SETTINGS, "primary_start_timeout": 10}
    with build(nodes=2, settings=settings).running() as cluster:
        first = cluster.wait_leader()
        ((path,),) = cluster.query(first, "SELECT pg_relation_filepath('pg_database')")
        os.chmod(os.path.join(cluster.plan.data_dir(cluster.plan.node(first)), str(path)), 0)
        cluster.kill_server(first)
        cluster.wait_leader(other_than=first, timeout=90)
