"""A request for a switchover or failover in this view: its candidate, whether it is due, and why it is impossible. Pure."""

from pgctl.ha.failover import crash_recovery
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.effects import CloseFailoverRequest
from pgctl.ha.types.view import View
from pgctl.model import sync
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.lsn import Lsn, lag
from pgctl.model.member import State
from pgctl.model.orders import replay
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import UNANSWERED, Phase

UNCONNECTED = "does not stream from the leader"
LEAVING = frozenset({State.STOPPING, State.RESTARTING})
CATCH_UP_WITHIN = 8.0
"""Seconds that standbys have to connect and catch up before a request without a successor is closed. Clients wait longer."""
GRACE = 10.0
"""Seconds that the requested member has to take the lead, once there is no leader, before others may."""


def close(view: View, reason: str = "") -> tuple[CloseFailoverRequest, ...]:
    """Closes the open request, if there is one, as fulfilled or for this reason."""
    request = view.stored.failover_request
    return () if request is None else (CloseFailoverRequest(request, view.stored.revision("failover"), reason),)


def wait_for(view: View) -> float:
    """Seconds until the open request is due; 0 when it is due or carries no time."""
    request = view.stored.failover_request
    at = request.scheduled_at if request is not None else None
    return 0.0 if at is None else max(0.0, at.timestamp() - view.wall)


def due(view: View) -> bool:
    request = view.stored.failover_request
    return request is not None and not request.schedule_fault and wait_for(view) == 0


def handover_near(view: View) -> bool:
    """Whether another leader is to hand over within a loop: it will ask for this server's position."""
    asked = view.stored.failover_request is not None and view.stored.leader_name not in (None, view.me)
    return asked and wait_for(view) <= view.settings.loop_wait


def fulfilled(view: View) -> bool:
    """Whether a due request is fulfilled: the leader that it names no longer leads, or its candidate does."""
    request = view.stored.failover_request
    if request is None or not due(view):
        return False
    return request.leader != view.me if request.leader else request.candidate == view.me


def objection(view: View) -> str:
    """Why this leader cannot do what is requested; empty if it can, or if nothing is known against it yet."""
    request = view.stored.failover_request
    if request is None:
        return ""
    if request.schedule_fault:
        return f"its time cannot be read: {request.schedule_fault}"
    if request.leader and request.leader != view.me:
        return f"it names {request.leader} as leader, and {view.me} leads"
    if request.candidate == view.me:
        return f"{view.me} leads already"
    at = request.scheduled_at
    if at is not None and view.wall - at.timestamp() > 1.5 * view.settings.loop_wait:
        return "its time has passed"
    if request.candidate and view.stored.member(request.candidate) is None:
        return f"the candidate {request.candidate} is not a member, or does not report"
    if view.settings.pause and not request.candidate:
        return "in pause it must name a candidate"
    if (
        view.peers is not None
        and wait_for(view) == 0
        and not successors(view, request)
        and not successor_coming(view, request)
    ):
        return f"no candidate is fit: {unfitness(view, request) or 'no other member may lead'}"
    return ""


def successors(view: View, request: FailoverRequest | None = None) -> tuple[str, ...]:
    """Names of the members that answer and could take over now. First those that can take writes soonest, then the most
    advanced, as the successor in a switchover gets all of the WAL.
    """
    named = request.candidate if request else None
    if too_few_voters(view, request):
        return ()
    fit = [peer for peer in view.peers or () if (not named or peer.name == named) and not why_unfit(view, peer, request)]
    fit.sort(
        key=lambda peer: (
            replay.steps(peer.lsn, peer.replayed),
            -_reached(view, peer),
            -peer.tags.failover_priority,
            peer.name,
        )
    )
    return tuple(peer.name for peer in fit)


def successor(view: View) -> str:
    """The member to which the open request moves the lead: the one that it names, else the first of those that could."""
    request = view.stored.failover_request
    return (request.candidate if request else None) or next(iter(successors(view, request)), "")


def successor_coming(view: View, request: FailoverRequest) -> bool:
    """Whether no member is fit yet, but one only needs a moment, as standbys do after a restart or a failover.

    A request wakes them all, so their answers at the end of that moment are newer than the request. In a standby cluster
    only the key changes hands, and there is no wait.
    """
    seen = view.memory.request_seen
    if seen is None or view.now - seen[1] > CATCH_UP_WITHIN or view.peers is None or view.server.phase is not Phase.PRIMARY:
        return False
    if successors(view, request):
        return False
    named = [peer for peer in view.peers if not request.candidate or peer.name == request.candidate]
    return any(not barred(view, peer, request) and _behind(view, peer, request) for peer in named)


