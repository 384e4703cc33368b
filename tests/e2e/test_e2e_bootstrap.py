"""How a member begins again, with nobody to copy from and over what an earlier life left."""

import shutil
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest

from pgctl.cli.demo.plan import SUPERUSER
from pgctl.primitives.units import Seconds
from tests.e2e.cluster import QUICK, Cluster
from tests.e2e.conftest import Build
from tests.e2e.editing import edit, section

pytestmark = pytest.mark.e2e

RESTORE = """#!/bin/sh
case " $* " in *" --no_leader=1 "*) exec cp -a "{backup}" "{data}" ;; esac
echo "no leader, and not told to do without"; exit 1
"""


@pytest.mark.slow
@pytest.mark.expiry
def test_a_lone_member_that_lost_its_data_begins_anew(build: Build, tmp_path: Path) -> None:
    one = build(nodes=1)
    data, backup, script = Path(one.plan.data_dir(one.plan.nodes[0])), tmp_path / "backup", tmp_path / "restore.sh"
    one.start()
    one.query("pg1", "CREATE TABLE kept AS SELECT 7 AS n")
    one.signal_agent("pg1", signal.SIGTERM)
    one.agents["pg1"].wait(timeout=60)

    # The cluster is known to the store, there is no leader, and a replica method does without a leader.
    data.rename(backup)
    script.write_text(RESTORE.format(backup=backup, data=data), encoding="utf-8")
    script.chmod(0o755)
    methods = {"create_replica_methods": ["archive", "basebackup"], "archive": {"command": str(script), "no_leader": 1}}
    edit(one.plan, "pg1", lambda document: section(document, "postgresql").update(methods))
    one.start_agent("pg1")
    one.wait_leader(timeout=90)
    assert one.query("pg1", "SELECT n FROM kept") == [(7,)]

    # All processes die leading, and data and store are lost: the fence of that life is armed still, and stops no initdb.
    one.lose_host("pg1")
    shutil.rmtree(data)
    one.empty_store()
    one.start_agent("pg1")
    one.wait_leader(timeout=90)
    assert one.query("pg1", "SELECT count(*) FROM pg_class WHERE relname = 'kept'") == [(0,)]
    assert "bootstrap failed" not in one.log("pg1")


@pytest.mark.expiry
def test_a_restore_outlives_its_agent(build: Build, tmp_path: Path, tmp_path_factory, monkeypatch) -> None:
    """The agent is killed while the server replays. The next one goes on with it, and the restored cluster is complete.
    The member's key says how far it is.
    """
    one = build(nodes=1)
    data, backup, go = Path(one.plan.data_dir(one.plan.nodes[0])), tmp_path / "backup", tmp_path / "go"
    copy = tmp_path / "copy"
    temporary = tmp_path_factory.mktemp("own")  # the agents of other tests use the common one
    monkeypatch.setenv("TMPDIR", str(temporary))
    one.start()
    one.query("pg1", "CREATE TABLE kept AS SELECT 7 AS n")
    one.query("pg1", f"ALTER ROLE {SUPERUSER} PASSWORD 'of the backup'")
    one.signal_agent("pg1", signal.SIGTERM)
    one.agents["pg1"].wait(timeout=60)
    data.rename(backup)
    one.empty_store()
    method = {
        "command": f"sh -c 'while [ ! -e {copy} ]; do sleep 0.1; done; cp -a {backup} {data}'",
        "no_params": True,
        "recovery_conf": {"restore_command": f"while [ ! -e {go} ]; do sleep 0.1; done; false"},
    }
    edit(one.plan, "pg1", lambda document: section(document, "bootstrap").update(method="mine", mine=method))
    told = len(one.log("pg1"))
    one.start_agent("pg1")
    one.wait("the script runs", lambda: _state(one) == "running custom bootstrap script")
    copy.touch()
    one.wait("the restored server replays", lambda: one.server("pg1") is not None)
    one.wait("its member says so", lambda: _state(one) == "starting after custom bootstrap")
    one.kill_agent("pg1")
    one.start_agent("pg1")
    one.wait("the next agent goes on", lambda: "unrecorded.05" in one.log("pg1"))
    go.touch()
    one.wait_leader(timeout=90)
    assert one.query("pg1", "SELECT n FROM kept") == [(7,)]
    assert one.query("pg1", "SHOW hot_standby") == [("on",)]
    assert "password authentication failed" not in one.log("pg1")[told:]
    assert not data.with_name("data.failed").exists() and not (data / "bootstrap.unfinished").exists()
    assert not list(temporary.glob("pgctl-*"))  # though one agent was killed


def _state(one: Cluster) -> str:
    member = one.member("pg1")
    return str(member.state) if member else ""


