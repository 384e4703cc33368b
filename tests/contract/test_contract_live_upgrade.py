"""Another major version catches up by logical replication, on real servers: every row arrives once, there and back."""

import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import psycopg2
import pytest

from pgctl.model.server.server_config import StopMode
from pgctl.model.values import pg_syntax
from pgctl.model.wal import lsns
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.postgresql import build, definitions, publisher, rows, sessions, subscriber, unreplicated
from pgctl.upgrade.postgresql.handover import Handover
from pgctl.upgrade.postgresql.sessions import Connect
from tests.contract.logical_servers import LOGICAL, dsn, instance_of, open_on
from tests.contract.pg_fixtures import CLOCK, Member, member, soon
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

ODD = 'it\'s 100% "odd"'
DATABASES = ("shop", ODD)
TABLES = """
CREATE TABLE plain (id serial PRIMARY KEY, note text DEFAULT 'x', twice int GENERATED ALWAYS AS (length(note) * 2) STORED);
CREATE TABLE "Ident ity" ("The Id" bigint GENERATED ALWAYS AS IDENTITY (INCREMENT 5) PRIMARY KEY, t date DEFAULT now());
CREATE TABLE parts (id int, day int, PRIMARY KEY (day, id)) PARTITION BY LIST (day);
CREATE TABLE parts_1 PARTITION OF parts FOR VALUES IN (1);
CREATE TABLE parts_2 PARTITION OF parts FOR VALUES IN (2);
CREATE TABLE no_key (n int, f float8);
ALTER TABLE no_key REPLICA IDENTITY FULL;
CREATE TABLE large (n int PRIMARY KEY);
CREATE SEQUENCE untouched START 7;
"""
WRITE = """
INSERT INTO plain (note) VALUES (repeat('y', {n} % 50));
INSERT INTO "Ident ity" DEFAULT VALUES;
INSERT INTO parts VALUES ({n}, 1 + {n} % 2);
UPDATE parts SET day = 3 - day WHERE id = {n} - 5;
INSERT INTO no_key VALUES ({n}, 0.1 * {n});
UPDATE no_key SET f = f + 1 WHERE n = {n} - 3;
DELETE FROM no_key WHERE n = {n} - 9;
"""


class Clients(threading.Thread):
    """Writes to all tables of both databases, a transaction after the other, until told to stop."""

    def __init__(self, on: Member, begin: int = 0) -> None:
        super().__init__(daemon=True)
        self.number, self._on, self._stop_asked = begin, on, threading.Event()
        self.start()

    def run(self) -> None:
        with closing(psycopg2.connect(dsn(self._on, "shop"))) as shop, closing(psycopg2.connect(dsn(self._on, ODD))) as odd:
            while not self._stop_asked.wait(0.003):
                self.number += 1
                for each in (shop, odd):
                    with each, each.cursor() as cursor:
                        cursor.execute(WRITE.format(n=self.number))

    def end(self) -> int:
        self._stop_asked.set()
        self.join(30)
        return self.number


def transaction(on: Member, first: int) -> "psycopg2.extensions.connection":
    """One with many rows, left open."""
    session = psycopg2.connect(dsn(on, "shop"))
    with session.cursor() as cursor:
        cursor.execute("INSERT INTO large SELECT generate_series(%s, %s)", [first, first + 30000])
    return session


def same(one: Connect, other: Connect) -> list[str]:
    """The tables that differ."""
    found = []
    for name in DATABASES:
        with one(name) as here, other(name) as there:
            tables = rows.relations(here, soon())
            assert len(tables) >= 5
            found += [
                table.name for table in tables if rows.digest(here, table, soon()) != rows.digest(there, table, soon())
            ]
    return found


def confirmed(of: Connect) -> None:
    """Waits until the other server has all that was committed by now."""
    until = soon()
    with of("") as conn:
        goal = lsns.parse(conn.row("SELECT pg_current_wal_flush_lsn()", None, until)[0])
        while (publisher.confirmed_lsn(conn, until) or 0) < goal:
            if CLOCK.now() > until:
                pytest.fail("the subscriber has not caught up")
            CLOCK.sleep(Seconds(0.002))


def move_sequences(one: Connect, other: Connect) -> None:
    for name in DATABASES:
        with one(name) as here, other(name) as there:
            unreplicated.copy_sequences({name: here}, {name: there}, soon())
            assert unreplicated.sequence_values(here, soon()) == unreplicated.sequence_values(there, soon())


