"""This module decides whether a leader whose server is not up lets another member take over. It does no I/O.

To *give way* is to release the leader lock for that purpose. A failover *does harm* if it loses something that a crash
recovery would keep, such as a commit or a replication slot, or if the next primary's commits would wait for a standby. The
*winner* is the member that the election would choose. `crash_recovery` has the time limits.
"""

from pgctl.ha.failover import crash_recovery, takeover
from pgctl.ha.failover.crash_recovery import MAX_CRASHES, MAX_STARTS, Downtime
from pgctl.ha.failover.last_primary import LastPrimary
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import own_data
from pgctl.ha.types.view import ReadView
from pgctl.model.event_history.events import LEADER_CHANGES, EventKind
from pgctl.model.failover import promotion_losses, sync_eligibility
from pgctl.model.members.member import BackendCrashes
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import membership
from pgctl.model.wal import replay
from pgctl.primitives.units import show_duration


def failover_is_better(view: ReadView) -> bool:
    """Returns whether a failover is quicker than the crash recovery here, and is known to do no harm."""
    cluster = view.cluster
    # The time is None if a failover never counts as quicker, and 0 once it does.
    if crash_recovery.time_until_failover_is_quicker(view) != 0:
        return False
    # A failover would abandon an open upgrade, or end the chance to roll one back to the member that keeps the old version.
    if cluster.upgrade.open or cluster.upgrade.keeper:
        return False
    if cluster.alarms:  # the DCS reports trouble, such as etcd's lack of space
        return False
    if not view.server.can_rewind:  # without pg_rewind, this member may have to be cloned again after the failover
        return False
    winner = _winner(view)
    # The subscriptions are None until this agent has queried its primary. Until then it cannot tell what would be lost.
    losses_are_known = view.recall(LastPrimary).report.async_subscriptions is not None
    if winner is None or not losses_are_known or _failover_does_harm(view):
        return False
    # A `hazard`, such as a missing library, would make the winner a bad primary.
    is_ready = not winner.hazard and crash_recovery.replays_sooner(view, winner)
    return is_ready and _former_primary_is_back(view) and not _crashes_on_several_members(view)


def is_recovery_overdue(view: ReadView) -> bool:
    """Returns whether the server should be up by now, even with the longer time that it has if a failover does harm."""
    down_for = view.since(view.recall(Downtime).since)
    return crash_recovery.is_start_overdue(view) and down_for >= _start_timeout_avoiding_harm(view)


def why_give_way(view: ReadView) -> str | None:
    """Returns why another member should take over if one can, or None while waiting for the server here is better."""
    retries = view.recall(Retries)
    downtime = view.recall(Downtime)
    crashes = downtime.crashes
    if retries.start_failures >= MAX_STARTS:
        return f"it failed to start {retries.start_failures} times: {retries.last_failure}"
    if len(crashes) >= MAX_CRASHES and not _should_stay_despite_crashes(view):
        return f"it crashed {len(crashes)} times within {show_duration(view.now - crashes[0])}"
    if is_recovery_overdue(view):
        return f"it is not up within {show_duration(_start_timeout_avoiding_harm(view))}"
    if failover_is_better(view):
        return "it crashed, and a failover is quicker than its recovery"
    if downtime.giving_way:  # an earlier cycle has stopped the server for that purpose
        return "it did not come up in time"
    if not own_data.peer_may_be_ahead(view):
        return None
    if own_data.has_lost_own_wal(view):
        return f"it {own_data.assessment(view).evidence}"
    return "it lacks WAL of the last primary"


def _start_timeout_avoiding_harm(view: ReadView) -> float:
    """Returns the seconds that the server has to come up. A crash recovery is not cut short for a harmful failover."""
    is_recovering = view.recall(Downtime).needs_recovery and view.server.phase is Phase.STARTING
    if is_recovering and _failover_does_harm(view):
        return view.settings.primary_start_timeout
    return crash_recovery.start_timeout(view)


def _winner(view: ReadView) -> PeerStatus | None:
    """Returns the member that would win the election if this one released the leader lock."""
    candidates = takeover.outcome(view).candidates  # best first
    return view.peer(candidates[0]) if candidates else None


def _failover_does_harm(view: ReadView) -> bool:
    """Returns whether a failover is known to lose what crash recovery keeps, or to leave commits waiting for a standby."""
    winner = _winner(view)
    if winner is None:
        return False
    primary_report = view.recall(LastPrimary).report
    losses = promotion_losses.of_failover(primary_report, winner, keeps_commits=takeover.outcome(view).lossless)
    return any(loss.survives_crash_recovery for loss in losses) or not _can_commit_without_this_member(view, winner)


def _can_commit_without_this_member(view: ReadView, winner: PeerStatus) -> bool:
    """Returns whether the winner could commit without this member, which first needs its crash recovery and a rewind."""

    def could_confirm(peer: PeerStatus) -> bool:
        streams_from_winner = not peer.tags.nostream and peer.tags.replicatefrom in (None, view.me, winner.name)
        is_close = peer.timeline == winner.timeline and not replay.backlog_steps(winner.lsn, peer.replayed or peer.lsn)
        return (
            peer.reachable
            and streams_from_winner
            and is_close
            and sync_eligibility.may_confirm(view.cluster, peer, winner.name)
        )

    others = (peer for peer in view.peers or () if peer.name not in (view.me, winner.name))
    # Only in strict mode does a primary without a synchronous standby refuse to commit.
    return not view.settings.synchronous_mode_strict or any(map(could_confirm, others))


def _former_primary_is_back(view: ReadView) -> bool:
    """Returns whether the cluster has recovered from its last failover, if the last promotion was one.

    It has once the primary that failed then has run as a standby of this one, or has left the cluster.
    """
    promotion_kinds = LEADER_CHANGES - {EventKind.LEAD}  # with LEAD a member takes the lock, and nothing is promoted
    newest_first = reversed(view.cluster.event_history.events)
    last_change = next((event for event in newest_first if event.what in promotion_kinds and not event.failed), None)
    if last_change is None or last_change.what != EventKind.FAILOVER:
        return True
    former_primary = last_change.source
    if former_primary in view.recall(LastPrimary).followers:
        return True
    return all(member.name != former_primary for member in membership.with_silent(view.cluster))


def _crashes_on_several_members(view: ReadView) -> bool:
    """Returns whether backends have lately crashed both here and on an earlier primary. A failover would not help."""
    other_crashed_members = view.cluster.backend_crash_counts(view.wall).keys() - {view.me}
    return bool(other_crashed_members) and view.recall(BackendCrashes).times > 0


def _should_stay_despite_crashes(view: ReadView) -> bool:
    """Returns whether the leader keeps the lock although its server crashes again and again.

    If backends crash, a query may be the cause, and would crash the next primary too. So the leader stays if that has
    happened on another member already, or if a failover would do harm. Harm counts only with synchronous replication,
    because without it the operator has accepted that any failover may lose commits.
    """
    is_harmful = view.settings.synchronous and view.recall(BackendCrashes).times > 0 and _failover_does_harm(view)
    return is_harmful or _crashes_on_several_members(view)
