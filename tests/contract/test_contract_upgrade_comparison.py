"""Whatever an application does while another server follows, that is noticed and refused, or both have the same.

The subscriber is a clone of the same version, which is all that the comparison needs. The same code runs in the upgrade
and, with the servers exchanged, in the rollback.
"""

import os
import random
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psycopg2
import pytest

from pgctl.model.server.server_config import StopMode
from pgctl.primitives.errors import ServerError
from pgctl.upgrade.postgresql import build, definitions, difference_watch, publisher, rows, sessions, subscriber
from pgctl.upgrade.postgresql import handover as handovers
from pgctl.upgrade.postgresql.difference_watch import DifferenceWatch, Findings
from pgctl.upgrade.postgresql.handover import Handover
from pgctl.upgrade.postgresql.sessions import Difference
from tests.contract.logical_servers import LOGICAL, dsn, instance_of, open_on
from tests.contract.pg_fixtures import CLOCK, Member, member, soon
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 15"), pytest.mark.xdist_group("upgrade-comparison")]

SEEDS = range(int(os.environ.get("PGCTL_UPGRADE_SEEDS", "6")))
SCHEMA = """
CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('up', 'down'); CREATE SEQUENCE invoice;
CREATE TABLE people (id serial PRIMARY KEY, email text, t text, mood mood DEFAULT 'up');
INSERT INTO people (email, t) SELECT 'A' || n, repeat('x', 400) FROM generate_series(1, 3000) n;
CREATE TABLE tags (tag citext, seen int, filler text DEFAULT repeat('x', 400)); ALTER TABLE tags REPLICA IDENTITY FULL;
INSERT INTO tags VALUES ('Ann', 0), ('ann', 0); INSERT INTO tags SELECT n::text, 0 FROM generate_series(1, 3000) n;
CREATE TABLE events (day int PRIMARY KEY) PARTITION BY RANGE (day); CREATE TABLE events_rest PARTITION OF events DEFAULT;
CREATE TABLE one (n int PRIMARY KEY); CREATE TABLE two (n int PRIMARY KEY); CREATE UNLOGGED TABLE hits (n int);
CREATE FUNCTION price(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE TABLE orders (n serial PRIMARY KEY, moods mood[], at pg_lsn DEFAULT '0/1',
  due int GENERATED ALWAYS AS (price(n)) STORED);
CREATE MATERIALIZED VIEW "100%" AS
  SELECT 1 AS id, count(*), (SELECT count(*) FROM hits) AS hits, random(), now()::date, NULL::text[] AS t FROM people;
CREATE UNIQUE INDEX ON "100%" (id);
"""
CARRIED_OVER = (
    "INSERT INTO people (email) SELECT 'INV-' || nextval('invoice') FROM generate_series(1, {n})",
    "UPDATE people SET t = t || {n} WHERE id % 100 = {n}",
    "DELETE FROM people WHERE id = {n}",
    "TRUNCATE one; INSERT INTO one VALUES ({n})",
    "UPDATE tags SET seen = {n} WHERE tag = '{n}'",
    'INSERT INTO hits VALUES ({n}); REFRESH MATERIALIZED VIEW "100%"',
    'REFRESH MATERIALIZED VIEW "100%"; REFRESH MATERIALIZED VIEW CONCURRENTLY "100%"',
    'REFRESH MATERIALIZED VIEW "100%" WITH NO DATA',
    "CREATE TABLE staging AS SELECT {n} AS n; DROP TABLE staging",
    "ALTER TABLE people ALTER t SET DEFAULT 'x'; ALTER TABLE people ALTER t DROP DEFAULT",
    "ALTER TABLE people ALTER email TYPE text",
    "CLUSTER people USING people_pkey; ALTER TABLE people SET WITHOUT CLUSTER",
    "INSERT INTO orders (moods) VALUES (ARRAY['up'::mood])",
    "MERGE INTO one USING (SELECT {n} AS m) s ON n = m WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (m)",
    "SAVEPOINT s; ALTER TABLE people ALTER email TYPE text USING 'x'; ROLLBACK TO s; DELETE FROM orders WHERE n < {n}",
    "INSERT INTO events VALUES (1000 + {n}); UPDATE events SET day = day + 1000",
    "CREATE TEMP TABLE draft AS SELECT {n} AS n; INSERT INTO two TABLE draft",
    "ALTER SEQUENCE invoice RESTART {n}",
    "ALTER ROLE rewinder PASSWORD '{n}'",
)
SWAP = "ALTER TABLE one RENAME TO three; ALTER TABLE two RENAME TO one; ALTER TABLE three RENAME TO two"
SWAP_MOODS = "; ".join(
    f"ALTER TYPE mood RENAME VALUE '{a}' TO '{b}'" for a, b in (("up", "x"), ("down", "up"), ("x", "down"))
)
SET_PRICE = "CREATE OR REPLACE FUNCTION price(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1"
NOT_REPLICATED = {
    f"{SET_PRICE} + 1'; INSERT INTO orders DEFAULT VALUES; {SET_PRICE}'": "public.orders",
    f"{SWAP_MOODS}; INSERT INTO orders (moods) VALUES (ARRAY['up'::mood]); {SWAP_MOODS}": "public.orders",
    "ALTER TABLE people ALTER email TYPE text USING lower(email)": "public.people",
    "UPDATE tags SET seen = {n} WHERE tag::text = 'ann'": "public.tags",
    f"{SWAP}; INSERT INTO one VALUES (-{{n}}); {SWAP}": "public.one",
    f"{SWAP_MOODS}; UPDATE people SET t = '' WHERE id = 2000; {SWAP_MOODS}": "public.people",
    "GRANT SET ON PARAMETER work_mem TO rewinder": "work_mem",
    "CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (999); INSERT INTO events VALUES ({n})": "events_1",
    "DROP TABLE two; CREATE TABLE two (n int PRIMARY KEY); INSERT INTO two VALUES ({n})": "public.two",
    "REVOKE EXECUTE ON FUNCTION price FROM PUBLIC": "public.price",
    "ALTER TABLE people ENABLE ROW LEVEL SECURITY": "public.people",
    "ALTER ROLE rewinder IN DATABASE shop SET timezone = 'Asia/Tokyo'": "role rewinder",
    "SELECT lo_create(0)": "pg_largeobject_metadata",
}
"""Statement → what the refusal names."""


