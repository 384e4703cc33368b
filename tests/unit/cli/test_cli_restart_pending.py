"""`restart --pending` with settings that a server does not start with, and with limits that change."""

import json

import pytest

from tests.unit.cli.test_cli_members import DONE, record_order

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
    assert fallen_back.run(*CRON, "--insist").exit_code == 0
    assert order == ["b", "b", "c", "a"]
    assert fallen_back.agent("a").changes() == [("POST", "/restart", {})]


def test_the_advice_is_to_take_the_change_back(fallen_back):
    found = json.loads(fallen_back.run("doctor", "-f", "json").stdout)
    remedies = [each["remedy"] for each in found if each["check"] in ("standby", "restart")]
    assert len(remedies) == 2 and all("-p huge_pages=null" in each and "--pending" not in each for each in remedies)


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


def test_a_standby_is_not_restarted_for_a_limit_that_it_cannot_have(prod):
    order = record_order(prod)
    pend(prod, "a", lowered())
    pend(prod, "b", lowered(waits=True))
    result = prod.run(*CRON, "b")
    assert result.exit_code == 1 and "max_connections cannot be lowered until the leader is restarted" in result.stderr
    pend(prod, "a", lowered(waits=True))  # a standby leader, whose own primary has more
    assert prod.run(*CRON).exit_code == 0 and not order


@pytest.mark.parametrize("how", ["--dry-run", "--force"])
@pytest.mark.parametrize(("words", "why"), [(("--scheduled", "2001-01-01T10:00Z"), "past"), (("--pg-version", "16"), "X.Y")])
def test_a_dry_run_refuses_what_the_real_one_does(prod, how, words, why):
    result = prod.run("restart", *words, how)
    assert result.exit_code == 1 and why in result.stderr
    assert not any(prod.agent(name).changes() for name in "abc")
