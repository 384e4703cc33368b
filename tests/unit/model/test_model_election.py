"""Who may become the primary in each kind of election, and who goes first."""

from dataclasses import replace

import pytest

from pgctl.model.documents import cluster_documents
from pgctl.model.failover import data_assessment, election
from pgctl.model.failover.data_assessment import DataState
from pgctl.model.failover.election import Assume, Election, Reason
from pgctl.model.members.member import Member, State, Tags
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Consumers, Leader, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn

END = Lsn(1000 * 2**20)
FAR = Lsn(END - 30 * 2**20)
LEADERLESS = Cluster(
    "prod", initialize="7000000000000000001", status=Status(END), history=History((HistoryLine(1, Lsn(5), ""),), True)
)
LED = LEADERLESS._replace(leader=Leader("a", Revision(1)))
SYNC = {"settings": Settings(synchronous_mode=SyncMode.ON), "sync": SyncState("a", ("b",))}


def member(name="b", **changes):
    return replace(PeerStatus(name, True, lsn=END, timeline=2), **changes)


def primary(**flushed):
    senders = tuple(WalSender("", name, None, "streaming", "", 0, flush_lsn=at) for name, at in flushed.items())
    return member("a", primary=True, senders=senders)


ELECTIONS = {
    "automatic": Election(LEADERLESS),
    "switchover": Election(LED, FailoverRequest("a"), primary(b=Lsn(0))),
    "after the stop": Election(LEADERLESS, FailoverRequest("a")),
    "manual": Election(LEADERLESS, FailoverRequest(None, "b")),
}


def reason(held, status):
    found = election.blocker(held, status)
    return found and found.reason


@pytest.mark.parametrize("held", ELECTIONS)
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, None),
        ({"reachable": False}, Reason.UNREACHABLE),
        ({"identifier": "7999999999999999999"}, Reason.WRONG_DATA),
        ({"restored_to": "2030-01-01"}, Reason.WRONG_DATA),
        ({"withdrawn": "is on a foreign timeline", "tags": Tags(nofailover=True)}, Reason.WITHDRAWN),
        ({"tags": Tags(nofailover=True)}, Reason.NOFAILOVER),
        ({"watchdog_failed": True}, Reason.WATCHDOG),
        ({"dcs_unseen_for": 31}, Reason.PARTITIONED),
        ({"failsafe": True}, Reason.PROMISED),
        ({"primary": True}, Reason.IS_PRIMARY),
    ],
)
def test_what_blocks_a_member_in_every_election(held, changes, expected):
    assert reason(ELECTIONS[held], member(**changes)) is expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"lsn": END - 1}, [None, None, Reason.LAG, None]),
        ({"lsn": FAR}, [Reason.LAG, Reason.LAG, Reason.LAG, None]),
        ({"timeline": 1}, [Reason.TIMELINE, Reason.TIMELINE, Reason.TIMELINE, None]),
    ],
)
def test_how_much_wal_may_be_missing_depends_on_the_election(changes, expected):
    assert [reason(held, member(**changes)) for held in ELECTIONS.values()] == expected


@pytest.mark.parametrize(("leader_runs_patroni", "expected"), [(False, None), (True, Reason.LAG)])
def test_a_manual_failover_from_a_running_leader_accepts_any_lag_unless_that_runs_patroni(leader_runs_patroni, expected):
    leader = replace(primary(b=Lsn(0)), patroni=leader_runs_patroni)
    assert reason(Election(LED, FailoverRequest(None, "b"), leader), member(lsn=FAR)) is expected


def test_only_a_manual_failover_may_promote_a_standby_that_is_not_synchronous():
    found = [reason(held._replace(cluster=held.cluster._replace(**SYNC)), member("c")) for held in ELECTIONS.values()]
    assert found == [Reason.NOT_SYNCHRONOUS, Reason.NOT_SYNCHRONOUS, Reason.NOT_SYNCHRONOUS, None]


def test_what_a_synchronous_standby_lacks_was_never_acknowledged_unless_it_had_confirmed_it():
    cluster = LEADERLESS._replace(**SYNC)
    assert reason(Election(cluster), member(lsn=FAR)) is None
    confirmed = cluster._replace(status=Status(END, {"b": END}))
    assert data_assessment.judge(confirmed, member(lsn=FAR)).state is DataState.STALE
    assert reason(Election(confirmed), member(lsn=FAR)) is Reason.STALE


def test_a_switchover_goes_by_what_the_primary_knows_of_its_standby():
    held = ELECTIONS["switchover"]
    assert reason(held._replace(leader=primary(b=END)), member(lsn=FAR)) is None
    assert reason(held._replace(leader=primary()), member()) is Reason.NOT_STREAMING


@pytest.mark.parametrize(
    ("state", "waited_for"), [(State.STARTING, True), (State.RESTARTING, True), (State.STOPPED, False), ("", False)]
)
def test_only_a_switchover_waits_for_a_standby_whose_server_is_coming_up(state, waited_for):
    silent = PeerStatus("b", False, state=state)
    assert not any(election.eligible(held, [silent]) for held in ELECTIONS.values())
    waiting = [name for name, held in ELECTIONS.items() if election.eligible(held, [silent], Assume.CATCHES_UP)]
    assert waiting == (["switchover"] if waited_for else [])


