"""query: on a real server where there is one; and values, failures and silence without."""

import json
import os
import pwd
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import psycopg2.extensions
import pytest

from pgctl.cli import session
from pgctl.cli.commands.inspect import query
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats
from pgctl.cli.output.formats import Format
from pgctl.cli.session import QueryResult
from tests.unit.cli.fake_cluster import FakeCluster


def at(cluster: FakeCluster, name: str, port: int, role: str) -> None:
    """Says that the member's server listens there."""
    cluster.member(name, role, conn_url=f"postgres://127.0.0.1:{port}/postgres")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, newest_bindir: Path) -> Iterator[int]:
    """The port of a throw-away server."""
    data = tmp_path_factory.mktemp("query") / "data"
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port: int = probe.getsockname()[1]
    initdb: list[str | Path] = [newest_bindir / "initdb", "-D", data, "-U", "agent", "-A", "trust", "-N"]
    subprocess.run(initdb, check=True, capture_output=True)
    options = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories='' -c fsync=off"
    options += " -c synchronous_standby_names=absent -c synchronous_commit=local"
    start: list[str | Path] = [newest_bindir / "pg_ctl", "-D", data, "-w", "-l", data / "log", "-o", options, "start"]
    subprocess.run(start, check=True, capture_output=True)
    with session.Session("127.0.0.1", port, session.Login("agent", None, "postgres")) as opened:
        opened.run("CREATE ROLE report LOGIN")
    yield port
    subprocess.run([newest_bindir / "pg_ctl", "-D", data, "-m", "immediate", "stop"], check=True, capture_output=True)


ARGUMENTS = ("query", "-U", "agent", "-d", "postgres")


@pytest.mark.pg(">= 13")
def test_rows_in_every_format(prod: FakeCluster, server: int) -> None:
    at(prod, "a", server, "primary")
    sql = "SELECT 1 AS one, NULL AS nothing, E'a\\tb' AS text, 1.50::numeric AS exact, true AS yes"
    tsv = prod.run(*ARGUMENTS, "-c", sql)
    assert tsv.stdout == "one\tnothing\ttext\texact\tyes\n1\t\ta\\tb\t1.50\tt\n", tsv.stderr
    rows = json.loads(prod.run(*ARGUMENTS, "-c", sql, "--format", "json").stdout)
    assert rows == [{"one": 1, "nothing": None, "text": "a\tb", "exact": "1.50", "yes": True}]
    assert "| 1   |" in prod.run(*ARGUMENTS, "-c", sql, "--format", "pretty").stdout
    assert prod.run(*ARGUMENTS, "-c", "SELECT 1, 2", "--delimiter", ";").stdout.endswith("1;2\n")


@pytest.mark.pg(">= 13")
def test_a_statement_without_rows_answers_its_tag(prod: FakeCluster, server: int) -> None:
    at(prod, "a", server, "primary")
    result = prod.run(*ARGUMENTS, "-c", "CREATE TEMP TABLE t (i int)")
    assert (result.exit_code, result.stdout) == (0, "Status\nCREATE TABLE\n")


@pytest.mark.pg(">= 13")
def test_an_error_is_told_in_the_servers_words(prod: FakeCluster, server: int) -> None:
    at(prod, "a", server, "primary")
    result = prod.run(*ARGUMENTS, "-c", "SELECT nonsense")
    assert result.exit_code == 1 and result.stdout == ""
    assert result.stderr == 'error: a: column "nonsense" does not exist: SQLSTATE 42703\n'


@pytest.mark.pg(">= 13")
def test_a_slow_statement_ends_in_time(prod: FakeCluster, server: int) -> None:
    at(prod, "a", server, "primary")
    result = prod.run(*ARGUMENTS, "-c", "SELECT pg_sleep(30)", "--statement-timeout", "0.1")
    assert result.exit_code == 1 and "no answer in time" in result.stderr
    assert "raise --statement-timeout" in result.stderr


