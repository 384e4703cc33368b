"""The server itself says whether it could start again, and whether the worker of a subscription runs."""

import subprocess
from pathlib import Path

import pytest

from pgctl.postgresql.process import dry_run
from pgctl.postgresql.sql import connection, observations
from pgctl.primitives.errors import ServerError
from tests.contract.certificates import Authority
from tests.contract.pg_fixtures import member, soon, stop_fast
from tests.unit.agent.fakes import eventually

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap()


def test_files_that_the_server_would_refuse_are_noticed_when_they_change(alpha, tmp_path):
    def failure():
        alpha.server.watch_files(alpha.primary_conf())
        return "".join(quote.message for quote in alpha.server.failures.published())

    certificate, key = map(Path, Authority(tmp_path / "ca").issue("alpha", "/O=alpha"))
    key.chmod(0o600)
    for name, value in {"ssl": "on", "ssl_cert_file": certificate, "ssl_key_file": key}.items():
        alpha.sql(f"ALTER SYSTEM SET {name} = '{value}'")
    assert failure() == ""
    key.chmod(0o644)
    assert f'"{key}" has group or world access' in failure() == alpha.look().start_error
    with pytest.raises(ServerError, match="group or world access"):
        alpha.server.check_restart(alpha.primary_conf())
    key.chmod(0o600)
    assert failure() == ""
    alpha.sql("ALTER SYSTEM SET ssl_ciphers = 'none of them'")
    assert "cipher" in failure()
    alpha.sql("ALTER SYSTEM RESET ALL")
    assert failure() == ""
    (alpha.server.instance.data_dir / "pg_hba.conf").unlink()
    assert "pg_hba.conf" in failure()


def test_a_subscription_that_does_not_reach_its_publisher_has_no_worker(alpha, tmp_path):
    alpha.sql(f"CREATE SUBSCRIPTION orders CONNECTION 'host={tmp_path} port=1' PUBLICATION p WITH (connect = false)")
    with connection.local(alpha.server.configured(), "inspection", soon()) as conn:
        assert observations.subscription_workers(conn, soon()) == {}
        alpha.sql("ALTER SUBSCRIPTION orders ENABLE")
        name = '"orders" of the database "postgres"'
        assert eventually(lambda: observations.subscription_workers(conn, soon())[name].pid is None)


LINES = [
    ("pg_hba.conf", "hostssl all all 192.0.2.0/24 scram-sha-256", True),
    ("pg_hba.conf", "hostgssenc all all 192.0.2.0/24 trust", True),
    ("pg_hba.conf", "hostssl all all 192.0.2.0/24 nonsense", False),
    ("pg_hba.conf", "host all all 192.0.2.0/99 trust", False),
    ("pg_hba.conf", "hostssl all all 192.0.2.0/24 trust clientcert=nonsense", False),
    ("pg_hba.conf", "host all @missing 192.0.2.0/24 trust", False),
    ("pg_hba.conf", None, False),
    ("pg_ident.conf", "incomplete", True),
    ("pg_ident.conf", "map /( postgres", True),
    ("postgresql.auto.conf", "shared_buffers = '17MB'", True),
    ("postgresql.auto.conf", "work_mem = 'much'\nwork_mem = '1MB'", True),
    ("postgresql.auto.conf", "include_if_exists 'missing.conf'", True),
    ("postgresql.auto.conf", "default_tablespace = 'missing'", True),
    ("postgresql.auto.conf", "ssl_cert_file = 'missing'", True),
    ("postgresql.auto.conf", "work_mem = 'much'", False),
    ("postgresql.auto.conf", "nonsense = 1", False),
]
"""A file, the line that is added to it or None to empty it, and whether a server starts with that."""


def test_the_dry_run_agrees_with_a_real_start(alpha, pg_bindir, tmp_path):
    instance = alpha.server.configured()

    def outcomes(attempt):
        for name, line, _ in LINES:
            path = instance.data_dir / name
            sound = path.read_text()
            path.write_text(f"{sound}\n{line}\n" if line else "")
            yield name, line, attempt()
            path.write_text(sound)

    def passes():
        inputs = dry_run.read_inputs(instance, soon())
        assert inputs.files
        return dry_run.start_error(instance, alpha.primary_conf(), inputs, soon()) is None

    def starts():
        pg_ctl = [pg_bindir / "pg_ctl", "-s", "-D", instance.data_dir, "-l", tmp_path / "start.log"]
        has_started = subprocess.run([*pg_ctl, "start"], check=False).returncode == 0
        if has_started:
            subprocess.run([*pg_ctl, "stop"], check=True)
        return has_started

    predicted = list(outcomes(passes))
    stop_fast(alpha)
    assert list(outcomes(starts)) == LINES
    assert predicted == LINES