@pytest.mark.slow
def test_a_new_version_has_every_row_once_and_so_has_the_old_one_afterwards(tmp_path: Path, bin_dir: Path, to: int) -> None:
    """Clients write all the time, in two databases, and two large transactions are open at the wrong moments."""
    with member(tmp_path, "old", bin_dir) as old, member(tmp_path, "first", bin_dir) as first:
        old.bootstrap(postgresql=LOGICAL)
        for name in DATABASES:
            old.sql(f"CREATE DATABASE {pg_syntax.quoted(name)}")
            with closing(psycopg2.connect(dsn(old, name))) as session, session, session.cursor() as cursor:
                cursor.execute(TABLES)
        standby = replace(first.standby_conf(old), postgresql=LOGICAL)
        first.server.clone(old.upstream(first), standby)
        first.server.start(standby, deadline=soon())
        serving, clients = open_on(old), Clients(old)

        first.server.stop(StopMode.FAST, deadline=soon())
        early = transaction(old, 1_000_000)
        threading.Timer(0.5, early.commit).start()
        publisher.publish(serving, CLOCK, soon())
        late = transaction(old, 2_000_000)
        instance = instance_of(first)
        for _ in range(2):  # as after an agent was killed
            build.upgrade_standby(instance, standby, serving, to, soon(240))
        begins = build.read_start(instance)
        assert begins.databases == DATABASES
        first.server.start(first.primary_conf(postgresql=LOGICAL), deadline=soon())
        following = open_on(first)
        for _ in range(2):
            subscriber.subscribe(following, partial(dsn, old), begins, soon())
        logged = instance.start_log.read_text("utf-8")
        assert "subenabled" in logged and "CREATE SUBSCRIPTION" not in logged, "there is a password in it"
        late.commit()
        with ExitStack() as stack:
            here = {name: stack.enter_context(serving(name)) for name in sessions.databases(serving, soon())}
            there = {name: stack.enter_context(following(name)) for name in DATABASES}
            handover = Handover(CLOCK, here, there, stack.enter_context(serving("")))
            handover.compare(soon())
            wait_for(lambda: clients.number > 100, what="the clients to write")
            number = clients.end()
            old.server.reload()
            handover.transfer_last_changes(soon())
            for session in handover.following.values():
                subscriber.unsubscribe(session, soon())
        assert same(serving, following) == []

        old.sql("CREATE ROLE somebody")
        with serving("") as one, following("shop") as other, pytest.raises(ServerError, match="role somebody"):
            Handover(CLOCK, {"postgres": one}, {"shop": other}, one).compare(soon())
        publisher.unpublish(serving, soon())
        publisher.publish(following, CLOCK, soon())
        back = publisher.choose_start(following, soon())
        clients = Clients(first, number)
        subscriber.subscribe(serving, partial(dsn, first), back, soon())
        wait_for(lambda: clients.number >= number + 50, what="the clients to write")
        clients.end()
        confirmed(following)
        move_sequences(following, serving)
        assert same(following, serving) == []


