"""Whether a switchover can be completed: who may take over, and has all of the WAL of the leader that stopped for it. Pure.

Invariant: a switchover loses nothing. A clean stop is not yet proof, for PostgreSQL sends its last record to the standbys
that are connected, and one whose receiver broke a moment before is not. So the leader lock is released when a member that
may take over says that it has all of the WAL. Where none does at once, `/status` says where that ends, which makes every
member probe its server and answer again. When still none does, the primary starts again: nothing is lost, and there were
seconds of write downtime, where the other members would wait for a candidate that cannot come. A failover accepts losses,
and is carried out all the same.
Source: PostgreSQL's documentation, 27.2 (log-shipping standby servers: a clean shutdown and its walsenders).
"""

from pgctl.ha.failover import candidates, takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.types.effects import AskPeers
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover.election import Assume
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.wal import replay

ANSWER_WITHIN = 2.0
"""Seconds that the other members have to report all WAL, from when `/status` says where it ends."""


def members_to_ask(view: ReadView) -> AskPeers:
    """All other members, or only the intended candidate if there is one."""
    members, target = candidates.electorate(view), view.recall(Handover).target
    others = {name for name, _ in members if name != target}
    return AskPeers(members, frozenset(others) if target else frozenset())


def candidates_with_all_wal(view: ReadView) -> tuple[str, ...]:
    """Members that may take over and report all WAL of this stopped leader, or that are at the recovery target of a
    point-in-time recovery.
    """
    request, control = view.cluster.failover_request, view.server.control
    if control is None:
        return ()
    names = takeover.eligible(view, request, Assume.CATCHES_UP)
    able = [peer for peer in view.peers or () if peer.name in names]
    back = request is not None and bool(request.restored_to)
    complete = [peer for peer in able if back or peer.position >= control.checkpoint_lsn]
    chosen = next((peer for peer in able if peer.name == view.recall(Handover).target), None)
    if chosen is not None and chosen not in complete and not time_over(view):
        # Wait a moment for the chosen member, if the others have more to replay.
        complete = [peer for peer in complete if _replay_backlog(peer) <= _replay_backlog(chosen)]
    return tuple(peer.name for peer in complete)


def _replay_backlog(peer: PeerStatus) -> int:
    return replay.steps(peer.lsn, peer.replayed)


def accepts_losses(view: ReadView) -> bool:
    request = view.cluster.failover_request
    return request is not None and not request.switchover


def time_over(view: View) -> bool:
    return view.since(view.recall(Handover).offered) >= ANSWER_WITHIN


def candidate_expected(view: ReadView) -> bool:
    """Whether the leader key can go to another member, now or in a moment."""
    return accepts_losses(view) or not time_over(view) or bool(candidates_with_all_wal(view))


def why_failed(view: View) -> str:
    """Why a switchover is cancelled while this server is stopped for it."""
    control = view.server.control
    if control is None or not control.cleanly_stopped:
        return f"{view.me} did not stop cleanly in time"
    return f"{target(view)} did not get the last of the WAL from {view.me} in time"


def target(view: View) -> str:
    return view.recall(Handover).target or "the candidate"