def unfitness(view: View, request: FailoverRequest | None) -> str:
    """Why no member could take over now, or not the requested one: each with its reason."""
    named = request.candidate if request is not None else None
    asked = [peer for peer in view.peers or () if not named or peer.name == named]
    reasons = (f"{peer.name} {why}" for peer in asked if (why := why_unfit(view, peer, request)))
    return too_few_voters(view, request) or "; ".join(reasons)


def too_few_voters(view: View, request: FailoverRequest | None) -> str:
    """Why no other member could win a race if this leader stepped down; empty when one could."""
    sync_state = view.stored.sync
    if not view.settings.synchronous or not sync_state.quorum:
        return ""
    if request is not None and not request.switchover:
        return ""
    standbys = [peer for peer in view.peers or () if peer.reachable and not peer.primary]
    answer = [peer for peer in standbys if sync_state.is_standby(peer.name)]
    needed = sync_state.quorum + 1
    return "" if len(answer) >= needed else f"{len(answer)} of the {needed} quorum members needed answer"


def why_unfit(view: View, peer: PeerStatus, request: FailoverRequest | None = None) -> str:
    """Why `peer` could not take over from this leader; empty when it could."""
    return barred(view, peer, request) or _behind(view, peer, request)


def barred(view: View, peer: PeerStatus, request: FailoverRequest | None) -> str:
    """Why `peer` cannot take over, however long this leader waits."""
    if not peer.reachable:
        return f"does not answer ({peer.problem})" if peer.problem else "does not answer"
    if request is not None and request.restored_to:
        return "" if peer.restored_to == request.restored_to else f"does not have the data of {request.restored_to}"
    if has_other_data(view, peer):
        return "has data of another cluster, or of another major version"
    if peer.tags.nofailover:
        return "is tagged nofailover"
    if peer.watchdog_failed:
        return "has no working watchdog"
    if peer.failsafe and not crash_recovery.older_copy(view):  # else the peer leads once its promise to this member ends
        return "has promised a leader without the store not to lead for a while"
    planned = request is None or request.switchover
    listed = not view.stored.sync.active or view.stored.sync.lists(peer.name)
    if planned and view.settings.synchronous and not listed:
        return "is not synchronous"
    if planned and view.settings.synchronous and view.settings.synchronous_mode_strict and _unanswered(view, peer.name):
        return "cannot be promoted with synchronous_mode_strict while its agent cannot log in"
    return "is not a standby" if peer.primary else ""


def _unanswered(view: View, name: str) -> bool:
    member = view.stored.member(name)
    return member is not None and any(problem.startswith(UNANSWERED) for problem in member.problems)


def has_other_data(view: View, peer: PeerStatus) -> bool:
    """Whether the peer's data cannot be the cluster's, such as data of the former version after an upgrade."""
    known = view.stored.known_identifier
    return bool(known and peer.identifier) and known != peer.identifier


def _behind(view: View, peer: PeerStatus, request: FailoverRequest | None) -> str:
    """Why `peer` cannot take over yet: it has to connect or catch up. Not if the cluster goes back to its data."""
    if request is not None and request.restored_to:
        return ""
    # The server's own position, fresher than /status; unknown while it is down.
    mine = view.server.lsn or view.stored.status.optime
    behind = lag(mine, _reached(view, peer))
    if behind > view.settings.maximum_lag_on_failover:
        return f"lags {behind} bytes, more than maximum_lag_on_failover"
    known = max(view.server.timeline or 0, view.stored.history.timeline)
    if peer.timeline is not None and peer.timeline < known and remote_primary.section(view) is None:
        return f"is on timeline {peer.timeline}, and the cluster is on {known}"
    if request is None or not request.switchover or view.server.phase is not Phase.PRIMARY:
        return ""
    if peer.state in LEAVING:  # its receiver may be there for a moment still, and will not be for the last of the WAL
        return f"is {peer.state}"
    return "" if _streams(view, peer.name) else UNCONNECTED


def _reached(view: View, peer: PeerStatus) -> Lsn:
    """How far the peer's WAL goes on disk.

    Its answer is up to a loop_wait old, and a busy primary has written more since. So what this server knows of it counts,
    if that is newer.
    """
    sent = [each.flush_lsn or Lsn(0) for each in view.server.senders if sync.is_shown_as(peer.name, each.application_name)]
    return max([peer.lsn, *sent])


def _streams(view: View, name: str) -> bool:
    """Whether `name` will get the last of the WAL while this server stops: it streams from here, or as configured from
    another standby.
    """
    member = view.stored.member(name)
    if member is not None and member.tags.replicatefrom not in (None, view.me):
        return True
    if view.server.problem and member is not None and member.replication_state == "streaming":
        return True  # the server here cannot be asked; the standby's own word does until the final position is compared
    streaming = (sender.application_name for sender in view.server.senders if sender.state == "streaming")
    return any(sync.is_shown_as(name, shown) for shown in streaming)
