"""This module decides whether a leader that has stopped for a switchover may release the leader lock. It does no I/O.

Invariant: a switchover loses nothing.

A clean stop does not prove that. PostgreSQL sends its last record only to connected standbys, and a standby may have lost
its connection a moment before. So the leader releases the lock only when an eligible member reports that it has all WAL:

1. If no member does so at once, the leader writes the end of its WAL into `/status`. Every member then probes its server.
2. If still none has all WAL after ANSWER_WITHIN, the primary starts again. That costs seconds of write downtime and no data.
   With a free lock, the other members would wait for a candidate that cannot take over.

A requested failover accepts losses, so it is carried out in either case, and also if the stop had to be forced.

Source: PostgreSQL's documentation, 27.2 (log-shipping standby servers: a clean shutdown and its walsenders).
"""

from pgctl.ha.failover import candidates, takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.types.effects import AskPeers
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover.election import Assume
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import replay

ANSWER_WITHIN = 2.0
"""Seconds that the other members have to report all WAL, from when `/status` says where it ends."""


def members_to_ask(view: ReadView) -> AskPeers:
    """Returns the question for the members' positions. If there is an intended candidate, only its answer is awaited.

    A leader that will name the candidate itself (`request_with_winner`) awaits all members that have answered before.
    """
    members = candidates.electorate(view)
    if unanswered := view.recall(Handover).unanswered:
        return AskPeers(members, optional=unanswered)
    target = view.recall(Handover).target
    others = {name for name, _ in members if name != target}
    return AskPeers(members, optional=frozenset(others) if target else frozenset())


def candidates_with_all_wal(view: ReadView) -> tuple[str, ...]:
    """Returns the members that may take over, and report all WAL of this stopped leader.

    In a point-in-time recovery the later WAL is given up, so it is enough that a member is at the recovery target.
    """
    request = view.cluster.failover_request
    control = view.server.control
    if control is None:
        return ()
    eligible_names = takeover.eligible_members(view, request, Assume.CATCHES_UP)
    eligible = [peer for peer in view.peers or () if peer.name in eligible_names]
    is_point_in_time_recovery = request is not None and bool(request.restored_to)
    with_all_wal = [peer for peer in eligible if is_point_in_time_recovery or peer.position >= control.checkpoint_lsn]
    intended = next((peer for peer in eligible if peer.name == view.recall(Handover).target), None)
    if intended is not None and intended not in with_all_wal and not is_wait_over(view):
        # Wait a moment for the intended candidate, rather than hand over to a member that has more to replay.
        with_all_wal = [peer for peer in with_all_wal if _replay_backlog(peer) <= _replay_backlog(intended)]
    return tuple(peer.name for peer in with_all_wal)


def request_with_winner(view: ReadView) -> FailoverRequest | None:
    """Returns the request with the election's winner as its candidate, if it names none and a member does not answer.

    Otherwise the standbys would wait for that member's rank, and it could even win meanwhile, although load balancers may
    not reach it either. It has no more WAL than the winner, which has all.
    """
    request = view.cluster.failover_request
    if request is None or request.candidate or not view.recall(Handover).unanswered:
        return None
    with_all_wal = candidates_with_all_wal(view)
    winner = next((name for name in takeover.outcome(view).candidates if name in with_all_wal), None)
    return None if winner is None else request._replace(candidate=winner)


def _replay_backlog(peer: PeerStatus) -> int:
    """Returns how much WAL the peer has left to replay, in coarse steps, so that small differences do not count."""
    return replay.backlog_steps(peer.lsn, peer.replayed)


def accepts_losses(view: ReadView) -> bool:
    """Returns whether the open request is for a failover, which is carried out even if the candidate lacks WAL."""
    request = view.cluster.failover_request
    return request is not None and not request.switchover


def is_wait_over(view: View) -> bool:
    """Returns whether the members have had their time to report that they have all WAL."""
    return view.since(view.recall(Handover).awaiting_wal_since) >= ANSWER_WITHIN


def is_candidate_expected(view: ReadView) -> bool:
    """Returns whether the leader lock can go to another member, or a member may still report all WAL in time."""
    return accepts_losses(view) or not is_wait_over(view) or bool(candidates_with_all_wal(view))


def why_failed(view: View) -> str:
    """Returns why the switchover has failed after this server was stopped for it."""
    control = view.server.control
    if control is None or not control.cleanly_stopped:
        return f"{view.me} did not stop cleanly in time"
    return f"{candidate_name(view)} did not get the last of the WAL from {view.me} in time"


def candidate_name(view: View) -> str:
    """Returns the name of the member that is to take over, for messages."""
    return view.recall(Handover).target or "the candidate"