@pytest.fixture
def alone(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap(postgresql=LOGICAL)
        with closing(psycopg2.connect(dsn(alpha, "postgres"))) as session, session, session.cursor() as cursor:
            cursor.execute(TABLES)
        yield alpha


CHANGES = {
    "ALTER TABLE public.plain ADD more int": "table public.plain",
    "ALTER TABLE public.plain ALTER note SET DEFAULT 'z'": "table public.plain",
    "ALTER TABLE public.no_key ADD CHECK (n > -1)": "table public.no_key",
    "CREATE INDEX ON public.plain (note)": "index public.plain_note_idx",
    "CREATE FUNCTION public.f() RETURNS int LANGUAGE sql AS 'SELECT 1'": "function public.f()",
    "CREATE OR REPLACE FUNCTION public.f() RETURNS int LANGUAGE sql AS 'SELECT 2'": "function public.f()",
    "GRANT SELECT ON public.plain TO rewinder": "table public.plain",
    "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO rewinder": "default acl",
    "CREATE TYPE public.e AS ENUM ('a')": "type public.e",
    "ALTER TYPE public.e ADD VALUE 'b'": "type public.e",
    "COMMENT ON COLUMN public.plain.note IS 'what'": "table public.plain",
    "ALTER SEQUENCE public.untouched INCREMENT 3": "sequence public.untouched",
    "DROP TABLE public.parts_2": "table public.parts_2",
    "ALTER ROLE rewinder SET work_mem = '9MB'": "role rewinder",
    "GRANT pg_monitor TO rewinder": "role rewinder",
    "ALTER SEQUENCE public.untouched OWNED BY public.large.n": "sequence public.untouched",
    "COMMENT ON ROLE rewinder IS 'who'": "role rewinder",
    "CREATE DATABASE another": "database another",
}
MAINTENANCE = (
    "INSERT INTO public.plain (note) SELECT n::text FROM generate_series(1, 1000) n",
    "VACUUM FULL public.plain",
    "REINDEX TABLE CONCURRENTLY public.plain",
    "TRUNCATE public.parts",
    "VACUUM (FREEZE, ANALYZE)",
    "SELECT nextval('public.untouched')",
    "ALTER ROLE rewinder PASSWORD 'another'",  # it is carried over
)


def test_every_changed_definition_is_named_and_maintenance_changes_none(alone: Member) -> None:
    def both() -> dict[str, str]:
        with open_on(alone)("") as conn:
            return {**definitions.read_database(conn, soon()), **definitions.read_globals(conn, soon())}

    before = both()
    with closing(psycopg2.connect(dsn(alone, "postgres"))) as session, session.cursor() as cursor:
        session.autocommit = True
        cursor.execute("CREATE TEMP TABLE passing (id serial PRIMARY KEY, note text)")
        for statement in MAINTENANCE:
            alone.sql(statement)
        assert definitions.changed_objects(before, both()) == ()
    for statement, name in CHANGES.items():
        alone.sql(statement)
        found, before = definitions.changed_objects(before, now := both()), now
        assert any(each.startswith(name) for each in found), (statement, found)


def test_where_no_slot_is_left_it_is_said_what_to_do_and_nothing_stays(alone: Member) -> None:
    serving = open_on(alone)
    for number in range(10):
        alone.sql(f"SELECT pg_create_physical_replication_slot('s{number}')")
    with pytest.raises(ServerError, match="no logical slot for postgres: .*raise max_replication_slots"):
        publisher.publish(serving, CLOCK, soon())
    publisher.unpublish(serving, soon())
    assert alone.sql("SELECT count(*) FROM pg_publication") == [(0,)]


def test_a_cluster_without_any_table_can_be_followed_too(alone: Member) -> None:
    alone.sql("DROP SCHEMA public CASCADE")
    alone.sql("CREATE SCHEMA public")
    serving = open_on(alone)
    publisher.publish(serving, CLOCK, soon())
    assert publisher.choose_start(serving, soon()).databases == ("postgres",)
    publisher.unpublish(serving, soon())
    assert publisher.choose_start(serving, soon()).databases == ()


@pytest.mark.slow
def test_a_transaction_that_does_not_end_is_named_with_what_ends_it(alone: Member) -> None:
    """No slot can be made before its end; here it is in another database than the one that waits."""
    alone.sql("CREATE DATABASE another TEMPLATE postgres")
    with closing(psycopg2.connect(dsn(alone, "another"))) as session, session.cursor() as cursor:
        cursor.execute("INSERT INTO large VALUES (1)")
        with pytest.raises(ServerError, match=r"another has transactions that .*, and .* before their end: \d+") as caught:
            publisher.publish(open_on(alone), CLOCK, soon(100))
        assert f"pg_terminate_backend({session.info.backend_pid})" in caught.value.hint


def test_the_password_of_a_role_with_a_percent_sign_is_carried_over(alone: Member, tmp_path: Path, pg_bindir: Path) -> None:
    stored = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app@%'"
    with member(tmp_path, "beta", pg_bindir) as beta:
        alone.sql("""CREATE ROLE "app@%" PASSWORD 'new'""")
        beta.bootstrap().sql("""CREATE ROLE "app@%" PASSWORD 'old'""")
        with open_on(alone)("") as one, open_on(beta)("") as other:
            unreplicated.copy_passwords({"postgres": one}, {"postgres": other}, soon())
            assert other.rows(stored, None, soon()) == one.rows(stored, None, soon())


def test_only_tables_with_a_replica_identity_are_published_and_a_copy_keeps_no_others(alone: Member) -> None:
    """Another would be unnoticed in the comparison of the schema, and its changes would be lost."""
    serving, names = open_on(alone), "SELECT relname FROM pg_class WHERE relname IN ('plain', 'staging') ORDER BY 1"
    publisher.publish(serving, CLOCK, soon())
    alone.sql("CREATE TABLE public.staging AS SELECT 1 AS n; UPDATE public.staging SET n = 2")
    begins = publisher.choose_start(serving, soon())
    publisher.drop_unpublished(serving, begins, soon())
    assert alone.sql(names) == [("plain",)]
    publisher.unpublish(serving, soon())
    publisher.drop_unpublished(serving, begins, soon())
    assert alone.sql(names) == [("plain",)], "as when the step is repeated"


def test_sequences_pass_the_values_that_replication_brought_and_skip_more(alone: Member) -> None:
    alone.sql('INSERT INTO public.plain (id) VALUES (40); CREATE TABLE public."100%" (n int)')
    alone.sql(
        "CREATE SEQUENCE public.down INCREMENT -1; ALTER TABLE public.\"100%\" ALTER n SET DEFAULT nextval('public.down')"
    )
    alone.sql('INSERT INTO public."100%" VALUES (-9); INSERT INTO public."Ident ity" OVERRIDING SYSTEM VALUE VALUES (1)')
    alone.sql("CREATE SEQUENCE public.short MAXVALUE 999")
    with open_on(alone)("") as conn:
        unreplicated.advance_sequences(conn, soon())
    sequences = ("plain_id_seq", "down", '"Ident ity_The Id_seq"', "untouched", "short")
    assert [alone.sql(f"SELECT nextval('public.{name}')")[0][0] for name in sequences] == [
        100_041, -100_010, 500_006, 100_008, 11
    ]  # fmt: skip
