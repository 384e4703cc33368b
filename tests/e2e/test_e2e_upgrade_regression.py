"""PostgreSQL's own regression database, which has nearly every kind of object, gets another major version and goes back.

PGCTL_REGRESS names `src/test/regress` of PostgreSQL's source, or a dump of its database. Functions in C are left out.
"""

import os
import re
import threading
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.live_upgrade import ready  # noqa: F401
from tests.e2e.upgrading import dump, fix_obstacles, remove_column_marks, run
from tests.e2e.writer import Writer, note

SOURCE = os.environ.get("PGCTL_REGRESS", "")
pytestmark = [
    pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(2400), pytest.mark.skipif(not SOURCE, reason="no PGCTL_REGRESS"),
]  # fmt: skip

REST = """
SELECT lo_unlink(oid) FROM pg_largeobject_metadata;
DROP TABLE IF EXISTS gtest_normal, gtest_normal2 CASCADE;
CREATE TABLE outbox (id serial PRIMARY KEY, number xid8 DEFAULT pg_current_xact_id());
CREATE MATERIALIZED VIEW sent AS SELECT count(*), max(number::text::bigint) FROM outbox;
"""
"""What `--sql` leaves to people, and what clients use meanwhile."""


def load(cluster: Cluster, leader: str) -> None:
    if Path(SOURCE).is_file():
        run(cluster, leader, "psql", "-Xqf", SOURCE, PGDATABASE="postgres")
        return
    run(cluster, leader, "psql", "-Xqc", "CREATE DATABASE regression TEMPLATE template0", PGDATABASE="postgres")
    more = {"PGTZ": "PST8PDT", "PGDATESTYLE": "Postgres, MDY", "PGOPTIONS": "-c intervalstyle=postgres_verbose"}
    more |= {"PG_ABS_SRCDIR": SOURCE, "PG_ABS_BUILDDIR": os.environ["TMPDIR"], "PGDATABASE": "regression"}
    for line in re.findall(r"^test: (.*)", Path(SOURCE, "parallel_schedule").read_text("utf-8"), re.MULTILINE):
        for name in line.split():
            run(cluster, leader, "psql", "-Xqf", f"sql/{name}.sql", cwd=SOURCE, **more)


class Clients(threading.Thread):
    """They write transaction ids, refresh a view, and prepare transactions. `seen`: the ids of what was acknowledged."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.seen: list[int] = []
        self._cluster, self._ended = cluster, threading.Event()

    def __enter__(self) -> "Clients":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self.join(60)

    def run(self) -> None:
        while not self._ended.wait(0.05):
            with suppress(psycopg2.Error, AssertionError), closing(self._connect()) as session, session.cursor() as cursor:
                while not self._ended.wait(0.05):
                    cursor.execute("INSERT INTO outbox DEFAULT VALUES RETURNING number::text::bigint")
                    self.seen.append(cursor.fetchone()[0])
                    if len(self.seen) % 20 == 0:
                        cursor.execute("REFRESH MATERIALIZED VIEW sent")
                        cursor.execute("BEGIN; INSERT INTO outbox DEFAULT VALUES; PREPARE TRANSACTION 'short'")
                        cursor.execute("COMMIT PREPARED 'short'")

    def _connect(self) -> "psycopg2.extensions.connection":
        plan = self._cluster.plan
        port, password = plan.node(self._cluster.wait_leader()).port, plan.passwords["superuser"]
        session = psycopg2.connect(host="127.0.0.1", port=port, user="postgres", password=password, dbname="regression")
        session.autocommit = True
        return session


@pytest.fixture
def loaded(ready: Cluster, to: int) -> Cluster:  # noqa: F811
    leader = ready.wait_leader()
    load(ready, leader)
    fix_obstacles(ready, leader, to)
    run(ready, leader, "psql", "-Xqc", REST, PGDATABASE="regression")
    return ready


def upgrade(cluster: Cluster, *words: str) -> None:
    with Writer(cluster) as writer, Clients(cluster) as clients:
        if "--in-place" in words:
            remove_column_marks(cluster)
        done = cluster.pgctl("upgrade", "--force", *words, timeout=1200)
        assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words(60)
        writer.wait_more(5)
    note(" ".join(words), writer)
    assert writer.lost() == () and len(clients.seen) > 20
    assert clients.seen == sorted(clients.seen), "transaction ids go on"


@pytest.mark.parametrize("to", (17, 18))
def test_live_and_back_and_then_in_place(loaded: Cluster, to: int) -> None:
    """One cluster serves for all three, because it takes minutes to load."""
    old = loaded.wait_leader()
    upgrade(loaded, "--to", str(to))
    new = loaded.wait_leader()
    rows = [[line for line in dump(loaded, name, "regression", to) if "setval" not in line] for name in (new, old)]
    assert new != old and rows[0] == rows[1] and len(rows[0]) > 100_000  # sequences go back with the leader lock

    upgrade(loaded, "--back")
    assert loaded.wait_leader() == old

    before = dump(loaded, old, "regression", to)
    upgrade(loaded, "--to", str(to), "--in-place")
    after = dump(loaded, old, "regression", to)
    missing = [line for line in set(before) - set(after) if "setval" not in line]
    assert loaded.wait_leader() == old and missing == []