@pytest.mark.pg(">= 13")
def test_a_member_that_does_not_fit_is_passed_over(prod: FakeCluster, server: int) -> None:
    """b's server is away and c's is none in recovery: all reasons are told."""
    at(prod, "b", 9, "replica")
    at(prod, "c", server, "replica")
    result = prod.run(*ARGUMENTS, "-r", "replica", "-c", "SELECT 1")
    assert result.exit_code == 1
    assert "b: " in result.stderr and "c: is not in recovery" in result.stderr
    at(prod, "a", server, "primary")
    assert prod.run(*ARGUMENTS, "-r", "any", "-c", "SELECT 1").exit_code == 0


def test_a_server_that_is_silent_does_not_hold_us(prod: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "_CONNECT_TIMEOUT", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        at(prod, "a", frozen.getsockname()[1], "primary")
        result = prod.run(*ARGUMENTS, "-c", "SELECT 1")
    assert result.exit_code == 1 and "no answer in time" in result.stderr


@pytest.mark.parametrize("arguments", [(), ("-c", "SELECT 1", "-f", "x.sql"), ("-c", "x", "-r", "any", "-m", "a")])
def test_wrong_usage(prod: FakeCluster, arguments: tuple[str, ...]) -> None:
    assert prod.run("query", *arguments).exit_code == 2


def test_a_file_that_is_not_there(prod: FakeCluster) -> None:
    result = prod.run("query", "-f", "/nowhere.sql")
    assert result.exit_code == 1 and "cannot read /nowhere.sql: No such file" in result.stderr


@pytest.mark.parametrize(
    ("value", "wanted"),
    [
        (Decimal("1.50"), "1.50"),
        (Decimal("20"), 20),
        (Decimal("NaN"), "NaN"),
        (float("nan"), "NaN"),
        ([1.5, float("-inf")], [1.5, "-Infinity"]),
        (Decimal(2**70), str(2**70)),
        (datetime(2030, 1, 1, tzinfo=UTC), "2030-01-01T00:00:00+00:00"),
        (date(2030, 1, 1), "2030-01-01"),
        (memoryview(b"\x00\xff"), "\\x00ff"),
        ([Decimal("1.5"), None], ["1.5", None]),
        (None, None),
        (True, True),
    ],
)
def test_values_become_json(value: object, wanted: object) -> None:
    assert query.to_json_value(value) == wanted


def test_no_rows_are_an_empty_list() -> None:
    shown = query.render(QueryResult(("x",), (), "SELECT 0"))
    assert formats.format_output(shown, Format.JSON) == "[]\n"
    assert formats.format_output(shown, Format.TSV) == "x\n"


WHO = "SELECT current_user || '@' || current_database() AS who"


@pytest.fixture(params=["query", "psql"])
def who(request, prod, server, newest_bindir, monkeypatch):
    """Returns the role and database that the command logs in as on an agent's host, or its error."""
    at(prod, "a", server, "primary")
    prod.configure("postgresql:\n  authentication:\n    superuser: {username: agent, password: secret}\n")
    monkeypatch.setenv("PATH", f"{newest_bindir}:{os.environ['PATH']}")

    def run(*arguments):
        if request.param == "query":
            result = prod.run("query", "-c", WHO, *arguments)
            return result.stderr or result.stdout.split()[-1]
        command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), "psql", *arguments]
        done = subprocess.run(command, input=f"\\t\n{WHO}", capture_output=True, text=True, timeout=60, check=False)
        return done.stderr or done.stdout.split()[-1]

    return run


@pytest.mark.pg(">= 13")
def test_the_agents_login_is_used_only_where_the_users_own_does_not_get_in(who, server) -> None:
    own = pwd.getpwuid(os.getuid()).pw_name
    assert who() == "agent@postgres"
    with session.Session("127.0.0.1", server, session.Login("agent", None, "postgres")) as opened:
        opened.run(f'CREATE ROLE "{own}" LOGIN')
        try:
            assert who("-d", "template1") == f"{own}@template1"
        finally:
            opened.run(f'DROP ROLE "{own}"')


