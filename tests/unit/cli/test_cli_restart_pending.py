"""`restart --pending` with settings that a server does not start with, and with limits that change."""

import json
import threading
from functools import partial

import pytest

from pgctl.cli import own_hosts
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.operations.restart import restart_request, restart_turn
from pgctl.cli.procedures import outcome
from pgctl.model.documents import explanation_document
from pgctl.model.reports.etcd_status import EtcdStatus
from tests.unit.cli.agent_replies import DONE, hand_over, record_order
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.recorded import silent

HUGE = {"huge_pages": {"old_value": "try", "new_value": "on"}}
FAILED = {"failed_start": {"parameters": {"huge_pages": {"old_value": "", "new_value": "on"}}, "reason": "no memory"}}
RAISED = {"max_worker_processes": {"old_value": "8", "new_value": "16"}}
CRON = ("restart", "--pending", "--force")


def lowered(**more):
    return {"max_connections": {"old_value": "100", "new_value": "90", **more}}


def pend(prod, name, reasons, **fields):
    role = "primary" if name == "a" else "replica"
    prod.member(name, role, pending_restart=bool(reasons), pending_restart_reason=reasons, **fields)


@pytest.fixture
def fallen_back(prod):
    prod.put("config", {"postgresql": {"parameters": {"huge_pages": "on"}}})
    pend(prod, "a", HUGE)
    pend(prod, "b", HUGE, pgctl={**FAILED, "problems": ["the server did not start with huge_pages = on"]})
    pend(prod, "c", HUGE)
    return prod


@pytest.mark.parametrize("words", [CRON, (*CRON, "a"), ("restart", "--force"), ("restart", "--pending", "--dry-run")])
def test_nothing_is_restarted_while_a_member_has_failed_with_the_settings(fallen_back, words):
    order = record_order(fallen_back)
    result = fallen_back.run(*words)
    assert (result.exit_code, order) == (1, [])
    assert "b did not start with huge_pages = on" in result.stderr
    assert "pgctl edit-config prod -p huge_pages=null" in result.stderr


def test_somebody_can_insist(fallen_back):
    order = record_order(fallen_back)
    assert fallen_back.run("restart", "b", "--force").exit_code == 0
    pend(fallen_back, "b", HUGE, pgctl=FAILED)
    assert fallen_back.run(*CRON, "--insist").exit_code == 0
    assert order == ["b", "b", "c", "a"]
    assert fallen_back.agent("a").changes() == [("POST", "/restart", {})]


def test_the_advice_is_to_take_the_change_back(fallen_back):
    found = json.loads(fallen_back.run("doctor", "-f", "json").stdout)
    remedies = [each["remedy"] for each in found if each["check"] in ("standby", "restart")]
    assert len(remedies) == 2 and all("-p huge_pages=null" in each and "--pending" not in each for each in remedies)


def test_a_value_of_the_settings_that_the_dcs_has_lost_is_overridden_on_the_host(fallen_back):
    fallen_back.store.delete("config", budget=BUDGET)
    assert "the DCS has lost, override it in the member's own file" in fallen_back.run(*CRON).stderr


@pytest.mark.parametrize("reasons", [HUGE, {}])
def test_a_server_that_stays_down_fails_every_run(prod, reasons):
    order = record_order(prod)
    prod.member("b", state="start failed")
    pend(prod, "c", reasons)
    result = prod.run(*CRON)
    assert (result.exit_code, order) == (1, []) and "b does not start" in result.stderr
    assert ("huge_pages" in result.stderr) is bool(reasons)


def test_a_failure_that_another_run_meets_ends_this_one(prod, while_waiting):
    order = record_order(prod)
    prod.member("b", state="restarting")
    pend(prod, "c", HUGE)
    while_waiting(lambda: pend(prod, "b", HUGE, pgctl=FAILED))
    result = prod.run(*CRON)
    assert (result.exit_code, order) == (1, []) and "ALTER SYSTEM" in result.stderr


@pytest.mark.parametrize(("more", "turns"), [({}, "abc"), (RAISED, "bcabc")])
def test_one_run_brings_every_limit_to_every_server(prod, while_waiting, more, turns):
    order, replayed = [], []

    def restarts(name):
        def answer(_):
            order.append(name)
            pend(prod, name, {} if name == "a" or replayed else lowered(waits=True))
            return DONE

        return answer

    def replay():
        replayed.append(True)
        for name in "bc":
            pend(prod, name, lowered())

    for name in "abc":
        pend(prod, name, more | (lowered() if name == "a" else lowered(waits=True)))
        prod.agent(name).answers["POST", "/restart"] = restarts(name)
    while_waiting(replay)
    result = prod.run(*CRON)
    assert (result.exit_code, result.stderr, "".join(order)) == (0, "", turns)
    assert not any(prod.get(f"members/{name}")["pending_restart"] for name in "abc")


