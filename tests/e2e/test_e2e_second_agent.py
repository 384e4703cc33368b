"""A second agent on a member's data directory, in a container that shares only the volume: as `kubectl debug --copy-to`."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import PATIENCE, Cluster
from tests.e2e.conftest import Build

pytestmark = pytest.mark.e2e

APART = ("unshare", "--user", "--map-current-user", "--pid", "--ipc", "--net", "--fork", "--kill-child", "--mount-proc")


def refusal_of_copy(cluster: Cluster, name: str) -> str:
    """Runs the member's agent in namespaces of its own; it must end, and leave the server and its files alone."""
    node = cluster.plan.node(name)
    data, server = Path(cluster.plan.data_dir(node)), cluster.server(name)
    watched = [*data.glob("*.conf"), *data.glob("postmaster.*")]
    before = [path.stat().st_mtime_ns for path in watched]
    words = [*APART, sys.executable, "-m", "pgctl.agent.main", cluster.plan.agent_file(node)]
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 1, done.stderr
    assert [path.stat().st_mtime_ns for path in watched] == before
    assert cluster.server(name) == server and cluster.writable(name)
    return done.stderr


def test_neither_beside_an_agent_nor_beside_a_server_that_has_outlived_it(build: Build, bin_dir: Path) -> None:
    tried = subprocess.run([*APART, "true"], capture_output=True, text=True, timeout=PATIENCE, check=False)
    if tried.returncode:
        pytest.skip(f"needs namespaces that a user may make: {tried.stderr.strip()}")
    cluster = build(nodes=1).start()
    name = cluster.wait_leader()
    data = Path(cluster.plan.data_dir(cluster.plan.node(name)))

    def comes_back() -> None:
        server, cycles = cluster.server(name), cluster.log(name).count("all is well")
        cluster.start_agent(name)
        cluster.wait("the agent leads again", lambda: cluster.log(name).count("all is well") > cycles)
        assert cluster.server(name) == server

    assert "another agent looks after the data directory" in refusal_of_copy(cluster, name)
    cluster.kill_agent(name)
    assert "a server in another container uses the data directory" in refusal_of_copy(cluster, name)
    comes_back()

    cluster.kill_agent(name)  # now a server without the lock, as Patroni or an earlier release leaves it
    options = shlex.join(shlex.split((data / "postmaster.opts").read_text())[1:])
    restart = [bin_dir / "pg_ctl", "restart", "-D", data, "-l", data / "log" / "by-hand.log", "-o", options]
    subprocess.run(restart, stdout=subprocess.DEVNULL, timeout=PATIENCE, check=True)
    comes_back()
    cluster.kill_agent(name)
    assert "a server in another container uses the data directory" in refusal_of_copy(cluster, name)
