"""`restart --pending` on members that run Patroni: lowered limits, and runs that overlap."""

from functools import partial

import pytest

from tests.unit.cli.agent_replies import record_order
from tests.unit.cli.fake_cluster import OPTIME, FakeCluster

CRON = ("restart", "--pending", "--force")
HUGE = {"huge_pages": {"old_value": "try", "new_value": "on"}}
LOWERED = {"max_connections": {"old_value": "100", "new_value": "90"}}


class Patroni:
    """A standby stays pending unless it has replayed the leader's restart, which takes it three questions."""

    def __init__(self, prod: FakeCluster, reasons: dict, *, remote_primary: bool = False) -> None:
        self.order: list[str] = []
        self.pending = set("abc")
        self._behind = dict.fromkeys("bc", 3)
        self._remote_primary = remote_primary
        for name in "abc":
            prod.member(name, "primary" if name == "a" else "replica", pending_restart=True, pending_restart_reason=reasons)
            answers = prod.agent(name).answers
            answers["GET", "/patroni"] = partial(self._status, name, answers["GET", "/patroni"][1])
            answers["POST", "/restart"] = partial(self._restart, name)

    def _status(self, name, body, _):
        if self._behind.get(name) and "a" not in self.pending:
            self._behind[name] -= 1
            body = {**body, "xlog": {"received_location": OPTIME, "replayed_location": OPTIME - self._behind[name]}}
        return 200, {**body, "pending_restart": name in self.pending}

    def _restart(self, name, _):
        self.order.append(name)
        if not self._behind.get(name) and not self._remote_primary:
            self.pending.discard(name)
        return 200, "restarted successfully"


@pytest.mark.parametrize(("reasons", "order"), [(LOWERED, "abc"), ({}, "bcabc")], ids=["4.1", "3.0"])
def test_one_run_lowers_it_everywhere(prod, reasons, order):
    members = Patroni(prod, reasons)
    result = prod.run(*CRON)
    assert (result.exit_code, result.output) == (0, "")
    assert (members.order, members.pending) == (list(order), set())


def test_a_standby_alone_cannot_lower_it(prod):
    members = Patroni(prod, LOWERED)
    result = prod.run(*CRON, "b")
    assert (result.exit_code, members.order) == (1, ["b"]) and "still pending" in " ".join(result.stderr.split())


def test_there_is_no_second_turn_while_the_leader_stays_pending(prod):
    members = Patroni(prod, {}, remote_primary=True)
    assert (prod.run(*CRON).exit_code, members.order) == (1, list("bca"))


def test_a_limit_that_is_lowered_during_the_run_causes_no_unannounced_second_turn(prod):
    members = Patroni(prod, {})
    for name in "bc":
        status = prod.agent(name).answers["GET", "/patroni"]

        def with_lowered_limit(request, name=name, status=status):
            code, body = status(request)
            return code, body | {"pending_restart_reason": LOWERED if name in members.order else HUGE}

        prod.agent(name).answers["GET", "/patroni"] = with_lowered_limit
    result = prod.run(*CRON)
    assert (result.exit_code, members.order) == (1, list("bca")) and "still pending" in " ".join(result.stderr.split())


# --- runs that overlap ---


@pytest.fixture
def all_pending(prod):
    for name in "abc":
        role = "primary" if name == "a" else "replica"
        prod.member(name, role, pending_restart=True, pending_restart_reason=HUGE)
    return prod


def says(prod, name, *states):
    """Has a member answer with these states in turn, and then stay at the last. Its key stays as it is."""
    body = prod.agent(name).answers["GET", "/patroni"][1]
    left = list(states)

    def answer(_):
        state = left.pop(0) if len(left) > 1 else left[0]
        return 200, body if state == "running" else {"state": state, "role": "replica", "patroni": body["patroni"]}

    prod.agent(name).answers["GET", "/patroni"] = answer


@pytest.mark.parametrize("words", [CRON, (*CRON, "--all")])
@pytest.mark.parametrize(("end", "code", "rest"), [("start failed", 1, []), ("running", 0, ["c", "a"])])
def test_nothing_to_do_is_no_turn_while_another_run_starts_the_server(all_pending, words, end, code, rest):
    order = record_order(all_pending)

    def restart_of_another_run(_):
        says(all_pending, "b", "starting", "starting", "starting", end)
        return 503, "restart conditions are not satisfied"

    all_pending.agent("b").answers["POST", "/restart"] = restart_of_another_run
    assert (all_pending.run(*words).exit_code, order) == (code, rest)


@pytest.mark.parametrize("words", [CRON, (*CRON, "--all")])
def test_a_key_that_still_says_running_does_not_hide_a_failed_start(all_pending, words):
    order = record_order(all_pending)
    all_pending.member("b")
    says(all_pending, "b", "starting", "starting", "starting", "start failed")
    result = all_pending.run(*words)
    assert (result.exit_code, order) == (1, []) and " b d" in result.stderr


@pytest.mark.parametrize("trouble", ["refusal", "silence"])
def test_the_primary_is_not_the_first_to_try_a_change(all_pending, trouble):
    order = record_order(all_pending)
    for name in "bc":
        answers = all_pending.agent(name).answers
        answers["POST", "/restart"] = (403, "Access is denied")
        answers["GET", "/patroni"][1].update(pending_restart=True, pending_restart_reason=HUGE)
        if trouble == "silence":
            all_pending.agent(name).close()
    result = all_pending.run(*CRON)
    assert (result.exit_code, order) == (1, []) and "no standby was seen to run with" in " ".join(result.stderr.split())
    assert (all_pending.run(*CRON, "a").exit_code, order) == (0, ["a"])


@pytest.mark.parametrize("words", [CRON, (*CRON, "--all")])
def test_a_standby_that_notices_a_change_later_than_the_leader_still_tries_it_first(prod, while_waiting, words):
    order = record_order(prod)
    prod.put("config", {"postgresql": {"parameters": {"huge_pages": "on"}}})
    prod.agent("a").answers["GET", "/patroni"][1].update(pending_restart=True, pending_restart_reason=HUGE)  # before its key
    while_waiting(lambda: prod.member("c", pending_restart=True, pending_restart_reason=HUGE))
    assert (prod.run(*words).exit_code, order) == (0, ["c", "a"])


def test_a_leader_that_notices_a_lowered_limit_later_than_its_standby_still_goes_first(prod, while_waiting):
    order = record_order(prod)
    prod.member(
        "b", pending_restart=True, pending_restart_reason={"max_connections": LOWERED["max_connections"] | {"waits": True}}
    )
    while_waiting(lambda: prod.member("a", "primary", pending_restart=True, pending_restart_reason=LOWERED))
    while_waiting(lambda: prod.member("b", pending_restart=True, pending_restart_reason=LOWERED))
    assert (prod.run(*CRON).exit_code, order) == (0, ["a", "b"])


def test_a_second_turn_is_announced(prod):
    Patroni(prod, {})
    assert "b will be restarted once more if a limit" in prod.run("restart", "--dry-run").stdout
    assert "b will be restarted once more if a limit" in prod.run("restart", "--pending", "--all", input="n\n").stdout


def test_a_failed_restart_is_recognized_in_the_words_of_patroni_3_0(all_pending):
    order = record_order(all_pending)
    all_pending.member("b", state="restart failed (start failed)")
    result = all_pending.run(*CRON)
    assert (result.exit_code, order) == (1, []) and "b does not start" in result.stderr
    assert "b failed to restart" in all_pending.run("list", "--check").output
