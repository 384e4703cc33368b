"""What goes wrong on the operator's side: said clearly, and nothing is harmed."""

import json
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest

from pgctl.cli.demo.plan import Plan
from pgctl.model.values import merge
from pgctl.primitives.units import Seconds
from tests import web
from tests.e2e.cluster import STEADY, Cluster
from tests.e2e.editing import edit, section

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

Build = Callable[..., Cluster]
IDENTIFIER = "SELECT system_identifier::text FROM pg_control_system()"
KEYS = ("config", "status", "history", "failover", "sync", "failsafe", "events", "members/stranger", "optime/leader")
BROKEN = ("", "{", "[]", "null", "12", '"text"', '{"a":', "\x00", "{}")


def _agent(plan: Plan, name: str, timeout: float = 30.0) -> "subprocess.CompletedProcess[str]":
    """Runs an agent that is expected to end by itself."""
    return subprocess.run(
        [sys.executable, "-m", "pgctl.agent.main", plan.agent_file(plan.node(name))],
        text=True,
        capture_output=True,
        timeout=timeout,
        check=False,
        stdin=subprocess.DEVNULL,
    )


def test_a_wrong_configuration_ends_the_agent_with_every_fault_named(build: Build) -> None:
    plan = build(nodes=1).plan

    def break_it(document: dict[str, object]) -> None:
        del document["name"], section(document, "postgresql")["data_dir"]

    edit(plan, "pg1", break_it)
    done = _agent(plan, "pg1")
    assert done.returncode == 1
    assert "name" in done.stderr and "data_dir" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.slow
@pytest.mark.expiry
def test_a_name_that_postgresql_changes(build: Build) -> None:
    """Refused for a new member. One that is there follows and takes over, and is told why it cannot be synchronous."""
    cluster, name = build(nodes=2), "münchen"

    def rename(node: str, to: str) -> None:
        edit(cluster.plan, node, lambda document: document.update(name=to))

    rename("pg2", name)
    done = _agent(cluster.plan, "pg2")
    assert done.returncode == 1 and "it could never be synchronous" in done.stderr and "Choose a name" in done.stderr
    rename("pg2", "pg2")
    cluster.start()
    (standby,) = cluster.replicas()
    cluster.kill_agent(standby)
    rename(standby, name)
    cluster.start_agent(standby)
    cluster.wait("it streams", lambda: getattr(cluster.member(name), "replication_state", "") == "streaming")
    assert "it could never be synchronous" in cluster.log(standby)

    def synchronous(mode: str) -> None:
        assert cluster.pgctl("edit-config", "--force", "-s", f"synchronous_mode={mode}").returncode == 0

    synchronous("on")
    cluster.wait("the name is blamed", lambda: "its name has letters" in cluster.pgctl("list", "--check").stderr)
    synchronous("off")
    moved = cluster.pgctl("switchover", "--force", "--candidate", name, timeout=120)
    assert moved.returncode == 0 and cluster.leader() == name, moved.stderr


def test_a_missing_file_is_said_to_be_missing(build: Build) -> None:
    plan = build(nodes=1).plan
    Path(plan.agent_file(plan.nodes[0])).unlink()
    done = _agent(plan, "pg1")
    assert done.returncode == 1
    assert plan.agent_file(plan.nodes[0]) in done.stderr
    assert "Traceback" not in done.stderr


def test_a_rest_port_in_use_is_named(build: Build) -> None:
    plan = build(nodes=1).plan
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", plan.nodes[0].rest_port))
        taken.listen()
        done = _agent(plan, "pg1")
    assert done.returncode == 1
    assert str(plan.nodes[0].rest_port) in done.stderr
    assert "Traceback" not in done.stderr


def test_a_server_port_in_use_is_named_and_the_member_comes_up_once_it_is_free(build: Build) -> None:
    one = build(nodes=1)
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", one.plan.nodes[0].port))
        taken.listen()
        one.start_agent("pg1")
        one.wait("the log names the port", lambda: str(one.plan.nodes[0].port) in one.log("pg1"))
    one.wait_leader(timeout=60)


