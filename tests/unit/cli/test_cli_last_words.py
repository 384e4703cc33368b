"""A command's last words name all that it has done, and blame no member for trouble at the caller's end."""

import json
import threading

import pytest

from pgctl.cli.operations.restart import restart_request
from pgctl.primitives.errors import NoReply
from tests.unit.cli.agent_replies import DONE, hand_over, record_order
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.troubles import Run, run_command


def all_pending(prod):
    for name in "abc":
        prod.member(name, "primary" if name == "a" else "replica", pending_restart=True)
    return record_order(prod)


def test_crons_mail_names_the_members_that_were_restarted(prod):
    all_pending(prod)
    run = run_command(prod, "restart --pending --force", Run("answer lost", 2))
    assert run.code == 3 and "done: the restart of b\nrequested, and may still happen: the restart of c" in run.stderr, run


def test_an_interrupted_command_names_who_refused_and_why(prod):
    record_order(prod)
    prod.agent("b").answers["POST", "/restart"] = (409, "not now")
    run = run_command(prod, "restart --force -f json", Run("SIGTERM", 2))
    assert "refused: the restart of b (not now)" in run.stderr, run
    assert json.loads(run.stdout)["changes"] == [
        {"change": "the restart of b", "result": "refused", "detail": "not now"},
        {"change": "the restart of c", "result": "outcome unknown", "detail": ""},
        {"change": "the restart of a", "result": "not tried", "detail": ""},
    ]


def test_a_clone_whose_end_was_not_seen_is_not_called_carried_out(prod):
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    run = run_command(prod, "reinit b --wait", Run("deadline", 1))
    assert run.code == 3 and "may still be under way: the reinitialization of b" in run.stderr, run
    assert "carried out" not in run.stdout + run.stderr


def run_out_of_time_at_status(prod, run, name, *, after=0.0):
    """Has the last second before --timeout pass while the member is asked for its status."""
    answers = prod.agent(name).answers
    status = answers["GET", "/patroni"]

    def answer(_body):
        if run.clock.skipped < after:
            return status
        run.clock.skipped = max(run.clock.skipped, after + 1)
        raise NoReply("timed out")

    answers["GET", "/patroni"] = answer


@pytest.mark.parametrize(
    "words",
    ["switchover b --force", "switchover b --dry-run", "restart --force", "reinit b --force", "pause", "stop --force"],
)
def test_an_expired_timeout_is_no_evidence_against_the_leader(prod, words):
    run = Run()
    run_out_of_time_at_status(prod, run, "a")
    run_command(prod, f"--timeout 1 {words}", run)
    assert (run.code, run.stdout, run.stderr) == (1, "", "error: --timeout has expired, and nothing was changed\n"), run


def test_a_report_shows_what_it_has_learned_in_time(prod):
    run = Run()
    run_out_of_time_at_status(prod, run, "c")
    run_command(prod, "--timeout 1 status", run)
    assert "Leader" in run.stdout and run.stdout.startswith("prod: unknown. --timeout has expired before"), run
    assert "unreachable" not in run.stdout and "give no answer" not in run.stdout, run


def test_an_expired_timeout_is_no_evidence_that_a_server_stays_down(prod):
    all_pending(prod)
    prod.member("b", state="restarting", pending_restart=True)
    run = run_command(prod, "--timeout 5 restart --pending --force")
    assert "--timeout has expired" in run.stderr and "did not come up" not in run.stderr, run


@pytest.mark.parametrize("is_cut_short", [False, True])
def test_a_watch_ends_at_the_timeout(prod, is_cut_short):
    run = Run()
    run_out_of_time_at_status(prod, run, "a", after=4 if is_cut_short else 100)
    run_command(prod, "--timeout 5 status --watch 2", run)
    verdicts = [line for line in run.stdout.splitlines() if line.startswith("prod: ")]
    assert (run.code, len(verdicts)) == (0, 2 if is_cut_short else 3), run


def test_a_role_is_resolved_after_the_wait_for_a_switchover(prod):
    order = record_order(prod)
    prod.put("failover", {"leader": "a", "member": "b"})
    run = Run()

    def finish_switchover(seconds):
        if not run.clock.skipped:
            hand_over(prod)({})
            prod.put("failover", {})
            for name in "bc":
                prod.member(name, "primary" if name == "b" else "replica", 4, pending_restart=True)
        run.clock.skipped += seconds

    run.clock.sleep = finish_switchover
    run_command(prod, "restart --pending --role replica --force", run)
    assert order == ["c"], run


def test_a_primary_without_the_lock_is_no_replica(prod):
    order = record_order(prod)
    prod.store.delete("leader", budget=BUDGET)
    run_command(prod, "restart --role replica --force")
    assert order == ["b", "c"]


@pytest.mark.parametrize(("state", "code"), [("running", 3), ("restarting", 0)])
def test_an_answer_is_awaited_only_while_there_is_a_sign_of_the_work(prod, monkeypatch, state, code):
    monkeypatch.setattr(restart_request, "_POLL_INTERVAL", 0.001)
    prod.slow.add("b/restart")
    run = Run()
    is_answer_due = threading.Event()

    def explain(_body):
        run.clock.skipped += 20
        if run.clock.skipped >= 300:
            is_answer_due.set()
        return 200, {"state": state}

    prod.agent("b").answers |= {("GET", "/explain"): explain, ("POST", "/restart"): lambda _: is_answer_due.wait() and DONE}
    run_command(prod, "restart b --force", run)
    is_answer_due.set()
    assert run.code == code and ("no restart is seen under way" in run.stdout) is bool(code), run


def test_an_agent_that_is_too_slow_to_explain_itself_shows_its_work_by_its_status(prod, monkeypatch):
    monkeypatch.setattr(restart_request, "_POLL_INTERVAL", 0.001)
    prod.slow.add("b/restart")
    run = Run()
    is_answer_due = threading.Event()
    answers = prod.agent("b").answers
    _, status = answers["GET", "/patroni"]

    def restart(_body):
        status["state"] = "restarting"
        is_answer_due.wait()
        status["state"] = "running"
        return DONE

    def time_out(_body):
        if status["state"] == "restarting":
            run.clock.skipped += 20
        if run.clock.skipped >= 300:
            is_answer_due.set()
        raise NoReply("timed out")

    answers |= {("GET", "/explain"): time_out, ("POST", "/restart"): restart}
    run_command(prod, "restart b --force", run)
    is_answer_due.set()
    assert run.code == 0, run