def test_a_standby_that_is_new_enough_is_left_out_before_and_after_a_leader_that_lowers_a_limit(prod):
    for name in "abc":
        pend(prod, name, lowered())
    prod.agent("a").answers["POST", "/restart"] = prod.agent("c").answers["POST", "/restart"] = DONE
    prod.agent("b").answers["POST", "/restart"] = (503, "restart conditions are not satisfied")
    assert prod.run("restart", "--pg-version", "99.1", "--force").exit_code == 0
    if_older = {"postgres_version": "99.1"}
    assert [body for _, _, body in prod.agent("b").changes()] == [if_older, if_older]
    assert [body for _, _, body in prod.agent("c").changes()] == [if_older, {"restart_pending": True}]


def test_the_dry_run_has_the_standbys_follow_a_leader_that_lowers_a_limit(prod):
    for name in "abc":
        pend(prod, name, lowered() if name == "a" else lowered(waits=True))
    result = prod.run("restart", "--pending", "--dry-run")
    assert result.exit_code == 0 and "b will be restarted" in result.stdout, result.output


def test_a_standby_that_refuses_while_its_limit_is_pending_is_asked_again(prod):
    pend(prod, "b", lowered())
    answers = [(503, "restart conditions are not satisfied"), DONE]

    def restart(_):
        if len(answers) == 1:
            pend(prod, "b", {})
        return answers.pop(0)

    prod.agent("b").answers["POST", "/restart"] = restart
    assert (prod.run(*CRON).exit_code, answers) == (0, [])


def test_a_standby_is_not_restarted_for_a_limit_that_it_cannot_have(prod):
    order = record_order(prod)
    pend(prod, "a", lowered())
    pend(prod, "b", lowered(waits=True))
    result = prod.run(*CRON, "b")
    assert result.exit_code == 1 and "max_connections cannot be lowered until the leader is restarted" in result.stderr
    pend(prod, "a", lowered(waits=True))  # a standby leader, whose own primary has more
    assert prod.run(*CRON).exit_code == 0 and not order
    assert "a restart would not lower max_connections" in prod.run("restart", "prod", "--pending").output


@pytest.mark.parametrize("how", ["--dry-run", "--force"])
@pytest.mark.parametrize(("words", "why"), [(("--scheduled", "2001-01-01T10:00Z"), "past"), (("--pg-version", "16"), "X.Y")])
def test_a_dry_run_refuses_what_the_real_one_does(prod, how, words, why):
    result = prod.run("restart", *words, how)
    assert result.exit_code == 1 and why in result.stderr
    assert not any(prod.agent(name).changes() for name in "abc")


@pytest.fixture
def all_pending(prod):
    for name in "abc":
        pend(prod, name, HUGE)
    return prod


def test_the_question_follows_the_write_downtime_and_the_way_to_shorten_it(all_pending):
    expected = json.loads(all_pending.run("restart", "--pending", "--dry-run", "-f", "json").stdout)["writes_wait"]
    asked = all_pending.run("restart", "--pending", input="n\n")
    assert asked.output.index(expected) < asked.output.index("With --switchover") < asked.output.index("[y/N]")
    assert "warning" not in asked.stderr
    for words in (("--switchover",), ("b",)):
        assert "With --switchover" not in all_pending.run("restart", "--pending", *words, input="n\n").output
    pend(all_pending, "a", lowered())  # which --switchover would refuse
    assert "With --switchover" not in all_pending.run("restart", "--pending", input="n\n").output


@pytest.mark.parametrize("how", [("--force",), ("-y",), ("--dry-run",), ()])
def test_a_member_that_is_down_is_warned_of_also_in_the_mail_from_cron(all_pending, how):
    record_order(all_pending)
    silent(all_pending, "c")
    result = all_pending.run("restart", "--pending", *how, input="y\n")
    assert result.exit_code == 0
    assert result.stderr.startswith(
        "warning: c is unreachable. b is the only standby left, so no failover is possible while it restarts. "
        "The primary on a is restarted all the same.\n"
    )


def test_cron_is_silent_about_a_member_that_is_down_while_nothing_is_restarted(prod):
    silent(prod, "c")
    assert prod.run(*CRON).output == ""


def test_the_question_promises_no_restart_of_a_member_without_an_address(prod):
    silent(prod, "c")
    assert "c will be skipped." in prod.run("restart", input="n\n").output


