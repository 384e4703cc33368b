"""A command exits with 0 only when it has seen the cluster serve again."""

from functools import partial

import pytest

from pgctl.cli.operations import stop_and_start
from pgctl.cli.operations.switchover import switchover_course
from pgctl.cli.procedures import outcome
from pgctl.primitives.clock import SystemClock
from tests.unit.cli.fake_cluster import BUDGET, OPTIME
from tests.unit.cli.troubles import run_command


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(outcome, "NO_PROGRESS_TIMEOUT", 0.0)


def on_request(prod, name, path, effect):
    prod.agent(name).answers["POST", path] = lambda _: (effect(), (200, "done"))[1]


def status_of(prod, name):
    return prod.agent(name).answers["GET", "/patroni"][1]


def test_restart_waits_for_commits_then_for_the_standbys_and_then_for_their_keys(prod, while_waiting):
    prod.put("config", {"synchronous_mode": True})
    prod.put("sync", {"leader": "a", "sync_standby": "b"})
    on_request(prod, "a", "/restart", lambda: prod.member("c", replication_state=None))
    while_waiting(
        lambda: status_of(prod, "a").update(replication=[{"application_name": "b", "sync_state": "sync"}]),
        lambda: status_of(prod, "c").update(replication_state="streaming"),
        lambda: prod.member("c"),
    )
    result = prod.run("restart", "a", "--force")
    assert (result.exit_code, result.stderr) == (0, "")
    assert prod.run("status").exit_code == 0


def test_commits_that_keep_waiting_are_no_success(prod, impatient):
    prod.put("config", {"synchronous_mode": True, "synchronous_mode_strict": True})
    on_request(prod, "a", "/restart", lambda: None)
    result = prod.run("restart", "a", "--force")
    assert result.exit_code == 3 and "commits wait for a synchronous standby" in result.stderr


def test_a_standby_that_does_not_come_back_is_no_success(prod, impatient):
    on_request(prod, "b", "/restart", lambda: prod.member("b", replication_state=None))
    result = prod.run("restart", "b", "--force")
    assert result.exit_code == 3 and "b does not stream" in result.stderr


def test_a_run_that_has_requested_nothing_leaves_no_outcome_open(prod, impatient, while_waiting):
    prod.member("b", state="restarting")
    while_waiting(lambda: prod.member("b", replication_state=None))
    result = prod.run("restart", "--pending", "--force")
    assert result.exit_code == 1 and "b does not stream" in result.stderr


def test_a_new_problem_that_needs_a_person_is_named_and_not_waited_for(prod, while_waiting):
    lost_slot = {"problems": ["logical slot feed is lost"], "problem_kinds": ["lost slot"]}
    on_request(prod, "b", "/restart", lambda: prod.member("a", "primary", pgctl=lost_slot))
    while_waiting(lambda: 1 / 0)
    result = prod.run("restart", "b", "--force")
    assert (result.exit_code, result.stderr) == (0, "warning: a: logical slot feed is lost\n")


def test_what_was_wrong_before_is_not_waited_for(prod, while_waiting):
    prod.member("c", replication_state=None)
    on_request(prod, "b", "/restart", lambda: None)
    while_waiting(lambda: 1 / 0)
    assert prod.run("restart", "b", "--force").exit_code == 0


@pytest.mark.parametrize(("tags", "code", "said"), [({}, 3, "b does not stream"), ({"nostream": True}, 0, "reinitialized.")])
def test_a_clone_must_stream_unless_it_is_meant_not_to(prod, impatient, tags, code, said):
    prod.member("b", replication_state=None, tags=tags)
    on_request(prod, "b", "/reinitialize", lambda: status_of(prod, "b").update(postmaster_start_time="later"))
    result = prod.run("reinit", "b", "--force", "--wait")
    assert result.exit_code == code and said in result.stdout


def test_start_is_no_success_while_the_primary_is_down(prod, impatient):
    prod.member("a", "primary", state="crashed")
    result = prod.run("start")
    assert result.exit_code == 1 and "the server of a does not serve" in result.stderr


@pytest.mark.parametrize(("is_repaired", "code", "said"), [(True, 0, "started by its agent"), (False, 1, "has diverged")])
def test_start_waits_for_a_standby_that_is_rewound_after_the_pause(prod, impatient, while_waiting, is_repaired, code, said):
    prod.put("config", {"pause": True})
    prod.member("b", state="stopped", replication_state=None, pause=True)
    prod.agent("b").answers["POST", "/restart"] = (503, "its data has diverged from the leader's")
    prod.agent("a").answers["PATCH", "/config"] = lambda _: (prod.put("config", {}), (200, {}))[1]
    while_waiting(lambda: prod.member("b") if is_repaired else prod.member("b", state="stopped", replication_state=None))
    result = prod.run("start")
    assert result.exit_code == code and said in result.stdout, result.stderr


def test_start_lets_the_agents_elect_a_primary_if_the_last_one_is_a_standby_by_now(prod, impatient):
    def elect(_request):
        prod.put("config", {})
        prod.put("leader", "a")
        prod.member("a", "primary")
        prod.member("b")
        prod.member("c")
        return 200, {}

    prod.put("config", {"pause": True})
    prod.put("sync", {"leader": "a"})
    prod.store.delete("leader", budget=BUDGET)
    for name in "abc":
        prod.member(name, replication_state=None, pause=True)
        prod.agent(name).answers["PATCH", "/config"] = elect
    assert "and lets the agents elect a primary" in " ".join(prod.run("status").stdout.split())
    result = prod.run("start")
    assert result.exit_code == 0 and prod.get("config") == {}, result.stderr


