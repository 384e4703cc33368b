"""This module assesses this member's own data: whether it is current, stale, diverged, restored or of another cluster.

The assessment begins with what any member could conclude from the DCS and this member's status
(`model.failover.data_assessment`). It adds what only this member knows: its files, its upstream's timeline history, and
whether it lacks WAL that it wrote as the primary. A primary loses such WAL if its host is restored from a snapshot, or if
its disk drops the last writes.

A member *claims* the next timeline's number in the DCS before its promotion, and the promotion *opens* the timeline. The
timeline is *unrecorded* until the member's agent has added it to `/history`.
"""

from pgctl.ha.replication import divergence, foreign_timeline, remote_primary, replay_progress
from pgctl.ha.replication.progress import Progress
from pgctl.ha.types.derived import derived
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.failover import data_assessment
from pgctl.model.failover.data_assessment import Assessment, DataState
from pgctl.model.members.member import Role
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import UNKNOWN_END, Phase, WalEnd
from pgctl.model.wal import lsns
from pgctl.model.wal.confirmed import ConfirmedWal
from pgctl.model.wal.lsns import Lsn


@derived
def assessment(view: View) -> Assessment:
    """Returns the state of the local data, with the evidence. While the DCS is unreachable, its last reading counts."""
    if view.server.yields_to:
        return Assessment(DataState.FOREIGN, "has data of another major version")
    last_read_view = as_last_read(view)
    if last_read_view is None:
        return Assessment(DataState.UNKNOWN, "cannot be judged before the DCS was read")
    return _assess(last_read_view)


def _assess(view: ReadView) -> Assessment:
    """Returns the assessment that every member could make, unless something that only this member knows overrules it."""
    assessed = data_assessment.judge(view.cluster, status(view))
    # The checks are in order of precedence: of another cluster, diverged, restored from a backup, stale, and possibly stale.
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
    if stale_evidence := _evidence_of_lost_wal(view):
        return assessed._replace(state=DataState.STALE, evidence=stale_evidence)
    if may_have_lost_wal(view):
        return assessed._replace(state=DataState.UNKNOWN, evidence="was the last primary, and may have lost WAL since")
    return assessed


def _evidence_of_lost_wal(view: ReadView) -> str | None:
    """Returns the evidence that this member was the last leader and has less WAL than it had, or None."""
    local_end = wal_end(view)
    if local_end is None or not _was_last_leader(view):
        return None
    if _was_promoted_last(view):
        known_end = _known_end_of_primary_wal(view, local_end)
    else:  # it was elected for the WAL that it had as a standby
        confirmed_lsn = data_assessment.confirmed_lsn(view.cluster, view.me)
        known_end = WalEnd(local_end.timeline, _end_of_records(view, local_end, confirmed_lsn))
    if local_end >= known_end:
        return None
    present_end = f"its WAL ends at {lsns.show(local_end.lsn)} on timeline {local_end.timeline}"
    former_end = f"and went to {lsns.show(known_end.lsn)} on timeline {known_end.timeline} before"
    return f"has stale data: {present_end}, {former_end}"


def status(view: View) -> PeerStatus:
    """Returns this member's own status, in the form in which it sees the other members in an election."""
    server = view.server
    leaderless = view.cluster is not None and view.cluster.leader is None
    # A standby that has just started reports only the WAL that it has replayed so far, and may have more on disk.
    # It asks for more WAL only when it has replayed all of its own.
    has_asked_for_wal = server.awaits_wal or server.receive_lsn is not None
    has_replayed_all = server.phase is Phase.STANDBY and not server.problem and has_asked_for_wal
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
        final=leaderless and has_replayed_all,  # `lsn` is the end of all WAL here, read after the leader was gone
        detached=server.detached and has_asked_for_wal,
        next_record_end=server.next_record_end,
        data_unverified=is_unverified(view),
        live=False,  # the positions are from this cycle's probe, and were not queried for this answer
        identifier=server.system_identifier or "",
        restored_to=server.restored_to,
        senders=None if server.problem else server.senders,
        problem="" if server.lsn is not None else "its WAL position is not known",
    )


def has_lost_own_wal(view: View) -> bool:
    """Returns whether this member was the last leader, and lacks WAL that it had then."""
    last_read_view = as_last_read(view)
    return last_read_view is not None and assessment(view).state is DataState.STALE and _was_last_leader(last_read_view)


def may_have_lost_wal(view: ReadView) -> bool:
    """Returns whether this member was the last primary, and its data are unverified."""
    return is_unverified(view) and _was_promoted_last(view) and remote_primary.standby_cluster(view) is None


def is_unverified(view: View) -> bool:
    """Returns whether this agent has not yet seen its server work: run as a primary, or stream from a leader.

    Until then the host may have been restored from a snapshot, or its disk may have lost the last writes. The position in
    the DCS does not show that for certain, as it is up to a loop_wait old. Only the other members know more.

    A standby's volume can also be exchanged under a running agent, so it must stream again after each start. A primary is
    not doubted so, which would delay each restart after a crash. Its agent remembers what the standbys had confirmed by its
    last cycle (`confirmed_wal`), and docs/reference/data-safety.md names the loss of later commits.
    """
    progress = view.recall(Progress)
    return not progress.seen_primary and (progress.streamed_at is None or progress.restarted)


