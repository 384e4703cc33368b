"""Clients behind a real PgBouncer wait while the primary moves, and none of them sees an error."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from threading import Event

import pytest
import yaml

from tests.balancer import needs_haproxy, needs_pgbouncer
from tests.e2e import front
from tests.e2e.cluster import START, Cluster
from tests.e2e.editing import edit, section
from tests.e2e.front import Pooler

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite"), needs_haproxy, needs_pgbouncer]

CLIENTS, PERIOD = 6, 0.02
"""300 transactions a second."""


def write(pooler: Pooler, stop: Event) -> int:
    """How many rows, each a transaction. Raises psycopg2.Error."""
    written = 0
    with closing(pooler.connect()) as session, session.cursor() as cursor:
        while not stop.wait(PERIOD):
            cursor.execute("INSERT INTO pooled VALUES (1)")
            written += 1
    return written


@pytest.fixture
def pooler(cluster: Cluster, tmp_path: Path) -> Iterator[Pooler]:
    cluster.query(cluster.wait_leader(), "CREATE TABLE IF NOT EXISTS pooled (id int)")
    with front.pooler(cluster, tmp_path) as found:
        yield found


def test_clients_see_no_error_when_the_primary_moves_or_restarts(cluster: Cluster, pooler: Pooler) -> None:
    former, stop = cluster.wait_leader(), Event()
    with ThreadPoolExecutor() as background:
        clients = [background.submit(write, pooler, stop) for _ in range(CLIENTS)]
        try:
            cluster.wait("the clients write", lambda: bool(cluster.query(former, "SELECT 1 FROM pooled LIMIT 1")), START)
            moved = cluster.pgctl("switchover", "--force")
            assert moved.returncode == 0, moved.stderr
            leader = cluster.wait_leader(other_than=former)
            restarted = cluster.pgctl("restart", cluster.plan.scope, leader, "--force")
            assert restarted.returncode == 0, restarted.stderr
            time.sleep(PERIOD)
        finally:
            stop.set()
        written = sum(client.result() for client in clients)  # raises what a client saw
    assert written > 0 and cluster.query(cluster.wait_leader(), "SELECT count(*) FROM pooled") >= [(written,)]
    assert not pooler.paused()
    assert "/app paused" in cluster.log(former) and "/app paused" in cluster.log(leader)
    events = cluster.pgctl("history", "--events").stdout
    assert f"hold their clients (127.0.0.1:{pooler.port}/app paused" in events


def test_the_doctor_tries_the_login_at_the_pooler(cluster: Cluster, pooler: Pooler, tmp_path: Path) -> None:
    name = cluster.wait_leader()
    assert '"pooler"' not in cluster.pgctl("doctor", "--json", on=name).stdout
    document = yaml.safe_load(Path(cluster.plan.agent_file(cluster.plan.node(name))).read_text())

    def finding(**login: str) -> dict[str, str]:
        document["postgresql"]["authentication"]["pooler"] = {"username": "postgres", **login}
        wrong = tmp_path / "wrong.yaml"
        wrong.write_text(yaml.safe_dump(document))
        found = cluster.pgctl("-c", str(wrong), "doctor", "--json").stdout
        (row,) = [row for row in json.loads(found) if row["check"] == "pooler"]
        return dict(row)

    row = finding(password="new", previous_password=pooler.password)
    assert row["problem"].endswith("accepts only the previous password of postgres")
    row = finding(password="wrong")
    assert row["problem"] == f"the pooler 127.0.0.1:{pooler.port}/app refuses the login of postgres"
    assert "authentication failed" in row["evidence"] and "postgresql.authentication.pooler" in row["evidence"]
    document["postgresql"]["poolers"] = ["127.0.0.1:1"]
    row = finding(password=pooler.password)
    assert row["problem"] == "could not connect to the pooler 127.0.0.1:1" and "password" not in str(row)


def test_a_pooler_with_the_previous_password_is_paused_too(cluster: Cluster, pooler: Pooler) -> None:
    login = {"username": "postgres", "password": "new", "previous_password": pooler.password}
    for name in cluster.names:
        edit(cluster.plan, name, lambda file: section(file, "postgresql", "authentication").update(pooler=login))
    assert cluster.pgctl("reload", "--force").returncode == 0
    moved = cluster.pgctl("switchover", "--force")
    assert f"clients (127.0.0.1:{pooler.port}/app paused" in moved.stdout, moved.stdout + moved.stderr


def test_no_pooler_stays_paused_when_the_agent_that_did_it_is_killed(cluster: Cluster, pooler: Pooler) -> None:
    """A transaction that goes on keeps the pause from being complete, and so the agent in the middle of it."""
    leader = cluster.wait_leader()
    with unfinished_transaction(pooler, "pgctl heartbeat"):  # the one name that is not terminated before the pause
        assert cluster.pgctl("switchover", "--force", "--no-wait").returncode == 0
        cluster.wait("the pooler is paused", pooler.paused)
        cluster.kill_agent(leader)
        assert pooler.paused()
        cluster.start_agent(leader)
        cluster.wait("its clients go on", lambda: not pooler.paused(), START)


def test_a_long_transaction_is_named_and_holds_nobody_up_for_ever(cluster: Cluster, pooler: Pooler) -> None:
    with unfinished_transaction(pooler):
        moved = cluster.pgctl("switchover", "--force")
    assert moved.returncode == 0, moved.stderr
    assert "waiting for open transactions; clients continue" in moved.stdout and "a transaction (pid " in moved.stdout
    assert "not waited for" not in moved.stdout, "the pause had no transaction to wait for"
    cluster.wait("clients go on", lambda: not pooler.paused())


@contextmanager
def unfinished_transaction(pooler: Pooler, application: str = "e2e") -> Iterator[None]:
    with closing(pooler.connect()) as session, session.cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute("SET LOCAL application_name = %s; INSERT INTO pooled VALUES (2)", (application,))
        yield