@pytest.mark.slow
@pytest.mark.expiry
def test_a_restore_that_is_given_up_is_done_by_another_member(build: Build, tmp_path: Path) -> None:
    """Its host is lost for more than two leases. It comes back as a standby of the cluster that was made meanwhile."""
    pair, backup = build(nodes=2), tmp_path / "backup"
    data = {name: Path(pair.plan.data_dir(pair.plan.node(name))) for name in pair.names}
    pair.start_agent("pg1")
    pair.wait_leader(timeout=90)
    pair.query("pg1", "CREATE TABLE kept AS SELECT 7 AS n")
    pair.signal_agent("pg1", signal.SIGTERM)
    pair.agents["pg1"].wait(timeout=60)
    data["pg1"].rename(backup)
    pair.empty_store()

    def restore(name: str) -> None:
        recovery = {"restore_command": f"while [ ! -e {tmp_path / name} ]; do sleep 0.1; done; false"}
        method = {"command": f"cp -a {backup} {data[name]}", "no_params": True, "recovery_conf": recovery}
        edit(pair.plan, name, lambda document: section(document, "bootstrap").update(method="mine", mine=method))
        pair.start_agent(name)

    restore("pg1")
    pair.wait("the restored server replays", lambda: pair.server("pg1") is not None)
    pair.lose_host("pg1")
    for name in pair.names:  # also for the command that the lost server was running
        (tmp_path / name).touch()
    restore("pg2")
    assert pair.wait_leader(timeout=120) == "pg2"
    pair.query("pg2", "INSERT INTO kept VALUES (8)")
    pair.start_agent("pg1")
    pair.wait_healthy(120)
    assert pair.query("pg1", "SELECT sum(n) FROM kept") == [(15,)]


def test_a_restored_cluster_that_refuses_its_agent_says_so(build: Build, tmp_path: Path) -> None:
    one, backup = build(nodes=1), tmp_path / "backup"
    data = Path(one.plan.data_dir(one.plan.nodes[0]))
    one.start()
    one.signal_agent("pg1", signal.SIGTERM)
    one.agents["pg1"].wait(timeout=60)
    data.rename(backup)
    (backup / "pg_hba.conf").write_text("host all all all reject\nlocal all all reject\n")
    one.empty_store()

    def restore(document: dict[str, object]) -> None:
        section(document, "bootstrap").update(method="mine", mine={"command": f"cp -a {backup} {data}", "no_params": True})
        section(document, "postgresql").pop("pg_hba", None)
        section(document, "bootstrap", "dcs", "postgresql").pop("pg_hba", None)

    edit(one.plan, "pg1", restore)
    one.start_agent("pg1")
    one.wait("the remedy is told", lambda: "postgresql.pg_hba" in one.pgctl("list", "--check").stderr, 90)
    assert one.leader() == "pg1" and one.server("pg1") is not None
    hba = ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"]
    edit(one.plan, "pg1", lambda document: section(document, "postgresql").update(pg_hba=hba))
    one.signal_agent("pg1", signal.SIGHUP)
    one.wait_healthy()


def test_a_clone_tells_no_secret(build: Build) -> None:
    """pg_basebackup takes the password of a key from a file; what a method of the operator's prints is for its owner."""
    pair = build(nodes=2)

    def add_secrets(document: dict[str, object]) -> None:
        section(document, "postgresql", "authentication", "replication")["sslpassword"] = "hush-key"
        command = "sh -c 'echo token=hush-token; exit 3'"
        section(document, "postgresql").update(create_replica_methods=["mine", "basebackup"], mine={"command": command})

    for name in pair.names:
        edit(pair.plan, name, add_secrets)
    pair.start()
    pair.wait_healthy()
    logs = "".join(map(pair.log, pair.names))
    assert "the command of the method mine ended with status 3" in logs and "hush" not in logs
    shown = [pair.pgctl("explain", name, "-f", "json").stdout for name in pair.names]
    assert "hush" not in "".join([*shown, *(pair.raw_get(f"members/{name}") for name in pair.names)])


@pytest.mark.slow
@pytest.mark.expiry
def test_two_clusters_of_the_same_names_live_on_one_host(build: Build, tmp_path: Path) -> None:
    """They have the directory for run directories in common, as under systemd. When an agent dies its fence stops its own
    server, and no other.
    """
    with ExitStack() as stack:
        one, other = build(nodes=1), Cluster(str(tmp_path / "other"), nodes=1, settings=QUICK)
        stack.callback(other.stop)
        for each in (one, other):
            edit(each.plan, "pg1", lambda document: document.update(pgctl={"run_dir": str(tmp_path / "run")}))
            each.start()
        kept = one.server("pg1")
        other.kill_agent("pg1")
        other.wait("its fence stops its server", lambda: other.server("pg1") is None)
        one.clock.sleep(Seconds(2.0))
        assert kept is not None and one.server("pg1") == kept and one.writable("pg1")
