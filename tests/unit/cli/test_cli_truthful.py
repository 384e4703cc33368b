"""Commands say what happens, and no more than was read."""

from unittest.mock import patch

import pytest

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.overview import acting_leader, strays
from pgctl.model.reports.member_report import NO_REPORT
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Sender
from pgctl.model.stored.premises import Premises
from pgctl.primitives.errors import StoreUnreachable
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster
from tests.unit.cli.troubles import Run, run_command


def report_of(cluster: FakeCluster, name: str) -> dict:
    return cluster.agent(name).answers["GET", "/patroni"][1]


def lists_as_streaming(cluster: FakeCluster, *names: str) -> None:
    report_of(cluster, "a")["replication"] = [{"application_name": name, "state": "streaming"} for name in names]


def test_list_tells_a_standby_cluster_that_follows_from_one_that_does_not(cluster: FakeCluster) -> None:
    cluster.create({"standby_cluster": {"host": "far.example"}})
    cluster.member("a", "standby_leader", replication_state="streaming")
    report_of(cluster, "a")["replication_state"] = "streaming"
    assert cluster.rows("list", "--check")[0]["State"] == "streaming"
    cluster.member("a", "standby_leader")
    leader = cluster.rows("list")[0]
    assert (leader["State"], leader["problems"]) == ("running", ["the standby cluster receives no WAL from far.example"])
    assert cluster.run("list", "--check").exit_code == cluster.run("list", "--all", "--check").exit_code == 1


def test_a_standby_without_a_key_may_still_stream(prod: FakeCluster) -> None:
    prod.put("status", {"optime": 0x5000000, "retain_slots": ["a", "b", "c"]})
    prod.store.delete("members/c", budget=BUDGET)
    lists_as_streaming(prod, "b")
    assert "last standby that streams" in prod.run("may-reboot", "b").output
    lost = prod.run("status").stdout
    assert "listed as streaming" not in lost and "c is unreachable" in lost
    lists_as_streaming(prod, "b", "c")
    assert "last standby in service: wait for c" in prod.run("may-reboot", "b").output
    listed = prod.run("status").stdout
    assert "the server of c is still listed as streaming" in listed
    assert "c does not report to the DCS" in listed and "unreachable" not in listed


def test_a_leader_that_answers_without_the_dcs_is_not_called_silent(prod: FakeCluster) -> None:
    for name in ("b", "c"):
        prod.member(name, reachable=False)
    with patch.object(acting_leader, "without_dcs", return_value="a"):
        run = run_command(prod, "pause --format json")
    assert "no agent that reaches the DCS answered" in run.stdout


def silence_dcs_after(cluster: FakeCluster, monkeypatch, name: str, method: str, path: str, answer) -> None:
    """Lets the agent answer that request, and the DCS nothing from then on."""

    def unanswered(*_, **__):
        raise StoreUnreachable("timed out")

    def answer_and_silence(body):
        reply = answer(body)
        monkeypatch.setattr(ClusterStore, "read", unanswered)
        return reply

    cluster.agent(name).answers[method, path] = answer_and_silence


def test_pause_blames_no_agent_for_a_silent_dcs(prod: FakeCluster, monkeypatch) -> None:
    silence_dcs_after(prod, monkeypatch, "a", "PATCH", "/config", lambda body: (200, body))
    run = run_command(prod, "pause --wait")
    assert "it is not known whether the agents have applied" in run.stderr and "the DCS does not answer" in run.stderr
    assert run.code and "has not applied" not in run.stdout + run.stderr


def test_a_switchover_names_the_silent_dcs_as_why_its_end_is_unknown(prod: FakeCluster, monkeypatch) -> None:
    silence_dcs_after(prod, monkeypatch, "a", "POST", "/switchover", lambda _: (503, "Switchover status unknown"))
    run = run_command(prod, "switchover --candidate b --force")
    assert run.code and "may still be carried out, and the DCS does not answer" in run.stdout + run.stderr


@pytest.mark.parametrize(("slots", "is_named"), [((), True), (("b",), True), (("gone",), False), (("other",), False)])
def test_a_restart_names_a_receiver_that_patroni_would_cut_off(cluster: FakeCluster, slots, is_named) -> None:
    cluster.create({"slots": {name: {"type": "physical"} for name in slots}})
    lists_as_streaming(cluster, "b", "c", "gone")
    assert ("gone streams from a, and is no member" in cluster.run("restart", "--dry-run").stderr) is is_named


@pytest.mark.parametrize(("slot", "is_named"), [("b", True), ("", False), ("of_a_client", False)])
def test_a_restart_names_a_former_member_that_it_would_cut_off(prod: FakeCluster, slot: str, is_named: bool) -> None:
    prod.store.delete("members/b", budget=BUDGET)
    cluster = ClusterStore(prod.store, "prod").read(budget=BUDGET)
    answer = PeerStatus("a", True, report=NO_REPORT._replace(senders=(Sender("b", "streaming", slot=slot),)))
    assert any("b streams from a" in warning for warning in strays.stop_warnings(cluster, [answer])) is is_named


def test_dsn_offers_no_standby_whose_server_is_down(prod: FakeCluster) -> None:
    prod.member("b", state="start failed")
    assert prod.run("dsn", "-r", "replica").stdout == "host=c.example port=5432\n"
    assert prod.run("dsn", "-m", "b").stdout == "host=b.example port=5432\n"
    prod.member("c", state="stopped")
    result = prod.run("dsn", "-r", "replica")
    assert result.exit_code == 1 and "b failed to start; c is stopped" in result.stderr