def test_cron_gives_a_standby_time_to_stream_again(all_pending, while_waiting):
    record_order(all_pending)
    all_pending.member("b", replication_state=None)
    assert "b does not stream. c is the only" in all_pending.run("restart", "--pending", "--dry-run", "-v").stderr
    while_waiting(lambda: all_pending.member("b"))
    assert all_pending.run(*CRON).output == ""


def test_the_question_names_a_member_whose_key_has_not_expired_yet(all_pending):
    all_pending.member("b", state="stopped")
    all_pending.member("c", reachable=False)
    asked = all_pending.run("restart", "--pending", input="n\n")
    assert "b is stopped and c is unreachable. No standby can take over" in asked.stderr
    assert "With --switchover" not in asked.output


def test_a_host_that_only_etcd_still_knows_is_down_too(all_pending, monkeypatch):
    record_order(all_pending)
    all_pending.store.delete("members/c", budget=BUDGET)
    hosts = (EtcdStatus("a", ""), EtcdStatus("b", ""), EtcdStatus("c", "", "connection refused"))
    monkeypatch.setattr(CommandContext, "own_etcd", {"hosts": "a"})
    monkeypatch.setattr(own_hosts.etcd_hosts(), "read", lambda *_: hosts)
    assert all_pending.run(*CRON).stderr.startswith("warning: c is unreachable. b is the only standby left")


def test_in_strict_mode_commits_wait_for_the_only_standby(all_pending):
    all_pending.put("config", {"synchronous_mode": True, "synchronous_mode_strict": True})
    assert "Commits will wait" not in all_pending.run("restart", "b", input="n\n").stdout
    silent(all_pending, "c")
    assert "Commits will wait while b restarts" in all_pending.run("restart", "b", input="n\n").stdout


def test_a_timeout_reaches_the_agent_in_a_form_that_it_reads(prod):
    record_order(prod)
    assert prod.run("restart", "b", "--timeout", "5m", "--force").exit_code == 0
    assert prod.agent("b").changes() == [("POST", "/restart", {"timeout": 300})]


@pytest.mark.parametrize(("members", "role"), [(("b",), "replica"), (("b", "c"), "replica"), (("a", "b"), None)])
def test_a_restart_that_is_scheduled_for_standbys_does_not_restart_a_primary(prod, members, role):
    for name in members:
        prod.agent(name).answers["POST", "/restart"] = lambda body: (202, "")
    assert prod.run("restart", "prod", *members, "--force", "--scheduled", "+1h").exit_code == 0
    assert prod.agent("b").changes()[-1][2].get("role") == role


def test_members_are_scheduled_in_turn_and_one_that_cannot_is_named(prod):
    for name in "ab":
        prod.agent(name).answers["POST", "/restart"] = (202, "Restart scheduled")
    prod.agent("c").answers["POST", "/restart"] = lambda body: (400, "Unknown filter") if "in_turn" in body else (202, "")
    result = prod.run(*CRON, "--scheduled", "+1h")
    assert result.exit_code == 0 and "c runs Patroni or an earlier pgctl" in result.stderr
    assert [prod.agent(name).changes()[-1][2].get("in_turn") for name in "abc"] == [True, True, None]


def test_a_direct_restart_waits_for_a_scheduled_turn_and_stops_if_that_member_is_lost(prod, while_waiting):
    order = record_order(prod)
    prod.member("b", scheduled_restart={"schedule": "2020-01-01T00:00:00+00:00", "stage": "claimed"})
    while_waiting(lambda: prod.store.delete("members/b", budget=BUDGET))
    result = prod.run("restart", "a", "--force")
    assert (result.exit_code, order) == (1, []) and "b did not come up again" in result.stderr


def test_the_switchover_waits_until_a_restarted_standby_is_synchronous(prod, while_waiting):
    prod.put("config", {"synchronous_mode": True})
    prod.put("sync", {"leader": "a"})
    prod.agent("a").answers["POST", "/switchover"] = hand_over(prod)
    while_waiting(lambda: prod.put("sync", {"leader": "a", "sync_standby": "b"}))
    confirming = [{"application_name": "a", "sync_state": "sync"}]
    while_waiting(lambda: prod.agent("b").answers["GET", "/patroni"][1].update(replication=confirming))
    while_waiting(lambda: prod.put("sync", {"leader": "b", "sync_standby": "a"}))
    assert "restarted as a standby" in prod.run("restart", "a", "--switchover", "--force").stdout