def needs_new_timeline(view: ReadView) -> bool:
    """Returns whether this former primary must open a new timeline, because another member may have WAL that it has lost.

    That is so if the loss is proven, or if the server has crashed and some member has not said how much WAL it has.

    If this server continued its timeline, the two would have different WAL at the same positions. Neither PostgreSQL nor
    pg_rewind detects that.
    """
    answered = {peer.name for peer in view.peers or () if peer.position and not peer.outdated} | {view.me}
    some_did_not_answer = any(
        member.name not in answered and member.role != Role.UNINITIALIZED for member in view.cluster.members
    )
    crashed = view.server.control is not None and not view.server.control.cleanly_stopped
    return has_lost_own_wal(view) or (may_have_lost_wal(view) and crashed and some_did_not_answer)


def peer_may_be_ahead(view: ReadView) -> bool:
    """Returns whether the stopped server lacks WAL of the last primary, and another member may have more of it.

    Another member counts only if it has more WAL than this one, or if the members have not been asked yet. The missing
    WAL may be a record that was written only in part, and then no member has it.
    """
    local_end = wal_end(view)
    if view.server.phase is not Phase.DOWN or local_end is None:
        return False
    if local_end.lsn >= _known_end_of_primary_wal(view, local_end).lsn:
        return False
    return view.peers is None or any(peer.reachable and peer.position > local_end.lsn for peer in view.peers)


def wal_end(view: View) -> WalEnd | None:
    """Returns where the local WAL ends, or None if that is unknown, or if the server is neither a standby nor stopped."""
    server = view.server
    if server.phase is Phase.STANDBY and server.timeline is not None and server.lsn is not None:
        return WalEnd(server.timeline, server.lsn)
    if server.phase is Phase.DOWN and server.wal_end != UNKNOWN_END:
        return server.wal_end
    return None


def _was_last_leader(view: ReadView) -> bool:
    """Returns whether this member is the most recent primary, or was elected since and may have lost WAL after that."""
    was_elected = view.cluster.synchronous and view.cluster.sync.leads(view.me)
    return _was_promoted_last(view) or (was_elected and is_unverified(view))


def _was_promoted_last(view: ReadView) -> bool:
    """Returns whether this member is the cluster's most recent primary."""
    return view.me == _last_recorded_primary(view) or bool(_unrecorded_timeline(view))


def _last_recorded_primary(view: ReadView) -> str | None:
    """Returns the member that `/history` shows as promoted last, or else the cluster's original primary, or None."""
    cluster = view.cluster
    if cluster.history.lines:
        return cluster.history.lines[-1].leader
    # Until the first promotion, only one member has ever been a primary.
    leader = cluster.leader_name or cluster.sync.leader
    if leader and not data_assessment.was_another_last_primary(cluster, leader):
        return leader
    return view.me if divergence.was_primary(view.server.control) else None


def _unrecorded_timeline(view: ReadView) -> int:
    """Returns the timeline that this member has claimed and opened, if `/history` does not show it yet, and otherwise 0.

    That happens because a new primary accepts writes before its agent writes `/history` and `/status`.
    """
    claim = view.cluster.timeline_claim
    local_end = wal_end(view)
    if local_end is not None and foreign_timeline.is_from_own_promotion(view, local_end.timeline):
        return local_end.timeline
    # The local data may be from before the promotion. Then only a member's key shows that the timeline was opened.
    has_unrecorded_claim = claim.member == view.me and claim.timeline > view.cluster.history.timeline
    was_opened = has_unrecorded_claim and any(member.timeline == claim.timeline for member in view.cluster.members)
    return claim.timeline if was_opened else 0


def _known_end_of_primary_wal(view: ReadView, local_end: WalEnd) -> WalEnd:
    """Returns how far the last primary's WAL is known to have gone, from the DCS and from the standbys on its timeline."""
    # A standby can have more WAL than its primary only after a loss, so standbys count only while a loss is possible.
    peers = (view.peers or ()) if may_have_lost_wal(view) else ()
    standbys = (peer for peer in peers if not peer.primary and peer.identifier in ("", view.server.system_identifier))
    unrecorded_timeline = _unrecorded_timeline(view)
    # Until the new timeline is recorded, the position in `/status` is the former leader's.
    lsn_in_dcs = Lsn(0) if unrecorded_timeline else view.cluster.status.optime
    timeline = unrecorded_timeline or local_end.timeline
    standby_lsns = [peer.end_on_disk.lsn for peer in standbys if peer.end_on_disk.timeline == timeline]
    lsn = max([lsn_in_dcs, *standby_lsns, *view.recall(ConfirmedWal).on(timeline).values()])
    last_timeline = max(local_end.timeline, view.cluster.history.timeline, unrecorded_timeline)
    return WalEnd(last_timeline, _end_of_records(view, local_end, lsn))


def _end_of_records(view: View, local_end: WalEnd, lsn: int) -> Lsn:
    """Returns `lsn`, or the local end if `lsn` lies inside the record after that, so that no complete record is missing."""
    return local_end.lsn if local_end.lsn < lsn < (view.server.next_record_end or 0) else Lsn(lsn)