@pytest.mark.pg(">= 13")
def test_a_login_that_is_named_is_never_replaced_by_the_agents(who, tmp_path, monkeypatch) -> None:
    assert '"stranger" does not exist' in who("-U", "stranger")
    (tmp_path / "services").write_text("[report]\nuser=report\ndbname=template1\n[gone]\nuser=stranger\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    monkeypatch.setenv("PGSERVICE", "report")
    assert who() == "report@template1"
    monkeypatch.setenv("PGSERVICE", "gone")
    assert '"stranger" does not exist' in who()


def test_psql_gets_none_of_pgctls_variables(prod: FakeCluster, tmp_path: Path) -> None:
    (tmp_path / "psql").write_text("#!/bin/sh\nexport\n")
    (tmp_path / "psql").chmod(0o755)
    command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), "psql"]
    at(prod, "a", 9, "primary")
    environment = {**os.environ, "PATH": str(tmp_path), "PGCTL_SCOPE": "prod", "PGPASSFILE": "/mine"}
    shown = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=60, check=True).stdout
    assert "/mine" in shown and "PGCTL_SCOPE" not in shown


def test_without_psql_the_other_command_is_named(prod: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(prod.directory))
    result = prod.run("psql")
    assert result.exit_code == 1 and "pgctl query" in result.stderr


def test_a_password_is_not_shown_while_it_is_typed(prod: FakeCluster) -> None:
    with prod.terminal("query", "-c", "SELECT 1", "--password") as terminal:
        terminal.until("Password: ")
        terminal.type("open sesame\n")
        assert terminal.end() != 0
    assert "error: " in terminal.shown and "sesame" not in terminal.shown


def test_the_end_of_input_is_no_password(prod: FakeCluster) -> None:
    with prod.terminal("query", "-c", "SELECT 1", "--password") as terminal:
        terminal.until("Password: ")
        terminal.type("\x04")
        assert terminal.end() == 2
    assert "none was typed" in terminal.shown


def test_the_question_for_a_password_needs_an_answer(prod: FakeCluster) -> None:
    refused = prod.run("query", "-c", "SELECT 1", "--password")
    assert refused.exit_code == 2
    assert refused.stderr.startswith("Password: \nerror: an answer is needed"), refused.stderr
    assert refused.stderr.endswith("hint: Use PGPASSFILE or PGPASSWORD instead.\n")


def count(server, source):
    with session.Session("127.0.0.1", server, session.Login("agent", None, "postgres")) as opened:
        return opened.run(f"SELECT count(*) FROM {source}").rows[0][0]


@pytest.mark.pg(">= 13")
@pytest.mark.parametrize("how", ["SIGINT", "SIGTERM", "--statement-timeout"])
def test_a_statement_that_is_given_up_is_cancelled(prod: FakeCluster, server: int, how: str) -> None:
    at(prod, "a", server, "primary")
    running = "pg_stat_activity WHERE state = 'active' AND query LIKE 'CREATE TABLE given_up%'"
    limit = (how, "0.2") if how.startswith("--") else ()
    with prod.terminal(
        "--timeout", "600", *ARGUMENTS, *limit, "-c", "CREATE TABLE given_up AS SELECT pg_sleep(500)::text"
    ) as terminal:
        if not limit:
            while not count(server, running):
                time.sleep(0.05)
            terminal.signal(getattr(signal, how))
        code = terminal.end()
    assert (code, count(server, running), count(server, "pg_class WHERE relname = 'given_up'")) == (1, 0, 0), terminal.shown


@pytest.mark.pg(">= 13")
def test_a_signal_that_follows_the_sending_at_once_cancels_the_statement(server: int) -> None:
    running = "pg_stat_activity WHERE state = 'active' AND query LIKE 'SELECT pg_sleep(501)%'"

    class InterruptedCursor(psycopg2.extensions.cursor):
        def execute(self, sql):
            super().execute(sql)
            while not count(server, running):
                time.sleep(0.05)
            raise KeyboardInterrupt

    with session.Session("127.0.0.1", server, session.Login("agent", None, "postgres")) as opened:
        opened._connection.cursor_factory = InterruptedCursor
        with pytest.raises(KeyboardInterrupt):
            opened.run("SELECT pg_sleep(501)")
    assert count(server, running) == 0