def test_cron_mails_that_it_replaces_a_scheduled_switchover(prod):
    pend(prod, "a", HUGE)
    prod.put("failover", {"leader": "a", "member": "c", "scheduled_at": "2099-01-01T00:00:00+00:00"})
    prod.agent("a").answers["POST", "/switchover"] = hand_over(prod)
    assert "replaces the switchover that is scheduled at 2099" in prod.run(*CRON, "--switchover").stderr


@pytest.mark.parametrize(("failed", "code", "rest"), [("", 0, ["c", "a"]), ("no memory", 1, [])])
def test_a_restart_that_outlasts_its_request_is_followed_to_its_event(prod, while_waiting, failed, code, rest):
    order = record_order(prod)
    jobs = [None, {"name": "restart", "progress": "checkpoint"}]
    prod.agent("b").answers["POST", "/restart"] = (503, "restart not finished after 9 seconds; it may still be in progress")
    prod.agent("b").answers["GET", "/explain"] = lambda _: (200, {"job": jobs.pop() if jobs else None})
    event = {"at": "2030-01-01T00:00:00+00:00", "what": "restart", "member": "b", "failed": failed}
    while_waiting(lambda: prod.member("b", pgctl={"deeds": [event]}))
    result = prod.run("restart", "--force")
    assert (result.exit_code, order) == (code, rest) and "b: checkpoint" in result.stdout


@pytest.mark.parametrize(("failed", "code", "rest"), [("", 0, ["c", "a"]), ("no memory", 1, [])])
def test_a_restart_whose_answer_vanishes_ends_by_its_event(all_pending, monkeypatch, failed, code, rest):
    monkeypatch.setattr(restart_request, "_ANSWER_WITHIN", 0.0)
    monkeypatch.setattr(restart_request, "_POLL_INTERVAL", 0.01)
    order = record_order(all_pending)
    has_exited = threading.Event()

    def restart_and_never_answer(_):
        event = {"at": "2099-01-01T00:00:00+00:00", "what": "restart", "by": f"{local_user()} (from ::1)", "failed": failed}
        all_pending.member("b", pgctl={"deeds": [event]})
        all_pending.agent("b").answers["GET", "/explain"] = (200, {"deeds": [event]})
        has_exited.wait()
        return DONE

    all_pending.agent("b").answers["POST", "/restart"] = restart_and_never_answer
    all_pending.slow.add("b/restart")
    result = all_pending.run(*CRON)
    has_exited.set()
    assert (result.exit_code, order) == (code, rest)


@pytest.mark.parametrize(
    ("fields", "job", "is_own"),
    [
        ({}, None, True),
        ({}, {"name": "restart"}, False),
        ({"by": "bob@db1 (from ::1)"}, None, False),
        ({"at": "2030-01-01T00:00:01+00:00"}, None, False),
        ({"what": "stop"}, None, False),
    ],
)
def test_only_its_own_restart_ends_the_wait_for_an_answer(fields, job, is_own):
    event = {"at": "2030-01-01T00:00:09+00:00", "what": "restart", "by": "ann@db1 (from ::1)"} | fields
    explanation = explanation_document.read({"deeds": [event], "job": job})
    reports_end = partial(restart_turn._reports_own_restart, "ann@db1", "2030-01-01T00:00:05+00:00")
    assert reports_end(set(), explanation) is is_own and not reports_end(set(explanation.recent_events), explanation)


@pytest.mark.parametrize("more", [{}, {"shared_buffers": {"old_value": "1GB", "new_value": "2GB"}}])
def test_list_and_doctor_show_a_restart_as_pending_only_if_it_would_help(prod, more):
    for name in "abc":
        pend(prod, name, more | lowered(waits=True))
    for command, advice in (("list", "Pending restart"), ("doctor", "--pending")):
        shown = prod.run(command, "prod").stdout
        assert "a restart would not lower max_connections" in shown and (advice in shown) == bool(more)


def test_no_member_restarts_until_the_one_before_it_streams_again(all_pending, while_waiting):
    order = record_order(all_pending)
    all_pending.agent("b").answers["POST", "/restart"] = lambda _: all_pending.member("b", replication_state=None) or DONE
    while_waiting(lambda: (order.append("b streams"), all_pending.member("b")))
    assert (all_pending.run(*CRON).exit_code, order) == (0, ["b streams", "c", "a"])


def test_a_change_with_which_a_standby_does_not_stream_reaches_no_other_server(all_pending, monkeypatch):
    monkeypatch.setattr(outcome, "NO_PROGRESS_TIMEOUT", 0.0)
    order = record_order(all_pending)
    all_pending.agent("b").answers["POST", "/restart"] = lambda _: all_pending.member("b", replication_state=None) or DONE
    result = all_pending.run(*CRON)
    assert (result.exit_code, order) == (1, []) and "a was skipped: b does not stream" in " ".join(result.stderr.split())


