"""Clients behind a real HAProxy, with the file that `pgctl haproxy` prints, while the primary moves."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import pytest
from psycopg2 import errors
from psycopg2.extensions import connection as Connection

from pgctl.cli.demo import plan as plans
from tests.balancer import needs_haproxy
from tests.drivers.session import SLEEPERS
from tests.e2e.cluster import Cluster
from tests.e2e.front import balancer

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite"), needs_haproxy]


def connect(cluster: Cluster, port: int) -> Connection:
    password = cluster.plan.passwords["superuser"]
    login = {"user": plans.SUPERUSER, "password": password, "dbname": "postgres", "connect_timeout": 5}
    session = psycopg2.connect(host="127.0.0.1", port=port, **login)
    session.autocommit = True
    return session


def value(session: Connection, sql: str) -> object:
    with session.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


def run(cluster: Cluster, port: int, sql: str) -> object:
    """The one value of a statement on whichever server HAProxy takes. Raises psycopg2.Error."""
    with closing(connect(cluster, port)) as session:
        return value(session, sql)


def in_recovery(cluster: Cluster, port: int) -> object:
    """Whether HAProxy leads to a standby there; None when to nobody."""
    try:
        return run(cluster, port, "SELECT pg_is_in_recovery()")
    except psycopg2.Error:
        return None


def test_clients_follow_the_primary(cluster: Cluster, tmp_path: Path) -> None:
    former = cluster.wait_leader()
    cluster.query(former, "CREATE TABLE IF NOT EXISTS balanced (id int)")
    with balancer(cluster, tmp_path) as port, ThreadPoolExecutor() as background:
        cluster.wait("HAProxy leads to the primary", lambda: in_recovery(cluster, port) is False)
        cluster.wait("HAProxy leads readers to a standby", lambda: in_recovery(cluster, port + 1) is True)

        written, refused = [], 0
        switchover = background.submit(cluster.pgctl, "switchover", "--force")
        while not switchover.done():
            try:
                written.append(run(cluster, port, "INSERT INTO balanced VALUES (1) RETURNING id"))
            except errors.ReadOnlySqlTransaction:
                refused += 1
            except psycopg2.Error:
                pass
            time.sleep(0.01)

        assert switchover.result().returncode == 0, switchover.result().stderr
        cluster.wait("HAProxy leads to the new primary", lambda: in_recovery(cluster, port) is False)
        # Usual settings (inter 3s fall 3) send hundreds to the former primary. None is the aim; a busy machine may be late.
        assert written and refused < 20
        cluster.wait("readers are on a standby", lambda: in_recovery(cluster, port + 1) is True)


def test_readers_avoid_stale_standbys_and_can_cancel_their_queries(cluster: Cluster, tmp_path: Path) -> None:
    names, leader = {node.port: node.name for node in cluster.plan.nodes}, cluster.wait_leader()
    with balancer(cluster, tmp_path) as port, ThreadPoolExecutor() as background:

        def serving() -> str | None:
            with suppress(psycopg2.Error):
                return names[run(cluster, port + 1, "SELECT inet_server_port()")]
            return None

        def cancel(session: Connection, name: str) -> None:
            query = background.submit(value, session, "SELECT pg_sleep(30)")
            cluster.wait("the query runs", lambda: cluster.query(name, SLEEPERS) == [(1,)])
            session.cancel()
            assert isinstance(query.exception(), errors.QueryCanceled)

        def left_out() -> set[str]:
            return set(re.findall(r"-read/(\S+) is (?:DOWN|stopping)", (tmp_path / "haproxy.log").read_text()))

        cluster.wait("HAProxy has checked the primary", lambda: leader in left_out())
        with closing(connect(cluster, port + 1)) as session:
            first = names[value(session, "SELECT inet_server_port()")]
            cancel(session, first)
            cluster.query(first, "ALTER SYSTEM SET recovery_min_apply_delay = '1h'")
            cluster.query(first, "SELECT pg_reload_conf()")
            cluster.wait("the delayed standby is left out", lambda: first in left_out())
            cancel(session, first)

        (second,) = set(cluster.replicas()) - {first}
        assert serving() == second
        cluster.query(second, "SELECT pg_wal_replay_pause()")
        cluster.wait("readers are on the primary", lambda: serving() == leader)
        cluster.query(second, "SELECT pg_wal_replay_resume()")
        cluster.wait("readers are back on the standby", lambda: serving() == second)