class Pair(NamedTuple):
    serving: Member
    following: Member

    def run(self, statement: str, n: int = 1, on: Member | None = None) -> None:
        with closing(psycopg2.connect(dsn(on or self.serving, "shop"))) as session, session, session.cursor() as cursor:
            cursor.execute(statement.format(n=n))

    @contextmanager
    def handover(self) -> Iterator[Handover]:
        serving = open_on(self.serving)
        with ExitStack() as stack:
            here = {name: stack.enter_context(serving(name)) for name in sessions.databases(serving, soon())}
            there = {"shop": stack.enter_context(open_on(self.following)("shop"))}
            yield Handover(CLOCK, here, there, stack.enter_context(serving("")))

    @contextmanager
    def watch(self) -> Iterator[Callable[[], Findings]]:
        """Watches as for a rollback, and yields a function that polls once and returns the latest findings."""
        reports = [Findings(doubt="it has not looked")]

        def poll() -> Findings:
            watch.poll()
            return reports[-1]

        watch = DifferenceWatch(instance_of(self.following), self.serving.upstream(), reports.append, is_kept=True)
        with closing(watch):
            wait_for(lambda: poll() == Findings(), what="the first findings")
            yield poll
        if watch._comparer:
            watch._comparer.ended.wait()

    def finish(self, handover: Handover) -> None:
        self.serving.server.reload()
        handover.transfer_last_changes(soon())

    def dumps(self, bin_dir: Path, *more_words: str) -> list[list[str]]:
        """The schema, rights, rows and sequences of each server, with the rows of the view and the passwords."""
        found = []
        for server in self:
            words = ["--no-publications", "--no-subscriptions", "--no-unlogged-table-data", *more_words, dsn(server, "shop")]
            text = subprocess.run([bin_dir / "pg_dump", *words], capture_output=True, check=True, text=True).stdout
            with open_on(server)("shop") as conn:
                more = conn.rows(
                    "SELECT rolpassword FROM pg_authid UNION SELECT paracl::text FROM pg_parameter_acl", None, soon()
                )
                if "REFRESH MATERIALIZED VIEW" in text:
                    more += conn.rows('TABLE public."100%"', None, soon())
            found.append(sorted([*(line for line in text.splitlines() if "restrict " not in line), *map(str, more)]))
        return found


