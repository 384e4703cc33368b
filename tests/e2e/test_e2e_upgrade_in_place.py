"""A cluster gets another major version in place, while a client writes and programs and servers are killed."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from pgctl.model.features.upgrade import Step
from pgctl.postgresql.programs import candidate_directories
from tests.e2e.cluster import PGCTL, Cluster
from tests.e2e.conftest import Build
from tests.e2e.upgrading import let_pg_upgrade_in, remove_column_marks
from tests.e2e.writer import Writer, note

pytestmark = pytest.mark.e2e


@pytest.fixture
def programs(tmp_path: Path, bin_dir: Path, to: int) -> str:
    """Both versions in places of the test's own, where `pg_upgrade` is killed halfway while there is a file `killed`."""
    ((running,),) = [re.findall(r"(?<!\d)[12]\d(?!\d)", str(bin_dir))[-1:]]
    for major in (int(running), to):
        real = next(
            Path(each)
            for each in (str(bin_dir), *candidate_directories(str(bin_dir), int(running), major))
            if f"/{major}" in each
        )
        own = tmp_path / f"pg{major}" / "bin"
        own.mkdir(parents=True)
        for program in real.iterdir():
            (own / program.name).symlink_to(program)
    run_before(own / "pg_upgrade", "export PG_UPGRADE_PID=$$")
    kill = f'[ ! -e {tmp_path}/killed ] || {{ kill -KILL "$PG_UPGRADE_PID"; exit 1; }}'
    run_before(own / "pg_restore", f'case "$*" in *pg_upgrade_dump*) {kill};; esac')
    return str(tmp_path / f"pg{running}" / "bin")


def run_before(link: Path, commands: str) -> None:
    """Replaces the link to a program with a script that runs these commands first."""
    real = link.resolve()
    link.unlink()
    link.write_text(f'#!/bin/sh\n{commands}\nexec {real} "$@"\n', encoding="utf-8")
    link.chmod(0o755)


@pytest.fixture
def ready(build: Build, monkeypatch: pytest.MonkeyPatch, programs: str) -> Cluster:
    """Two members whose servers pg_upgrade can reach. `pgctl` logs in as psql would."""
    cluster = build(nodes=2)
    let_pg_upgrade_in(cluster, monkeypatch, programs)
    return cluster.start()


def version(cluster: Cluster, name: str) -> int:
    ((number,),) = cluster.query(name, "SELECT current_setting('server_version_num')::int / 10000")
    assert isinstance(number, int)
    return number


def test_a_cluster_is_upgraded_in_place_and_nothing_is_lost(each_store: str, ready: Cluster, to: int) -> None:
    """With synchronous replication, too: commits wait for no standby that has yet to be copied."""
    if each_store != "sqlite":
        assert ready.pgctl("edit-config", "--force", "-s", "synchronous_mode=true").returncode == 0
        ready.wait("a standby is synchronous", lambda: bool((state := ready.read()) and state.sync.standbys))
    leader = ready.wait_leader()
    with Writer(ready) as writer:
        remove_column_marks(ready)
        for is_first in (True, False):
            done = ready.pgctl("upgrade", "--to", str(to), "--in-place", "--force", "-f", "json", timeout=300)
            assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(40)
            assert json.loads(done.stdout)["changed"] is is_first
        writer.wait_more(5)
    note("upgrade in place", writer)
    assert writer.lost() == ()
    assert ready.leader() == leader and {version(ready, name) for name in ready.names} == {to}
    removed = ready.pgctl("upgrade", "--finish")
    assert removed.returncode == 0 and re.search(rf"finished on {leader}: removed .*data", removed.stdout), removed


FEED = {"slots": {"feed": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}}}
LOGICAL = {"postgresql": {"use_pg_rewind": True, "parameters": {"wal_level": "logical", "max_connections": 50}}}


