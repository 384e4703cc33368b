"""A server that speaks German: what goes wrong is understood all the same."""

import locale
import socket
from contextlib import suppress
from dataclasses import replace

import pytest
from psycopg2.extensions import make_dsn

from pgctl.model.server.server_state import Phase
from pgctl.postgresql.messages import complaints
from pgctl.postgresql.messages.tail import Tail
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import NotBegun, ServerError
from tests.contract.pg_fixtures import DYNAMIC, member, soon, stop_fast
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

GERMAN = "de_DE.UTF-8"


def installed():
    before = locale.setlocale(locale.LC_MESSAGES)
    with suppress(locale.Error):
        locale.setlocale(locale.LC_MESSAGES, GERMAN)
        locale.setlocale(locale.LC_MESSAGES, before)
        return True
    return False


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    if not installed():
        pytest.skip(f"needs the locale {GERMAN}: localedef -i de_DE -f UTF-8 {GERMAN}")
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap()


def in_german(conf):
    parameters = {**DYNAMIC["parameters"], "lc_messages": GERMAN}
    return replace(conf, postgresql={**conf.postgresql, "parameters": parameters})


def restarted(one, conf):
    stop_fast(one)
    one.server.start(in_german(conf), deadline=soon())
    if "FEHLER" not in log_of(one):
        with suppress(ServerError):
            one.sql("SELECT nothing")
        if "FEHLER" not in log_of(one):
            pytest.skip("this PostgreSQL has no German messages")


def log_of(one):
    return one.server.instance.start_log.read_text("utf-8")


def test_a_failed_start_is_explained(alpha):
    restarted(alpha, alpha.primary_conf())
    stop_fast(alpha)
    port = alpha.section.port
    with socket.create_server(("127.0.0.1", port)), pytest.raises(ServerError, match=f"port {port} is in use"):
        alpha.server.start(in_german(alpha.primary_conf()), deadline=soon())
    alpha.server.start(in_german(alpha.primary_conf()), deadline=soon())
    assert alpha.sql("SHOW lc_messages") == [(GERMAN,)]

    # With pg_hba.conf, more than words hang on it: the last one that the server took takes its place.
    wrong = in_german(alpha.primary_conf())
    wrong = replace(wrong, postgresql={**wrong.postgresql, "pg_hba": ["local all all nonsense"]})
    stop_fast(alpha)
    alpha.server.start(wrong, deadline=soon())
    state = alpha.look()
    assert state.phase is Phase.PRIMARY and "the last pg_hba.conf is in effect" in state.start_error


def test_a_refused_rewind_is_no_failure_of_the_data(alpha, tmp_path, pg_bindir):
    restarted(alpha, alpha.primary_conf())
    with member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha)
        alpha.sql("REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) FROM rewinder")
        with pytest.raises(NotBegun, match="may not read the files"):
            beta.server.rewind(alpha.upstream(beta), beta.standby_conf(alpha))
        assert beta.look().phase is Phase.STANDBY


@pytest.mark.parametrize("destination", ["stderr", pytest.param("csvlog", marks=pytest.mark.slow)])
def test_the_errors_of_a_subscription_have_names_and_no_values(alpha, destination):
    restarted(alpha, alpha.primary_conf())
    conf = in_german(alpha.primary_conf())
    conf.postgresql["parameters"].update(wal_level="logical", wal_retrieve_retry_interval="200ms")
    conf.postgresql["parameters"].update(log_destination=destination, logging_collector=destination != "stderr")
    alpha.server.restart(conf, deadline=soon())
    alpha.sql("CREATE DATABASE source")
    instance = alpha.server.configured()
    with connection.local(instance, "test", soon(), database="source") as source:
        source.rows("CREATE TABLE public.t (card bigint, a int, b int); CREATE PUBLICATION p FOR ALL TABLES", None, soon())
        source.rows("SELECT pg_create_logical_replication_slot('s', 'pgoutput')", None, soon())
        source.rows("INSERT INTO public.t VALUES (4711471147114711)", None, soon())
    role = alpha.section.superuser
    login = make_dsn(host="127.0.0.1", port=alpha.section.port, dbname="source", user=role.username, password=role.password)
    alpha.sql("CREATE TABLE public.t (card int)")
    alpha.sql(f"CREATE SUBSCRIPTION s CONNECTION $${login}$$ PUBLICATION p WITH (create_slot = false, copy_data = false)")
    tail = Tail()

    def is_quoted(words):
        error = complaints.worker_error(tail.read(instance)) or ""
        assert "4711" not in error
        return words in error

    wait_for(lambda: is_quoted("»a«, »b«"), what="the missing columns")
    alpha.sql("ALTER TABLE public.t ADD a int, ADD b int")
    wait_for(lambda: is_quoted("Wert »(hidden)« ist"), what="the value that is out of range")
    alpha.sql("""SET search_path = public; ALTER TABLE t ALTER card TYPE bigint;
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE USING MESSAGE = NEW.card; END$$;
        CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f(); ALTER TABLE t ENABLE ALWAYS TRIGGER f""")
    wait_for(lambda: is_quoted("a trigger"), what="the trigger's error")
