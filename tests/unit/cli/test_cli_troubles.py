"""The core's commands end truthfully under each trouble at each request, and act only on what was announced."""

import pytest

from pgctl.cli.command_table import CONTROL, RARE_CONTROL
from pgctl.model.stored.premises import Premises
from tests.unit.cli import troubles
from tests.unit.cli.agent_replies import hand_over
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.scripts import (
    SCHEDULE,
    SCRIPTS,
    c_is_lost,
    carry_out_all,
    drains,
    given,
    paused,
    role,
    runs_pgctl,
)
from tests.unit.cli.troubles import Run, run_command


def test_every_command_of_the_core_that_changes_something_has_a_script():
    of_standby_clusters = {"promote-cluster", "demote-cluster"}  # their scripts stand with their other tests
    assert {script.words.split()[0] for script in SCRIPTS} == {*CONTROL, *RARE_CONTROL} - of_standby_clusters


@pytest.mark.parametrize("trouble", troubles.TROUBLES)
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.words)
@pytest.mark.exhaustive
def test_the_ending_is_true(tmp_path, script, trouble):
    troubles.play_at_each_request(tmp_path, script, trouble)


@pytest.mark.parametrize("words", ["restart b", "reinit b --wait", "switchover b"])
def test_no_withdrawal_is_advised_that_patroni_cannot_make(prod, words):
    carry_out_all(prod)
    run = run_command(prod, words, Run("SIGTERM", 1))
    assert run.code == 3 and "flush" not in run.stderr and "`pgctl status prod` shows how it proceeds" in run.stderr, run


@pytest.mark.parametrize(("words", "flush"), [("restart a", "a restart"), ("switchover b", "switchover")])
def test_a_withdrawal_is_advised_that_the_agent_can_make(prod, words, flush):
    given(runs_pgctl)(prod)
    assert f"`pgctl flush prod {flush}` withdraws it" in run_command(prod, words, Run("SIGTERM", 1)).stderr


@pytest.mark.parametrize("words", ["stop", "drain b", "restart b", "restart b --scheduled +2h", "reinit b", "failover b"])
def test_a_request_that_takes_a_server_away_names_the_leader_that_it_assumes(prod, words):
    given(drains)(prod)
    run = run_command(prod, words)
    assert {premises for path, premises in run.premises.items() if path != "/config"} == {Premises("a")}, run


def test_an_unanswered_restart_is_not_called_a_failed_start(prod):
    carry_out_all(prod)
    run = run_command(prod, "restart", Run("answer lost", 1))
    assert prod.done == ["restart b"] and "c was skipped: it is not known whether the server on b runs" in run.stdout, run


def test_an_interrupted_pause_says_how_to_undo_it(prod):
    carry_out_all(prod)
    run = run_command(prod, "pause --wait", Run("signal after the answer", 1))
    assert "left: prod is in maintenance mode" in run.stderr and "`pgctl resume prod`" in run.stderr, run


def test_a_start_that_another_request_has_made_is_no_failure(prod):
    given(lambda prod: paused(prod, state="stopped"))(prod)
    start = prod.agent("a").answers["POST", "/restart"]
    prod.agent("a").answers["POST", "/restart"] = lambda body: start(body) and (503, "restart already in progress")
    run = run_command(prod, "start")
    assert run.code == 0 and "The server on a was started for another request." in run.stdout, run


# --- the world changes at the question ----------------------------------------------------------------------------------


def b_takes_over(prod):
    hand_over(prod)({})


def primary_is_lost(prod):
    prod.store.delete("leader", budget=BUDGET)
    prod.store.delete("members/a", budget=BUDGET)


def primary_falls_silent(prod):
    """Its host is lost, and its keys have yet to expire."""
    prod.member("a", "primary", reachable=False)


def c_is_cloned_from_a(prod):
    prod.member("c", state="creating replica", replication_state=None)
    sender = {"usename": "replicator", "application_name": "pg_basebackup", "state": "backup", "sync_state": "async"}
    prod.agent("a").answers["GET", "/patroni"][1]["replication"] = [sender]


def a_returns(prod):
    prod.put("leader", "a")
    prod.member("a", "primary")


def c_falls_behind(prod):
    prod.member("c", lag=512 * 1024)