@pytest.mark.pg(">= 13")
def test_a_statement_whose_session_is_ended_has_an_unknown_outcome(prod: FakeCluster, server: int) -> None:
    at(prod, "a", server, "primary")
    result = prod.run(*ARGUMENTS, "-c", "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)")
    assert result.exit_code == 3 and "may still happen: the statement" in result.stderr


def test_a_repeated_column_gets_a_key_of_its_own() -> None:
    result = QueryResult(("count", "count", "count_2"), ((70, 35, 1),), "SELECT 1")
    assert query.render(result).value == [{"count": 70, "count_3": 35, "count_2": 1}]


def run_sql(server, sql):
    with session.Session("127.0.0.1", server, session.Login("agent", None, "postgres")) as opened:
        return opened.run(sql).rows


def waiting_backend(server, event):
    """Returns the process ID of the backend that waits for this event, once there is one."""
    deadline = time.monotonic() + 120
    while not (rows := run_sql(server, f"SELECT pid FROM pg_stat_activity WHERE wait_event = '{event}'")):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return rows[0][0]


@pytest.fixture
def bookings(prod, server):
    """Makes the server the primary, with an empty table `bookings`."""
    at(prod, "a", server, "primary")
    run_sql(server, "DROP TABLE IF EXISTS bookings; CREATE TABLE bookings (i int)")


BOOK = "INSERT INTO bookings VALUES (1)"


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
@pytest.mark.parametrize("how", ["limit", "signal", "another session"])
def test_a_commit_that_no_standby_has_confirmed_is_no_success(prod, server, how):
    limit = ("--statement-timeout", "3") if how == "limit" else ()
    with prod.terminal(*ARGUMENTS, *limit, "-c", f"SET synchronous_commit = on; {BOOK}") as terminal:
        if how == "signal":
            waiting_backend(server, "SyncRep")
            terminal.signal(signal.SIGTERM)
        elif how == "another session":
            run_sql(server, f"SELECT pg_cancel_backend({waiting_backend(server, 'SyncRep')})")
        assert terminal.end() == 3, terminal.shown
    assert "already committed locally" in terminal.shown and "INSERT 0 1" not in terminal.shown
    assert ("--statement-timeout" in terminal.shown) is bool(limit)


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
def test_an_unconfirmed_commit_is_noticed_without_the_text_of_its_warning(prod, server, monkeypatch):
    """The text is dropped here, because the session has asked for no warnings. So its language cannot matter either."""
    monkeypatch.setenv("PGOPTIONS", "-c client_min_messages=error -c synchronous_commit=on")
    command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), *ARGUMENTS, "-c", BOOK]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        run_sql(server, f"SELECT pg_cancel_backend({waiting_backend(server, 'SyncRep')})")
        shown, _ = process.communicate()
    assert process.returncode == 3 and "no standby has confirmed" in shown and "WARNING" not in shown


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
def test_a_frozen_server_does_not_hold_the_cancel(prod, server):
    ((pid_file,),) = run_sql(server, "SELECT pg_read_file('postmaster.pid')")
    postmaster = int(pid_file.split()[0])
    with prod.terminal(*ARGUMENTS, "-c", "SELECT pg_sleep(500)") as terminal:
        waiting_backend(server, "PgSleep")
        os.kill(postmaster, signal.SIGSTOP)
        try:
            terminal.signal(signal.SIGTERM)
            assert terminal.end() == 3, terminal.shown
        finally:
            os.kill(postmaster, signal.SIGCONT)


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
@pytest.mark.parametrize(
    ("sql", "code", "rows"),
    [
        (f"BEGIN; {BOOK}; COMMIT", 0, 1),
        (f"{BOOK}; SELECT 1/0", 1, 0),
        (f"{BOOK}; COMMIT; SELEC", 1, 0),
        (f"BEGIN; {BOOK}; SELECT 1/0; COMMIT", 1, 0),
        (f"BEGIN; {BOOK}", 1, 0),
        (f"{BOOK};\0 {BOOK}", 1, 0),
        (f"{BOOK}; COPY bookings TO STDOUT", 1, 0),
        (f"{BOOK}; SET client_encoding = 'LATIN1'; SELECT 'ä'", 1, 0),
        (f"SET client_min_messages = error; {BOOK}", 1, 0),
        ("-- nothing", 1, 0),
        (f"BEGIN; {BOOK}; COMMIT; SELECT 1/0", 3, 1),
        (f"BEGIN; {BOOK}; COMMIT AND CHAIN; {BOOK}", 3, 1),
        (f"DO $$BEGIN {BOOK}; COMMIT; RAISE 'no'; END$$", 3, 1),
    ],
)
def test_status_1_means_that_nothing_was_committed(prod, server, sql, code, rows):
    result = prod.run(*ARGUMENTS, "-c", sql)
    assert (result.exit_code, count(server, "bookings")) == (code, rows), result.stderr
    assert "may still happen" not in result.stderr


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
def test_rows_that_cannot_be_written_are_neither_success_nor_failure(prod):
    sql = f"WITH booked AS ({BOOK} RETURNING i) SELECT * FROM booked"
    command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), *ARGUMENTS, "-c", sql]
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, timeout=120, check=False)
    assert done.returncode == 3 and "the SQL has run" in done.stderr and "not affected" not in done.stderr


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
def test_every_warning_is_printed(prod):
    result = prod.run(*ARGUMENTS, "-c", "DO $$BEGIN FOR i IN 1..60 LOOP RAISE WARNING 'row %', i; END LOOP; END$$")
    assert (result.exit_code, result.stderr.splitlines()) == (0, [f"WARNING:  row {i}" for i in range(1, 61)])


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
def test_values_that_python_lacks_are_printed_as_the_server_spells_them(prod):
    values = {
        "'infinity'::timestamptz": "infinity",
        "'{-infinity,NULL,2030-01-02}'::date[]": ["-infinity", None, "2030-01-02"],
        "'0044-03-15 BC'::date": "0044-03-15 BC",
        "'12000-01-01'::timestamp": "12000-01-01 00:00:00",
        "'2030-01-02 03:04'::timestamp": "2030-01-02T03:04:00",
        "'24:00'::time": "24:00:00",
        "'1 month'::interval": "1 mon",
        "'[2030-01-02,infinity)'::daterange": "[2030-01-02,infinity)",
        "'[1e99999999999999999999]'::json": ["1e99999999999999999999"],
        "(repeat('[', 400) || repeat(']', 400))::jsonb": "[" * 400 + "]" * 400,
        "(repeat('[', 2000) || repeat(']', 2000))::json": "[" * 2000 + "]" * 2000,
        "'[1e5000, 7]'::jsonb": ["1" + "0" * 5000, 7],
        "'[1.50, 0.12345678901234567890]'::jsonb": [1.5, "0.12345678901234567890"],
    }
    result = prod.run(*ARGUMENTS, "-c", f"SELECT {', '.join(values)}", "--format", "json")
    assert list(json.loads(result.stdout)[0].values()) == list(values.values())


