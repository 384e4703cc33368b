"""Exit code 0 means that the result was seen, and a request can be withdrawn until its point of no return."""

import json
import signal

import pytest

from tests.e2e import editing
from tests.e2e.cluster import PATIENCE

pytestmark = pytest.mark.e2e


def succeeds(cluster, *words):
    done = cluster.pgctl(*words, timeout=200)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def start_times(cluster):
    return [cluster.query(name, "SELECT pg_postmaster_start_time()") for name in cluster.names]


@pytest.mark.parametrize("synchronous", [True, False])
def test_status_and_a_commit_succeed_right_after_each_command_that_waits(build, synchronous):
    cluster = build({"synchronous_mode": synchronous, "failsafe_mode": True}, nodes=2).start()
    first = cluster.wait_leader()
    (second,) = cluster.replicas()
    cluster.query(first, "CREATE TABLE done (what text)")
    cluster.wait("a healthy cluster", lambda: cluster.pgctl("status").returncode == 0)
    procedures = (
        ["edit-config --force -p max_connections=120"],
        ["restart --pending --force"],
        [f"restart {first} --force"],
        [f"restart {second} --force"],
        ["reload --force"],
        [f"switchover --force --candidate {second}"],
        [f"failover --force --candidate {first}"],
        [f"reinit {second} --force --wait"],
        ["restart --switchover --force"],
        ["pause --wait", "resume --wait"],
        ["stop --force", "start"],
        ["demote-cluster --force --restore-command false", "promote-cluster --force"],
    )
    for commands in procedures:
        for command in commands:
            succeeds(cluster, *command.split())
        leader = cluster.leader()
        standbys = cluster.query(leader, "SELECT sync_state FROM pg_stat_replication WHERE state <> 'backup'")
        status = cluster.pgctl("status")
        assert status.returncode == 0, f"{commands}: {status.stdout}"
        assert standbys == [("sync" if synchronous else "async",)], commands
        cluster.query(leader, f"INSERT INTO done VALUES ('{commands[-1]}')")
    assert cluster.query(leader, "SELECT count(*) FROM done") == [(len(procedures),)]


def test_a_request_is_withdrawn_during_its_preparation_and_not_afterwards(build, tmp_path):
    cluster = build({"synchronous_mode": True, "failsafe_mode": True}, nodes=2).start()
    leader = cluster.wait_leader()
    (standby,) = cluster.replicas()
    cluster.wait("a healthy cluster", lambda: cluster.pgctl("status").returncode == 0)
    started = start_times(cluster)

    with cluster.slow_checkpoint(leader):
        command = cluster.begin("switchover", "--force")
        cluster.wait_job(leader, "stop")
        command.send_signal(signal.SIGINT)
        advice = command.communicate(timeout=PATIENCE)[1].split("`")[1]
        assert "was withdrawn" in succeeds(cluster, *advice.split()[1:])
    for request, member, job, flush in (
        (f"failover {standby}", leader, "stop", "switchover"),
        (f"restart {leader}", leader, "restart", "restart"),
        ("restart", standby, "restart", "restart"),
    ):
        with cluster.slow_checkpoint(member):
            command = cluster.begin(*request.split(), "--force")
            cluster.wait_job(member, job)
            assert "was withdrawn" in succeeds(cluster, "flush", flush)
        assert "withdrawn" in command.communicate(timeout=PATIENCE)[1] and command.returncode == 1

    def events():
        return json.loads(succeeds(cluster, "history", "--events", "-f", "json"))

    cluster.wait("the events", lambda: sum(event["what"] == "cancelled" for event in events()) == 4)
    cluster.wait("a healthy cluster", lambda: cluster.pgctl("status").returncode == 0)
    assert [event for event in events() if event.get("failed")] == []
    assert (cluster.leader(), start_times(cluster)) == (leader, started)

    stopping = tmp_path / "stopping"
    script = f"sh -c 'touch {stopping}; while test -e {stopping}; do sleep 0.05; done'"
    editing.edit(cluster.plan, leader, lambda document: document["postgresql"].update(before_stop=script))
    succeeds(cluster, "reload", "--force")
    command = cluster.begin("switchover", "--force")
    cluster.wait("the stop has begun", stopping.exists)
    late = cluster.pgctl("flush", "switchover")
    stopping.unlink()
    assert late.returncode == 1 and "too late" in late.stdout
    assert "is complete" in command.communicate(timeout=PATIENCE)[0] and cluster.leader() == standby


def test_a_reinitialization_that_waits_for_evidence_is_withdrawn(build):
    cluster = build({"synchronous_mode": True}, nodes=2).start()
    leader = cluster.wait_leader()
    (standby,) = cluster.replicas()
    cluster.wait("a healthy cluster", lambda: cluster.pgctl("status").returncode == 0)
    started = start_times(cluster)
    cluster.signal_agent(leader, signal.SIGSTOP)  # it cannot release its synchronous standby
    command = cluster.begin("reinit", standby, "--force", "--wait")
    cluster.wait("the request waits", lambda: bool(cluster.api_document(standby, "/explain").get("withheld")))
    assert "was withdrawn" in succeeds(cluster, "flush", standby, "reinit")
    cluster.signal_agent(leader, signal.SIGCONT)
    assert "withdrawn" in command.communicate(timeout=PATIENCE)[0] and command.returncode == 1
    cluster.wait("a healthy cluster", lambda: cluster.pgctl("status").returncode == 0)
    assert start_times(cluster) == started
