"""`restart --pending` with a lowered limit on members that run Patroni."""

from functools import partial

import pytest

from tests.unit.cli.fake_cluster import OPTIME, FakeCluster

CRON = ("restart", "--pending", "--force")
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
