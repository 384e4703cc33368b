"""This module assesses this member's own data: whether it is current, stale, diverged, restored or of another cluster.

It begins with what every member could work out (`model.failover.data_assessment`), and adds what only this one knows: its
files, its upstream's timeline history, and whether it lacks WAL that it wrote as the primary.
"""

from pgctl.ha.derived import derived
from pgctl.ha.replication import divergence, foreign_timeline, remote_primary, replay_progress
from pgctl.ha.replication.progress import Progress
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.failover import data_assessment
from pgctl.model.failover.data_assessment import Assessment, DataState
from pgctl.model.members.member import Role
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, Phase, WalEnd
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn


@derived
def assessment(view: View) -> Assessment:
    """Returns the state of the local data, with the evidence. While the DCS is unreachable, its last reading counts."""
    last_read_view = as_last_read(view)
    if last_read_view is None:
        return Assessment(DataState.UNKNOWN, "cannot be judged before the DCS was read")
    return _assess(last_read_view)


def _assess(view: ReadView) -> Assessment:
    """Returns the assessment that every member could make, unless something that only this member knows overrules it."""
    assessed = data_assessment.judge(view.cluster, status(view))
    if assessed.state is DataState.FOREIGN:
        return assessed
    if foreign_evidence := foreign_timeline.evidence(view):
        return assessed._replace(state=DataState.DIVERGED, evidence=foreign_evidence)
    if divergence.has_diverged(view):
        return assessed._replace(state=DataState.DIVERGED, evidence="has WAL that its upstream's history lacks")
    if assessed.state is DataState.RESTORED:
        return assessed
    if view.server.to_recover:
        return assessed._replace(state=DataState.RESTORED, evidence=f"has a backup to recover to {view.server.to_recover}")
    end = wal_end(view)
    if end is not None and _was_promoted_last(view) and end < (known_end := _known_end_of_primary_wal(view, end)):
        ends = f"its WAL ends at {lsns.show(end.lsn)} on timeline {end.timeline}"
        before = f"and went to {lsns.show(known_end.lsn)} on timeline {known_end.timeline} before"
        return assessed._replace(state=DataState.STALE, evidence=f"has stale data: {ends}, {before}")
    if may_have_lost_wal(view):
        return assessed._replace(state=DataState.UNKNOWN, evidence="was the last primary, and may have lost WAL since")
    return assessed


def status(view: View) -> PeerStatus:
    """Returns this member's own status, in the form in which it sees the other members in an election."""
    server = view.server
    leaderless = view.cluster is not None and view.cluster.leader is None
    # A server that has just started shows only what it has replayed. It asks for a stream when it has replayed all.
    has_replayed_all = (
        server.phase is Phase.STANDBY and not server.problem and (server.awaits_wal or server.receive_lsn is not None)
    )
    return PeerStatus(
        view.me,
        reachable=server.lsn is not None,
        state=server.phase,
        primary=server.phase is Phase.PRIMARY,
        lsn=server.lsn,
        replayed=server.replay_lsn,
        replay_hangs=replay_progress.hangs(view),
        timeline=server.timeline,
        tags=view.host.tags,
        watchdog_failed=bool(view.host.watchdog_error),
        final=leaderless and has_replayed_all,
        detached=server.detached,
        next_record_end=server.next_record_end,
        live=False,
        identifier=server.system_identifier or "",
        restored_to=server.restored_to,
        senders=None if server.problem else server.senders,
        problem="" if server.lsn is not None else "its WAL position is not known",
    )


def has_lost_own_wal(view: View) -> bool:
    """Returns whether this member was the last primary, and lacks WAL that it wrote then."""
    last_read_view = as_last_read(view)
    return last_read_view is not None and assessment(view).state is DataState.STALE and _was_promoted_last(last_read_view)


def may_have_lost_wal(view: ReadView) -> bool:
    """Returns whether this member was the last primary, and this agent has not yet seen its server work.

    It works when it runs as a primary, or streams from a leader.

    The host may have been put back to a snapshot, or its disk may have lost the last writes. The position in the DCS does
    not show that for certain, as it is up to a loop_wait old. Only the other members know more.
    """
    progress = view.recall(Progress)
    was_seen_working = progress.seen_primary or progress.streamed_at is not None
    return not was_seen_working and _was_promoted_last(view) and remote_primary.standby_cluster(view) is None


