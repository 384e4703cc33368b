"""What logical replication does not carry over reaches the other version all the same, on real servers, there and back."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import psycopg2
import pytest
from psycopg2.extensions import make_dsn

from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.cli import catalogs, databases
from pgctl.upgrade.cli.reading import Database, Reading, Row
from pgctl.upgrade.postgresql import build, definitions, publisher, sessions, subscriber
from pgctl.upgrade.postgresql.handover import Handover
from tests.contract.logical_servers import LOGICAL, dsn, instance_of, open_on
from tests.contract.pg_fixtures import CLOCK, Member, member, soon, stop_fast
from tests.contract.services import PATIENCE, wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

CONF = {**LOGICAL, "parameters": {**LOGICAL["parameters"], "max_prepared_transactions": 5}}
OBJECTS = """
CREATE TYPE public.pair AS (a int, b text);
CREATE TABLE public.item (id int PRIMARY KEY, p public.pair DEFAULT (1, 'x'));
CREATE MATERIALIZED VIEW public.items AS SELECT count(*) AS n FROM public.item;
CREATE MATERIALIZED VIEW public.listed AS SELECT id FROM public.item;
CREATE UNIQUE INDEX ON public.listed (id);
CREATE MATERIALIZED VIEW public.later AS SELECT id FROM public.item WITH NO DATA;
CREATE ROLE somebody LOGIN PASSWORD 'before';
"""
KEYLESS = """
CREATE TABLE public.plain (a int, t text[]); INSERT INTO public.plain SELECT n, '{x}' FROM generate_series(1, 9) n;
CREATE TABLE public."Odd name" (a int); INSERT INTO public."Odd name" SELECT generate_series(1, 9);
CREATE TABLE public.late (id int PRIMARY KEY DEFERRABLE); INSERT INTO public.late SELECT generate_series(1, 9);
CREATE TABLE public.doc (j json); INSERT INTO public.doc SELECT to_json(n) FROM generate_series(1, 9) n;
CREATE TABLE public.sub_doc () INHERITS (public.doc); INSERT INTO public.sub_doc SELECT * FROM ONLY public.doc;
CREATE TABLE public.place (n int, p point) PARTITION BY LIST (n);
CREATE TABLE public.place_1 PARTITION OF public.place FOR VALUES IN (1);
INSERT INTO public.place SELECT 1, point(n, n) FROM generate_series(1, 9) n;
CREATE TABLE public.shown (a int, b int GENERATED ALWAYS AS (a * 2) STORED);
INSERT INTO public.shown SELECT generate_series(1, 9);
CREATE TABLE public.shown_key (a int, b int GENERATED ALWAYS AS (a * 2) STORED, PRIMARY KEY (a, b));
INSERT INTO public.shown_key SELECT generate_series(1, 9);
CREATE TABLE public.own (id int PRIMARY KEY); INSERT INTO public.own SELECT generate_series(1, 9);
ALTER TABLE public.own ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
"""
"""Tables that cannot be followed as they are. With nine rows each."""
CHANGE_ALL = """DO $$ DECLARE t record; BEGIN
  FOR t IN SELECT c.oid::regclass AS name, (SELECT min(quote_ident(attname)) FROM pg_attribute
      WHERE attrelid = c.oid AND attnum > 0 AND attgenerated = '' AND attidentity = '') AS part
    FROM pg_class c WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace
  LOOP
    EXECUTE format('UPDATE ONLY %1$s SET %2$s = %2$s WHERE ctid = (SELECT max(ctid) FROM ONLY %1$s)', t.name, t.part);
    EXECUTE format('DELETE FROM ONLY %1$s WHERE ctid = (SELECT min(ctid) FROM ONLY %1$s)', t.name);
  END LOOP;
