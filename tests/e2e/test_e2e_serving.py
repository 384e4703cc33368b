"""A primary that runs and does not serve is reported, and then restarted or replaced, where that can help."""

import os
import signal
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pgctl.model.server import agent_files
from pgctl.postgresql.process import os_processes
from tests import process
from tests.contract.hanging_disk import hanging_disk
from tests.e2e.cluster import PATIENCE, Cluster
from tests.e2e.writer import Writer

SETTINGS = {"primary_probe_timeout": 9}

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]


def answer(cluster: Cluster, name: str, path: str) -> int:
    with closing(HTTPConnection(urlsplit(cluster.member(name).api_url).netloc, timeout=PATIENCE)) as api:
        api.request("GET", path)
        return api.getresponse().status


def wait_reported(cluster: Cluster, name: str, words: str) -> None:
    cluster.wait(f"{name} reports that {words}", lambda: words in "".join(cluster.member(name).problems))
    checked = cluster.pgctl("list", "--check")
    assert checked.returncode == 1 and words in checked.stderr
    assert answer(cluster, name, "/primary") == 503


def pause(cluster: Cluster) -> None:
    """So that the test sees what is reported before the agent acts, however slow the machine is."""
    assert cluster.pgctl("pause").returncode == 0
    cluster.wait("all know of the pause", lambda: all(cluster.member(name).pause for name in cluster.names))


def test_a_primary_whose_disk_hangs_is_replaced_and_no_commit_is_lost(build) -> None:
    cluster = build({**SETTINGS, "synchronous_mode": True}, nodes=2).start()
    first, (second,) = cluster.wait_leader(), cluster.replicas()
    cluster.query(first, "ALTER SYSTEM SET fsync = on")
    cluster.query(first, "SELECT pg_reload_conf()")
    cluster.wait("the standby is synchronous", lambda: cluster.read().sync.is_standby(second))
    server = cluster.server(first)
    with Writer(cluster) as writer:
        pause(cluster)
        with hanging_disk(server.pid, *os_processes.children(server.pid)):
            wait_reported(cluster, first, "its disk does not complete writes")
            assert cluster.pgctl("resume").returncode == 0
            cluster.wait("another member leads", lambda: cluster.leader() == second)
        cluster.wait("it acknowledges writes", lambda: writer.acknowledged[-1].member == second)
    assert writer.lost() == () and cluster.server(first) != server


def test_a_postmaster_that_hangs_is_restarted(build) -> None:
    cluster = build(SETTINGS, nodes=1).start()
    (name,) = cluster.names
    server = cluster.server(name)
    pause(cluster)
    process.send(server, signal.SIGSTOP)
    wait_reported(cluster, name, "its postmaster accepts no connections")
    assert cluster.pgctl("resume").returncode == 0
    cluster.wait("another postmaster serves", lambda: cluster.server(name) not in (None, server) and cluster.writable(name))
    cluster.wait("clients are sent there", lambda: answer(cluster, name, "/primary") == 200)


@pytest.mark.slow
@pytest.mark.expiry
def test_an_idle_primary_whose_files_hang_is_replaced(build) -> None:
    """Whoever opens a named pipe waits without end: the REST API, the cycle, the fence and the probe."""
    cluster = build(SETTINGS, nodes=2).start()
    first = cluster.wait_leader()
    server, data = cluster.server(first), Path(cluster.plan.data_dir(cluster.plan.node(first)))
    pipes = (data / "pg_wal" / agent_files.PROBE.name, data / "postmaster.pid")
    for path in pipes:
        os.mkfifo(data / "pipe")
        (data / "pipe").replace(path)
    try:
        cluster.wait("clients are kept away", lambda: answer(cluster, first, "/primary") == 503)
        cluster.wait_leader(other_than=first)
        assert process.identify(server.pid) != server and answer(cluster, first, "/primary") == 503
        cluster.wait("it says why", lambda: "its disk does not complete" in "".join(cluster.member(first).problems))
        assert "lead.25" in cluster.log(first)
    finally:
        process.send(server, signal.SIGQUIT)
        for path in pipes:
            path.unlink()


@pytest.mark.slow
def test_a_primary_whose_sessions_fail_is_restarted_and_then_replaced(build) -> None:
    """With autovacuum the server would crash again and again, which is a matter for primary_start_timeout."""
    cluster = build(SETTINGS, nodes=2).start()
    first = cluster.wait_leader()
    cluster.query(first, "ALTER SYSTEM SET autovacuum = off")
    Path(cluster.plan.data_dir(cluster.plan.node(first)), "global/pg_filenode.map").chmod(0)
    cluster.wait_leader(other_than=first)
    assert 0 < cluster.log(first).index("lead.27") < cluster.log(first).index("lead.25")
    cluster.wait("the event history says why", lambda: "session fails" in cluster.pgctl("history", "--events").stdout)


@pytest.mark.slow
def test_nothing_is_done_where_sessions_fail_on_every_member(build) -> None:
    cluster = build(SETTINGS, nodes=2).start()
    first, (second,) = cluster.wait_leader(), cluster.replicas()
    with closing(cluster.connect(first)) as session:
        session.cursor().execute("ALTER ROLE ALL SET session_preload_libraries = 'missing'")
        cluster.wait("the leader gives up", lambda: f"new sessions also fail on {second}" in cluster.log(first))
        wait_reported(cluster, first, "every new session fails")
        assert answer(cluster, second, "/replica") == 503
        assert f"{first} runs but does not serve clients" in cluster.pgctl("doctor").stdout
        session.cursor().execute("ALTER ROLE ALL RESET session_preload_libraries")
    cluster.wait("all is well", lambda: cluster.pgctl("list", "--check").returncode == 0)
    assert answer(cluster, first, "/primary") == 200
