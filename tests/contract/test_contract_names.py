"""Sessions on a server that goes by a name, and what must not stop the agent's other threads."""

import os
import select
import signal
import socket
import subprocess
import sys

import pytest

from pgctl.cli.session import Login, Session, SqlError
from pgctl.model.server.server_config import Upstream
from pgctl.postgresql import conninfo
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection, SessionRefused
from pgctl.primitives.errors import ServerError
from tests.contract.certificates import Authority
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, PASSWORDS, PATIENCE, member, soon

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13"), pytest.mark.needs("openssl")]


@pytest.fixture
def alpha(tmp_path, pg_bindir, fake_dns):
    """A server whose certificate has only its name."""
    certificate, key = Authority(tmp_path).issue("server", "/CN=server", f"DNS:{fake_dns.name}")
    parameters = {**DYNAMIC["parameters"], "ssl": "on", "ssl_cert_file": certificate, "ssl_key_file": key}
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap(postgresql={**DYNAMIC, "parameters": parameters})


def keywords(alpha, host, **more):
    return {"host": host, "port": str(alpha.section.port), "user": "postgres", "password": PASSWORDS["postgres"], **more}


def test_certificate_password_file_and_errors_keep_the_name_while_dns_is_silent(alpha, fake_dns, tmp_path):
    passfile = tmp_path / "passwords"
    passfile.touch(0o600)
    passfile.write_text(conninfo.passfile_text([(fake_dns.name, alpha.section.port)], alpha.section.superuser))
    verified = {"sslmode": "verify-full", "sslrootcert": str(tmp_path / "ca.pem")}
    fake_dns.addresses = ["127.0.0.2", "127.0.0.1"]  # nothing listens at the first
    for silent in (False, True):
        fake_dns.silent = silent
        Connection(keywords(alpha, fake_dns.name, password="", passfile=str(passfile), **verified), CLOCK, soon()).close()
    with pytest.raises(ServerError, match="does not match host name"):
        Connection(keywords(alpha, "localhost", **verified), CLOCK, soon())
    with pytest.raises(SessionRefused, match=fake_dns.name):
        Connection(keywords(alpha, fake_dns.name, password="wrong"), CLOCK, soon())


def test_the_command_line_resolves_names_too(alpha, fake_dns):
    fake_dns.addresses = ["127.0.0.2", "127.0.0.1"]
    with pytest.raises(SqlError, match=f"{fake_dns.name}.*password authentication failed"):
        Session(fake_dns.name, alpha.section.port, Login("postgres", "wrong"))


def test_a_host_without_an_address_and_a_silent_address_are_skipped(alpha, fake_dns):
    port = alpha.section.port
    fake_dns.addresses = []
    with pytest.raises(ServerError, match=f'could not translate host name "{fake_dns.name}"'):
        Connection(keywords(alpha, fake_dns.name), CLOCK, soon())
    both = Upstream("alpha", f"{fake_dns.name},localhost", port, None)
    assert connection.query_remote(alpha.server.configured(), both, "SELECT 1", None, soon()) == [(1,)]

    fake_dns.addresses = ["127.0.0.2", "127.0.0.1", *(f"127.0.0.{each}" for each in range(3, 30))]
    # A listener whose queue is full drops further packets. The many addresses make the share of the first one short.
    with socket.create_server(("127.0.0.2", port), backlog=0), socket.create_connection(("127.0.0.2", port)):
        Connection(keywords(alpha, fake_dns.name), CLOCK, soon()).close()


_LOG_IN_BESIDE_A_WRITER = """
import ast, pathlib, sys, threading
from pgctl.postgresql.sql.connection import Connection
from tests.contract.pg_fixtures import CLOCK, soon
keywords = ast.literal_eval(sys.argv[1])
threading.Thread(target=pathlib.Path(keywords["sslrootcert"]).write_text, args=[sys.argv[2]], daemon=True).start()
Connection(keywords, CLOCK, soon()).close()
"""


def test_other_threads_run_while_a_login_waits_for_a_file(alpha, tmp_path):
    """The CA's file is a pipe that another thread fills, so a login that kept the interpreter's lock would never end."""
    os.mkfifo(tmp_path / "pipe")
    login = keywords(alpha, "127.0.0.1", sslmode="verify-ca", sslrootcert=str(tmp_path / "pipe"))
    command = [sys.executable, "-c", _LOG_IN_BESIDE_A_WRITER, repr(login), (tmp_path / "ca.pem").read_text()]
    subprocess.run(command, check=True, timeout=PATIENCE)


_START_BESIDE_A_TIMER = """
import subprocess, threading
import pgctl.postgresql.run
threading.Timer(0.5, print, ["running"]).start()
subprocess.run(["true"], cwd="/")
"""


@pytest.mark.needs("strace")
def test_other_threads_run_while_a_program_hangs_before_its_start():
    hanging = ["strace", "-f", "-o", os.devnull, "-e", "trace=chdir", "-e", "inject=chdir:delay_enter=600s"]
    command = [*hanging, sys.executable, "-uc", _START_BESIDE_A_TIMER]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as traced:
        try:
            assert select.select([traced.stdout], [], [], PATIENCE)[0] and traced.stdout.readline() == b"running\n"
        finally:
            os.killpg(traced.pid, signal.SIGKILL)