def test_a_foreign_data_directory_is_left_alone(build: Build) -> None:
    """A directory with somebody's files in it is neither removed nor initialized."""
    one = build(nodes=1)
    data = Path(one.plan.data_dir(one.plan.nodes[0]))
    data.mkdir(mode=0o700)
    (data / "thesis.txt").write_text("three years of work", encoding="utf-8")
    one.start_agent("pg1")
    one.wait("the log says what is in the way", lambda: str(data) in one.log("pg1"))
    one.clock.sleep(Seconds(3.0))
    assert (data / "thesis.txt").read_text(encoding="utf-8") == "three years of work"
    assert not (data / "PG_VERSION").exists()


def test_a_member_of_another_cluster_is_refused(build: Build, tmp_path: Path) -> None:
    """Another system identifier: the agent ends and says so; its server's data are untouched."""
    cluster = build(nodes=1).start()
    with Cluster(str(tmp_path / "other"), nodes=1).running() as other:
        other.signal_agent("pg1", signal.SIGTERM)
        other.agents["pg1"].wait(timeout=30)
    plan = other.plan
    edit(
        plan,
        "pg1",
        lambda document: document.update({"name": "stranger", "sqlite": {"path": cluster.plan.path("dcs", "store.sqlite")}}),
    )
    done = _agent(plan, "pg1")
    assert done.returncode == 1
    assert "system identifier" in done.stderr
    assert "Traceback" not in done.stderr
    cluster.wait_healthy()


@pytest.mark.slow
@pytest.mark.expiry
def test_a_cluster_that_others_made_meanwhile_is_not_made_to_the_end(build: Build) -> None:
    """The host stood still in the midst of it. The copy without a leader is stopped and removed; one of theirs is made."""
    pair = build(nodes=2)
    endless = {"post_init": "sh -c 'sleep 600'"}
    edit(pair.plan, "pg1", lambda document: section(document, "bootstrap").update(endless))
    pair.start_agent("pg1")
    pair.wait("the new server accepts writes", lambda: pair.writable("pg1"))
    pair.signal_agent("pg1", signal.SIGSTOP)
    pair.raw_delete("initialize")
    pair.start_agent("pg2")
    assert pair.wait_leader(timeout=60) == "pg2"
    assert pair.writable("pg1")
    pair.signal_agent("pg1", signal.SIGCONT)
    pair.wait("nobody else accepts writes", lambda: not pair.writable("pg1"))
    pair.wait_healthy()
    assert "job.22" in pair.log("pg1")


def test_a_wrong_replication_password_is_said_and_healed_by_the_right_one(build: Build) -> None:
    pair = build(nodes=2)
    right = pair.plan.passwords["replication"]
    edit(
        pair.plan,
        "pg2",
        lambda document: section(document, "postgresql", "authentication", "replication").update(password="mistyped"),
    )
    pair.start_agent("pg1")
    pair.wait_leader(timeout=60)
    pair.start_agent("pg2")
    pair.wait("the log says why the clone fails", lambda: "password authentication failed" in pair.log("pg2"))
    assert "mistyped" not in pair.log("pg2")
    edit(
        pair.plan,
        "pg2",
        lambda document: section(document, "postgresql", "authentication", "replication").update(password=right),
    )
    pair.signal_agent("pg2", signal.SIGHUP)
    pair.wait_healthy()


def test_malformed_documents_under_every_key_harm_nobody(cluster: Cluster) -> None:
    """Whatever somebody writes into the store: the leader stays, the servers run, the command line answers."""
    leader = cluster.wait_leader()
    session = cluster.connect(leader)
    config = cluster.raw_get("config")
    for key in KEYS:
        for text in BROKEN:
            cluster.raw_put(key, text)
        cluster.clock.sleep(Seconds(0.3))
        listed = cluster.pgctl("list", "-f", "json")
        assert "Traceback" not in listed.stderr, f"{key}: {listed.stderr}"
        if key == "config":
            cluster.raw_put(key, config)
        else:
            cluster.raw_delete(key)
    with session.cursor() as cursor:
        cursor.execute("SELECT pg_is_in_recovery()")
        assert cursor.fetchone() == (False,)
    session.close()
    for name in cluster.names:
        assert "Traceback" not in cluster.log(name)
    cluster.wait_healthy()
    assert cluster.leader() == leader
    # The leader keeps a slot for the stranger, whom each later command would name as silent.
    cluster.pgctl("forget", cluster.plan.scope, "stranger", "--force")
    assert "stranger" not in cluster.pgctl("list").stdout


