"""A command's last words name all that it has done, and blame no member for trouble at the caller's end."""

import json

from tests.unit.cli.agent_replies import record_order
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
