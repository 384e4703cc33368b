"""The probe on a real server: what is broken, what is only busy, and how near wraparound is."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import psycopg2
import pytest

from pgctl.agent.collectors import proxies
from pgctl.model.server.server_state import Phase
from pgctl.model.server.serving import ID_LIMIT, Cause, Holder
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.postgresql.process import serving
from pgctl.postgresql.process.serving import LoginProbe
from pgctl.postgresql.sql import connection, observations, queries, wraparound
from pgctl.postgresql.sql.connection import QueryFailed
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, PASSWORDS, Member, all_connections_taken, member, soon, stop_fast
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

PARAMETERS = {**DYNAMIC["parameters"], "wal_level": "logical", "max_prepared_transactions": 2, "autovacuum": "off"}
SECTION = {**DYNAMIC, "parameters": PARAMETERS}


@pytest.fixture
def alpha(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap(postgresql=SECTION)


def session(of: Member) -> closing:
    return closing(psycopg2.connect(host="127.0.0.1", port=of.section.port, user="postgres", password=PASSWORDS["postgres"]))


def test_a_busy_server_has_not_failed_and_a_broken_one_has(alpha: Member) -> None:
    instance, postmaster = alpha.server.configured(), alpha.look().postmaster

    def log_in() -> LoginProbe:
        return serving.log_in(instance, postmaster, CLOCK.now(), LoginProbe())

    def finds(cause: Cause | None, words: str) -> None:
        """A login on a loaded machine may time out, which says nothing yet."""
        wait_for(lambda: (found := log_in()).cause is cause and words in found.detail, what=words)

    next_xid = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text"
    before = alpha.sql(next_xid)
    wait_for(lambda: log_in() == LoginProbe(), what="a login")
    assert serving.write_block(instance.wal_dir) is None and alpha.sql(next_xid) == before

    with all_connections_taken(alpha):
        finds(None, "too many clients")
    wait_for(lambda: log_in() == LoginProbe(), what="a free connection")

    with session(alpha) as holder:
        holder.cursor().execute("LOCK pg_authid")
        finds(None, "wait for a lock")
        # The first reading loses the kept session, and the second gets no new one.
        assert [alpha.server.probe(Seconds(0.5)).phase for _ in range(2)] == [Phase.PRIMARY] * 2

    alpha.sql("ALTER ROLE ALL SET session_preload_libraries = 'missing'")
    finds(Cause.SESSIONS, '"missing"')


def test_the_probe_uses_the_socket_only_while_it_is_admitted_there(alpha: Member, monkeypatch) -> None:
    hosts = []
    connect = connection.Connection

    def noting(keywords, *more):
        hosts.append("socket" if keywords["host"].startswith("/") else "TCP")
        return connect(keywords, *more)

    def log_in(last: LoginProbe = LoginProbe()) -> LoginProbe:
        hosts.clear()
        return serving.log_in(alpha.server.configured(), postmaster, CLOCK.now(), last)

    def configure(**changes: object) -> None:
        alpha.server.write_conf(alpha.primary_conf(postgresql=SECTION | changes), reload=True)

    postmaster = alpha.look().postmaster
    monkeypatch.setattr(connection, "Connection", noting)
    log_in()
    assert hosts == ["TCP"]
    configure(use_unix_socket_probe=True)
    wait_for(lambda: log_in() == LoginProbe() and hosts == ["socket"], what="a login through the socket")

    configure(use_unix_socket_probe=True, pg_hba=DYNAMIC["pg_hba"][1:])
    refused = LoginProbe(avoids_socket=True)
    wait_for(lambda: log_in() == refused, what="a login through TCP instead")
    assert log_in(refused).avoids_socket and hosts == ["TCP"]


def test_a_server_that_keeps_only_the_agent_waiting_is_not_hung(alpha: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    def read_state_of_stopped_backend(conn, *more):
        os.kill(conn.backend_pid, signal.SIGSTOP)
        stopped.callback(os.kill, conn.backend_pid, signal.SIGCONT)
        alpha.sql("CREATE TABLE public.written ()")
        return read_state(conn, *more)

    alpha.look()
    with session(alpha) as holder:
        holder.cursor().execute("LOCK pg_replication_origin")
        state = alpha.server.probe(Seconds(1.0))  # less than its statement_timeout
        assert state.phase is Phase.PRIMARY and state.problem

    read_state = queries.read_state
    monkeypatch.setattr(queries, "read_state", read_state_of_stopped_backend)
    with ExitStack() as stopped:
        state = alpha.server.probe(Seconds(2.0))
    assert state.phase is Phase.PRIMARY and "no answer" in state.problem


def test_the_agent_stays_out_of_pg_stat_statements_and_so_never_waits_for_its_lock(tmp_path: Path, pg_bindir: Path) -> None:
    section = {**SECTION, "parameters": {**PARAMETERS, "shared_preload_libraries": "pg_stat_statements"}}
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap(postgresql=section).sql("CREATE EXTENSION pg_stat_statements SCHEMA public")
        with session(alpha) as client:
            client.cursor().execute("SELECT now()")
        assert alpha.look().lsn
        assert alpha.sql("SELECT query FROM public.pg_stat_statements WHERE query LIKE '%SELECT%'") == [("SELECT now()",)]


@pytest.mark.slow
def test_a_probe_writes_no_wal(alpha: Member) -> None:
    instance, postmaster = alpha.server.configured(), alpha.look().postmaster

    def probes_in_silence() -> bool:
        """The server itself writes a record now and then."""
        before = alpha.sql("SELECT pg_current_wal_insert_lsn()")
        serving.log_in(instance, postmaster, CLOCK.now(), LoginProbe())
        serving.write_block(instance.wal_dir)
        alpha.look()
        return alpha.sql("SELECT pg_current_wal_insert_lsn()") == before

    wait_for(probes_in_silence, what="a probe without WAL")
    assert alpha.sql("SELECT count(*) FROM pg_ls_waldir() WHERE name LIKE '%pgctl%'") == [(0,)]


@pytest.mark.slow
def test_the_owner_of_the_oldest_id_is_named(alpha: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    """And not a later transaction, whose snapshot is as old."""
    monkeypatch.setattr(wraparound, "WARNING_AGE", 0)
    assert alpha.look().wraparound.holder == ""
    with session(alpha) as old, session(alpha) as later:
        old.cursor().execute("SELECT pg_current_xact_id()")
        alpha.sql("DO $$ BEGIN FOR i IN 1..3000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
        later.cursor().execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        assert alpha.look().wraparound[4:] == (Holder.TRANSACTION, str(old.get_backend_pid()), "postgres")
        old.cursor().execute("PREPARE TRANSACTION 'forgotten'")
        assert alpha.look().wraparound[4:] == (Holder.PREPARED, "forgotten", "postgres")


@pytest.mark.slow
def test_a_server_that_has_stopped_for_wraparound_says_so(alpha: Member, pg_bindir: Path) -> None:
    assert not alpha.look().wraparound.stopped
    alpha.sql("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
    ((oldest,),) = alpha.sql("SELECT oldest_xid::text FROM pg_control_checkpoint()")
    stop_fast(alpha)
    data, xid = Path(alpha.section.data_dir), ID_LIMIT - 500_000
    subprocess.run([pg_bindir / "pg_resetwal", "-x", str(xid), "-u", oldest, data], check=True, capture_output=True)
    (data / "pg_xact" / f"{xid >> 20:04X}").write_bytes(bytes(256 * 1024))
    alpha.server.start(alpha.primary_conf(postgresql=SECTION), deadline=soon())
    with pytest.raises(QueryFailed, match="wraparound"):
        alpha.sql("CREATE TABLE public.t ()")
    found = alpha.look().wraparound
    assert found.stopped and found.cause == 'the slot "feed" holds back VACUUM'


def test_an_agent_observes_subscriptions_collations_and_dead_addresses(alpha: Member) -> None:
    def inspect():
        with connection.local(alpha.server.configured(), "inspection", soon()) as conn:
            return observations.read(conn, soon())

    alpha.sql("CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false)")
    assert inspect().async_subscriptions == (), "it is disabled"
    alpha.sql("ALTER SUBSCRIPTION s ENABLE")
    assert inspect().async_subscriptions == (("postgres", "s"),)
    alpha.sql("ALTER SUBSCRIPTION s SET (synchronous_commit = on)")
    assert inspect().async_subscriptions == ()

    icu = alpha.sql("SELECT collversion FROM pg_collation WHERE collname = 'de-x-icu'")
    if icu and alpha.look().version >= 150000:
        alpha.sql("CREATE DATABASE german TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER icu ICU_LOCALE 'de'")
        assert inspect().collations["ICU de"] == icu[0][0]

    alpha.sql("CREATE UNLOGGED TABLE public.carts (name text PRIMARY KEY)")
    if icu:
        alpha.sql('CREATE COLLATION public.sorted FROM "de-x-icu"')
        alpha.sql("CREATE INDEX ON public.carts (name COLLATE public.sorted)")
        alpha.sql("UPDATE pg_collation SET collversion = '1.0' WHERE collname = 'sorted'")
    with connection.local(alpha.server.configured(), "inspection", soon()) as conn:
        assert "postgres" in observations.databases(conn, soon())
        found = observations.read_database(conn, soon())
    assert (found.collations, found.unlogged_tables) == ({"sorted": icu[0][0]} if icu else {}, ("postgres.public.carts",))
    assert found.recorded_collations == ({"sorted": "1.0"} if icu else {})

    port = alpha.section.port
    proxy = Proxy({"a": "127.0.0.1", "b": "127.0.0.2"}, pooler=True)
    assert proxies.probe(proxy, "a", port, port, port) == ("a", ("127.0.0.2",), ("b",), ("127.0.0.2",))