UNUSABLE = (
    '{"postgresql": {"parameters": {"max_connections": "1e400"}}}',
    '{"postgresql": {"parameters": {"max_connections": 1e400, "application_name": "\\ud83d"}}}',
    '{"ttl": 99999999}',
    '{"ttl": 1000000000000000}',
    '{"loop_wait": 3000000}',
)


def test_settings_that_no_member_can_use_leave_the_last_good_ones(cluster: Cluster) -> None:
    """Written past every check: the servers run on as they are, and the log and `list` name what was passed over."""
    leader = cluster.wait_leader()
    servers = {name: cluster.server(name) for name in cluster.names}
    config = json.loads(cluster.raw_get("config"))
    for text in UNUSABLE:
        told = len(cluster.log(leader))
        cluster.raw_put("config", json.dumps(merge.merge_patch(config, json.loads(text))[0]))
        cluster.wait(f"{text} is named", lambda told=told: "in the DCS: " in cluster.log(leader)[told:])
        assert cluster.pgctl("list").stderr.startswith("warning: "), text
        cluster.clock.sleep(Seconds(2 * config["loop_wait"]))
    cluster.raw_put("config", json.dumps(config))
    cluster.wait_healthy()
    assert cluster.leader() == leader and {name: cluster.server(name) for name in cluster.names} == servers
    assert not any("Traceback" in cluster.log(name) for name in cluster.names)
    asked = urllib.request.Request(
        f"http://127.0.0.1:{cluster.plan.node(cluster.replicas()[0]).rest_port}/replica?lag=1e999"
    )
    with pytest.raises(urllib.error.HTTPError, match="400"):
        web.urlopen(asked, timeout=5)


def test_an_emptied_store_is_filled_again(cluster: Cluster) -> None:
    """Every key deleted at once: the primary acquires the leader lock again, same data, and the settings are back."""
    leader = cluster.wait_leader()
    identifier = cluster.query(leader, IDENTIFIER)
    cluster.empty_store()
    cluster.wait_healthy()
    assert cluster.query(cluster.wait_leader(), IDENTIFIER) == identifier
    assert json.loads(cluster.raw_get("config")).get("ttl") == STEADY["ttl"]


def test_the_settings_outlive_the_store(build: Build) -> None:
    """The store loses all while no agent runs: what was set since the cluster was made is back, the pause too."""
    cluster = build(nodes=2).start()
    leader = cluster.wait_leader()
    for arguments in (
        ("edit-config", "--force", "-s", "synchronous_mode=true", "-s", "slots.feed.type=physical"),
        ("pause",),
    ):
        done = cluster.pgctl(*arguments)
        assert done.returncode == 0, done.stderr
    stored = json.loads(cluster.raw_get("config"))
    copies = [Path(cluster.plan.data_dir(node), "patroni.dynamic.json") for node in cluster.plan.nodes]
    cluster.wait(
        "each member keeps a copy", lambda: all(path.exists() and json.loads(path.read_text()) == stored for path in copies)
    )
    for name in cluster.names:
        cluster.kill_agent(name)
    cluster.empty_store()
    for name in cluster.names:
        cluster.start_agent(name)
    cluster.wait("the settings are back", lambda: json.loads(cluster.raw_get("config") or "{}") == stored)
    assert cluster.pgctl("resume").returncode == 0
    cluster.wait_healthy()
    assert cluster.leader() == leader
    assert cluster.query(leader, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'feed'") == [(1,)]


@pytest.mark.store("etcd3")
@pytest.mark.expiry
@pytest.mark.slow
def test_a_store_that_is_down_stops_the_writing_and_its_return_heals_all(cluster: Cluster) -> None:
    """Without the store nobody may write for longer than the lease; when it is back, so is the cluster."""
    assert cluster.store is not None
    cluster.store.kill()
    cluster.store.wait(timeout=10)
    cluster.wait("nobody is writable", lambda: not any(cluster.writable(name) for name in cluster.names))
    listed = cluster.pgctl("list")
    assert listed.returncode == 4
    assert "Traceback" not in listed.stderr
    cluster.start_store()
    cluster.wait_healthy()