@pytest.mark.pg(">= 17")
@pytest.mark.timeout(600)
@pytest.mark.slow
def test_a_consumer_of_a_logical_slot_gets_every_row_once(
    build: Build, monkeypatch: pytest.MonkeyPatch, programs: str, to: int, tmp_path: Path
) -> None:
    """It only connects again, and the standby has the slot afterwards, too."""
    cluster, received = build(nodes=2, settings={**LOGICAL, **FEED}), tmp_path / "received"
    let_pg_upgrade_in(cluster, monkeypatch, programs)
    leader = cluster.start().wait_leader()
    (standby,) = cluster.replicas()
    synchronized = "SELECT synced AND NOT temporary FROM pg_replication_slots WHERE slot_name = 'feed'"
    cluster.wait("the leader has the slot", lambda: len(cluster.query(leader, synchronized)) == 1)
    node = cluster.plan.node(leader)
    command = [Path(programs, "pg_recvlogical"), "-h", "127.0.0.1", "-p", str(node.port), "-d", "postgres"]
    with ExitStack() as stack:
        consumer = stack.enter_context(subprocess.Popen([*command, "--start", "--slot=feed", "-f", received]))
        stack.callback(consumer.terminate)
        writer = stack.enter_context(Writer(cluster))
        remove_column_marks(cluster)
        cluster.wait("the standby has the slot", lambda: cluster.query(standby, synchronized) == [(True,)])
        done = cluster.pgctl("upgrade", "--to", str(to), "--in-place", "--force", timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words(40)
        writer.wait_more(20)
        last = writer.acknowledged[-1].id
        cluster.wait("the consumer has all", lambda: f"id[bigint]:{last} " in received.read_text("utf-8"))
        cluster.wait("the standby has the slot again", lambda: cluster.query(standby, synchronized) == [(True,)])
    rows = [int(number) for number in re.findall(r"load: INSERT: id\[bigint\]:(\d+) ", received.read_text("utf-8"))]
    assert len(rows) == len(set(rows)) and {one.id for one in writer.acknowledged if one.id <= last} <= set(rows)


@contextmanager
def halfway(cluster: Cluster, to: int) -> Iterator[str]:
    """While pg_upgrade works on the leader, whose name it gives; afterwards the upgrade is given up, as the command says."""
    leader = cluster.wait_leader()
    words = ["upgrade", "--to", str(to), "--in-place", "--force"]
    command = [*PGCTL, "-c", cluster.plan.ctl_file, *words]
    begun = Path(cluster.plan.data_dir(cluster.plan.node(leader)) + ".upgrade", "begun")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as running:
        cluster.wait("pg_upgrade works", lambda: begun.exists() or running.poll() is not None, 200)
        yield leader
        assert running.stdout is not None
        said = running.stdout.read()
    assert running.returncode == 1 and "was not upgraded, and runs as before" in said, said + cluster.last_words(30)


@pytest.mark.slow
@pytest.mark.expiry
def test_what_is_cut_short_leaves_the_old_version_and_every_write(ready: Cluster, to: int, tmp_path: Path) -> None:
    """Until it is not: then the same command succeeds."""
    killed = tmp_path / "killed"
    killed.touch()
    with Writer(ready) as writer:
        remove_column_marks(ready)
        with halfway(ready, to) as leader:
            pass  # pg_upgrade is killed
        assert ready.wait_leader() == leader and version(ready, leader) != to
        ready.wait_healthy()
        killed.unlink()
        with halfway(ready, to) as leader:
            ready.kill_agent(leader)
            ready.start_agent(leader)
        writer.wait_more(5)
        ready.wait_healthy()
        with halfway(ready, to) as leader:
            ready.lose_host(leader)
        assert ready.wait_leader() != leader
        ready.heal()
        writer.wait_more(5)
        assert {version(ready, name) for name in ready.names} != {to}
        done = ready.pgctl("upgrade", "--to", str(to), "--in-place", "--force", timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr + ready.last_words(40)
        writer.wait_more(5)
    assert writer.lost() == () and {version(ready, name) for name in ready.names} == {to}
    assert ready.read() and ready.read().upgrade.step == Step.DONE
