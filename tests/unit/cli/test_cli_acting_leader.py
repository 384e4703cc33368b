"""The commands while the leader alone has lost the DCS: it serves in failsafe mode, without its lock and its key."""

import json
import threading

import pytest

from pgctl.primitives.errors import NoReply
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster
from tests.unit.cli.troubles import Run, run_command


@pytest.fixture
def report(cluster: FakeCluster) -> dict:
    """Takes the DCS from a, and returns what a answers."""
    cluster.create({"failsafe_mode": True})
    cluster.put("failsafe", {name: cluster.agent(name).url for name in "abc"})
    for key in ("leader", "members/a"):
        cluster.store.delete(key, budget=BUDGET)
    _, body = cluster.agent("a").answers["GET", "/patroni"]
    body.update(failsafe_mode_is_active=True, cluster_unlocked=True, pending_restart=True)
    return body


def test_a_piped_list_shows_it_as_the_leader(cluster: FakeCluster, report: dict) -> None:
    assert [(row["Member"], row["Role"], row["State"]) for row in cluster.rows("list")][0] == ("a", "Leader", "running")
    assert "cannot reach the DCS" in cluster.run("list", "--all").stdout


@pytest.mark.parametrize("line", ["list --all", "history --all", "restart --pending --all --force"])
def test_the_clusters_of_a_fleet_are_asked_for_it_side_by_side(cluster: FakeCluster, line: str) -> None:
    scopes = ("one", "two", "three")
    all_are_asked = threading.Barrier(len(scopes), timeout=BUDGET)
    for scope in scopes:
        store = cluster.open(scope)
        store.put("config", json.dumps({"failsafe_mode": True}), budget=BUDGET)
        store.put("failsafe", json.dumps({"a": cluster.agent(scope).url}), budget=BUDGET)
        store.put("members/b", json.dumps({"role": "replica", "state": "running"}), budget=BUDGET)
        cluster.agent(scope).answers["GET", "/patroni"] = lambda _: (503, all_are_asked.wait())
    result = cluster.run(*line.split())
    assert not all_are_asked.broken and all(cluster.agent(scope).asked and scope in result.output for scope in scopes)


@pytest.mark.parametrize("line", ["list --all", "list", "status"])
def test_a_watch_has_an_output_although_the_timeout_ends_the_wait_for_it(cluster: FakeCluster, report: dict, line: str):
    run = Run()

    def run_out_of_time(_body):
        run.clock.skipped = 1
        raise NoReply("timed out")

    cluster.agent("a").answers["GET", "/patroni"] = run_out_of_time
    run_command(cluster, f"--timeout 1 {line} -W", run)
    assert run.code == 0 and "prod" in run.stdout, run


def test_a_watched_query_succeeds_if_the_timeout_ends_its_first_search_for_the_leader(cluster: FakeCluster, report: dict):
    run = Run()

    def run_out_of_time(_body):
        run.clock.skipped = 1
        raise NoReply("timed out")

    cluster.agent("a").answers["GET", "/patroni"] = run_out_of_time
    run_command(cluster, "--timeout 1 query -c CHECKPOINT -W", run)
    assert (run.code, run.stderr) == (0, "warning: --timeout has expired before the first output\n"), run


def test_status_agrees(cluster: FakeCluster, report: dict) -> None:
    result = cluster.run("status")
    assert result.exit_code == 1 and "| a      | Leader " in result.stdout
    assert "the leader lock has expired" in result.stdout and "no leader" not in result.stdout


def test_a_primary_that_is_neither_in_failsafe_mode_nor_paused_is_no_leader(cluster: FakeCluster, report: dict) -> None:
    del report["failsafe_mode_is_active"]
    assert cluster.rows("list")[0]["Role"] == "Replica"
    report["pause"] = True
    assert cluster.rows("list")[0]["Role"] == "Leader"


@pytest.mark.parametrize("line", ["query -c SELECT", "psql"])
def test_a_session_is_meant_for_it(cluster: FakeCluster, report: dict, line: str) -> None:
    assert "the leader a cannot reach the DCS" in cluster.run(*line.split()).stderr


def test_dsn_names_its_server_if_it_reports_that(cluster: FakeCluster, report: dict) -> None:
    assert "does not report its server's address" in cluster.run("dsn").stderr
    report["pgctl"] = {"conn_url": "postgres://a.example:5433/postgres"}
    assert cluster.run("dsn").stdout == "host=a.example port=5433\n"
    assert cluster.run("dsn", "-r", "replica").stdout == "host=b.example port=5432\n"


@pytest.mark.parametrize(
    "line",
    [
        "restart --pending --force",
        "restart --pending --dry-run",
        "restart --pending --all --force",
        "reinit b --force",
        "reinit b --dry-run",
        "drain c",
        "forget c --force",
        "stop --force",
        "upgrade --force",
        "demote-cluster --host x.example --force",
    ],
)
def test_a_command_that_needs_it_in_the_dcs_is_refused(cluster: FakeCluster, report: dict, line: str) -> None:
    result = cluster.run(*line.split())
    assert result.exit_code == 1 and "leader a cannot reach the DCS" in result.output
    assert not any(agent.changes() for agent in cluster.agents.values())


@pytest.mark.parametrize("answers", [True, False])
def test_a_pause_is_not_confirmed_without_it(cluster: FakeCluster, report: dict, answers: bool) -> None:
    cluster.put("config", {"failsafe_mode": True, "pause": True})
    for name in "bc":
        cluster.member(name, pause=True)
    if not answers:
        del cluster.agent("a").answers["GET", "/patroni"]
    result = cluster.run("--timeout", "1", "pause", "--wait")
    assert result.exit_code == 3 and "not applied that yet: a" in result.stderr and "is paused" not in result.output
    assert json.loads(cluster.run("--timeout", "1", "pause", "--wait", "-f", "json").stdout)["result"] == "outcome unknown"


@pytest.mark.parametrize(("command", "state"), [("pause", "paused"), ("resume", "resumed")])
def test_patronictl_claims_no_success_without_it(cluster: FakeCluster, report: dict, command: str, state: str) -> None:
    cluster.put("config", {"failsafe_mode": True, "pause": command == "pause"})
    report["pause"] = command != "pause"
    result = cluster.patronictl("--timeout", "1", command, "--wait")
    assert (result.exit_code, result.stdout) == (
        3,
        f"Failed: the leader has not confirmed that cluster management is {state}\n",
    )


def test_no_host_may_reboot(cluster: FakeCluster, report: dict) -> None:
    assert "it cannot reach the DCS" in cluster.run("may-reboot", "a").stdout
    assert "a continues in failsafe mode" in cluster.run("may-reboot", "b").stdout


def test_remove_asks_for_its_name(cluster: FakeCluster, report: dict) -> None:
    assert "it has a leader" in cluster.run("remove", "prod", "--yes").stderr
