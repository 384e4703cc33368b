"""Sessions on a real server: values, parameters, errors and refusals."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pgctl.postgresql.sql.connection import Connection, NoAnswer, QueryFailed, SessionRefused
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from tests.contract.certificates import Authority
from tests.contract.pg_fixtures import CLOCK, PASSWORDS, Member, member, soon
from tests.contract.services import wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13"), pytest.mark.xdist_group("sessions")]

Connect = Callable[..., Connection]


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[ExitStack, list[Member]]]:
    with ExitStack() as stack:
        yield stack, []


@pytest.fixture
def alpha(shared: tuple[ExitStack, list[Member]], tmp_path_factory: pytest.TempPathFactory, pg_bindir: Path) -> Member:
    """One server for all tests."""
    stack, made = shared
    if not made:
        made.append(stack.enter_context(member(tmp_path_factory.mktemp("pg"), "alpha", pg_bindir)).bootstrap())
    return made[0]


@pytest.fixture
def connect(alpha: Member) -> Connect:
    """Opens a session with other keywords than the usual."""
    usual = {"host": "localhost", "port": str(alpha.section.port), "user": "postgres", "password": PASSWORDS["postgres"]}
    usual |= {"dbname": "postgres", "options": "-c datestyle=iso -c timezone=UTC -c client_encoding=UTF8"}
    return lambda **others: Connection(usual | others, CLOCK, soon())


def test_values(connect: Connect) -> None:
    kinds = (
        "true, false, 7::int2, -7, 2::int8 ^ 0, 4::oid, 1.5::float4, null, 'é', 'a'::name, '0/1234567F'::pg_lsn,"
        " '\\x00ff'::bytea, sum(5::int8), '2026-01-02 03:04:05.06+00'::timestamptz, pg_sleep(0), '7'::xid"
    )
    moment = datetime(2026, 1, 2, 3, 4, 5, 60000, UTC)
    with connect() as session:
        (row,) = session.rows(f"SELECT {kinds}", None, soon())
        assert [bytes(each) if isinstance(each, memoryview) else each for each in row] == [
            *(True, False, 7, -7, 1.0, 4, 1.5, None, "é", "a", "0/1234567F", b"\x00\xff", 5, moment, "", "7")
        ]
        assert session.rows("SET bytea_output = escape", None, soon()) == []
        assert bytes(session.row(r"SELECT '\x00ff5c41'::bytea", None, soon())[0]) == b"\x00\xff\\A"
        assert len(session.rows("SELECT repeat('x', 1000) FROM generate_series(1, 3000)", None, soon())) == 3000
        assert session.server_version // 10000 == int(session.row("SHOW server_version_num", None, soon())[0]) // 10000


@pytest.mark.parametrize("strings", ["on", "off"])
def test_parameters_are_taken_as_they_are(connect: Connect, strings: str) -> None:
    odd = ["it's", "back\\slash'", "100 %", "%s", "é\n", ""]
    with connect() as session:
        if session.server_version < 190000:
            session.rows(f"SET standard_conforming_strings = {strings}", None, soon())
        assert session.rows("SELECT * FROM unnest(%s::text[])", [odd], soon()) == [(each,) for each in odd]
        asked = "SELECT %s::text, 3 -%s, %s, %s, '%%', cardinality(%s::text[]), %s::boolean[] = '{t,f}'"
        found = session.row(asked, ["a'b\\", -4, None, True, [], [True, False]], soon())
        assert found == ("a'b\\", 7, None, True, "%", 0, True)


def test_an_error_leaves_the_session_as_it_is_and_an_ended_one_is_closed(connect: Connect) -> None:
    with connect() as session, connect() as other:
        with pytest.raises(QueryFailed, match=r'^relation "absent" does not exist$') as raised:
            session.rows("SELECT * FROM absent", None, soon())
        assert raised.value.sqlstate == "42P01"
        (pid,) = session.row("SELECT pg_backend_pid()", None, soon())
        other.rows("SELECT pg_terminate_backend(%s)", [pid], soon())
        wait_for(lambda: not other.rows("SELECT 1 FROM pg_stat_activity WHERE pid = %s", [pid], soon()), what="its end")
        with pytest.raises(ServerError, match="terminating connection|server closed the connection"):
            session.rows("SELECT 1", None, soon())
        assert session.closed
        with pytest.raises(NoAnswer):
            session.rows("SELECT 1", None, soon())


def test_a_statement_is_begun_now_and_its_answer_awaited_later(connect: Connect) -> None:
    with connect() as session:
        session.send_statement("SELECT 1 / 0")
        with pytest.raises(QueryFailed, match="division by zero"):
            session.await_statement(soon())
        session.send_statement("SELECT pg_sleep(60)")
        with pytest.raises(NoAnswer):
            session.await_statement(Instant(CLOCK.now() + 0.2))
        assert session.closed


def test_a_refusal_says_why(connect: Connect) -> None:
    for keywords, sqlstate, why in (
        ({"password": "wrong"}, "28P01", 'FATAL: password authentication failed for user "postgres"'),
        ({"dbname": "absent"}, "3D000", 'FATAL: database "absent" does not exist'),
    ):
        with pytest.raises(SessionRefused) as raised:
            connect(**keywords)
        assert (raised.value.sqlstate, raised.value.detail) == (sqlstate, why)


def reload(alpha: Member) -> None:
    """Returns when new sessions have the new configuration."""
    loaded = "SELECT pg_conf_load_time()"
    before = alpha.sql(loaded)
    alpha.sql("SELECT pg_reload_conf()")
    wait_for(lambda: alpha.sql(loaded) != before, what="the reload")


@pytest.mark.parametrize("algorithm", ["scram-sha-256", "md5"])
def test_the_server_takes_a_verifier_for_the_password(connect: Connect, alpha: Member, algorithm: str) -> None:
    with connect() as session:
        verifier = session.verifier("new one", "joe", algorithm)
        session.rows("DROP ROLE IF EXISTS joe", None, soon())
        session.rows("CREATE ROLE joe LOGIN PASSWORD %s", [verifier], soon())
        assert session.row("SELECT rolpassword FROM pg_authid WHERE rolname = 'joe'", None, soon()) == (verifier,)
    hba = Path(alpha.section.data_dir, "pg_hba.conf")
    lines = hba.read_text()
    try:
        hba.write_text(f"host all joe all {algorithm}\n{lines}")
        reload(alpha)
        with closing(connect(user="joe", password="new one")) as session:
            assert session.row("SELECT current_user", None, soon()) == ("joe",)
    finally:
        hba.write_text(lines)
        reload(alpha)


def test_a_server_with_tls_is_spoken_to_over_it(connect: Connect, alpha: Member, tmp_path: Path) -> None:
    encrypted = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    assert alpha.sql(encrypted) == [(False,)]
    for made in map(Path, Authority(tmp_path).issue("server", "/CN=alpha")):
        copy = Path(alpha.section.data_dir, made.name)
        copy.write_bytes(made.read_bytes())
        copy.chmod(0o600)
    alpha.sql("ALTER SYSTEM SET ssl = on")
    hba = Path(alpha.section.data_dir, "pg_hba.conf")
    lines = hba.read_text()
    try:
        hba.write_text(f"hostnossl all all all reject\n{lines}")
        reload(alpha)
        assert alpha.sql(encrypted) == [(True,)]
        with pytest.raises(SessionRefused) as raised:
            connect(password="wrong")
        assert raised.value.sqlstate == "28P01", "not the refusal of libpq's second try, without TLS"
    finally:
        hba.write_text(lines)
        alpha.sql("ALTER SYSTEM RESET ssl")
        reload(alpha)
