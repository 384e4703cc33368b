"""A cluster that is ready for a live upgrade, and the start of that upgrade."""

import subprocess
from pathlib import Path

import pytest

from tests.e2e.cluster import PGCTL, Cluster
from tests.e2e.conftest import Build
from tests.e2e.upgrading import prepare_live


@pytest.fixture
def ready(build: Build, monkeypatch: pytest.MonkeyPatch, to: int) -> Cluster:
    """Three members whose servers pg_upgrade can reach. `pgctl` logs in as psql would."""
    return prepare_live(build(settings={"ttl": 15, "retry_timeout": 5}), monkeypatch).start()


def version(cluster: Cluster, name: str) -> int:
    ((number,),) = cluster.query(name, "SELECT current_setting('server_version_num')::int / 10000")
    assert isinstance(number, int)
    return number


def begin(cluster: Cluster, to: int, *more: str) -> "subprocess.Popen[str]":
    """Orders the upgrade; returns once the standby that gets the new version is being upgraded."""
    command = [*PGCTL, "-c", cluster.plan.ctl_file, "upgrade", "--to", str(to), "--force", *more]
    made = {Path(cluster.plan.path(name), "data", "pgctl.definitions.json") for name in cluster.names}
    command_run = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    cluster.wait("a standby leaves its leader", lambda: any(map(Path.exists, made)) or bool(command_run.poll()))
    return command_run


def first(cluster: Cluster) -> str:
    found = cluster.read()
    assert found is not None
    return found.upgrade.new_primary
