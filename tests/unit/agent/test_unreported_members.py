"""On Kubernetes no key expires, so the leader asks the members whether they still use the DCS."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.agent.workers.unreported_members import UnreportedMembers
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from tests.unit.ha.sync_views import READ, seen

VIEW = seen(READ)
TTL = VIEW.settings.ttl
READS = PeerStatus("b", reachable=True, report=MemberReport(dcs_last_seen=1))


class Leader:
    def __init__(self):
        self.published = SimpleNamespace(last_view=VIEW, unreported=frozenset())
        self.task = UnreportedMembers(
            SimpleNamespace(
                published_state=self.published,
                clock=SimpleNamespace(now=lambda: self.now),
                client=SimpleNamespace(status=lambda members, budget: tuple(self.answer for _ in members)),
                wakeup=SimpleNamespace(set=lambda: None),
            )
        )

    def finds(self, at, answer):
        self.now, self.answer = at, answer
        self.task.check()
        return self.published.unreported


@pytest.mark.parametrize(
    "answer",
    [
        replace(READS, dcs_unseen_for=TTL + 1),
        replace(READS, report=READS.report._replace(dcs_unwritable=True)),
        PeerStatus("b", reachable=False),
    ],
    ids=["cannot read", "cannot write", "no answer"],
)
def test_a_member_is_unreported_from_a_ttl_after_its_last_use_of_the_dcs_until_the_next(answer):
    leader = Leader()
    assert not leader.finds(100, replace(READS, dcs_unseen_for=5))
    assert not leader.finds(95 + TTL, answer)
    assert leader.finds(96 + TTL, answer) == {"b"}
    assert not leader.finds(97 + TTL, READS)


def test_a_new_leader_gives_each_member_a_ttl_and_a_former_one_judges_none():
    leader, silent = Leader(), PeerStatus("b", reachable=False)
    assert not leader.finds(100, silent)
    assert leader.finds(101 + TTL, silent) == {"b"}
    leader.published.last_view = replace(VIEW, cluster=VIEW.cluster._replace(leader=None))
    assert not leader.finds(102 + TTL, silent)
