"""restart, reload, reinit, forget, pause, resume, flush, remove: what is ordered of whom, and how that ends."""

import json
import threading
from collections.abc import Mapping

import pytest

from tests.unit.cli.agent_replies import DONE, hand_over, record_order
from tests.unit.cli.fake_cluster import BUDGET, OPTIME, FakeCluster, Reply
from tests.unit.cli.troubles import run_command

REASON = {"work_mem": {"old_value": "4MB", "new_value": "8MB"}}


def answer_all(cluster: FakeCluster, method: str, path: str, answer: tuple[int, object]) -> None:
    for name in ("a", "b", "c"):
        cluster.agent(name).answers[method, path] = answer


# --- restart ----------------------------------------------------------------------------------------------------------


def test_restart_takes_standbys_first_and_the_leader_last(prod: FakeCluster) -> None:
    order = record_order(prod)
    result = prod.run("restart", "prod", "--force")
    assert result.exit_code == 0, result.stderr
    assert order == ["b", "c", "a"]
    assert result.stdout == "".join(f"The server on {name} was restarted.\n" for name in order)


def test_restart_takes_the_standbys_before_and_after_a_leader_whose_shared_setting_shrinks(prod: FakeCluster) -> None:
    order = record_order(prod)
    prod.member(
        "a",
        "primary",
        pending_restart=True,
        pending_restart_reason={"max_connections": {"old_value": "200", "new_value": "100"}},
    )
    assert prod.run("restart", "--force").exit_code == 0
    assert order == ["b", "c", "a", "b", "c"]
    assert [body for _, _, body in prod.agent("b").changes()] == [{}, {"restart_pending": True}]