def test_a_member_outside_the_failsafe_topology_waits_until_that_is_void():
    held = Election(LEADERLESS._replace(settings=Settings(failsafe_mode=True), failsafe={"a": "http://a"}))
    assert reason(held, member()) is Reason.NOT_IN_FAILSAFE


def test_point_in_time_recovery_needs_that_data_and_a_member_that_can_be_promoted():
    held = Election(LED, FailoverRequest(None, "b", restored_to="2030-01-01"))
    restored = member(restored_to="2030-01-01", tags=Tags().excluded(), lsn=FAR, timeline=1)
    assert reason(held, restored) is None
    assert reason(held, member()) is Reason.WRONG_DATA
    assert reason(held, replace(restored, watchdog_failed=True)) is Reason.WATCHDOG


def test_the_most_wal_goes_first_unless_the_leader_will_send_the_rest():
    members = (
        member("b", replayed=Lsn(0)),
        member("c", lsn=END - 1, replayed=END - 1),
        member("d", lsn=END - 1, replayed=END - 1, tags=Tags(failover_priority=2)),
    )
    assert election.eligible(ELECTIONS["automatic"], members) == ("b", "d", "c")
    assert election.eligible(Election(LED, FailoverRequest("a")), members) == ("d", "c", "b")


def test_with_quorum_commit_nobody_is_eligible_while_too_few_voters_answer():
    cluster = LED._replace(settings=Settings(synchronous_mode=SyncMode.QUORUM), sync=SyncState("a", ("b", "c"), 1))
    held, members = Election(cluster, FailoverRequest("a")), (member(), member("c", reachable=False))
    assert election.eligible(held, members) == ()
    assert election.explain(held, members) == ("only 1 of the 2 quorum standbys that are needed can be reached",)
    assert election.eligible(held, (member(), member("c"))) == ("b", "c")


def test_a_logical_slot_that_is_not_ready_blocks_only_a_leader_that_could_stay():
    unready, held = member(unready_slots=("feed",)), ELECTIONS["switchover"]
    assert [reason(each, unready) for each in ELECTIONS.values()] == [None, Reason.SLOT_NOT_READY, None, None]
    assert reason(held._replace(request=FailoverRequest("a", allow_slot_loss=True)), unready) is None


@pytest.mark.parametrize(("declared", "expected"), [({}, Reason.SLOT_NOT_COPIED), ({"feed": {}}, None)])
def test_no_switchover_waits_for_a_slot_that_no_setting_names(declared, expected):
    cluster = LED._replace(status=Status(END, consumers=Consumers(logical=("feed",))), settings=Settings(slots=declared))
    held = ELECTIONS["switchover"]._replace(cluster=cluster)
    found = election.blocker(held, member(unready_slots=("feed",)), election.Assume.CATCHES_UP)
    assert (found and found.reason) is expected
    assert reason(held._replace(request=FailoverRequest("a", allow_slot_loss=True)), member(unready_slots=("feed",))) is None


def test_a_standby_may_yet_get_an_unknown_slot_that_postgresql_synchronizes():
    written = Status(END, consumers=Consumers(logical=("feed", "plain"), synchronized=("feed",)))
    cluster = LED._replace(status=cluster_documents.read_status(cluster_documents.write_status(written)))
    assert election.uncopied_slots(cluster, ("feed", "plain")) == ["plain"]


def test_logical_slots_count_after_wal_and_before_priority():
    members = (
        member("b", unready_slots=("feed",)),
        member("c", lsn=END - 1, unready_slots=("feed",), tags=Tags(failover_priority=2)),
        member("d", lsn=END - 1),
    )
    assert election.eligible(ELECTIONS["automatic"], members) == ("b", "d", "c")
    assert election.eligible(Election(LED, FailoverRequest("a", allow_slot_loss=True)), members) == ("d", "b", "c")


def test_a_hazard_blocks_only_a_leader_that_could_stay():
    risky, held = member(hazard="proxy"), ELECTIONS["switchover"]
    assert [reason(each, risky) for each in ELECTIONS.values()] == [None, Reason.HAZARD, None, None]
    assert reason(held._replace(request=FailoverRequest("a", allow_hazard=True)), risky) is None


def test_a_hazard_counts_after_wal_and_before_all_else():
    members = (
        member("b", hazard="collation"),
        member("c", lsn=END - 1, hazard="proxy", tags=Tags(failover_priority=2)),
        member("d", lsn=END - 1, unready_slots=("feed",)),
    )
    assert election.eligible(ELECTIONS["automatic"], members) == ("b", "d", "c")


@pytest.mark.parametrize(
    ("sync", "status", "first"),
    [
        (SyncState("a", ("b", "c")), Status(END), "c"),
        (SyncState("a", ("b", "c"), 1), Status(END), "b"),
        (SyncState("a", ("b", "c")), Status(END, local_commits="the role app"), "b"),
        (SyncState("c", ("b",)), Status(END), "b"),
    ],
    ids=["both have every commit", "a quorum", "commits do not wait", "the former leader"],
)
def test_less_wal_goes_before_a_hazard_only_with_every_commit(sync, status, first):
    stored = (Member("b", hazard="proxy"), Member("c"))
    cluster = LEADERLESS._replace(settings=SYNC["settings"], sync=sync, status=status, members=stored)
    assert election.ranked(Election(cluster), (member("b", hazard="proxy"), member("c", lsn=END - 1)))[0].name == first