def test_a_restart_that_leaves_the_change_pending_is_no_turn(all_pending):
    all_pending.put("config", {"loop_wait": 1})
    order = record_order(all_pending)
    for name in "bc":
        all_pending.agent(name).answers["POST", "/restart"] = lambda _, name=name: pend(all_pending, name, HUGE) or DONE
    result = all_pending.run(*CRON)
    assert (result.exit_code, order) == (1, []) and "still pending for huge_pages" in " ".join(result.stderr.split())


def fail_over_to_c(prod, order):
    """Has b's restart coincide with a failover to c, after which a is a standby with its change still pending."""

    def answer(_):
        order.append("b")
        prod.put("leader", "c")
        prod.member("c", "primary", pending_restart=True, pending_restart_reason=HUGE)
        prod.member("a", pending_restart=True, pending_restart_reason=HUGE)
        return DONE

    prod.agent("b").answers["POST", "/restart"] = answer


def test_a_member_that_has_become_the_leader_goes_last(all_pending):
    order = record_order(all_pending)
    fail_over_to_c(all_pending, order)
    assert (all_pending.run(*CRON).exit_code, order) == (0, ["b", "a", "c"])


def test_a_restart_of_standbys_spares_one_that_has_become_the_leader(all_pending):
    order = record_order(all_pending)
    fail_over_to_c(all_pending, order)
    result = all_pending.run(*CRON, "--role", "replica")
    assert (result.exit_code, order) == (1, ["b"]) and "has become the leader" in " ".join(result.stderr.split())


def test_a_restart_that_began_without_a_leader_spares_the_new_one(all_pending):
    all_pending.store.delete("leader", budget=BUDGET)
    all_pending.member("a", pending_restart=True, pending_restart_reason=HUGE)
    order = record_order(all_pending)
    fail_over_to_c(all_pending, order)
    result = all_pending.run(*CRON)
    assert (result.exit_code, order) == (1, ["a", "b"]) and "has become the leader" in " ".join(result.stderr.split())


def test_a_delayed_standby_gets_a_lowered_limit_from_a_later_run(prod, while_waiting):
    order = record_order(prod)
    pend(prod, "a", lowered())
    pend(prod, "b", lowered(waits=True), pgctl={"delayed_by": 3600})
    while_waiting(lambda: 1 / 0)
    assert (prod.run(*CRON).output, order) == ("", ["a"])
    pend(prod, "a", {})
    assert "--pending" not in prod.run("doctor").stdout
    pend(prod, "b", lowered(), pgctl={"delayed_by": 3600})
    assert (prod.run(*CRON).output, order) == ("", ["a", "b"])


def test_the_standbys_name_the_lowered_limit_of_a_leader_that_names_none(prod):
    order = record_order(prod)
    prod.member("a", "primary", pending_restart=True)
    pend(prod, "b", lowered())
    assert (prod.run(*CRON).output, order) == ("", ["a", "b"])


def test_the_question_and_the_dry_run_say_what_each_standby_does_afterwards(prod):
    prod.member("b", pgctl={"delayed_by": 3600})
    prod.member("c", tags={"replicatefrom": "b"})
    prod.member("d", tags={"nostream": True})
    steps = [
        "b will be restarted, and stream again once it has replayed its WAL. Meanwhile c will receive no WAL.",
        "c will be restarted, and stream again.",
        "d will be restarted, and follow the archive again.",
        "a will be restarted, and stay the leader.",
    ]
    assert prod.rows("restart", "--dry-run")["steps"] == steps
    assert "\n".join(steps) in prod.run("restart", input="n\n").stdout


def test_the_dry_run_says_that_the_primary_would_not_go_first(all_pending):
    for name in "bc":
        all_pending.agent(name).close()
    result = all_pending.run("restart", "--pending", "--dry-run")
    assert result.exit_code == 1 and "a will be skipped." in result.stdout and "Writes will not pause." in result.stdout


@pytest.mark.parametrize(("end", "code"), [("running", 0), ("stopped", 1)])
def test_a_run_that_finds_the_last_restart_under_way_ends_with_it(prod, while_waiting, end, code):
    prod.member("a", "primary", state="restarting")
    while_waiting(lambda: prod.member("a", "primary", state=end))
    assert (prod.run(*CRON).exit_code, prod.get("members/a")["state"]) == (code, end)
