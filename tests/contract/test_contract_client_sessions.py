"""How the sessions of a drained standby end, on a real server."""

import re
import socket
import threading
from contextlib import ExitStack, closing, suppress

import psycopg2
import pytest

from pgctl.model.stored.drains import Closing
from pgctl.postgresql.operations import client_sessions
from pgctl.postgresql.process import postmasters
from pgctl.primitives.errors import ServerError
from tests.contract.pg_fixtures import CLOCK, member, soon

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_a_session_ends_between_transactions_and_a_query_without_its_connection_is_known(tmp_path, pg_bindir):
    def run(query, pause=0.0):
        """Returns a session that repeats the query until it is ended."""
        role = beta.section.superuser
        session = psycopg2.connect(
            host="127.0.0.1", port=beta.section.port, user=role.username, password=role.password, dbname="postgres"
        )
        session.autocommit = True

        def repeat():
            with suppress(psycopg2.Error), closing(session):
                while True:
                    session.cursor().execute(query)
                    CLOCK.sleep(pause)

        threading.Thread(target=repeat, daemon=True).start()
        return session

    def end_until(which, is_done):
        deadline = soon()
        while not is_done(sessions := beta.server.end_client_sessions(which)):
            assert CLOCK.now() < deadline and not sessions.interrupted
        return sessions

    with member(tmp_path, "alpha", pg_bindir) as one, member(tmp_path, "beta", pg_bindir) as other:
        beta = other.clone_of(one.bootstrap())
        report = run("SELECT pg_sleep(600)")
        report_pid = report.get_backend_pid()
        run("SELECT pg_sleep(0.3)", pause=0.1)
        watched = beta.server.end_client_sessions(Closing.NONE)
        assert (watched.left, watched.cut) == (2, ()) and watched.newest_at <= CLOCK.now()
        end_until(Closing.IDLE, lambda sessions: sessions.left == 1)
        run("SELECT pg_sleep(0.3)")
        end_until(Closing.JUST_BEGUN, lambda sessions: sessions.left == 1)

        with socket.fromfd(report.fileno(), socket.AF_INET, socket.SOCK_STREAM) as wire:
            wire.shutdown(socket.SHUT_RDWR)  # as a load balancer does
        assert end_until(Closing.IDLE, lambda sessions: sessions.cut).cut == (report_pid,)
        last = beta.server.end_client_sessions(Closing.ALL)
        assert last.left == 0 and len(last.interrupted) == 1 and last.interrupted[0] > 2


def test_a_long_transaction_is_listed_and_one_that_has_written_comes_first(tmp_path, pg_bindir, monkeypatch):
    query = client_sessions._LONG_TRANSACTIONS
    with member(tmp_path, "alpha", pg_bindir) as alpha, ExitStack() as stack:
        alpha.bootstrap()
        role = alpha.section.superuser
        for name, statement in (("report", "SELECT 1"), ("migrate", "CREATE TABLE t ()"), ("idle", "COMMIT")):
            login = {"user": role.username, "password": role.password, "dbname": "postgres", "application_name": name}
            session = stack.enter_context(closing(psycopg2.connect(host="127.0.0.1", port=alpha.section.port, **login)))
            session.cursor().execute(statement)
        monkeypatch.setattr(client_sessions, "_LONG_TRANSACTIONS", re.sub(r"interval '.*?'", "interval '1 day'", query))
        assert alpha.server.long_transactions() == ()
        monkeypatch.setattr(client_sessions, "_LONG_TRANSACTIONS", re.sub(r"interval '.*?'", "interval '0 s'", query))
        listed = [(each.application, each.has_written) for each in alpha.server.long_transactions()]
        assert listed == [("migrate", True), ("report", False)]


def test_only_a_server_that_has_stopped_is_known_to_have_no_long_transaction(tmp_path, pg_bindir, monkeypatch):
    monkeypatch.setattr(client_sessions, "_LONG_TRANSACTIONS", "SELECT 1 / 0")
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap()
        with pytest.raises(ServerError):
            alpha.server.long_transactions()
        postmasters.stop(alpha.server.configured())
        assert alpha.server.long_transactions() == ()
