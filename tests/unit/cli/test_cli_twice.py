"""Every command that changes something can be run twice, and says in one field whether it has changed anything."""

import errno
import json
from pathlib import Path

import click
import pytest

from pgctl.cli import command_table
from pgctl.cli.output import messages
from pgctl.setup.etcd.etcd_members import EtcdMember, EtcdMembers
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.scripts import SCHEDULE, b_leads, c_is_lost, drains, given, paused, runs_pgctl
from tests.unit.cli.troubles import run_command
from tests.unit.setup import this_host

LATER = SCHEDULE["schedule"]


def commands():
    """Yields each command of the table that changes something, with its words."""
    for name in filter(command_table.changes_something, command_table.all_commands()):
        command = command_table.load_command(name)
        if isinstance(command, click.Group):
            yield from (f"{name} {each}" for each in command.commands if command_table.changes_something(each))
        else:
            yield name


def core(*changes):
    return lambda prod, _: given(*changes)(prod)


def on_host(change=this_host.nothing):
    def prepare(prod, monkeypatch):
        this_host.as_member_b(monkeypatch)(prod)
        change(prod, monkeypatch)

    return prepare


def keeps_marks(prod):
    drains(prod)
    answer = prod.agent("b").answers["POST", "/drain"]

    def complete(body):
        reply = answer(body)
        if body["step"] == "complete":
            prod.put("drains", {"b": {"at": 2**33 - 3600, "until": 2**33, "complete": True}})
        return reply

    prod.agent("b").answers["POST", "/drain"] = complete


def cancels_restarts(prod):
    prod.member("b", scheduled_restart=SCHEDULE)
    replies = iter([(200, "scheduled restart deleted")])
    for name in "ac":
        prod.agent(name).answers["DELETE", "/restart"] = (404, "no restarts are scheduled")
    prod.agent("b").answers["DELETE", "/restart"] = lambda _: prod.member("b") or next(replies, (404, ""))


def forgets_c(prod):
    c_is_lost(prod)
    prod.put("events", {"events": [{"at": "2030-01-01T00:00:00+00:00", "what": "start", "member": "c"}]})
    prod.agent("a").answers["POST", "/forget"] = lambda _: prod.put("status", {}) or (200, "forgotten")


def sends_alerts(prod):
    prod.put("config", {"notify": {"url": "http://127.0.0.1:9/"}})
    prod.agent("a").answers["POST", "/notify"] = (200, {"sent": True})


def has_token(prod, _):
    prod.put("join_tokens", {"tokens": [{"secret": "0123abcd" * 8, "expires": 2**33}]})


def deletes_files(prod, monkeypatch):
    run_step = this_host.host.Worker._run_step

    def run_and_delete(worker, step):
        run_step(worker, step)
        if prod.layout.configuration in getattr(step, "words", ()):
            Path(prod.layout.configuration).unlink()

    monkeypatch.setattr(this_host.host.Worker, "_run_step", run_and_delete)


def rebuilds_etcd(prod, monkeypatch):
    this_host.has_lost_quorum(prod, monkeypatch)
    only_b = (EtcdMember("1", "b", ("https://192.0.2.2:2380",), (), learner=False),)
    monkeypatch.setattr(EtcdMembers, "list", lambda _: only_b if this_host.has_run("restart pgctl-etcd")(prod) else ())


CHANGING = {
    "switchover b": core(),
    f"switchover b --scheduled {LATER}": core(),
    "failover b": core(),
    "edit-config -s loop_wait=5": core(),
    "restart --pending": core(lambda prod: prod.member("b", pending_restart=True)),
    f"restart b --scheduled {LATER}": core(),
    "drain b": core(keeps_marks),
    "undrain b": core(lambda prod: drains(prod, is_drained=True)),
    "pause --wait": core(),
    "resume": core(paused),
    "flush restart": core(cancels_restarts),
    "flush switchover": core(lambda prod: prod.put("failover", {"leader": "a", "scheduled_at": LATER})),
    "stop": core(),
    "start": core(lambda prod: paused(prod, state="stopped")),
    "forget c": core(forgets_c),
    "remove prod --yes --confirm-leader a": core(),
    "leave": on_host(deletes_files),
    "proxy remove": on_host(this_host.has_proxies),
    "reset-votes": on_host(rebuilds_etcd),
    "token delete 0123abcd": on_host(has_token),
    "access revoke alice": on_host(this_host.has_access_file),
}
"""The first run changes something, and the second finds it so."""
ALREADY_SO = {
    "promote-cluster": core(),
    "demote-cluster --host h": core(lambda prod: prod.put("config", {"standby_cluster": {"host": "h"}})),
    "unpair": core(),
    "upgrade --cancel": core(),
    "upgrade --to 16": core(),
    "backup disable": core(),
}
"""These begin where a first run has ended. The tests of their features have the fakes for that."""
ACTING = {
    "restart b": core(),
    "reload": core(),
    "reinit b": core(),
    "notify --test": core(runs_pgctl, sends_alerts),
    "rotate passwords": on_host(this_host.rotates),
    "token new": on_host(),
    "access new alice": on_host(),
}
"""These ask for an action, and not for a state, so each run takes it."""
NOT_ON_FAKES = {
    "setup": "tests/hosts/test_playbook.py",
    "join": "tests/hosts/test_playbook.py",
    "recover": "tests/unit/backup/cli/test_cli_backup_troubles.py",
    "backup enable": "tests/unit/backup/cli/test_cli_backup_troubles.py",
    "backup now": "tests/unit/backup/cli/test_cli_backup_troubles.py",
    "backup verify": "tests/unit/backup/cli/test_cli_backup_troubles.py",
    "backup bootstrap": "an agent runs it, for an empty directory",
}
SCRIPTS = CHANGING | ALREADY_SO | ACTING