def test_start_leaves_a_standby_cluster_paused_while_no_member_could_lead(prod, monkeypatch):
    monkeypatch.setattr(stop_and_start, "DEFAULT_TIMEOUT", 0.0)
    prod.put("config", {"pause": True, "standby_cluster": {"host": "remote"}})
    prod.put("status", {"retain_slots": ["a"]})
    for key in ("leader", "members/a", "members/b", "members/c"):
        prod.store.delete(key, budget=BUDGET)
    result = prod.run("start")
    assert result.exit_code == 1 and "stays in maintenance mode" in result.stderr
    assert "pgctl start" not in prod.run("status").stdout


def test_start_leaves_a_primary_alone_that_is_still_starting(prod):
    prod.put("config", {"pause": True})
    prod.member("a", "primary", state="starting")
    run_command(prod, "--timeout 5 start")
    assert prod.agent("a").changes() == []


def test_flush_makes_no_promise_for_a_leader_that_knows_only_scheduled_switchovers(prod):
    prod.put("failover", {"leader": "a", "member": "b"})
    prod.agent("a").answers["DELETE", "/switchover"] = (404, "no switchover is scheduled")
    result = prod.run("flush", "switchover")
    assert result.exit_code == 3 and "may still happen" in result.stdout and prod.get("failover") == {}


def test_the_leader_vouches_for_a_standby_that_does_not_report_its_stream(prod, while_waiting):
    prod.member("b", replication_state=None, version="3.0.2")
    status_of(prod, "b")["patroni"]["version"] = "3.0.2"
    del status_of(prod, "b")["replication_state"]
    status_of(prod, "a").update(replication=[{"application_name": "b", "state": "streaming"}])
    on_request(prod, "b", "/reinitialize", lambda: status_of(prod, "b").update(postmaster_start_time="later"))
    while_waiting(lambda: 1 / 0)
    result = prod.run("reinit", "b", "--force", "--wait")
    assert (result.exit_code, result.stderr) == (0, "")


def move_to_b(prod):
    prod.store.delete("members/c", budget=BUDGET)
    prod.member("a", timeline=4)
    prod.member("b", "primary", timeline=4)
    prod.put("leader", "b")


def test_a_switchover_that_leaves_a_standby_behind_is_no_success(prod, monkeypatch):
    monkeypatch.setattr(switchover_course, "_REJOIN_TIMEOUT", 0.0)
    on_request(prod, "a", "/switchover", lambda: move_to_b(prod))
    result = prod.run("switchover", "b", "--force")
    assert result.exit_code == 3 and "do not stream from it yet: c" in result.output


def test_a_switchover_does_not_wait_for_a_host_that_was_lost_before(prod, while_waiting):
    prod.member("c", reachable=False)
    on_request(prod, "a", "/switchover", lambda: move_to_b(prod))
    while_waiting(lambda: 1 / 0)
    result = prod.run("switchover", "b", "--force")
    assert result.exit_code == 0 and "do not stream from it yet: c" in result.output


def test_a_standby_that_is_never_promoted_does_not_make_a_failover_possible(prod, while_waiting):
    prod.put("config", {"synchronous_mode": "quorum"})
    prod.put("sync", {"leader": "a", "sync_standby": "c"})
    prod.member("c", tags={"nofailover": True})
    status_of(prod, "a").update(replication=[{"application_name": "c", "sync_state": "quorum"}])
    on_request(prod, "b", "/restart", lambda: None)
    while_waiting(lambda: prod.put("sync", {"leader": "a", "sync_standby": "b,c", "quorum": 1}))
    assert prod.run("restart", "b", "--force").exit_code == 0
    assert prod.get("sync")["sync_standby"] == "b,c"


@pytest.mark.parametrize(("seconds", "warning"), [(15, ""), (25, "warning: no standby is synchronous yet\n")])
def test_a_busy_leader_has_time_to_make_a_standby_synchronous(prod, while_waiting, monkeypatch, seconds, warning):
    prod.put("config", {"synchronous_mode": True, "loop_wait": 1, "retry_timeout": 5, "ttl": 120})
    prod.put("sync", {"leader": "a", "sync_standby": "b"})
    on_request(prod, "b", "/restart", lambda: prod.put("sync", {"leader": "a"}))
    status_of(prod, "a").update(replication=[{"application_name": "b", "sync_state": "sync"}])
    now = SystemClock.now
    while_waiting(
        lambda: monkeypatch.setattr(SystemClock, "now", lambda _: now() + seconds),
        lambda: prod.put("sync", {"leader": "a", "sync_standby": "b"}),
    )
    result = prod.run("restart", "b", "--force")
    assert (result.exit_code, result.stderr) == (0, warning)


def test_a_standby_of_patroni_that_still_replays_is_awaited(prod, while_waiting):
    on_request(prod, "b", "/restart", lambda: prod.member("b", replication_state=None, replay_lsn=OPTIME - 100))
    while_waiting(lambda: prod.member("b"))
    assert prod.run("restart", "b", "--force").exit_code == 0
    assert prod.get("members/b")["replication_state"] == "streaming"


def test_stop_stops_a_server_again_that_a_switchover_has_started_meanwhile(prod):
    prod.put("config", {"pause": True})
    stopped = []

    def stop(name, body):
        if not body.get("dry_run"):
            stopped.append(name)
            prod.member(name, pause=True, state="stopped")
            if name == "c":
                prod.member("a", pause=True)
        return 200, "stopped"

    for name in "abc":
        prod.member(name, "primary" if name == "a" else "replica", pause=True)
        prod.agent(name).answers["POST", "/stop"] = partial(stop, name)
    assert [row["member"] for row in prod.rows("stop", "--force")] == ["a", "b", "c"]
    assert (stopped[0], stopped[-1], prod.get("members/a")["state"]) == ("a", "a", "stopped")
