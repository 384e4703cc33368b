"""Two databases as people have them get another major version and go back: pgbench's, and a shop's.

The shop has partitions, large objects, a foreign table, extensions and row security. While it is upgraded, pgbench runs.
"""

import threading

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.live_upgrade import ready  # noqa: F401
from tests.e2e.upgrading import dump, fix_obstacles, remove_column_marks, run
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(1200)]

SHOP = """
CREATE EXTENSION hstore; CREATE EXTENSION citext; CREATE EXTENSION pg_trgm; CREATE EXTENSION postgres_fdw;
CREATE TABLE customers (id serial PRIMARY KEY, email citext UNIQUE, more hstore, born date);
CREATE INDEX ON customers USING gin ((email::text) gin_trgm_ops);
CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY, customer int REFERENCES customers, day date,
  total numeric(9, 2), net numeric GENERATED ALWAYS AS (total / 1.19) STORED, PRIMARY KEY (id, day))
  PARTITION BY RANGE (day);
CREATE TABLE orders_2025 PARTITION OF orders FOR VALUES FROM ('2025-01-01') TO ('2026-01-01');
CREATE TABLE orders_2026 PARTITION OF orders FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
CREATE TABLE orders_rest PARTITION OF orders DEFAULT;
CREATE TABLE letters (id serial PRIMARY KEY, scan oid);
CREATE TABLE visits (at timestamptz, page text, about json);
CREATE ROLE clerk; GRANT SELECT ON customers TO clerk;
ALTER TABLE customers ENABLE ROW LEVEL SECURITY; CREATE POLICY adults ON customers TO clerk USING (born < '2000-01-01');
CREATE SERVER bank FOREIGN DATA WRAPPER postgres_fdw OPTIONS (dbname 'bank');
CREATE USER MAPPING FOR postgres SERVER bank OPTIONS (user 'postgres', password_required 'false');
CREATE FOREIGN TABLE branches (bid int, bbalance int) SERVER bank OPTIONS (table_name 'pgbench_branches');
CREATE MATERIALIZED VIEW sales AS SELECT day, sum(total) FROM orders GROUP BY day;
INSERT INTO customers (email, more, born) SELECT 'C' || i || '@x.example', hstore('nr', i::text), date '1980-01-01' + 9 * i
FROM generate_series(1, 2000) i;
INSERT INTO orders (customer, day, total) SELECT 1 + i % 2000, date '2024-12-01' + i % 800, i / 7.0
FROM generate_series(1, 9000) i;
INSERT INTO letters (scan) SELECT lo_from_bytea(0, decode(repeat(md5(i::text), 500), 'hex')) FROM generate_series(1, 40) i;
INSERT INTO visits SELECT now(), '/' || i, json_build_object('i', i) FROM generate_series(1, 500) i;
REFRESH MATERIALIZED VIEW sales;
"""
LETTERS = """
ALTER TABLE letters ADD content bytea;
UPDATE letters SET content = lo_get(scan);
SELECT lo_unlink(oid) FROM pg_largeobject_metadata;
"""
"""What `--check` says of large objects; its script leaves that to people."""
BALANCES = """SELECT (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers),
  (SELECT sum(bbalance) FROM pgbench_branches), (SELECT sum(delta) FROM pgbench_history)"""


class Bank(threading.Thread):
    """pgbench on whichever member leads, from `with` to its end."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self._cluster, self._ended = cluster, threading.Event()

    def __enter__(self) -> "Bank":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self.join(60)

    def run(self) -> None:
        while not self._ended.wait(0.05):
            if leader := self._cluster.leader():
                run(self._cluster, leader, "pgbench", "-n", "-c", "2", "-T", "2", "-R", "100", "bank")


@pytest.fixture
def loaded(ready: Cluster) -> Cluster:  # noqa: F811
    leader = ready.wait_leader()
    for name in ("bank", "shop"):
        run(ready, leader, "psql", "-Xqc", f"CREATE DATABASE {name}", PGDATABASE="postgres")
    run(ready, leader, "pgbench", "-iq", "-s", "2", "bank")
    said = run(ready, leader, "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-c", SHOP, PGDATABASE="shop")
    assert "ERROR" not in said, said
    return ready


def upgrade(cluster: Cluster, *words: str) -> None:
    """No acknowledged row is lost, and the bank's books are balanced."""
    with Writer(cluster) as writer, Bank(cluster):
        writer.wait_more(20)
        if "--in-place" in words:
            remove_column_marks(cluster)
        done = cluster.pgctl("upgrade", "--force", *words, timeout=600)
        assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words(60)
        writer.wait_more(20)
    note(" ".join(words), writer)
    assert writer.lost() == ()
    (balances,) = cluster.query(cluster.wait_leader(), BALANCES, database="bank")
    assert len(set(balances)) == 1, balances


def test_live_and_back(loaded: Cluster, to: int) -> None:
    old = loaded.wait_leader()
    fix_obstacles(loaded, old, to)
    refused = loaded.pgctl("upgrade", "--to", str(to), "--force", timeout=300)
    assert refused.returncode == 1 and "large objects" in refused.stderr, refused.stdout + refused.stderr
    run(loaded, old, "psql", "-Xqc", LETTERS, PGDATABASE="shop")
    before = dump(loaded, old, "shop", to)
    upgrade(loaded, "--to", str(to))
    new = loaded.wait_leader()
    assert new != old and dump(loaded, new, "shop", to) == before
    upgrade(loaded, "--back")
    assert loaded.wait_leader() == old and dump(loaded, old, "shop", to) == before


def test_in_place(loaded: Cluster, to: int) -> None:
    """Large objects go with it."""
    leader = loaded.wait_leader()
    before = dump(loaded, leader, "shop", to)
    upgrade(loaded, "--to", str(to), "--in-place")
    assert loaded.wait_leader() == leader and dump(loaded, leader, "shop", to) == before