END $$"""
VIEWS = "SELECT (SELECT n FROM public.items), (SELECT count(*) FROM public.listed), (SELECT count(*) FROM public.later)"
PASSWORD = "SELECT rolpassword FROM pg_authid WHERE rolname = 'somebody'"
PAIRS = "SELECT p::text, count(*) FROM public.item GROUP BY 1"
NEXT = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint"


def run(one: Member, *statements: str) -> None:
    """As a client, each in a transaction of its own."""
    with closing(psycopg2.connect(dsn(one, "postgres"))) as session, session.cursor() as cursor:
        session.autocommit = True
        for statement in statements:
            cursor.execute(statement)


def fixes(one: Member, to: int) -> list[str]:
    """The statements that `pgctl upgrade --check --sql` names for its database."""
    ((version,),) = one.sql("SELECT current_setting('server_version_num')::int")
    found = {
        query: tuple(Row(str(name), str(detail or "")) for name, detail in one.sql(sql))
        for query, sql in catalogs.QUERIES.items()
        if version // 10000 >= catalogs.SINCE.get(query, 0)
    }
    reading = Reading("test", to, one.name, version, "logical", 0, (Database("postgres", found),), (), (), {})
    return [fix.statement for fix in databases.fixes(reading, reading.databases[0])]


@pytest.fixture
def pair(tmp_path: Path, bin_dir: Path, to: int) -> Iterator[tuple[Member, Member]]:
    """A server, and one of a later version that follows it. A transaction was prepared when the copy was made."""
    with member(tmp_path, "old", bin_dir) as old, member(tmp_path, "first", bin_dir) as first:
        old.bootstrap(postgresql=CONF)
        run(old, *OBJECTS.strip().split("\n"), *KEYLESS.strip().split("\n"))
        run(old, *fixes(old, to))
        assert fixes(old, to) == []
        standby = replace(first.standby_conf(old), postgresql=CONF)
        first.server.clone(old.upstream(first), standby)
        first.server.start(standby, deadline=soon())
        stop_fast(first)
        serving = open_on(old)
        publisher.publish(serving, CLOCK, soon())
        run(old, "BEGIN; INSERT INTO public.item VALUES (1000); PREPARE TRANSACTION 'early'")
        instance = instance_of(first)
        build.upgrade_standby(instance, standby, serving, to, soon(240))
        run(old, "COMMIT PREPARED 'early'")
        first.server.start(first.primary_conf(postgresql=CONF), deadline=soon())
        subscriber.subscribe(open_on(first), partial(dsn, old), build.read_start(instance), soon())
        yield old, first


def hand_over(stack: ExitStack, serving: Member, first: Member) -> Handover:
    one, other = open_on(serving), open_on(first)
    names = sessions.databases(one, soon())
    here = {name: stack.enter_context(one(name)) for name in names}
    return Handover(CLOCK, here, {"postgres": stack.enter_context(other("postgres"))}, stack.enter_context(one("")))


def test_views_passwords_and_transaction_ids_are_carried_over_there_and_back(pair: tuple[Member, Member]) -> None:
    old, new = pair
    for number, (serving, first) in enumerate((pair, (new, old)), 1):
        if first is old:
            publisher.unpublish(open_on(old), soon())
            publisher.publish(open_on(new), CLOCK, soon())
            begins = publisher.choose_start(open_on(new), soon())
            instance = Instance(old.section, "test", old.name, CLOCK, {})
            found = definitions.read_all(sessions.in_each_database(open_on(new), soon()), soon())
            build.record_schema(instance, found)
            subscriber.subscribe(open_on(old), partial(dsn, new), begins, soon())
        rows = [f"INSERT INTO public.item VALUES ({number * 100 + n})" for n in range(10)]
        refresh = [f"REFRESH MATERIALIZED VIEW public.{name}" for name in ("items", "later")]
        run(serving, "DO $$ BEGIN FOR i IN 1..20000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
        run(serving, *rows, *refresh, f"ALTER ROLE somebody PASSWORD 'early {number}'")
        with ExitStack() as stack:
            handover = hand_over(stack, serving, first)
            handover.compare(soon(120))
            assert first.sql(VIEWS) == [(number * 10 + 1, 11 if number > 1 else 0, number * 10 + 1)]
            run(serving, "REFRESH MATERIALIZED VIEW CONCURRENTLY public.listed", f"ALTER ROLE somebody PASSWORD '{number}'")
            serving.server.reload()
            handover.transfer_last_changes(soon(120))
            assert first.sql(VIEWS) == serving.sql(VIEWS) == [(number * 10 + 1,) * 3]
            assert first.sql(PASSWORD) == serving.sql(PASSWORD)
            assert first.sql(PAIRS) == serving.sql(PAIRS) == [("(1,x)", number * 10 + 1)]
            assert first.sql(NEXT) > serving.sql(NEXT), "no transaction has a lower id than one before"
            for session in handover.following.values():
                subscriber.unsubscribe(session, soon())


def test_a_subscription_goes_on_with_the_new_password_of_its_role(pair: tuple[Member, Member]) -> None:
    """Without it the server that follows is refused from its next connection on, and loses nothing meanwhile."""
    serving, first = pair
    count = "SELECT count(*) FROM public.item"

    def follow_with(password: str) -> None:
        def source(database: str) -> str:
            return make_dsn(dsn(serving, database), user="follower", password=password)

        subscriber.subscribe(open_on(first), source, publisher.SubscriptionStart(Lsn(1), ("postgres",)), soon())

    def arrives(wanted: int, seconds: float) -> bool:
        until = soon(seconds)
        while (there := first.sql(count)[0][0]) != wanted and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.05))
        return there == wanted

    first.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = 200")
    first.server.reload()
    assert arrives(1, PATIENCE)
    run(serving, "CREATE ROLE follower LOGIN REPLICATION PASSWORD 'former'")
    follow_with("former")
    run(serving, "INSERT INTO public.item VALUES (1)")
    assert arrives(2, PATIENCE)
    run(serving, "ALTER ROLE follower PASSWORD 'new'")
    ended = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE usename = 'follower'"
    wait_for(lambda: not serving.sql(ended), what="its session to end")
    run(serving, "INSERT INTO public.item VALUES (2)")
    log = instance_of(serving).start_log
    wait_for(lambda: 'authentication failed for user "follower"' in log.read_text("utf-8"), what="it to be refused")
    assert not arrives(3, 0)
    follow_with("new")
    assert arrives(3, PATIENCE) and first.sql("SELECT sum(id) FROM public.item") == [(1003,)]


def test_changes_of_tables_without_a_usable_key_arrive_once_they_are_mended(pair: tuple[Member, Member]) -> None:
    old, first = pair
    run(old, CHANGE_ALL)
    with ExitStack() as stack:
        handover = hand_over(stack, old, first)
        handover.compare(soon(120))
        old.server.reload()
        handover.transfer_last_changes(soon(120))
    number = "SELECT count(*) FROM {}"
    for table in ("plain", '"Odd name"', "late", "ONLY public.doc", "sub_doc", "place", "shown", "shown_key", "own"):
        where = table if "public" in table else f"public.{table}"
        assert first.sql(number.format(where)) == [(8,)], table


CHECKED = """
CREATE TABLE no_key (a int);
CREATE TABLE late_key (id int PRIMARY KEY DEFERRABLE, t varchar(3), tt text[], c cidr, u uuid, m money);
CREATE TABLE with_json (a json[]); ALTER TABLE with_json REPLICA IDENTITY FULL;
CREATE TABLE json_and_key (a json, id int PRIMARY KEY); ALTER TABLE json_and_key REPLICA IDENTITY FULL;
CREATE DOMAIN place AS point; CREATE TABLE places (p place);
CREATE TABLE doubled (a int, b int GENERATED ALWAYS AS (a * 2) STORED); ALTER TABLE doubled REPLICA IDENTITY FULL;
CREATE TABLE doubled_key (a int, b int GENERATED ALWAYS AS (a * 2) STORED, PRIMARY KEY (a, b));
CREATE FUNCTION helper(int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 > 0';
CREATE FUNCTION with_schema(int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT public.helper($1)';
CREATE FUNCTION without(int) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN helper ($1); END';
CREATE FUNCTION reads(int) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1 IN (SELECT a FROM No_Key); END';
CREATE FUNCTION with_path(int) RETURNS bool LANGUAGE sql IMMUTABLE SET search_path = public AS 'SELECT helper($1)';
CREATE TABLE checked (id int PRIMARY KEY, CHECK (with_schema(id)), CHECK (without(id)), CHECK (with_path(id)));
CREATE INDEX ON checked (reads(id));
CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (own int UNIQUE, PRIMARY KEY (id)) INHERITS (parent);
CREATE TABLE called (id int PRIMARY KEY, "F" regproc, rights aclitem[]);
CREATE SCHEMA shop; SET search_path = shop, public; CREATE TABLE rate (id int PRIMARY KEY);
CREATE FUNCTION inner_() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM rate); END';
CREATE FUNCTION outer_() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN shop.inner_(); END';
CREATE FUNCTION unused() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN inner_(); END';
CREATE VIEW rates AS SELECT outer_(); CREATE VIEW plain AS SELECT unused();
CREATE MATERIALIZED VIEW report AS TABLE rates WITH NO DATA;  -- from 17 on it cannot be filled
ALTER ROLE rewinder IN DATABASE postgres SET default_transaction_read_only = off;
ALTER ROLE replicator SET default_transaction_read_only = false; ALTER ROLE rewinder SET default_transaction_read_only = on;
CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER ordinary ON ddl_command_end EXECUTE FUNCTION on_ddl();
CREATE EVENT TRIGGER always ON ddl_command_end EXECUTE FUNCTION on_ddl(); ALTER EVENT TRIGGER always ENABLE ALWAYS;
"""


def test_the_check_finds_what_replication_would_stop_at(tmp_path: Path, pg_bindir: Path) -> None:
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap()
        run(alpha, CHECKED)
        found = {query: dict(alpha.sql(sql)) for query, sql in catalogs.QUERIES.items() if query not in catalogs.SINCE}
        assert found["replica-identity"].keys() == {"public.no_key", "public.late_key", "public.places"}
        assert found["incomparable"] == {"public.with_json": "a json[]", "public.places": "p public.place"}
        assert found["generated"] == {"public.doubled": None}
        assert found["generated-keys"] == {"public.doubled_key": "b"}
        assert found["unqualified-name"] == {"public.without(integer)": "public.helper"}
        assert found["unqualified-in-maintenance"] == {
            "public.reads(integer)": "public.no_key",
            "shop.inner_()": "shop.rate",
        }
        assert found["event-trigger"] == {"always": "ENABLE ALWAYS"}
        assert found["writable-setting"] == {"ROLE rewinder IN DATABASE postgres": "", "ROLE replicator": ""}
        assert found["inheriting"] == {"public.child": "public.parent", "public.parent": "public.parent"}
        assert found["reg-column"] == {'"F" of public.called': "regproc", "rights of public.called": "aclitem[]"}
        assert found["followed"] == {"yes": ""} and found["open-transaction"] == {}
        with closing(psycopg2.connect(dsn(alpha, "postgres"))) as session, session.cursor() as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            run(alpha, "DROP TABLE public.no_key CASCADE")
            cursor.execute(catalogs.QUERIES["replica-identity"])
            assert dict(cursor.fetchall()) == found["replica-identity"], "a table dropped meanwhile keeps its name"


def test_a_slot_and_a_prepared_transaction_that_came_meanwhile_are_named(pair: tuple[Member, Member]) -> None:
    old, first = pair
    with ExitStack() as stack:
        handover = hand_over(stack, old, first)
        handover.compare(soon(120))
        old.sql("SELECT pg_create_logical_replication_slot('feed', 'test_decoding')")
        with pytest.raises(ServerError, match=r"postgres has logical slots, which would be lost: feed"):
            handover.require_same_objects(soon())
        old.sql("SELECT pg_drop_replication_slot('feed')")
        run(old, "BEGIN; INSERT INTO public.item VALUES (7); PREPARE TRANSACTION 'it''s mine'")
        old.server.reload()
        with pytest.raises(ServerError, match=r"postgres has prepared transactions, which would be lost: it's mine"):
            handover.transfer_last_changes(soon(120))