def needs_new_timeline(view: ReadView) -> bool:
    """Returns whether another member has WAL that this one wrote and lost, or may have such WAL and did not answer.

    If this server continued its timeline, the two would have different WAL at the same positions. Neither PostgreSQL nor
    pg_rewind detects that.
    """
    answered = {view.me, *(peer.name for peer in view.peers or () if peer.position and not peer.outdated)}
    some_did_not_answer = any(
        member.name not in answered and member.role != Role.UNINITIALIZED for member in view.cluster.members
    )
    crashed = view.server.control is not None and not view.server.control.cleanly_stopped
    return has_lost_own_wal(view) or (may_have_lost_wal(view) and crashed and some_did_not_answer)


def peer_may_be_ahead(view: ReadView) -> bool:
    """Returns whether the stopped server lacks WAL of the last primary, and another member may have more of it.

    The last record may have been written only in part, so a member with no more WAL than this one is no better.
    """
    end = wal_end(view)
    if view.server.phase is not Phase.DOWN or end is None or end.lsn >= _known_end_of_primary_wal(view, end).lsn:
        return False
    return view.peers is None or any(peer.reachable and peer.position > end.lsn for peer in view.peers)


def wal_end(view: View) -> WalEnd | None:
    """Returns where the local WAL ends, or None if that is unknown, or if the server is neither a standby nor stopped."""
    server = view.server
    if server.phase is Phase.STANDBY and server.timeline is not None and server.lsn is not None:
        return WalEnd(server.timeline, server.lsn)
    return None if server.phase is not Phase.DOWN or server.wal_end == UNKNOWN_END else server.wal_end


def _was_promoted_last(view: ReadView) -> bool:
    """Returns whether this member is the cluster's most recent primary."""
    cluster = view.cluster
    promotions = cluster.history.lines
    # Until the first promotion, only one member has ever been a primary.
    original_primary = view.me if divergence.was_primary(view.server.control) else None
    last_primary = promotions[-1].leader if promotions else cluster.leader_name or cluster.sync.leader or original_primary
    return view.me == last_primary or bool(_unrecorded_timeline(view))


def _unrecorded_timeline(view: ReadView) -> int:
    """Returns the timeline that this member has claimed and opened, if `/history` does not show it yet, and otherwise 0.

    A new primary accepts writes before its agent writes `/history` and `/status`.
    """
    claim = view.cluster.timeline_claim
    end = wal_end(view)
    if end is not None and foreign_timeline.is_from_own_promotion(view, end.timeline):
        return end.timeline
    # The local data may be from before the promotion. Then only a member's key shows that the timeline was opened.
    has_unrecorded_claim = claim.member == view.me and claim.timeline > view.cluster.history.timeline
    was_opened = has_unrecorded_claim and any(each.timeline == claim.timeline for each in view.cluster.members)
    return claim.timeline if was_opened else 0


def _known_end_of_primary_wal(view: ReadView, own_end: WalEnd) -> WalEnd:
    """Returns how far the last primary's WAL is known to have gone, from the DCS and from the standbys on its timeline."""
    peers = (view.peers or ()) if may_have_lost_wal(view) else ()
    standbys = (peer for peer in peers if not peer.primary and peer.identifier in ("", view.server.system_identifier))
    unrecorded_timeline = _unrecorded_timeline(view)
    # Until the new timeline is recorded, the position in `/status` is the former leader's.
    lsn_in_dcs = Lsn(0) if unrecorded_timeline else view.cluster.status.optime
    timeline = unrecorded_timeline or own_end.timeline
    lsn = max([lsn_in_dcs, *(peer.position for peer in standbys if peer.timeline == timeline)])
    if own_end.lsn < lsn < (view.server.next_record_end or 0):
        lsn = own_end.lsn  # the position lies inside the next record, so no complete record is missing
    return WalEnd(max(own_end.timeline, view.cluster.history.timeline, unrecorded_timeline), lsn)