CHANGES_THAT_MATTER = (
    ("switchover c", (), b_takes_over, "the leader of prod has changed from a to b"),
    ("switchover b", (), primary_is_lost, "there is no leader to switch over from"),
    ("switchover b", (), primary_falls_silent, "the leader a does not answer"),
    ("switchover b", (), c_is_cloned_from_a, "this ends the clone of c from a"),
    ("failover b", (primary_is_lost,), a_returns, "the leader of prod has changed from none to a"),
    ("failover c", (), c_falls_behind, "the loss of the WAL that c lacks has grown"),
    ("restart b", (), b_takes_over, "the restart of the leader b"),
    ("restart b", (), c_is_lost, "a restart while c is out of service"),
    ("reinit b", (), b_takes_over, "b is the leader"),
    ("reinit b", (), primary_is_lost, "the leader of prod has changed from a to none"),
    ("reinit b", (), primary_falls_silent, "The leader a does not answer"),
    ("reinit b", (), c_is_lost, "that no member could take over meanwhile"),
    ("reload", (c_is_lost,), lambda prod: prod.member("d"), "the reload of d"),
    ("forget c", (c_is_lost,), lambda prod: prod.member("c"), "cannot be forgotten while it runs"),
    ("stop", (), primary_is_lost, "the primary runs and its agent does not answer"),
    ("edit-config -s ttl=40", (), lambda prod: prod.put("config", {"ttl": 50}), "another user's change of ttl"),
    (
        "flush restart",
        (lambda prod: prod.member("b", scheduled_restart=SCHEDULE),),
        lambda prod: prod.member("c", scheduled_restart=SCHEDULE),
        "the cancellation of the restart of c",
    ),
)


@pytest.mark.parametrize("is_terminal", [False, True], ids=["pipe", "terminal"])
@pytest.mark.parametrize(("words", "before", "change", "reason"), CHANGES_THAT_MATTER)
def test_a_yes_does_not_cover_what_has_changed_since(prod, words, before, change, reason, is_terminal):
    given(*before)(prod)
    run = run_command(prod, words, at_question=lambda: change(prod), is_terminal=is_terminal)
    assert (run.code, run.requests) == (1, []) and reason in run.stderr, run
    assert run.questions == (2 if "while the question waited" in run.stderr else 1)
    assert is_terminal or run.questions == 1


@pytest.mark.parametrize(
    ("words", "change"),
    [
        ("switchover b", c_falls_behind),
        ("failover b", lambda prod: prod.member("b", lag=100 * 1024)),
        ("restart c", b_takes_over),
        ("reinit b", c_falls_behind),
        ("reload", b_takes_over),
        ("stop", c_falls_behind),
        ("edit-config -s ttl=40", lambda prod: prod.put("config", prod.get("config") | {"loop_wait": 5})),
    ],
)
def test_a_change_that_does_not_matter_causes_no_second_question(prod, words, change):
    carry_out_all(prod)
    run = run_command(prod, words, at_question=lambda: change(prod), is_terminal=True)
    assert (run.questions, bool(run.requests)) == (1, True), run


@pytest.mark.parametrize("words", ["restart", "restart --switchover", "restart --pending"])
def test_a_restart_spares_the_source_of_a_clone(prod, words):
    carry_out_all(prod)
    for name in "ab":
        prod.member(name, role(name), pending_restart=True, pending_restart_reason={"huge_pages": {"new_value": "off"}})
    c_is_cloned_from_a(prod)
    run = run_command(prod, words)
    assert (run.code, run.requests) == (1, ["POST /restart to b"]), run
    assert "a was skipped: its restart would end the clone of c from a" in run.stdout
    assert ("restarted all the same" in run.stderr) == ("--pending" in words)  # only that waits, and then restarts


def test_the_other_users_setting_stays(prod):
    run_command(prod, "edit-config -s ttl=40", at_question=lambda: prod.put("config", {"ttl": 30, "loop_wait": 5}))
    assert prod.get("config") == {"ttl": 40, "loop_wait": 5}


def test_a_switchover_does_not_ask_its_way_into_a_loss(prod):
    run = run_command(prod, "switchover b", at_question=lambda: primary_falls_silent(prod), is_terminal=True)
    assert (run.code, run.questions, run.requests) == (1, 1, []) and "commits could now be lost" in run.stderr, run


def test_a_restart_that_another_run_has_done_meanwhile_ends_without_a_warning(prod):
    prod.member("b", pending_restart=True)
    run = run_command(prod, "restart --pending", at_question=lambda: prod.member("b"))
    assert (run.code, run.requests) == (0, []) and "warning" not in run.stderr, run