@pytest.fixture(scope="module")
def started() -> Iterator[tuple[ExitStack, dict[Path, Pair]]]:
    """The servers are made once for each version of PostgreSQL, by the first test that needs it."""
    with ExitStack() as stack:
        yield stack, {}


@pytest.fixture
def pair(
    started, tmp_path_factory: pytest.TempPathFactory, pg_bindir: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Pair]:
    """Two servers with a new database `shop`, of which the second follows the first."""
    monkeypatch.setattr(sessions, "_RETRY_FOR", 0.0)
    monkeypatch.setattr(difference_watch, "_MIN_PAUSE", 0.0)
    monkeypatch.setattr(difference_watch, "_REPEAT_FACTOR", 0)
    stack, made = started
    if pg_bindir not in made:
        place = tmp_path_factory.mktemp("comparison")
        alpha, beta = (stack.enter_context(member(place, name, pg_bindir)) for name in ("alpha", "beta"))
        made[pg_bindir] = Pair(alpha, beta)
        alpha.bootstrap(postgresql=LOGICAL)
        alpha.sql("CREATE DATABASE model")
        with closing(psycopg2.connect(dsn(alpha, "model"))) as session, session, session.cursor() as cursor:
            cursor.execute(SCHEMA)
        alpha.sql("ALTER DATABASE model ALLOW_CONNECTIONS false")
        standby = replace(beta.standby_conf(alpha), postgresql=LOGICAL)
        beta.server.clone(alpha.upstream(beta), standby)
        beta.server.start(standby, deadline=soon())
        beta.sql("SELECT pg_promote()")
        beta.server.stop(StopMode.FAST, deadline=soon())
        beta.server.start(beta.primary_conf(postgresql=LOGICAL), deadline=soon())
        beta.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = 20")
        beta.server.reload()
    pair = made[pg_bindir]
    for server in pair:
        server.sql("CREATE DATABASE shop TEMPLATE model")
    serving, following = map(open_on, pair)
    publisher.publish(serving, CLOCK, soon())
    build.record_schema(
        instance_of(pair.following), definitions.read_all(sessions.in_each_database(serving, soon()), soon())
    )
    start = publisher.choose_start(serving, soon())
    build.record_start(instance_of(pair.following), start, "1")
    subscriber.subscribe(following, partial(dsn, pair.serving), start, soon())
    yield pair
    with following("shop") as conn:
        subscriber.unsubscribe(conn, soon())
    publisher.unpublish(serving, soon())
    pair.serving.sql("REVOKE SET ON PARAMETER work_mem FROM rewinder")
    for server in pair:
        server.sql("DROP DATABASE shop (FORCE)")


@contextmanager
def writing(pair: Pair) -> Iterator[None]:
    """A client changes a large table and a small one without a pause."""
    ended = threading.Event()

    def write() -> None:
        with closing(psycopg2.connect(dsn(pair.serving, "shop"))) as session, session.cursor() as cursor:
            while not ended.wait(0.002):
                cursor.execute(
                    "UPDATE people SET t = random() WHERE id = 999; DELETE FROM two; INSERT INTO two VALUES (txid_current())"
                )
                session.commit()

    client = threading.Thread(target=write)
    client.start()
    try:
        yield
    finally:
        ended.set()
        client.join()


def test_what_applications_do_is_carried_over_before_and_after_the_comparison(pair: Pair, pg_bindir: Path) -> None:
    with pair.handover() as handover:
        for n, statement in enumerate(CARRIED_OVER, 1):
            pair.run(statement, n)
        with writing(pair):
            handover.compare(soon())
        for n, statement in enumerate(reversed(CARRIED_OVER), 20):
            pair.run(statement, n)
        pair.finish(handover)
    serving, following = pair.dumps(pg_bindir)
    assert serving == following


