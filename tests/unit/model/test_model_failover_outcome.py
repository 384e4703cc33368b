"""What happens if the leader fails now."""

from dataclasses import replace

import pytest

from pgctl.model.failover import failover_outcome
from pgctl.model.failover.election import Election, Reason
from pgctl.model.members.member import Member, Tags
from pgctl.model.overview import forecast
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import WalEnd
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn

MB = 2**20
END = Lsn(1000 * MB)
ASYNCHRONOUS = Cluster("prod", Leader("a", Revision(1)), tuple(map(Member, "abc")), status=Status(END))
SYNCHRONOUS = ASYNCHRONOUS._replace(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",)))
QUORUM = ASYNCHRONOUS._replace(settings=Settings(synchronous_mode=SyncMode.QUORUM), sync=SyncState("a", ("b", "c"), 1))
GONE = {"reachable": False, "lsn": Lsn(0)}


def outcome(cluster, **changes):
    standing_by = PeerStatus("", True, lsn=END, timeline=1, up_to_date=False, detached=False)
    statuses = {name: replace(standing_by, name=name, primary=name == "a", **changes.get(name, {})) for name in "abc"}
    return failover_outcome.if_leader_fails(cluster, statuses)


def test_the_synchronous_standby_is_promoted_without_a_loss():
    found = outcome(SYNCHRONOUS, b={"lsn": END - 30 * MB})
    assert (found.candidates, found.source, found.lossless) == (("b",), "", True)
    assert found.blockers["c"].reason is Reason.NOT_SYNCHRONOUS


@pytest.mark.parametrize(
    ("remote", "follows_switchover", "rivals"),
    [(StandbyCluster("h"), True, ("c",)), (StandbyCluster("h"), False, ("a", "c")), (None, True, ("a", "c"))],
)
def test_nobody_waits_for_the_member_that_has_handed_a_standby_cluster_over(remote, follows_switchover, rivals):
    cluster = ASYNCHRONOUS._replace(leader=None, settings=Settings(standby_cluster=remote))
    election = Election(cluster, follows_switchover=follows_switchover, former_leader="a")
    a, b, c = (PeerStatus(name, True, lsn=END + ahead, timeline=1) for name, ahead in (("a", 16), ("b", 0), ("c", 8)))
    assert failover_outcome.standing(election, b, (a, c)).rivals == rivals


def test_another_standby_is_promoted_with_the_wal_of_one_that_may_not_be():
    found = outcome(SYNCHRONOUS, b={"tags": Tags(nofailover=True)}, c={"lsn": END - 30 * MB})
    assert (found.candidates, found.source, found.behind, found.lossless) == (("c",), "b", 0, True)
    without_fetching = SYNCHRONOUS._replace(settings=SYNCHRONOUS.settings._replace(failover_catchup_timeout=0))
    assert outcome(without_fetching, b={"tags": Tags(nofailover=True)}).candidates == ()


@pytest.mark.parametrize(("lsn", "candidates"), [(END, ("c",)), (END - 8, ())], ids=["intact", "stale"])
def test_the_last_leader_is_a_source_unless_it_has_lost_wal(lsn, candidates):
    statuses = {
        "a": PeerStatus("a", True, lsn=lsn, timeline=1, tags=Tags(nofailover=True)),
        "c": PeerStatus("c", True, lsn=END - 30 * MB, timeline=1),
    }
    assert failover_outcome.if_leader_fails(SYNCHRONOUS._replace(leader=None), statuses).candidates == candidates


@pytest.mark.parametrize(
    "lowered",
    [
        {"status": Status(END, local_commits="the role app")},
        {"settings": SYNCHRONOUS.settings._replace(postgresql={"parameters": {"synchronous_commit": "LOCAL"}})},
        {"settings": SYNCHRONOUS.settings._replace(postgresql={"parameters": {"synchronous_commit": False}})},
    ],
)
def test_where_commits_do_not_wait_the_limit_holds_and_nothing_is_promised(lowered):
    cluster = SYNCHRONOUS._replace(**lowered)
    assert (outcome(cluster).candidates, outcome(cluster).lossless) == (("b",), False)
    far = outcome(cluster, b={"lsn": END - 30 * MB})
    assert (far.candidates, far.blockers["b"].reason) == ((), Reason.LAG)


def test_a_quorum_needs_its_voters():
    assert outcome(QUORUM, b={"lsn": END - 8}).candidates == ("c", "b")
    alone = outcome(QUORUM, c=GONE)
    assert (alone.candidates, alone.blockers["b"].reason) == ((), Reason.NOT_SYNCHRONOUS)


BULK_LOAD = {"b": {"lsn": END - 40 * MB}, "c": {"lsn": END - 30 * MB}}


def test_votes_make_up_for_any_lag():
    found = outcome(QUORUM, **BULK_LOAD)
    assert (found.candidates[0], found.lossless) == ("c", True)
    assert outcome(QUORUM, b=BULK_LOAD["b"], c=GONE).candidates == ()


def test_votes_make_up_for_the_lag_of_a_member_that_is_not_listed():
    cluster = QUORUM._replace(sync=SyncState("a", ("b",)))
    assert outcome(cluster, b={**BULK_LOAD["b"], "tags": Tags(nofailover=True)}, c=BULK_LOAD["c"]).candidates == ("c",)


@pytest.mark.parametrize("change", [{"status": Status(END, local_commits="the role app")}, {"sync": SyncState("a")}])
def test_votes_prove_nothing_of_commits_that_wait_for_no_standby(change):
    found = outcome(QUORUM._replace(**change), **BULK_LOAD)
    assert (found.candidates, found.blockers["c"].reason) == ((), Reason.LAG)


def test_patroni_keeps_to_the_limit_although_it_has_every_commit():
    assert outcome(SYNCHRONOUS, b={"lsn": END - 30 * MB, "patroni": True}).blockers["b"].reason is Reason.LAG


def test_the_loss_is_counted_from_the_position_that_the_leader_has_now():
    found = outcome(ASYNCHRONOUS, a={"lsn": END + 10 * MB}, c={"lsn": END - 8})
    assert (found.candidates, found.behind, found.lossless) == (("b", "c"), 10 * MB, False)


def test_a_standby_that_recovers_with_more_wal_is_awaited():
    found = outcome(ASYNCHRONOUS, b={"lsn": END - 8}, c={**GONE, "wal_end": WalEnd(1, END)})
    assert (found.candidates, found.awaited) == (("b",), ("c",))


def test_a_promise_to_the_leader_ends_with_it():
    assert outcome(SYNCHRONOUS, b={"failsafe": True}).candidates == ("b",)


def test_the_loss_of_a_failover_to_a_member_that_did_not_answer_is_unknown():
    silent = {"b": PeerStatus("b", False)}
    assert forecast.of_switchover(ASYNCHRONOUS, FailoverRequest(None, "b"), silent).loss.startswith("An unknown amount")