@pytest.mark.parametrize("command", ["switchover", "failover"])
def test_no_change_of_leader_is_left_to_wait_for_resume(cluster: FakeCluster, command: str) -> None:
    cluster.create({"failsafe_mode": True, "pause": True})
    cluster.put("failsafe", {name: cluster.agent(name).url for name in "abc"})
    for key in ("leader", "members/a"):
        cluster.store.delete(key, budget=BUDGET)
    report_of(cluster, "a").update(failsafe_mode_is_active=True, cluster_unlocked=True)
    for option in ("--dry-run", "--force"):
        result = cluster.run(command, "b", option)
        assert result.exit_code == 1 and "run `pgctl resume prod` first" in result.stderr
    assert not any(agent.changes() for agent in cluster.agents.values())
    assert "pgctl switchover" not in cluster.run("status").stdout


def test_a_switchover_and_its_dry_run_refuse_in_the_same_words_and_name_the_way(prod: FakeCluster) -> None:
    prod.member("b", replication_state=None)
    report_of(prod, "a")["pgctl"] = {"version": "1.0.1"}
    dry_run, real = (run_command(prod, f"switchover b {option}") for option in ("--dry-run", "--force"))
    assert (real.code, real.stderr, real.requests) == (1, dry_run.stderr, [])
    assert "Try again when b streams and has caught up. `pgctl failover prod b` promotes it now" in real.stderr


def test_a_restart_with_a_timeout_announces_the_failover(prod: FakeCluster) -> None:
    assert "within 2 s, a standby may take over" in prod.run("restart", "--timeout", "2", "--dry-run").stderr
    assert "take over" not in prod.run("restart", "b", "--timeout", "2", "--dry-run").output


@pytest.mark.parametrize(("timeout", "is_announced"), [(10, True), (300, False), (0, False)])
def test_a_restart_announces_that_a_lowered_start_timeout_may_end_in_a_failover(prod, timeout, is_announced):
    prod.put("config", {"primary_start_timeout": timeout})
    result = prod.run("restart", "--dry-run")
    assert (result.exit_code, result.stderr) == (0, "")
    assert ("if it is up in time" in result.stdout, "unless there is a failover" in result.stdout) == (is_announced,) * 2


@pytest.mark.parametrize(("leader", "code", "words"), [("b", 1, "There was a failover to b"), ("a", 0, "a was restarted")])
def test_a_late_primary_is_followed_to_its_end(prod: FakeCluster, while_waiting, leader, code, words) -> None:
    def come_up() -> None:
        prod.put("leader", leader)
        prod.member(leader, "primary")

    def answer(_):
        prod.member("a", "primary", state="starting")
        while_waiting(come_up)
        return 503, "postgres is still starting"

    prod.agent("a").answers["POST", "/restart"] = answer
    result = prod.run("restart", "a", "--timeout", "2", "--force")
    assert result.exit_code == code and words in result.stdout


def test_a_standby_that_starts_late_is_followed_until_it_serves(prod: FakeCluster, while_waiting) -> None:
    def answer(_):
        prod.member("b", state="starting")
        while_waiting(lambda: prod.member("b"))
        return 503, "postgres is still starting"

    prod.agent("b").answers["POST", "/restart"] = answer
    result = prod.run("restart", "b", "--timeout", "2", "--force")
    assert result.exit_code == 0 and "b was restarted" in result.stdout


def test_an_interrupted_scheduling_advises_no_restart_now(prod: FakeCluster) -> None:
    for name in "abc":
        prod.agent(name).answers["POST", "/restart"] = (202, "Restart scheduled")
    run = run_command(prod, "restart --scheduled +2h --force", Run("SIGINT", 2))
    assert "The same command with --force schedules" in run.stderr and "`pgctl restart" not in run.stderr


def test_start_asks_only_for_a_server_that_is_down(cluster: FakeCluster) -> None:
    cluster.create({"pause": True})
    cluster.member("b", state="stopped", pause=True)
    assert run_command(cluster, "start", Run("SIGINT", 1)).premises["/restart"] == Premises("a", is_down=True)


def test_stop_says_that_it_has_stopped_a_primary_that_runs_again(cluster: FakeCluster) -> None:
    cluster.create({"pause": True})
    requests = []

    def stop(body):
        if body.get("dry_run"):
            return 200, "possible"
        requests.append(body)
        return (200, "stopped") if len(requests) == 1 else (409, "a server is stopped only in maintenance mode")

    for name in "abc":
        cluster.member(name, "primary" if name == "a" else "replica", pause=True)
        cluster.agent(name).answers["POST", "/stop"] = stop
    run = run_command(cluster, "stop --force")
    assert run.code == 1 and "The server on a was stopped, and has been started again." in run.stdout


@pytest.mark.parametrize("key", [{"state": "restarting"}, {"scheduled_restart": {"schedule": "2001-01-01T00:00:00+00:00"}}])
def test_a_restart_that_has_begun_is_too_late_to_withdraw(prod: FakeCluster, key: dict) -> None:
    prod.member("b", **key)
    result = prod.run("flush", "b", "restart", "--force")
    assert result.exit_code == 1 and "too late" in result.output


def test_a_switchover_that_has_just_happened_is_too_late_to_withdraw(prod: FakeCluster) -> None:
    prod.put("failover", {"leader": "a", "member": "b", "scheduled_at": "2099-01-01T00:00:00+00:00"})
    prod.agent("a").answers["DELETE", "/switchover"] = lambda _: (404, prod.put("leader", "b") or "none is scheduled")
    result = prod.run("flush", "switchover")
    assert result.exit_code == 1 and "it is too late: b has the leader lock" in result.output
