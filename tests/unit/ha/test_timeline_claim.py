"""The claim to a timeline's number: higher than every one that is known to be used."""

from dataclasses import replace

import pytest
from hypothesis import given

from pgctl.ha.actions import reconcile, timeline_claim
from pgctl.ha.types.effects import ClaimTimeline, StartJob, WriteHistory
from pgctl.ha.types.jobs import Promote
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.event_history.events import EventHistory, Reported
from pgctl.model.features.backups import BackupState, RepositoryState
from pgctl.model.members.member import Member, MemberName, Role, State
from pgctl.model.overview import pictures
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import StreamsToStop
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Cluster, Revision
from pgctl.model.wal.history import SKIPPED_REASON, History, HistoryLine, TimelineClaim, updated_history
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.units import Instant, Wall
from tests.properties.views import views


def view(
    own: int | None = 1,
    claimed: TimelineClaim = TimelineClaim(),
    history: History = History((), True),
    member: int | None = None,
    peer: int | None = None,
    archived: int = 0,
) -> View:
    cluster = Cluster(
        "c",
        members=(Member(MemberName("b"), timeline=member),),
        history=history,
        timeline_claim=claimed,
        backup=BackupState(second=RepositoryState(highest_timeline=archived)),
        revisions={"promotion": Revision(8)},
    )
    server = ServerState(Phase.STANDBY, timeline=own, lsn=Lsn(1))
    return View(
        Instant(1),
        Wall(1),
        MemberConfig(MemberName("me"), "", "", ""),
        server,
        cluster,
        peers=(PeerStatus("b", True, timeline=peer),),
    )


@pytest.mark.parametrize(
    ("seen", "number"),
    [
        (view(), 2),
        (view(claimed=TimelineClaim(2, "b")), 3),
        (view(claimed=TimelineClaim(2, "me")), 3),
        (view(own=4, claimed=TimelineClaim(2, "b")), 5),
        (view(history=History((HistoryLine(6, Lsn(1), ""),), True)), 8),
        (view(member=3), 4),
        (view(peer=5), 6),
        (view(archived=7), 8),
        (view(own=None), 0),
    ],
)
def test_the_number(seen: View, number: int) -> None:
    assert timeline_claim.next_timeline(seen) == number


def test_the_claim_comes_before_the_promotion_and_compares() -> None:
    claim, started = timeline_claim.claim_and_promote(view(claimed=TimelineClaim(2, "b")))
    assert claim == ClaimTimeline(TimelineClaim(3, "me"), Revision(8))
    no_streams = StreamsToStop(timeline=1)
    expected = Promote(timeline=3, lsn=1, stop_streams=no_streams, stop_streams_after_shutdown=no_streams)
    assert isinstance(started, StartJob) and started.job == expected


@pytest.mark.parametrize(("claimed", "raised"), [(2, True), (3, False), (0, False)])
def test_a_leader_raises_a_claim_that_its_timeline_has_passed(claimed: int, raised: bool) -> None:
    """PostgreSQL skips numbers that its archive has."""
    seen = view(claimed=TimelineClaim(claimed, "me"))
    effects = reconcile.write_history(replace(seen, server=replace(seen.server, phase=Phase.PRIMARY, timeline=3)))
    assert (effects[0] == ClaimTimeline(TimelineClaim(3, "me"), Revision(8))) is raised
    assert isinstance(effects[-1], WriteHistory)


def test_a_server_of_unknown_timeline_claims_nothing() -> None:
    (started,) = timeline_claim.claim_and_promote(view(own=None))
    assert isinstance(started, StartJob) and started.job == Promote(lsn=1)


@given(views())
def test_no_number_that_anybody_is_known_to_have_used(seen: View) -> None:
    number = timeline_claim.next_timeline(seen)
    assert seen.cluster is not None or number == 0
    if number and seen.cluster is not None:
        used = {member.timeline for member in seen.cluster.members} | {peer.timeline for peer in seen.peers or ()}
        assert number not in used and number > seen.cluster.history.timeline


def test_the_history_has_a_line_for_each_number_that_was_skipped() -> None:
    """Peers count the last line's timeline plus one as the cluster's."""
    stored = History((HistoryLine(1, Lsn(16), "why", "then", "a"),), True)
    own = TimelineHistory(5, (Switch(1, Lsn(16), "why"), Switch(2, Lsn(32), "because")))
    found = updated_history(stored, own, "c", "now")
    assert found.timeline == 5
    assert [(line.timeline, line.lsn) for line in found.lines] == [(1, 16), (2, 32), (3, 32), (4, 32)]
    assert [line.leader for line in found.lines] == ["a", "", "", "c"]
    assert [line.reason for line in found.lines] == ["why", "because", SKIPPED_REASON, SKIPPED_REASON]
    assert updated_history(found, own, "d", "later") == found
    assert updated_history(stored, own._replace(timeline=3), "c", "now").timeline == 3


@pytest.mark.parametrize(
    ("members", "last_leader"),
    [
        ((Member("a", role=Role.REPLICA),), "b"),
        ((Member("a", role=Role.REPLICA), Member("b", timeline=2)), "b"),
        ((Member("a", role=Role.PRIMARY),), "a"),
        ((Member("a", role=Role.REPLICA), Member("b", timeline=1)), "a"),
        ((Member("a", role=Role.REPLICA), Member("b", timeline=2, state=State.RESTORED)), "a"),
    ],
)
def test_the_views_name_the_member_of_an_unrecorded_promotion_as_the_last_leader(members, last_leader) -> None:
    events = EventHistory(reported=Reported("a", 1))
    cluster = Cluster("prod", members=members, event_history=events, timeline_claim=TimelineClaim(2, "b"))
    assert pictures.draw(cluster).last_leader == last_leader