@pytest.mark.parametrize("statement", NOT_REPLICATED, ids=[f"{n}-{name}" for n, name in enumerate(NOT_REPLICATED.values())])
def test_what_replication_cannot_carry_is_noticed_by_the_watch_and_by_the_handover(pair: Pair, statement: str) -> None:
    with pair.handover() as handover:
        handover.compare(soon())
        with pair.watch() as poll:
            pair.run(statement)
            wait_for(lambda: NOT_REPLICATED[statement] in poll().missing, what="the watch")
        with pytest.raises(Difference) as caught:
            pair.finish(handover)
    assert NOT_REPLICATED[statement] in caught.value.detail


def test_a_long_comparison_is_told_and_holds_up_nothing_else(pair: Pair) -> None:
    with pair.watch() as poll, closing(psycopg2.connect(dsn(pair.following, "shop"))) as holder, holder.cursor() as cursor:
        cursor.execute("LOCK one")
        pair.run("ALTER TABLE one ALTER n SET DEFAULT 1; ALTER TABLE one ALTER n DROP DEFAULT")
        wait_for(lambda: poll().doubt == "comparing the rows of public.one after DDL", what="the doubt")
        pair.run("SELECT setval('invoice', 77); CREATE TABLE made ()")
        wait_for(lambda: "public.made" in poll().missing, what="the new table")
        pair.run("DROP TABLE made")
        wait_for(lambda: poll().doubt, what="the doubt")
        holder.rollback()
        wait_for(lambda: poll() == Findings(), what="the end of the comparison")
        cursor.execute("SELECT last_value FROM invoice")
        assert cursor.fetchall() == [(77,)]


def test_a_comparison_that_keeps_failing_is_told(pair: Pair) -> None:
    with pair.watch() as poll, closing(psycopg2.connect(dsn(pair.serving, "shop"))) as holder, holder.cursor() as cursor:
        cursor.execute("ALTER TABLE one ALTER n SET DEFAULT 1; ALTER TABLE one ALTER n DROP DEFAULT; COMMIT")
        cursor.execute("BEGIN; LOCK one")
        wait_for(lambda: poll().doubt == "failing to compare rows with alpha", what="the doubt")
        holder.rollback()
        wait_for(lambda: poll() == Findings(), what="the comparison")


@pytest.mark.parametrize("database", ["postgres", "template1"])
def test_a_table_in_a_database_that_had_no_data_is_noticed(pair: Pair, database: str) -> None:
    with pair.watch() as poll, closing(psycopg2.connect(dsn(pair.serving, database))) as session:
        session.autocommit = True
        session.cursor().execute("CREATE TABLE made ()")
        try:
            wait_for(lambda: f"table public.made in {database}" in poll().missing, what="the new table")
        finally:
            session.cursor().execute("DROP TABLE made")
        wait_for(lambda: poll() == Findings(), what="the drop")


def test_clients_are_not_stopped_while_a_large_table_would_be_compared_again(pair: Pair, monkeypatch) -> None:
    def alter_and_compare(deadline: Callable[[], float]) -> dict[str, float]:
        pair.run("ALTER TABLE people ALTER email TYPE text")
        return compare(deadline)

    monkeypatch.setattr(handovers, "_ACCEPTABLE_LAG", 0.0)
    with pair.handover() as handover:
        compare, handover._compare_rows = handover._compare_rows, alter_and_compare
        with pytest.raises(ServerError, match="public.people of shop keeps changing"):
            handover.wait_for_low_lag(soon())


def test_a_view_stays_as_it_was_if_its_copy_fails(pair: Pair) -> None:
    pair.run('REFRESH MATERIALIZED VIEW "100%"')
    pair.run(
        'DELETE FROM people; REFRESH MATERIALIZED VIEW "100%"; CREATE INDEX ON "100%" ((1 / (count - 3000)))',
        on=pair.following,
    )
    state = 'SELECT relkind, relhasrules, relispopulated, v::text FROM pg_class, public."100%" v WHERE oid = v.tableoid'
    with open_on(pair.serving)("shop") as serving, open_on(pair.following)("shop") as following:
        before = following.rows(state, None, soon())
        (view,) = (relation for relation in rows.relations(following, soon()) if relation.is_view)
        with pytest.raises(ServerError, match="division by zero"):
            rows.copy_view(serving, following, view, soon())
        assert following.rows(state, None, soon()) == before != []


