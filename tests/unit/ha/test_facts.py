"""Facts: the sentence for either answer, with the values at hand."""

from dataclasses import replace

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import candidates
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Lease, MemberConfig, View
from pgctl.model.members.member import Member, MemberName
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall


def test_a_name_is_one_fact() -> None:
    """A decision names the facts that it passed over, and `explain` looks them up."""
    facts = [fact for row in RULES.by_id.values() for fact in row.when]
    assert {fact.name: (fact.sentence, fact.contrary) for fact in facts} == {
        name: (fact.sentence, fact.contrary) for name, fact in RULES.facts.items()
    }
    assert len({fact.sentence for fact in RULES.facts.values()}) == len(RULES.facts)


def test_the_contrary_has_the_words_of_its_own_answer() -> None:
    view = View(
        Instant(1),
        Wall(1),
        MemberConfig(MemberName("b"), "", "", ""),
        ServerState(Phase.DOWN),
        memory=Memory().put(Retries(retry_at=Instant(2), last_failure="it broke")),
    )
    contrary = ~server_facts.failed_recently
    assert (contrary.name, contrary.sentence, contrary(view)) == (
        "not_failed_recently",
        "no attempt has just failed",
        False,
    )
    assert contrary.why_not(view) == "the last attempt just failed: it broke"
    assert (~contrary).name == "failed_recently"
    assert (~contrary)(view)


@pytest.mark.parametrize(
    ("fact", "said"),
    [
        ("primary", "the server is not a primary: it runs as a standby"),
        ("leaderless", "the leader lock is not known to be free: a is the leader"),
        ("lease_nearly_out", "the lease is not about to end: it lasts 20 s more"),
        (
            "outvoted",
            "no member that answers is ahead, and no vote is missing: c at 0/5000000, d is unreachable; here 0/5000060",
        ),
        ("asked_to_lead", "this member is not asked to take over: the request is from a to c"),
        (
            "leader_can_be_cloned",
            "the leader cannot be cloned: a reports the role demoted and the state stopped",
        ),
        ("recovery_failed", "the server has time left to come up: it failed to start 2 of 3 times"),
    ],
)
def test_the_values_at_hand(fact: str, said: str) -> None:
    member = Member(MemberName("a"), role="demoted", state="stopped")
    cluster = Cluster("c", Leader(MemberName("a"), Revision(1)), (member,), failover_request=FailoverRequest("a", "c"))
    server = ServerState(Phase.STANDBY, timeline=1, lsn=Lsn(0x5000060))
    peers = (PeerStatus("c", True, lsn=Lsn(0x5000000)), PeerStatus("d", False))
    view = View(
        Instant(100),
        Wall(1),
        MemberConfig(MemberName("b"), "", "", ""),
        server,
        cluster,
        peers=peers,
        lease=Lease(True, Instant(120)),
        memory=Memory().put(Retries(start_failures=2)),
    )
    assert RULES.facts[fact].why_not(view) == said


@pytest.mark.parametrize(("identifier", "fit"), [("", True), ("7720705254727724237", True), ("7720705254727724238", False)])
def test_who_has_data_of_another_version_can_neither_take_over_nor_be_waited_for(identifier: str, fit: bool) -> None:
    """As the standbys do, right after the leader was upgraded in place."""
    peer = PeerStatus("b", True, lsn=Lsn(9), timeline=1, identifier=identifier)
    leads = Cluster("c", Leader(MemberName("a"), Revision(1)), initialize="7720705254727724237")
    view = View(
        Instant(9), Wall(9), MemberConfig(MemberName("a"), "", "", ""), ServerState(Phase.DOWN), leads, peers=(peer,)
    )
    assert RULES.facts["candidate_available"](view) == fit
    assert candidates.rivals(replace(view, cluster=leads._replace(leader=None))) == (("b",) if fit else ())


def test_no_two_rules_of_the_core_or_its_features_share_an_id() -> None:
    ids = [id for table in (RULES.guards, *RULES.tables.values()) for row in table for id in row.ids]
    assert sorted(ids) == sorted(set(ids))
