"""The server itself says whether it could start again, and whether the worker of a subscription runs."""

from pathlib import Path

import pytest

from pgctl.postgresql.sql import connection, observations
from pgctl.primitives.errors import ServerError
from tests.contract.certificates import Authority
from tests.contract.pg_fixtures import member, soon
from tests.unit.agent.fakes import eventually

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap()


def test_files_that_the_server_would_refuse_are_noticed_when_they_change(alpha, tmp_path):
    def failure():
        alpha.server.watch_files(alpha.primary_conf())
        return "".join(quote.message for quote in alpha.server.failures.standing())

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
