"""Upgrades, as an administrator does them: to programs that were installed meanwhile, and checks of a major one."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.e2e.cluster import PGCTL, Cluster
from tests.e2e.conftest import Build
from tests.e2e.editing import edit, section
from tests.e2e.upgrading import let_pg_upgrade_in
from tests.e2e.writer import Writer
from tests.versions import later_version

pytestmark = pytest.mark.e2e


@pytest.fixture
def reachable(build: Build, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """One member, whose server pg_upgrade can reach: by a Unix socket. `pgctl` logs in as psql would."""
    cluster = build(nodes=1)
    let_pg_upgrade_in(cluster, monkeypatch)
    return cluster.start()


def check(cluster: Cluster, to: int) -> tuple[int, dict[str, dict[str, str]]]:
    """The exit code, and the findings by check."""
    done = cluster.pgctl("upgrade", "--check", "--to", str(to), "--json", timeout=150)
    return done.returncode, {row["check"]: row for row in json.loads(done.stdout or "[]")}


@pytest.mark.slow
def test_a_check_names_what_is_in_the_way_and_nothing_once_it_is_gone(reachable: Cluster) -> None:
    """Where there is a later version, pg_upgrade has its say, too."""
    ((running,),) = reachable.query("pg1", "SELECT current_setting('server_version_num')::int / 10000")
    assert isinstance(running, int)
    reachable.query("pg1", "CREATE TABLE no_key (id int)")
    reachable.query("pg1", "CREATE TABLE names_a_function (id int PRIMARY KEY, called regproc)")
    to = later_version(reachable.plan.bin_dir)
    code, found = check(reachable, to or running + 1)
    assert code == 1
    assert {"replica-identity", "wal-level", "reg-column"} <= found.keys() and "no_key" in found["replica-identity"][
        "evidence"
    ]
    if not to:
        assert "programs" in found
        return
    assert "names_a_function" in found["pg-upgrade"]["evidence"], found["pg-upgrade"]
    reachable.query("pg1", "DROP TABLE no_key")
    reachable.query("pg1", "DROP TABLE names_a_function")
    assert reachable.pgctl("edit-config", "--force", "-p", "wal_level=logical").returncode == 0
    reachable.wait("a restart is pending", lambda: bool((member := reachable.member("pg1")) and member.pending_restart))
    assert reachable.pgctl("restart", "--force").returncode == 0
    code, found = check(reachable, to)
    assert (code, [row for row in found.values() if row["severity"] == "error"]) == (0, [])


def moved(bin_dir: str, place: Path) -> str:
    """The same version elsewhere: another file for the server, which finds its libraries as before."""
    prefix, _, below = bin_dir.rpartition("/usr/")
    new = place / "usr" / below
    new.mkdir(parents=True)
    for program in Path(bin_dir).iterdir():
        if program.name != "postgres":
            (new / program.name).symlink_to(program)
    shutil.copy2(Path(bin_dir, "postgres"), new)
    (new.parent / "lib").symlink_to(Path(bin_dir).parent / "lib")
    (place / "usr" / "share").symlink_to(f"{prefix}/usr/share")
    return str(new)


def use(cluster: Cluster, bin_dir: str) -> None:
    """As an administrator says where the programs are."""
    for name in cluster.names:
        edit(cluster.plan, name, lambda document: section(document, "postgresql").update(bin_dir=bin_dir))
    done = cluster.pgctl("reload", "--force")
    assert done.returncode == 0, done.stdout + done.stderr


def running(cluster: Cluster) -> list[str]:
    """Where each server's program lies."""
    servers = [cluster.server(name) for name in cluster.names]
    return [os.path.dirname(os.readlink(f"/proc/{server.pid}/exe")) for server in servers if server]


def test_servers_change_programs_one_by_one_and_an_upgrade_cut_short_goes_on(cluster: Cluster, tmp_path: Path) -> None:
    old, leader = cluster.plan.bin_dir, cluster.wait_leader()
    new = moved(os.path.realpath(old), tmp_path)
    with Writer(cluster) as writer:
        use(cluster, new)
        done = cluster.pgctl("upgrade", "--force", timeout=120)
        assert done.returncode == 0, done.stdout + done.stderr
        assert running(cluster) == [new] * 3 and cluster.leader() != leader
        assert "Nothing to do" in cluster.pgctl("upgrade").stdout

        use(cluster, old)
        command = [*PGCTL, "-c", cluster.plan.ctl_file, "upgrade", "--force"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as first:
            assert first.stdout is not None
            next(line for line in first.stdout if "restarted, and streams again" in line)
            first.send_signal(signal.SIGINT)
            said = first.stdout.read()
        is_next_restart_open = "requested, and" in said
        assert "interrupted" in said and first.returncode == (3 if is_next_restart_open else 1), said
        assert new in running(cluster)
        cluster.wait_healthy()
        done = cluster.pgctl("upgrade", "--force", timeout=120)
        assert done.returncode == 0 and running(cluster) == [os.path.realpath(old)] * 3, done.stdout + done.stderr
        writer.wait_more(1)
    assert writer.lost() == ()