@pytest.mark.pg(">= 13")
@pytest.mark.usefixtures("bookings")
@pytest.mark.parametrize(("sql", "code"), [("SELECT 'ä'", 1), (r"SELECT E'\xc3\xa4'", 3)])
def test_text_outside_the_client_encoding_names_the_way_out(prod, monkeypatch, sql, code):
    monkeypatch.setenv("PGCLIENTENCODING", "SQL_ASCII")  # the default in a database of that encoding
    result = prod.run(*ARGUMENTS, "-c", sql)
    assert result.exit_code == code and "PGCLIENTENCODING" in result.stderr
    monkeypatch.setenv("PGCLIENTENCODING", "UTF8")
    assert "ä" in prod.run(*ARGUMENTS, "-c", sql).stdout


@pytest.mark.parametrize(("is_patronictl", "limit"), [(False, 60), (True, 0)])
def test_patronictl_has_no_default_limit(prod, monkeypatch, is_patronictl, limit):
    monkeypatch.setattr(CommandContext, "is_patronictl", is_patronictl)
    monkeypatch.setattr(query, "_query_first_usable_server", lambda *given: QueryResult(("limit",), (given[-1:],), ""))
    assert json.loads(prod.run("query", "-c", "SELECT 1", "--format", "json").stdout) == [{"limit": limit}]