def test_restart_goes_on_past_a_member_that_is_away(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.member("b", reachable=False)
    result = prod.run("restart", "--force")
    assert result.exit_code == 1
    assert "b is unreachable" in result.stderr
    assert prod.agent("c").changes() and prod.agent("a").changes()


def test_restart_stops_when_a_server_does_not_come_up(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.agent("b").answers["POST", "/restart"] = (503, "restart failed: no space left")
    result = prod.run("restart", "--force")
    assert result.exit_code == 1
    assert "was skipped: b did not" in result.stdout
    assert not prod.agent("a").changes()


def test_pending_restart_from_cron_is_quiet(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    nothing = prod.run("restart", "--pending", "--force")
    assert (nothing.exit_code, nothing.stdout, nothing.stderr) == (0, "", "")
    prod.member("c", pending_restart=True, pending_restart_reason=REASON)
    one = prod.run("restart", "--pending", "--force")
    assert (one.exit_code, one.stdout, one.stderr) == (0, "", "")
    assert prod.agent("c").changes() == [("POST", "/restart", {"restart_pending": True})]
    assert not prod.agent("a").changes() and not prod.agent("b").changes()
    prod.member("c", pending_restart=True, pending_restart_reason=REASON)
    assert prod.run("restart", "--pending", "--force", "-v").stdout == "The server on c was restarted.\n"


def test_pending_restart_from_cron_says_one_line_when_it_fails(prod: FakeCluster) -> None:
    prod.member("c", reachable=False, pending_restart=True, pending_restart_reason=REASON)
    result = prod.run("restart", "--pending", "--force")
    assert result.exit_code == 1
    assert result.stdout == ""
    assert len(result.stderr.splitlines()) == 1 and "c is unreachable" in result.stderr


def test_runs_at_the_same_time_restart_each_server_once(prod: FakeCluster, while_waiting) -> None:
    """Another run has begun with b. This one waits for it, and then finds nothing left to do there."""
    answers = iter([(503, "restart already in progress"), (503, "restart conditions are not satisfied")])
    prod.member("b", pending_restart=True, pending_restart_reason=REASON)
    prod.member("c", state="restarting")
    while_waiting(lambda: prod.member("c"))
    states: list[object] = []

    def answer(_: Mapping[str, object]) -> Reply:
        c = prod.get("members/c")
        states.append(c["state"] if isinstance(c, dict) else c)
        return next(answers)

    prod.agent("b").answers["POST", "/restart"] = answer
    result = prod.run("restart", "--pending", "--force")
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", "")
    assert states == ["running", "running"]


def test_restart_says_whom_it_waits_for(prod: FakeCluster, while_waiting) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.member("c", state="restarting")
    while_waiting(lambda: prod.member("c"))
    lines = prod.run("restart", "b", "--force").stdout.splitlines()
    assert lines == ["c: waiting for the end of its restart", "The server on b was restarted."]


def test_a_server_that_another_run_brought_down_is_not_joined_by_a_second(prod: FakeCluster, while_waiting) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.member("b", state="restarting")
    while_waiting(lambda: prod.member("b", state="start failed"))
    prod.member("c", pending_restart=True, pending_restart_reason=REASON)
    result = prod.run("restart", "--pending", "--force")
    assert result.exit_code == 1 and "was skipped: b did not" in result.stderr
    assert not prod.agent("c").changes()


def test_unknown_members_are_refused_and_nothing_is_done(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.member("node1")
    result = prod.run("restart", "prod", "a", "node2", "--force")
    assert result.exit_code == 1
    assert 'prod has no member "node2"' in result.stderr and 'Did you mean "node1"?' in result.stderr
    assert not prod.agent("a").changes()


def test_the_cluster_may_be_left_out_before_members(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    assert prod.run("restart", "b", "--force").exit_code == 0
    assert prod.agent("b").changes() and not prod.agent("c").changes()
    wrong = prod.run("restart", "bb", "--force")
    assert wrong.exit_code == 1
    assert '"bb" is neither' in wrong.stderr
    prod.open("test").put("config", "{}", budget=BUDGET)
    assert 'test has no member "b"' in prod.run("restart", "test", "b", "--force").stderr


def test_restart_without_anybody_to_ask_is_wrong_usage(prod: FakeCluster) -> None:
    result = prod.run("restart", "b")
    assert result.exit_code == 2
    assert "Use --force" in result.stderr
    assert not prod.agent("b").changes()


@pytest.mark.parametrize(("answer", "code"), [("y\n", 0), ("n\n", 1), ("\n", 1)])
def test_restart_asks(prod: FakeCluster, answer: str, code: int) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    result = prod.run("restart", "b", input=answer)
    assert result.exit_code == code
    assert "Restart b? [y/N]" in result.stderr
    assert bool(prod.agent("b").changes()) is (code == 0)


def test_restart_is_scheduled_with_its_conditions(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/restart"] = (202, "Restart scheduled")
    result = prod.run(
        "restart", "b", "--scheduled", "2099-01-01T10:00:00+02:00", "--pg-version", "16.15", "--timeout", "2min", "--force"
    )
    assert result.exit_code == 0
    conditions = {"postgres_version": "16.15", "role": "replica"}
    assert prod.agent("b").changes() == [
        ("POST", "/restart", {**conditions, "schedule": "2099-01-01T10:00:00+02:00", "timeout": "2min"})
    ]
    assert "will restart at 2099-01-01T10:00:00+02:00" in result.stdout


def test_restart_results_for_programs(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.agent("c").answers["POST", "/restart"] = (503, "restart conditions are not satisfied")
    result = prod.run("restart", "b", "c", "--force", "-f", "json")
    assert json.loads(result.stdout) == [
        {"member": "b", "result": "done", "detail": "restarted successfully", "status": 200, "changed": True},
        {
            "member": "c",
            "result": "already so",
            "detail": "nothing to do: the conditions are not met",
            "status": 503,
            "changed": False,
        },
    ]


def test_any_takes_one_standby(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    assert prod.run("restart", "--any", "--force").exit_code == 0
    assert [name for name in ("a", "b", "c") if prod.agent(name).changes()] == ["b"]


def test_a_role_can_be_asked_for(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    assert prod.run("restart", "-r", "leader", "--force").exit_code == 0
    assert [name for name in ("a", "b", "c") if prod.agent(name).changes()] == ["a"]


# --- reload -----------------------------------------------------------------------------------------------------------


def test_reload_goes_to_all_at_once_and_a_silent_member_delays_nobody(prod: FakeCluster) -> None:
    b_is_asked = threading.Event()
    prod.withhold_answer("b", "/reload", b_is_asked.set)
    for name in "ac":
        prod.agent(name).answers["POST", "/reload"] = lambda _: b_is_asked.wait() and (202, "reload scheduled")
    run = run_command(prod, "--timeout 0.5 reload --force -f json")
    assert run.code == 3
    assert {row["member"]: row["result"] for row in json.loads(run.stdout)} == {
        "a": "done",
        "b": "outcome unknown",
        "c": "done",
    }


@pytest.mark.parametrize(
    ("status", "text", "advice"),
    [
        (401, "no auth header received", "(check ctl.authentication in"),
        (403, "client certificate required", "(check ctl.certfile in"),
        (403, "Access is denied", "(check the member's restapi.allowlist in"),
        (403, "this account may read", "may read."),
    ],
)
def test_a_refusal_of_access_is_a_failure_with_advice(prod: FakeCluster, status: int, text: str, advice: str) -> None:
    answer_all(prod, "POST", "/reload", (status, text))
    result = prod.run("reload", "a", "--force")
    assert result.exit_code == 1
    assert text in result.stdout + result.stderr and advice in result.stdout + result.stderr


def test_explain_says_why_a_member_says_nothing(prod: FakeCluster) -> None:
    answer_all(prod, "GET", "/explain", (401, "no auth header received"))
    assert "no auth header received (check ctl.authentication" in prod.run("explain", "a").output


# --- reinit -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        ((200, {"data_go_first": None}), "Its present data will be deleted once the clone works."),
        ((200, {"data_go_first": "the disk is small"}), "deleted BEFORE it is cloned again, because the disk is small."),
        ((501, "Unsupported method"), "deleted BEFORE it is cloned again, because its agent does not say"),
    ],
)
def test_reinit_says_when_the_data_are_deleted(prod: FakeCluster, answer, told) -> None:
    prod.agent("b").answers["POST", "/reinitialize-check"] = answer
    result = prod.run("reinit", "b", input="n\n")
    assert result.exit_code == 1
    assert told in result.output
    assert [path for _, path, _ in prod.agent("b").changes()] == ["/reinitialize-check"]


def test_reinit_refuses_the_leader_and_needs_a_name(prod: FakeCluster) -> None:
    leader = prod.run("reinit", "prod", "a", "--force")
    assert leader.exit_code == 1 and "a is the leader" in leader.stderr
    nobody = prod.run("reinit", "--force")
    assert nobody.exit_code == 2 and "Standbys of prod: b, c." in nobody.stderr
    assert not any(prod.agent(name).changes() for name in ("a", "b", "c"))


def test_reinit_busy(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (503, "clone already in progress")
    result = prod.run("reinit", "b", input="y\n")
    assert result.exit_code == 1
    assert "--force cancels it" in result.stdout


def test_reinit_waits_until_another_server_runs(prod: FakeCluster) -> None:
    agent = prod.agent("b")
    explains = iter(
        [
            {"job": None},  # before the request
            {"job": {"name": "clone", "for_s": 1.0, "progress": "12 MB of 24 MB", "ended": False}},
            {"job": {"name": "clone", "for_s": 2.0, "progress": "24 MB of 24 MB", "ended": False}},
        ]
    )

    def explain(_: object) -> tuple[int, object]:
        found = next(explains, None)
        if found is None:
            status, body = agent.answers["GET", "/patroni"]
            assert isinstance(body, dict)
            agent.answers["GET", "/patroni"] = (
                200,
                {**body, "postmaster_start_time": "2030-01-01 00:10:00.000000+00:00", "replication_state": "streaming"},
            )
        return 200, found or {"job": None}

    agent.answers["POST", "/reinitialize"] = (200, "reinitialize started")
    agent.answers["GET", "/explain"] = explain
    result = prod.run("reinit", "b", "--force", "--wait")
    assert result.exit_code == 0, result.stderr
    assert "12 MB of 24 MB" in result.stdout
    assert result.stdout.endswith("b is reinitialized and streams.\n")
    assert agent.changes()[1:] == [("POST", "/reinitialize", {"force": True, "keep_data": True})]


def test_the_leader_lock_moves_before_the_leader_s_server_restarts(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.agent("a").answers["POST", "/switchover"] = hand_over(prod)
    result = prod.run("restart", "--switchover", "--force")
    assert result.exit_code == 0, result.stderr
    assert result.stdout.endswith("restarted as a standby, and b is the leader. Writes paused for about 0.4 s.\n")
    assert prod.agent("a").changes() == [("POST", "/switchover", {"leader": "a"})]
    assert [len(prod.agent(name).changes()) for name in ("b", "c")] == [1, 1]


def test_an_unreachable_leader_that_was_to_be_skipped_is_not_switched_over(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    prod.agent("a").close()
    result = prod.run("restart", "--switchover", input="y\n")
    assert "a will be skipped" in result.output and "a is unreachable: " in result.output, result.output
    assert [path for _, path, _ in prod.agent("b").changes()] == ["/restart"]


def test_the_leader_lock_moves_from_cron_only_where_a_restart_waits_and_without_a_word(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = hand_over(prod)
    order = ("restart", "--pending", "--switchover", "--force")
    nothing = prod.run(*order)
    assert (nothing.exit_code, nothing.stdout, nothing.stderr) == (0, "", "") and not prod.agent("a").changes()
    prod.member("a", "primary", pending_restart=True, pending_restart_reason=REASON)
    moved = prod.run(*order)
    assert (moved.exit_code, moved.stdout, moved.stderr) == (0, "", "") and len(prod.agent("a").changes()) == 1


def test_a_run_on_another_host_has_moved_the_leader_lock_already(prod: FakeCluster, while_waiting) -> None:
    prod.member("a", "primary", pending_restart=True, pending_restart_reason=REASON)
    prod.put("failover", {"leader": "a"})
    prod.agent("a").answers["POST", "/restart"] = (503, "restart conditions are not satisfied")

    def finish() -> None:
        hand_over(prod)({})
        prod.put("failover", {})

    while_waiting(finish)
    result = prod.run("restart", "--pending", "--switchover", "--force")
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", "")
    assert prod.agent("a").changes() == [("POST", "/restart", {"restart_pending": True})]


def test_where_the_leader_lock_cannot_move_the_leader_s_server_is_left_alone(prod: FakeCluster) -> None:
    answer_all(prod, "POST", "/restart", DONE)
    for name in ("b", "c"):
        prod.member(name, tags={"nofailover": True})
    for arguments in ("a", "--force"), ("a", "--dry-run"):
        refused = prod.run("restart", "--switchover", *arguments)
        assert refused.exit_code == 1 and "b has the tag nofailover" in refused.stdout + refused.stderr
    shrinks = {"max_connections": {"old_value": "200", "new_value": "100"}}
    prod.member("a", "primary", pending_restart=True, pending_restart_reason=shrinks)
    in_place = prod.run("restart", "--switchover", "--force")
    assert in_place.exit_code == 1 and "max_connections shrinks" in in_place.stderr
    assert prod.run("restart", "--switchover", "--scheduled", "+1h", "--force").exit_code == 2
    assert not any(prod.agent(name).changes() for name in ("a", "b", "c"))


def test_the_leader_lock_does_not_move_where_the_server_is_new_enough(prod: FakeCluster) -> None:
    order = ("restart", "a", "--switchover", "--force", "--pg-version")
    assert "does not need a restart" in prod.run(*order, "16.14").stdout
    prod.agent("a").answers["POST", "/switchover"] = hand_over(prod)
    assert "restarted as a standby" in prod.run(*order, "16.15").stdout


def test_a_dry_run_needs_no_successor_for_a_leader_that_is_new_enough(prod: FakeCluster) -> None:
    prod.agent("a").answers["GET", "/explain"] = (200, {"job": None})
    for name in ("b", "c"):
        prod.member(name, tags={"nofailover": True})
    order = ("restart", "a", "--switchover", "--dry-run", "--pg-version")
    assert prod.run(*order, "16.14").exit_code == 0
    assert prod.run(*order, "16.15").exit_code == 1


def test_a_dry_run_says_what_would_be_restarted_or_copied_and_who_would_not_take_it(prod: FakeCluster) -> None:
    for name in ("a", "b", "c"):
        prod.agent(name).answers["GET", "/explain"] = (200, {"job": None})
    restarted = prod.run("restart", "--dry-run")
    assert restarted.exit_code == 0 and restarted.stdout.startswith("b will be restarted, and stream again.\nc will"), (
        restarted.stdout
    )
    assert "not known for how long" in restarted.stdout
    assert "Writes will not pause." in prod.run("restart", "b", "--dry-run").stdout
    copied = prod.run("reinit", "b", "--dry-run")
    assert copied.exit_code == 0 and "c could take over" in copied.stdout
    prod.agent("b").answers["GET", "/explain"] = (200, {"job": {"name": "clone", "ended": False}})
    prod.member("c", reachable=False)
    for order in ("restart",), ("reinit", "b"):
        busy = prod.run(*order, "--dry-run")
        assert busy.exit_code == 1 and "b is busy: clone" in busy.stderr
    assert prod.run("reinit", "b", "--force", "--dry-run").exit_code == 0
    assert "c is unreachable" in prod.run("restart", "--dry-run").stderr
    assert prod.run("reinit", "a", "--dry-run").exit_code == 1
    assert {path for name in ("a", "b", "c") for _, path, _ in prod.agent(name).changes()} == {"/reinitialize-check"}


# --- forget -----------------------------------------------------------------------------------------------------------

FORGOTTEN = ("POST", "/forget")


def test_forget_asks_the_leader_for_each_member_that_is_gone(prod: FakeCluster) -> None:
    prod.put("status", {"optime": 1, "retain_slots": ["a", "b", "c", "old_1", "old_2"]})
    prod.agent("a").answers[FORGOTTEN] = (200, "forgotten")
    result = prod.run("forget", "old-1", "old_2", "--force")
    forgotten = "".join(f"{name} is forgotten, and no longer counts as a member.\n" for name in ("old-1", "old_2"))
    assert (result.exit_code, result.stdout) == (0, forgotten), result.stderr
    assert "the address of old-1 is not known any more: make sure yourself" in result.stderr
    assert prod.agent("a").changes() == [(*FORGOTTEN, {"member": "old-1"}), (*FORGOTTEN, {"member": "old_2"})]
    prod.agent("a").answers[FORGOTTEN] = (501, "Server does not support this operation")
    (refused,) = json.loads(prod.run("forget", "prod", "old-1", "--force", "-f", "json").stdout)
    assert (refused["member"], refused["result"]) == ("old-1", "refused") and "member_slots_ttl" in refused["detail"]


def test_the_question_calls_a_lost_member_as_status_does(prod: FakeCluster) -> None:
    prod.put("status", {"optime": 1, "retain_slots": ["a", "b", "c", "old"]})
    with prod.terminal("forget", "old") as terminal:
        terminal.until("[y/N]")
    assert "unreachable" in terminal.shown and "silent" not in terminal.shown


def test_forget_waits_until_the_key_is_gone(prod: FakeCluster, while_waiting) -> None:
    """A member without an answer may be cut off from here alone, and then renews its key."""
    prod.member("b", reachable=False, tags={"replicatefrom": "c"})
    prod.agent("a").answers[FORGOTTEN] = (200, "forgotten")
    run = run_command(prod, "--timeout 1 forget b --force")
    assert run.code == 1 and "b is unreachable" in run.stderr
    assert not prod.agent("a").changes()
    while_waiting(lambda: prod.store.delete("members/b", budget=BUDGET))
    result = prod.run("forget", "b", "--force")
    assert result.exit_code == 0 and "b is forgotten" in result.stdout, result.stderr


def test_forget_refuses_a_member_that_is_there(prod: FakeCluster) -> None:
    for arguments, code, why in (
        (("b",), 1, "the agent of b answers at http"),
        (("a",), 1, "a is the leader"),
        (("prod", "x"), 1, 'nothing is kept in prod for a member "x"'),
        ((), 2, "no member is named"),
    ):
        result = prod.run("forget", *arguments, "--force")
        assert result.exit_code == code and why in result.stderr, result.stderr
    prod.member("b", reachable=False)
    status, body = prod.agent("c").answers["GET", "/patroni"]
    prod.agent("c").answers["GET", "/patroni"] = (status, {**body, "replication": [{"application_name": "b"}]})
    result = prod.run("forget", "b", "--force")
    assert result.exit_code == 1 and "b streams from c" in result.stderr
    prod.put("config", {"pause": True})
    assert "maintenance mode" in prod.run("forget", "b", "--force").stderr
    assert not any(prod.agent(name).changes() for name in ("a", "b", "c"))


# --- pause and resume -------------------------------------------------------------------------------------------------


BEGUN = "The agents are applying that now, and --wait waits for them."


def test_pause_goes_to_the_leader(prod: FakeCluster) -> None:
    prod.agent("a").answers["PATCH", "/config"] = (200, {"pause": True})
    result = prod.run("pause")
    assert (
        result.exit_code == 0
        and result.stdout == f"prod is paused. There is no automatic failover until `pgctl resume`. {BEGUN}\n"
    )
    assert prod.agent("a").changes() == [("PATCH", "/config", {"pause": True})]
    assert not prod.agent("b").changes()


def test_already_so_is_done(cluster: FakeCluster) -> None:
    cluster.create({"pause": True})
    result = cluster.run("pause")
    assert (result.exit_code, result.stdout) == (0, "prod is paused already.\n")
    assert not cluster.agent("a").changes()


def test_maintenance_mode_shows_where_the_store_has_lost_the_settings(prod: FakeCluster) -> None:
    prod.store.delete("config", budget=BUDGET)
    assert "maintenance mode" not in prod.run("status").stdout
    prod.member("b", pause=True)
    assert "the cluster is in maintenance mode" in prod.run("status").stdout


def test_resume_asks_an_agent_where_the_store_has_lost_the_settings(prod: FakeCluster) -> None:
    """By the store alone the cluster would not be paused, and no agent would ever lead."""
    prod.store.delete("config", budget=BUDGET)
    prod.member("b", pause=True)
    prod.agent("a").answers["PATCH", "/config"] = (200, {})
    result = prod.run("resume")
    assert result.exit_code == 0 and result.stdout == f"prod is resumed. Automatic failover is on again. {BEGUN}\n", (
        result.output
    )
    assert prod.agent("a").changes() == [("PATCH", "/config", {"pause": None})]
    for name in ("a", "b", "c"):
        prod.agent(name).close()
    for command in ("resume", "pause"):
        refused = prod.run(command)
        assert refused.exit_code == 1 and "each member keeps a copy" in refused.stderr, refused.output
        assert prod.get("config") is None


def test_resume_in_the_store_where_no_agent_answers(cluster: FakeCluster) -> None:
    cluster.put("initialize", "7300000000000000001")
    cluster.put("config", {"pause": True, "ttl": 30})
    cluster.put("leader", "a")
    cluster.member("a", "primary", reachable=False)
    result = cluster.run("resume")
    assert result.exit_code == 0
    assert "written to the DCS itself" in result.stdout
    assert cluster.get("config") == {"ttl": 30}


def test_pause_refused_is_a_failure(prod: FakeCluster) -> None:
    prod.agent("a").answers["PATCH", "/config"] = (403, "Access is denied")
    result = prod.run("pause")
    assert result.exit_code == 1 and "Access is denied" in result.stderr
    assert prod.get("config") == {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}


def test_pause_waits_for_all_and_names_the_late(prod: FakeCluster) -> None:
    def take(_: object) -> tuple[int, object]:
        prod.put("config", {"ttl": 30, "pause": True})
        for name, role in (("a", "primary"), ("b", "replica")):
            prod.member(name, role, pause=True)
        return 200, {}

    prod.agent("a").answers["PATCH", "/config"] = take
    run = run_command(prod, "--timeout 2 pause --wait")
    assert run.code == 3
    assert "these members have not applied that yet: c" in run.stderr
    prod.member("c", pause=True)
    assert prod.run("pause", "--wait").exit_code == 0


# --- flush and remove -------------------------------------------------------------------------------------------------


def test_flush_restart_cancels_what_is_scheduled(prod: FakeCluster) -> None:
    prod.member("b", scheduled_restart={"schedule": "2099-01-01T00:00:00+00:00"})
    prod.agent("b").answers["DELETE", "/restart"] = (200, "scheduled restart deleted")
    result = prod.run("flush", "prod", "restart", "--force")
    assert result.exit_code == 0
    assert "The scheduled restart of b was cancelled." in result.stdout
    assert "No restart of c is scheduled." in result.stdout
    assert prod.agent("c").changes() == [("DELETE", "/restart", {})], "its key would not show a restart that waits"


def test_flush_switchover_asks_the_leader_then_the_store(prod: FakeCluster) -> None:
    assert "No switchover of prod is scheduled" in prod.run("flush", "switchover").stdout
    prod.put("failover", {"leader": "a", "scheduled_at": "2099-01-01T00:00:00+00:00"})
    prod.agent("a").answers["DELETE", "/switchover"] = (200, "scheduled switchover deleted")
    assert prod.run("flush", "prod", "switchover").exit_code == 0
    assert prod.agent("a").changes() == [("DELETE", "/switchover", {})]
    for name in ("a", "b", "c"):
        prod.member(name, "primary" if name == "a" else "replica", reachable=False)
    assert prod.run("flush", "switchover").exit_code == 0
    assert prod.get("failover") == {}


def test_remove_needs_the_right_names(prod: FakeCluster) -> None:
    for arguments in (("--confirm", "prdo"), ("--confirm", "prod"), ("--confirm", "prod", "--confirm-leader", "b")):
        result = prod.run("remove", "prod", *arguments)
        assert result.exit_code == 1 and "nothing was removed" in result.stderr
    assert "leader" in prod.stored()


def test_remove_by_options_and_by_answers(prod: FakeCluster) -> None:
    other = prod.open("test")
    other.put("leader", "x", budget=BUDGET)
    result = prod.run("remove", "prod", "--confirm", "prod", "--confirm-leader", "a")
    assert result.exit_code == 0
    assert prod.stored() == set()
    assert set(other.snapshot(budget=BUDGET).items) == {"leader"}
    assert prod.run("remove", "test", input="test\nYes I am aware\nx\n").exit_code == 0
    assert not other.snapshot(budget=BUDGET).items


def test_remove_without_anybody_to_ask(prod: FakeCluster) -> None:
    result = prod.run("remove", "prod")
    assert result.exit_code == 2 and "--confirm" in result.stderr
    assert "leader" in prod.stored()


# --- members that are known, and report nothing -----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "code", "said"),
    [
        (("reinit", "d", "--force"), 1, "d"),
        (("explain", "d"), 1, "d: the address of its API is not known. Check the agent on its host"),
        (("dsn", "-m", "d"), 1, "the address of d is not known, as it is unreachable"),
        (("switchover", "--candidate", "d", "--force"), 1, "d does not report to the DCS"),
        (("reload", "--force"), 1, "d"),
    ],
    ids=lambda value: value[0] if isinstance(value, tuple) else "",
)
def test_a_silent_member_is_named_and_never_left_out(
    prod: FakeCluster, command: tuple[str, ...], code: int, said: str
) -> None:
    """`list` shows it as silent; its name is no mistake, and what is done without it is no success."""
    prod.put("status", {"optime": OPTIME, "retain_slots": ["a", "b", "c", "d"]})
    answer_all(prod, "POST", "/reload", (202, "reload scheduled"))
    result = prod.run(*command)
    assert result.exit_code == code
    assert said in result.stdout + result.stderr
    assert "neither" not in result.stderr and "Did you mean" not in result.stderr
