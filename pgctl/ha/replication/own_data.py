"""The assessment of the data here. Pure.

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
    """Worked out once for each view. While the DCS is unreachable, its last reading counts."""
    known = as_last_read(view)
    return Assessment(DataState.UNKNOWN, "cannot be judged before the DCS was read") if known is None else _assess(known)


def _assess(view: ReadView) -> Assessment:
    found = data_assessment.judge(view.cluster, status(view))
    if found.state is DataState.FOREIGN:
        return found
    if foreign := foreign_timeline.evidence(view):
        return found._replace(state=DataState.DIVERGED, evidence=foreign)
    if divergence.diverged(view):
        return found._replace(state=DataState.DIVERGED, evidence="has WAL that its upstream's history lacks")
    if found.state is DataState.RESTORED:
        return found
    if view.server.to_recover:
        return found._replace(state=DataState.RESTORED, evidence=f"has a backup to recover to {view.server.to_recover}")
    end = wal_end(view)
    if end is not None and _was_promoted_last(view) and end < (written := _known_end_of_primary_wal(view, end)):
        ends = f"its WAL ends at {lsns.show(end.lsn)} on timeline {end.timeline}"
        before = f"and went to {lsns.show(written.lsn)} on timeline {written.timeline} before"
        return found._replace(state=DataState.STALE, evidence=f"has stale data: {ends}, {before}")
    if may_have_lost_wal(view):
        return found._replace(state=DataState.UNKNOWN, evidence="was the last primary, and may have lost WAL since")
    return found


def status(view: View) -> PeerStatus:
    """What this member reports of its server and its data."""
    server, leaderless = view.server, view.cluster is not None and view.cluster.leader is None
    # A server that has just started shows only what it has replayed. It asks for a stream when it has replayed all.
    at_end = server.phase is Phase.STANDBY and not server.problem and (server.awaits_wal or server.receive_lsn is not None)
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
        final=leaderless and at_end,
        detached=server.detached,
        next_record_end=server.next_record_end,
        live=False,
        identifier=server.system_identifier or "",
        restored_to=server.restored_to,
        senders=None if server.problem else server.senders,
        problem="" if server.lsn is not None else "its WAL position is not known",
    )


def lost_own_wal(view: View) -> bool:
    """Whether this member was promoted last, and lacks WAL that it had then."""
    known = as_last_read(view)
    return known is not None and assessment(view).state is DataState.STALE and _was_promoted_last(known)


def may_have_lost_wal(view: ReadView) -> bool:
    """Whether this member was promoted last, and its agent has not seen the server at work yet.

    The host may have been put back to a snapshot, or its disk may have lost the last writes. The position in the DCS does
    not show that for certain, as it is up to a loop_wait old. Only the other members know more.
    """
    progress = view.recall(Progress)
    at_work = progress.seen_primary or progress.streamed_at is not None
    return not at_work and _was_promoted_last(view) and remote_primary.standby_cluster(view) is None


def needs_new_timeline(view: ReadView) -> bool:
    """Whether another member has WAL that this one wrote and lost, or may have it and was not heard.

    On the same timeline that member would have other WAL at the same positions, and neither PostgreSQL nor pg_rewind looks
    for that.
    """
    heard = {view.me, *(peer.name for peer in view.peers or () if peer.position and not peer.outdated)}
    unheard = any(member.name not in heard and member.role != Role.UNINITIALIZED for member in view.cluster.members)
    crashed = view.server.control is not None and not view.server.control.cleanly_stopped
    return lost_own_wal(view) or (may_have_lost_wal(view) and crashed and unheard)


def peer_may_have_lost_wal(view: ReadView) -> bool:
    """Whether the stopped server here lacks WAL of the last primary, and another member may have more of it.

    The last record may be written in part: a member with no more WAL than this one is no better.
    """
    end = wal_end(view)
    if view.server.phase is not Phase.DOWN or end is None or end.lsn >= _known_end_of_primary_wal(view, end).lsn:
        return False
    return view.peers is None or any(peer.reachable and peer.position > end.lsn for peer in view.peers)


def wal_end(view: View) -> WalEnd | None:
    """Where the WAL here ends, if the server is no primary, and that is known."""
    server = view.server
    if server.phase is Phase.STANDBY and server.timeline is not None and server.lsn is not None:
        return WalEnd(server.timeline, server.lsn)
    return None if server.phase is not Phase.DOWN or server.wal_end == UNKNOWN_END else server.wal_end


def _was_promoted_last(view: ReadView) -> bool:
    cluster = view.cluster
    lines = cluster.history.lines
    first = view.me if divergence.was_primary(view.server.control) else None  # before any promotion only one was a primary
    recorded = lines[-1].leader if lines else cluster.leader_name or cluster.sync.leader or first
    return view.me == recorded or bool(_unrecorded_timeline(view))


def _unrecorded_timeline(view: ReadView) -> int:
    """The timeline that this member has claimed and opened, if `/history` does not show it yet; otherwise 0.

    A new primary accepts writes before its agent writes `/history` and `/status`.
    """
    claim, end = view.cluster.timeline_claim, wal_end(view)
    if end is not None and foreign_timeline.is_from_own_promotion(view, end.timeline):
        return end.timeline
    # The data here may be from before the promotion.
    unrecorded = claim.member == view.me and claim.timeline > view.cluster.history.timeline
    return claim.timeline if unrecorded and any(each.timeline == claim.timeline for each in view.cluster.members) else 0


def _known_end_of_primary_wal(view: ReadView, own: WalEnd) -> WalEnd:
    """How far the last primary's WAL is known to have gone: by the DCS, and by what standbys have of its timeline."""
    peers = (view.peers or ()) if may_have_lost_wal(view) else ()
    standbys = (peer for peer in peers if not peer.primary and peer.identifier in ("", view.server.system_identifier))
    unrecorded = _unrecorded_timeline(view)
    stored = Lsn(0) if unrecorded else view.cluster.status.optime  # until then it is the former leader's
    lsn = max([stored, *(peer.position for peer in standbys if peer.timeline == (unrecorded or own.timeline))])
    if own.lsn < lsn < (view.server.next_record_end or 0):
        lsn = own.lsn  # it lies inside the record that follows
    return WalEnd(max(own.timeline, view.cluster.history.timeline, unrecorded), lsn)
