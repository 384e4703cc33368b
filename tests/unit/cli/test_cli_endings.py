"""What particular commands say and do when a promise fails, a request is refused, or time runs out."""

import json
import subprocess
import sys
from datetime import timedelta
from email.utils import format_datetime
from functools import partial
from types import SimpleNamespace

import pytest

from pgctl.cli.changes import ending
from pgctl.cli.changes.record import Change, Entry, Outcome, Record, Request
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import schedules
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.procedure import TimeUp
from pgctl.model.reports import api_answers
from pgctl.primitives.errors import Failure, NoReply, NotSent, OutcomeUnknown
from tests.checks.source import ROOT
from tests.unit.cli import patience
from tests.unit.cli.agent_replies import DONE, hand_over, record_order
from tests.unit.cli.fake_cluster import BUDGET, OPTIME
from tests.unit.cli.troubles import Run, run_command

PAGE = "<!DOCTYPE HTML>\n<html><body>Error code: 501</body></html>"
MB = 1024**2


def test_a_time_that_is_up_is_neither_true_nor_false():
    with pytest.raises(TypeError):
        bool(TimeUp("b does not stream"))


@pytest.mark.parametrize(
    ("status", "body", "is_open"),
    [
        (503, "", True),
        (503, PAGE, True),
        (502, "Bad Gateway", True),
        (503, "failed to write failover key into DCS", True),
        (503, "Switchover status unknown after 20 seconds", True),
        (503, "the DCS did not answer, the outcome is not known: timed out", True),
        (503, "restart conditions are not satisfied", False),
        (500, "Can't schedule restart in the paused state", False),
        (501, PAGE, False),
        (409, PAGE, False),
    ],
)
def test_an_error_without_a_reason_leaves_the_outcome_open(status, body, is_open):
    assert api_answers.leaves_outcome_open(status, body) is is_open


def test_a_member_that_has_answered_is_not_blamed_for_the_silence_of_the_dcs():
    silent = member_operations.MemberResult("b", Outcome.UNKNOWN, "timed out")
    assert str(member_operations.unconfirmed(silent)) == "b has not confirmed the request: timed out"
    answered = silent._replace(status=503, error=Failure("etcd gave no answer to a write"))
    error = member_operations.unconfirmed(answered)
    assert str(error) == "b does not know the outcome of the request: etcd gave no answer to a write"


def fails_over(prod, **fields):
    def answer(body):
        hand_over(prod)(body)
        event = {"at": "2030-01-05T00:00:00+00:00", "what": "failover", "member": "b", "to": "b", **fields}
        prod.put("events", {"seen": {"leader": "b"}, "events": [event]})
        return DONE

    return answer


@pytest.mark.parametrize(("words", "member", "path"), [("switchover b", "a", "/switchover"), ("restart c", "c", "/restart")])
@pytest.mark.parametrize(("fields", "code"), [({}, 1), ({"synchronous": True}, 0)])
def test_a_failover_that_may_have_lost_commits_breaks_the_promise(prod, words, member, path, fields, code):
    prod.agent(member).answers["POST", path] = fails_over(prod, **fields)
    run = run_command(prod, words)
    assert run.code == code and ("`pgctl history`" in run.stderr) is bool(code), run


def test_under_patroni_a_leader_whose_key_has_expired_may_not_have_handed_over(prod):
    def expire(_):
        prod.store.delete("members/a", budget=BUDGET)
        prod.put("leader", "b")
        prod.member("b", "primary", 4)
        return 200, ""

    prod.agent("a").answers["POST", "/switchover"] = expire
    run = run_command(prod, "switchover b")
    assert run.code == 3 and "a may have been lost before it had handed over" in run.stderr, run


@pytest.mark.parametrize(("replayed_per_reading", "code"), [(0, 1), (10 * MB, 0)])
def test_under_patroni_the_command_waits_for_the_candidates_replay(prod, replayed_per_reading, code):
    _, status = prod.agent("b").answers["GET", "/patroni"]
    backlog = [70 * MB]

    def replay(_):
        backlog.append(max(0, backlog[-1] - replayed_per_reading))
        return 200, status | {"xlog": {"received_location": OPTIME, "replayed_location": OPTIME - backlog[-1]}}

    prod.put("config", {"ttl": 30, "maximum_lag_on_failover": 100 * MB})
    prod.agent("b").answers["GET", "/patroni"] = replay
    backlog_at_request = []
    prod.agent("a").answers["POST", "/switchover"] = lambda body: (
        backlog_at_request.append(backlog[-1]) or hand_over(prod)(body)
    )
    run = run_command(prod, "switchover b --force")
    assert run.code == code, run
    assert [size <= 10 * MB for size in backlog_at_request] == ([] if code else [True])


def test_an_expired_timeout_is_no_permission_to_skip_a_wait(prod):
    """Under Patroni the standbys may not have read the change yet, and the primary must not be the first to try it."""
    prod.member("a", "primary", pending_restart=True)
    prod.put("config", {"loop_wait": 100, "ttl": 300, "postgresql": {"parameters": {"huge_pages": "on"}}})
    run = run_command(prod, "--timeout 50 restart --pending --force", Run())
    assert (run.code, run.requests) == (1, []) and "--timeout has expired, and nothing was changed" in run.stderr, run


