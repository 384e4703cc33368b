"""Every procedure on a terminal: it shows what it waits for, and its last screen has only results."""

import re
import signal

import pytest

from pgctl.model.settings.proxy_setting import READ_CHECK
from tests.unit.cli.agent_replies import DONE, hand_over
from tests.unit.upgrade.cli.installations import installed

HUGE = {"huge_pages": {"old_value": "try", "new_value": "on"}}
WAITS = "waiting, because"


def screen(output):
    """Returns the lines that a terminal shows after this output. The last one is where the shell's prompt will stand."""
    lines = []
    for written in output.split("\r\n"):
        line = ""
        for part in written.split("\r"):
            text, erases, rest = part.partition("\x1b[K")
            line = text + rest if erases else text + line[len(text) :]
        lines.append(re.sub(r"\x1b\[[0-9;]*m", "", line))
    return lines


# Each function prepares the agents, and returns what ends the wait that the command must then show.


def restart(prod):
    prod.member("b", pending_restart=True, pending_restart_reason=HUGE)
    prod.agent("b").answers["POST", "/restart"] = lambda _: prod.member("b", replication_state=None) or DONE
    return lambda: prod.member("b")


def change_of_leader(prod):
    for path in ("/switchover", "/failover"):
        prod.agent("a").answers["POST", path] = lambda _: prod.put("failover", {"member": "b"}) or (200, "")
    return lambda: (hand_over(prod)({}), prod.put("failover", {}))


def reinit(prod):
    prod.agent("b").answers["POST", "/reinitialize"] = lambda _: prod.member("b", state="creating replica") or (200, "")

    def clone():
        status, body = prod.agent("b").answers["GET", "/patroni"]
        prod.put("members/b", prod.get("members/b") | {"state": "running"})
        prod.agent("b").answers["GET", "/patroni"] = status, body | {"state": "running", "postmaster_start_time": "later"}

    return clone


def all_members(prod, **fields):
    for name in "abc":
        prod.member(name, "primary" if name == "a" else "replica", **fields)


def stop(prod):
    prod.put("config", {"pause": True})
    all_members(prod, pause=True)
    for name in "abc":
        prod.agent(name).answers["POST", "/stop"] = (200, "stopped")
    return lambda: all_members(prod, pause=True, state="stopped")


def start(prod):
    prod.put("config", {"pause": True})
    all_members(prod, pause=True, state="stopped")
    for name in "abc":
        prod.agent(name).answers["POST", "/restart"] = DONE
    prod.agent("a").answers["PATCH", "/config"] = lambda _: (prod.put("config", {}), all_members(prod), (200, {}))[-1]
    return lambda: all_members(prod, pause=True)


def upgrade(prod):
    installed(prod, "b")
    cure = prod.agent("b").answers["POST", "/restart"]
    prod.agent("b").answers["POST", "/restart"] = lambda body: prod.member("b", replication_state=None) or cure(body)
    return lambda: prod.member("b")


def drained(prod, *, is_applied):
    """b runs pgctl's agent, which has or has not applied a drain."""
    prod.member("b", pgctl={"drained": is_applied})
    prod.agent("b").answers["GET", "/patroni"][1].update(pgctl={"version": "1.0.1"})


def drain(prod):
    def answer(body):
        if body["step"] == "begin" and not body.get("dry_run"):
            prod.put("drains", {"b": {"until": 2**33}})
        return 200, {"left": 0, "interrupted": 0, "holds_address": False, "balancers": []}

    drained(prod, is_applied=False)
    prod.agent("b").answers["POST", "/drain"] = answer
    return lambda: drained(prod, is_applied=True)


def undrain(prod):
    prod.put("drains", {"b": {"until": 2**33, "complete": True}})
    drained(prod, is_applied=True)
    prod.agent("b").answers["POST", "/drain"] = lambda _: prod.put("drains", {}) or (200, "")
    prod.agent("b").answers["GET", READ_CHECK] = (200, {})
    return lambda: drained(prod, is_applied=False)


PROCEDURES = {
    "restart b --force": (restart, "The server on b was restarted."),
    "restart --pending --force": (restart, "The server on b was restarted."),
    "restart --pending --all --force": (restart, "Clusters restarted: 1."),
    "restart a --switchover --force": (change_of_leader, "Writes paused for about 0.4 s."),
    "switchover b --force": (change_of_leader, "The switchover of prod is complete: b is the leader."),
    "failover b --force": (change_of_leader, "The failover of prod is complete: b is the leader."),
    "reinit b --force --wait": (reinit, "b is reinitialized and streams."),
    "drain b": (drain, "The cluster no longer needs its host."),
    "undrain b": (undrain, "b of prod is no longer drained, and is in service."),
    "stop --force": (stop, "The server on c was stopped."),
    "start": (start, "The server on c was started."),
    "upgrade --force": (upgrade, "The server on b was restarted, and streams again."),
}


@pytest.mark.parametrize("words", PROCEDURES)
def test_the_last_screen_has_only_results(prod, words):
    prepare, last_line = PROCEDURES[words]
    end_the_wait = prepare(prod)
    with prod.terminal(*words.split(), TERM="xterm", COLUMNS="200") as terminal:
        terminal.until(WAITS)
        end_the_wait()
        code = terminal.end()
    *lines, prompt = screen(terminal.shown)
    assert (code, prompt) == (0, ""), lines
    assert lines[-1].endswith(last_line) and not [line for line in lines if "waiting" in line]


@pytest.mark.parametrize("words", PROCEDURES)
def test_ctrl_c_leaves_no_status_line_and_never_says_that_nothing_was_changed(prod, words):
    PROCEDURES[words][0](prod)
    with prod.terminal(*words.split(), TERM="xterm", COLUMNS="200") as terminal:
        terminal.until(WAITS)
        terminal.signal(signal.SIGINT)
        code = terminal.end()
    *lines, prompt = screen(terminal.shown)
    is_known_to_be_unfinished = words in ("drain b", "stop --force", "start")
    assert (code, prompt) == (1 if is_known_to_be_unfinished else 3, ""), lines
    assert "error: interrupted" in lines and not [line for line in lines if WAITS in line]
