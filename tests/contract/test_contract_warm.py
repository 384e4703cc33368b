"""On a real server: the list of hot pages, and the ANALYZE after a promotion."""

import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from pgctl.model.server.hot_pages import CHUNK_BYTES
from pgctl.postgresql import run
from pgctl.postgresql.operations import prewarm
from pgctl.postgresql.operations.analyze import Analysis
from pgctl.postgresql.sql import connection, queries
from pgctl.primitives.errors import Postponed, ServerError
from tests.contract.pg_fixtures import member, soon
from tests.contract.services import PATIENCE, wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

ROWS = "AS SELECT generate_series(1, 5000) AS id"
SESSIONS = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgctl analyze'"


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as made:
        configure(made.bootstrap(), "autovacuum_naptime", "1d")
        yield made


def configure(server, name, value):
    server.sql(f"ALTER SYSTEM SET {name} = '{value}'")
    server.sql("SELECT pg_reload_conf()")
    wait_for(lambda: server.sql(f"SHOW {name}") == [(value,)], what=f"{name} to change")


def session(server, database=""):
    return connection.local(server.server.configured(), "test", soon(), database=database)


def hot_regions(server):
    return prewarm.list_hot_regions(server.server.configured(), PATIENCE, run.never)


def test_hot_pages_are_listed_without_a_commit_a_trigger_or_a_trace(alpha, tmp_path):
    assert hot_regions(alpha) == [], "a small cluster"
    (tmp_path / "space").mkdir()
    alpha.sql(f"CREATE TABLESPACE space LOCATION '{tmp_path}/space'")
    alpha.sql("""CREATE UNLOGGED TABLE public.big (pad text) WITH (fillfactor = 10) TABLESPACE space;
        INSERT INTO public.big SELECT repeat('x', 500) FROM generate_series(1, 6000);
        CREATE FUNCTION public.refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
        CREATE EVENT TRIGGER no_ddl ON ddl_command_start EXECUTE FUNCTION public.refuse()""")
    alpha.server.restart(alpha.primary_conf(), deadline=soon())
    configure(alpha, "synchronous_standby_names", "nobody")
    alpha.sql("SELECT FROM public.big WHERE ctid = '(1023,1)'; " * 3 + "SELECT FROM public.big WHERE ctid = '(17,1)'")
    objects = "SELECT count(*) FROM pg_proc UNION ALL SELECT count(*) FROM pg_namespace"
    before = alpha.sql(objects)

    ((filenode,),) = alpha.sql("SELECT pg_relation_filenode('public.big')")
    regions = [region for region in hot_regions(alpha) if region.filenode == filenode]
    assert [region.offsets for region in regions] == [[1008 * 8192], [16 * 8192]]
    assert prewarm.read_into_cache(alpha.server.instance.data_dir, regions, 2**30, run.never) == (2 * CHUNK_BYTES, True)
    assert alpha.sql(objects) == before

    configure(alpha, "dynamic_library_path", "/nowhere")
    with pytest.raises(ServerError, match="pg_buffercache is missing"):
        hot_regions(alpha)
    alpha.sql("SET synchronous_commit = local; ALTER EVENT TRIGGER no_ddl ENABLE ALWAYS")
    with pytest.raises(ServerError, match='would fire the event trigger "no_ddl"'):
        hot_regions(alpha)


def test_tables_are_analyzed_once_for_each_promotion_and_a_locked_one_later(alpha, caplog):
    alpha.sql(f"""SET search_path = public; CREATE TABLE locked {ROWS}; CREATE TABLE "100% ""odd" {ROWS};
        CREATE TABLE exempt WITH (autovacuum_enabled = off) {ROWS}; CREATE TABLE empty (id int);
        CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
        CREATE TABLE broken {ROWS}; CREATE INDEX ON broken (f(id));
        CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1 / 0; END'""")
    configure(alpha, "synchronous_standby_names", "nobody")
    instance = alpha.server.configured()

    def expect(*counts):
        query = "SELECT relname, analyze_count FROM pg_stat_all_tables WHERE analyze_count > 0 AND relid > 16383 ORDER BY 1"
        wait_for(lambda: alpha.sql(query) == list(counts), what=str(counts))

    with session(alpha) as other:
        other.rows("BEGIN; LOCK public.locked", None, soon())
        with pytest.raises(Postponed, match=r"public\.locked: .*lock timeout"):
            Analysis(2).proceed(instance)
        other.rows("ROLLBACK", None, soon())
    expect(('100% "odd', 1))
    Analysis(2).proceed(instance)
    expect(('100% "odd', 1), ("locked", 1))
    assert "could not analyze public.broken" in caplog.text

    (instance.wal_dir / "0000000A.history").touch()
    Analysis(10).proceed(instance)
    expect(('100% "odd', 2), ("locked", 2))

    (instance.wal_dir / "0000000B.history").touch()
    configure(alpha, "autovacuum", "off")
    analysis = Analysis(11)
    analysis.proceed(instance)
    assert analysis.analyzed == 0


def test_analyze_leaves_the_last_connections_to_others(alpha):
    alpha.sql("ALTER SYSTEM SET superuser_reserved_connections = 48")
    alpha.server.restart(alpha.primary_conf(), deadline=soon())
    with pytest.raises(Postponed, match="max_connections"):
        Analysis(2).proceed(alpha.server.configured())


def test_a_long_analyze_gives_way(alpha):
    alpha.sql("CREATE DATABASE app")

    def in_app(statement):
        with session(alpha, "app") as conn:
            conn.rows(statement, None, soon())

    in_app(f"""SET search_path = public; CREATE TABLE slow {ROWS};
        CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
            PERFORM pg_sleep(100) WHERE current_setting('application_name') = 'pgctl analyze'; RETURN 1; END$$;
        CREATE INDEX ON slow (f(id))""")
    stop = threading.Event()
    instance = replace(alpha.server.configured(), cancelled=stop.is_set)
    for disturb, message in (
        (lambda: in_app("ALTER TABLE public.slow ADD more int"), "canceling statement"),
        (stop.set, "interrupted"),
        (lambda: alpha.sql("DROP DATABASE app"), "needs the database"),
    ):
        stop.clear()
        with ThreadPoolExecutor() as pool:
            try:
                work = pool.submit(Analysis(2).proceed, instance)
                wait_for(lambda: bool(alpha.sql(f"{SESSIONS} AND wait_event = 'PgSleep'")), what="ANALYZE to run")
                activity = queries._ACTIVITY.replace("'10 s'", "'0 s' AND pid <> pg_backend_pid()")
                assert not alpha.sql(activity), "a preferred leader does not wait for it"
                disturb()
                with pytest.raises(ServerError if stop.is_set() else Postponed, match=message):
                    work.result(PATIENCE)
            finally:
                stop.set()
        wait_for(lambda: not alpha.sql(SESSIONS), what="its sessions to end")