def test_one_wrong_value_in_a_large_table_is_found_while_clients_write(pair: Pair) -> None:
    pair.run("UPDATE people SET email = 'wrong' WHERE id = 5", on=pair.following)
    with pair.handover() as handover, writing(pair), pytest.raises(Difference, match="in public.people of shop"):
        handover.compare(soon())


def test_an_open_transaction_does_not_hold_up_the_comparison(pair: Pair) -> None:
    with closing(psycopg2.connect(dsn(pair.serving, "shop"))) as session, session.cursor() as cursor:
        cursor.execute("DELETE FROM people WHERE id = 1")
        with pair.handover() as handover:
            handover.compare(soon())
            assert handover._comparison.unverified(soon()) == []


@pytest.mark.parametrize("seed", SEEDS)
def test_after_random_statements_the_handover_is_refused_or_the_dumps_are_equal(
    pair: Pair, pg_bindir: Path, seed: int
) -> None:
    """An odd seed plays a rollback. While that is kept, the watch must tell of each difference."""
    dice = random.Random(seed)
    played = []

    def play() -> None:
        for _ in range(5):
            played.append(dice.choice(tuple(NOT_REPLICATED) if dice.random() < 0.05 else CARRIED_OVER))
            with suppress(psycopg2.Error):
                pair.run(played[-1], dice.randrange(1, 100))

    def is_told_or_equal() -> bool:
        if poll().missing:
            assert NOT_REPLICATED.keys() & set(played), played
            return True
        serving, following = pair.dumps(pg_bindir, '--exclude-table-data="100%"')  # only the handover copies its rows
        return serving == following

    if seed % 2:
        with pair.watch() as poll:
            for _ in range(2):
                play()
                wait_for(is_told_or_equal, what=f"the watch, after {played}")
    try:
        with pair.handover() as handover:
            for step in (handover.compare, handover.wait_for_low_lag):
                play()
                step(soon())
            play()
            pair.finish(handover)
    except Difference:
        assert NOT_REPLICATED.keys() & set(played), played
        return
    serving, following = pair.dumps(pg_bindir)
    assert serving == following, played


def test_not_even_a_superuser_gets_in_during_the_handover(pair: Pair) -> None:
    conf = pair.serving.primary_conf(postgresql=LOGICAL)
    loaded = "SELECT setting FROM pg_settings WHERE name = 'default_transaction_read_only' AND pg_conf_load_time() > %s"
    with open_on(pair.serving)("") as conn:
        before = conn.row("SELECT now()::text", None, soon())
        pair.serving.server.write_conf(replace(conf, closed=True, handing_over=True), reload=True)
        try:
            wait_for(lambda: conn.rows(loaded, before, soon()), what="the reload")
            with pytest.raises(psycopg2.OperationalError, match="timeout expired"):
                psycopg2.connect(dsn(pair.serving, "shop"), connect_timeout=2)
            open_on(pair.serving)("shop").close()
        finally:
            pair.serving.server.write_conf(conf, reload=True)
    pair.run("BEGIN READ WRITE; INSERT INTO one VALUES (1)")


@pytest.mark.pg(">= 19")
def test_the_shutdown_of_a_handover_has_no_time_limit_for_the_subscriber(pair: Pair) -> None:
    name = "wal_sender_shutdown_timeout"
    limited = pair.serving.primary_conf(postgresql={**LOGICAL, "parameters": {**LOGICAL["parameters"], name: "1s"}})

    def hand_over() -> None:
        with pair.handover() as handover:
            handover.compare(soon())
            pair.serving.server.write_conf(replace(limited, handing_over=True), reload=True)
            try:
                handover.transfer_last_changes(soon())
            finally:
                pair.serving.server.write_conf(limited, reload=True)

    pair.serving.server.write_conf(limited, reload=True)
    wait_for(lambda: pair.serving.sql(f"SHOW {name}") == [("1s",)], what="the limit")
    hand_over()
    pair.serving.sql(f"ALTER SYSTEM SET {name} = '1s'")
    with pytest.raises(ServerError, match="would not wait until the other version has all changes"):
        hand_over()
