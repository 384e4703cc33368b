"""What a real PgBouncer, without a server behind it, answers to a pause; and what is said of one that cannot be paused."""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.cli.demo import host
from pgctl.config.sections import Credentials
from pgctl.model.settings.poolers import Pooler
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.server import poolers
from pgctl.primitives.units import Seconds
from tests.balancer import PGBOUNCER, needs_pgbouncer
from tests.contract.services import free_ports
from tests.unit.agent.fakes import PATIENCE, eventually

pytestmark = [needs_pgbouncer, pytest.mark.skipif(os.geteuid() == 0, reason="PgBouncer refuses to run as root")]

ADMIN = Credentials("boss", "secret")


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with pgbouncer(tmp_path_factory.mktemp("pgbouncer")) as port:
        yield port


@contextmanager
def pgbouncer(directory: Path, more: str = "") -> Iterator[int]:
    (port,) = free_ports(1)
    (directory / "users").write_text('"boss" "secret"\n"app" "secret"\n')
    (directory / "ini").write_text(
        f"[databases]\na-b = host=127.0.0.1 port=1\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n"
        f"unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {directory}/users\nadmin_users = boss\n{more}"
    )
    process = subprocess.Popen([PGBOUNCER, directory / "ini"], stderr=subprocess.DEVNULL)
    try:
        assert eventually(lambda: not host.port_free(port))
        yield port
    finally:
        process.kill()
        process.wait(timeout=10)


def pause_and_resume(instance: Instance, role: Credentials, pooler: Pooler) -> tuple[str, str]:
    """What kept it from either."""
    asking = replace(instance, section=replace(instance.section, pooler=role))
    problems, busy = poolers.pause(asking, [pooler], Seconds(5.0))
    assert not busy
    return problems[pooler], poolers.resume(asking, pooler)


def test_a_database_or_all_of_them(instance: Instance, port: int) -> None:
    for database in ("a-b", ""):
        assert pause_and_resume(instance, ADMIN, Pooler("127.0.0.1", port, database)) == ("", None)
    assert (
        poolers.resume(replace(instance, section=replace(instance.section, superuser=ADMIN)), Pooler("127.0.0.1", port))
        is None
    )


@pytest.mark.parametrize(("role", "database", "why"), [
    (ADMIN, "other", "no such database: other"),
    (Credentials("boss", "wrong"), "", "SASL authentication failed"),
    (Credentials("app", "secret"), "", "not allowed"),
    (Credentials("boss", "secret", {"sslmode": "require"}), "", "server does not support SSL"),
])  # fmt: skip
def test_why_not(instance: Instance, port: int, role: Credentials, database: str, why: str) -> None:
    for said in pause_and_resume(instance, role, Pooler("127.0.0.1", port, database)):
        assert why in said


def test_one_that_is_down_keeps_no_other_from_being_paused(instance: Instance, port: int) -> None:
    asking = replace(instance, section=replace(instance.section, pooler=ADMIN))
    with socket.socket() as taken:  # so that no other program listens there
        taken.bind(("127.0.0.1", 0))
        down, up = Pooler("127.0.0.1", taken.getsockname()[1]), Pooler("127.0.0.1", port)
        assert poolers.pause(asking, [down, up], Seconds(5.0)) == ({down: "Connection refused", up: ""}, False)
    assert poolers.resume(asking, up) is None


def test_a_slow_login_is_not_given_up(instance: Instance, port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The time for a first answer is over before the login begins. The host has answered, and that is enough."""
    asking = replace(instance, section=replace(instance.section, pooler=ADMIN))
    monkeypatch.setattr(poolers, "_ANSWER_TIMEOUT_S", 0.0)
    monkeypatch.setattr(poolers, "_LOGIN_TIMEOUT_S", PATIENCE)
    monkeypatch.setattr(poolers, "_shares_port", lambda *_: False)  # its query would have no time
    assert pause_and_resume(asking, ADMIN, Pooler("127.0.0.1", port)) == ("", None)


def test_a_host_that_does_not_answer_gets_no_longer_before_a_resume(
    instance: Instance, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next pause waits for a resume that is under way."""
    monkeypatch.setattr(poolers, "_ANSWER_TIMEOUT_S", 0.0)
    monkeypatch.setattr(poolers, "_LOGIN_TIMEOUT_S", 3600.0)
    # The kernel drops further attempts to connect while the one place in the queue is taken.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        assert poolers.resume(instance, Pooler(*full.getsockname())) == "no answer before the deadline"


def test_one_of_several_processes_on_a_port_is_not_paused(instance: Instance, tmp_path: Path) -> None:
    """Its clients would wait for a RESUME that another process gets."""
    with pgbouncer(tmp_path, "so_reuseport = 1\n") as port:
        said, _ = pause_and_resume(instance, ADMIN, Pooler("127.0.0.1", port))
    assert said.startswith("so_reuseport is on")