def test_a_missed_answer_is_no_permission_to_skip_that_wait(prod):
    prod.member("a", "primary", pending_restart=True)
    prod.put("config", {"loop_wait": 100, "ttl": 300, "postgresql": {"parameters": {"huge_pages": "on"}}})
    run = Run()

    def miss_the_second_reading(status, _body):
        if run.clock.skipped == 2:
            raise NotSent("timed out")
        return status

    for name in "bc":
        answers = prod.agent(name).answers
        answers["GET", "/patroni"] = partial(miss_the_second_reading, answers["GET", "/patroni"])
    run_command(prod, "--timeout 50 restart --pending --force", run)
    assert (run.code, run.requests) == (1, []) and "--timeout has expired, and nothing was changed" in run.stderr, run


def test_the_timeout_ends_a_question(prod):
    with prod.terminal("--timeout", "1", "switchover", "b", **{patience.VIRTUAL_TIME_VARIABLE: "on"}) as terminal:
        code = terminal.end()
    assert code == 1 and "--timeout has expired before the answer, and nothing was changed" in " ".join(
        terminal.shown.split()
    )


def test_a_refused_schedule_leaves_the_former_one(prod):
    prod.member("b", scheduled_restart={"schedule": "2099-01-01T00:00:00+00:00"})
    prod.agent("b").answers["POST", "/restart"] = (422, "Cannot schedule restart in the past")
    run = run_command(prod, "restart b --scheduled +1min --force")
    assert (run.code, run.requests) == (1, ["POST /restart to b"])


@pytest.mark.parametrize(("offset_s", "words"), [(2, None), (600, "that much earlier"), (-600, "that much later")])
def test_a_schedule_warns_of_a_members_clock(offset_s, words):
    context = CommandContext(SimpleNamespace(now=lambda: 0.0, wall=lambda: 2e9))
    answer = SimpleNamespace(name="a", date=format_datetime(context.local_time() + timedelta(seconds=offset_s)))
    warnings = schedules.clock_warnings(context, [answer])
    assert [words in warning for warning in warnings] == ([True] if words else [])


@pytest.mark.parametrize("words", ["resume", "edit-config -s pause=null"])
def test_the_settings_are_never_left_empty(prod, words):
    prod.put("config", {"pause": True})
    for name in "abc":
        prod.member(name, "primary" if name == "a" else "replica", reachable=False)
    assert run_command(prod, words).code == 0 and prod.get("config") == {"pause": False}


def test_a_page_of_html_is_not_printed(prod):
    for agent in prod.agents.values():
        agent.answers["POST", "/stop"] = (501, PAGE)
    run = run_command(prod, "stop --force")
    assert run.code == 1 and "<" not in run.stderr and "Members that run Patroni" in run.stderr


def test_the_document_of_an_interrupted_command_calls_its_outcome_unknown(prod):
    run = run_command(prod, "restart b --force -f json", Run("SIGTERM", 1))
    assert (run.code, json.loads(run.stdout)["result"]) == (3, "outcome unknown")
    assert "requested, and may still happen: the restart of b" in run.stderr


@pytest.mark.parametrize("lag", [0, 4096])
def test_a_forced_failover_warns_of_the_wal_that_it_loses(prod, lag):
    prod.member("b", lag=lag)
    prod.agent("a").answers["POST", "/failover"] = hand_over(prod)
    run = run_command(prod, "failover b --force")
    assert run.code == 0 and ("will be lost. At present that is 4 kB" in run.stderr) is bool(lag), run


@pytest.mark.parametrize(("outcome", "code"), [(Outcome.SKIPPED, 1), (Outcome.UNKNOWN, 3)])
def test_a_request_without_an_answer_leaves_the_outcome_open_only_if_it_was_sent(outcome, code):
    record = Record(entries=[Entry(Change("the recovery of c"), [Request("c", outcome)])])
    decision = ending.decide(record, OutcomeUnknown("c did not say whether it has begun"), None)
    assert (decision.code, "nothing was changed" in decision.error.message) == (code, code == 1)


def test_the_hint_of_an_error_is_not_repeated_as_advice():
    entry = Entry(Change("the end of the drain of a", advice="Look."), [Request("a", Outcome.UNKNOWN)])
    lines = ending.decide(Record(entries=[entry]), OutcomeUnknown("a did not answer", hint="Look."), None).lines()
    assert lines == ["requested, and may still happen: the end of the drain of a"]


@pytest.mark.parametrize(("path", "times_sent"), [("/reinitialize-check", 2), ("/reinitialize", 1)])
def test_only_a_question_is_sent_again_after_its_connection_has_broken(prod, path, times_sent):
    sent = []

    def break_connection(body):
        sent.append(body)
        raise NoReply("the connection broke")

    for method in ("GET", "POST"):
        prod.agent("b").answers[method, path] = break_connection
    prod.run("reinit", "b", "--yes")
    assert len(sent) == times_sent


@pytest.mark.parametrize(("option", "is_sent"), [("--yes", False), ("--force", False), ("--yes --accept-data-loss", True)])
def test_patroni_is_not_told_to_delete_data_while_the_leader_is_silent(prod, option, is_sent):
    prod.member("a", "primary", reachable=False)
    run = run_command(prod, f"reinit b {option}")
    assert bool(run.requests) is is_sent and "only copy of the data" in run.stderr, run


@pytest.mark.parametrize("redirection", [">&-", "2>&-", ">/dev/full 2>&1"])
def test_a_restart_is_finished_although_its_output_goes_nowhere(prod, redirection):
    order = record_order(prod)
    command = [sys.executable, "-m", "pgctl.cli.main", "-c", str(prod.config), "restart", "--force"]
    done = subprocess.run(
        ["/bin/sh", "-c", f'"$@" {redirection}', "sh", *command], capture_output=True, cwd=ROOT, check=False
    )
    assert (done.returncode, order) == (0, ["b", "c", "a"]), done