def has_changed(run):
    document = json.loads(run.stdout)
    return document["changed"] if isinstance(document, dict) else any(row["changed"] for row in document)


def test_no_command_is_left_out():
    for command in commands():
        assert any(f"{words} ".startswith(f"{command} ") for words in (*SCRIPTS, *NOT_ON_FAKES)), command


@pytest.mark.parametrize("command", list(commands()))
def test_even_an_error_is_one_document_with_the_field(prod, command):
    run = run_command(prod, f"{command} -f json -c {prod.directory}/none --group 1")
    assert run.code == 2 and json.loads(run.stdout)["changed"] is False, run


@pytest.mark.parametrize("words", SCRIPTS)
def test_both_runs_succeed_and_say_whether_they_have_changed_anything(prod, monkeypatch, words):
    SCRIPTS[words](prod, monkeypatch)
    first = run_command(prod, f"{words} -f json")
    assert (first.code, has_changed(first)) == (0, words not in ALREADY_SO), first
    second = run_command(prod, f"{words} -f json")
    assert (second.code, has_changed(second)) == (0, words in ACTING), second


def close_the_pipe(monkeypatch):
    def write(_stream, text):
        if text:
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")

    monkeypatch.setattr(messages, "write", write)


@pytest.mark.parametrize("words", [words for words in SCRIPTS if words != "access new alice"])
@pytest.mark.exhaustive
def test_a_closed_pipe_changes_no_exit_code(prod, monkeypatch, words):
    SCRIPTS[words](prod, monkeypatch)
    close_the_pipe(monkeypatch)
    options = command_table.load_command(words.split()[0]).params
    yes = "--yes" if any("--yes" in option.opts for option in options) else ""
    assert [run_command(prod, f"{words} {yes}").code for _ in range(2)] == [0, 0]


@pytest.mark.parametrize("words", ["switchover b", "access new alice"])
def test_nothing_is_changed_if_nobody_has_read_the_question_or_the_secret(prod, monkeypatch, words):
    SCRIPTS[words](prod, monkeypatch)
    close_the_pipe(monkeypatch)
    run = run_command(prod, words)
    assert (run.code, run.requests) == (1, []), run


def test_an_unanswered_request_is_neither_a_change_nor_none(prod):
    given()(prod)
    prod.withhold_answer("b", "/reload")
    assert [row["changed"] for row in json.loads(prod.run("reload", "--yes", "-f", "json").stdout)] == [True, None, True]


def test_a_leader_that_does_not_answer_is_not_known_to_lead(prod):
    prod.member("a", "primary", reachable=False)
    assert run_command(prod, "switchover a").code == 1


def test_a_leader_that_is_handing_over_is_not_as_requested(prod):
    prod.put("failover", {"leader": "a", "member": "b"})
    assert run_command(prod, "switchover a").code == 1


def test_the_switchover_of_somebody_else_during_the_question_will_do(prod):
    given()(prod)
    run = run_command(prod, "switchover b", at_question=lambda: prod.agent("a").answers["POST", "/switchover"]({}))
    assert (run.code, run.requests, b_leads(prod)) == (0, [], True) and "b is the leader already" in run.stdout, run


@pytest.mark.parametrize("words", ["forget d", "token delete 99999999", "access revoke bob"])
def test_a_misspelt_name_is_not_already_so(prod, monkeypatch, words):
    on_host(this_host.has_access_file)(prod, monkeypatch)
    assert run_command(prod, words).code in (1, 2)


def test_a_drain_for_another_time_is_a_change(prod):
    given(keeps_marks)(prod)
    assert [has_changed(run_command(prod, f"drain b --for {time} -f json")) for time in ("1h", "4h")] == [True, True]


def test_a_restart_that_has_happened_during_the_question_is_too_late(prod):
    given(cancels_restarts)(prod)
    prod.member("b", scheduled_restart={"schedule": "2020-01-01T00:00:00+00:00"})
    run = run_command(prod, "flush b restart", at_question=lambda: prod.agent("b").answers["DELETE", "/restart"]({}))
    assert run.code == 1 and "too late" in run.stdout, run


def test_a_repeated_change_of_the_settings_names_the_restarts_that_are_still_pending(prod):
    prod.member("b", pending_restart=True, pending_restart_reason={"huge_pages": {"new_value": "off"}})
    prod.store.delete("members/c", budget=BUDGET)
    assert json.loads(run_command(prod, "edit-config -s ttl=30 -f json").stdout)["needs_restart"] == {"b": ["huge_pages"]}
    assert "b needs a restart for huge_pages" in run_command(prod, "edit-config -s ttl=30").stdout
