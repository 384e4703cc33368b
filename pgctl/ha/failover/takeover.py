"""This module says who could take over from this member, on a request or because its server fails. It does no I/O.

In synchronous mode only members that `/sync` names are eligible. In three cases this member lists others there, which
are called *substitutes*:

* Its promotion hangs. A leader that was not promoted yet has every acknowledged commit, and has acknowledged none itself. So
  a member with all of its WAL has every such commit too.
* Its data is stale, as after a snapshot of its host was restored. Commits that no other member has are lost already, so a
  member with more WAL than is left here has more of the acknowledged commits.
* A backup was restored here by hand, and the others that `/sync` names do not come up. A member that runs has newer data.

In the last two cases the members may differ in how many acknowledged commits they have. Any member in `/sync` may take over
at once, so only the most advanced are listed.

Invariant. A substitute is listed only while the server here is not a primary, and so acknowledges no commit.
"""

from collections.abc import Mapping

from pgctl.ha.failover import candidates, failover_requests
from pgctl.ha.failover.failover_requests import DueRequest
from pgctl.ha.failover.serving import Serving
from pgctl.ha.replication import divergence, own_data
from pgctl.ha.sync import evidence
from pgctl.ha.types.derived import derived
from pgctl.ha.types.jobs import StartPrimary, Stop
from pgctl.ha.types.view import ReadView, View
from pgctl.model.event_history.events import BY_AGENT_EXIT
from pgctl.model.failover import election, failover_outcome, hazards, sites, sync_candidate
from pgctl.model.failover.election import Assume, Election
from pgctl.model.failover.failover_outcome import Outcome
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase, WalEnd
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import show_duration

SYNCHRONOUS_WITHIN = 60.0
"""Seconds that a candidate which streams has to become synchronous. Clients write meanwhile, and load can make it slow."""


def eligible_members(
    view: ReadView, request: FailoverRequest | None = None, assume: Assume = Assume.NOTHING
) -> tuple[str, ...]:
    """Returns the members to which this leader could hand over now, best first."""
    return election.eligible(_election(view, request), view.peers or (), assume)


@derived
def outcome(view: ReadView) -> Outcome:
    """Returns what happens if this leader releases the leader lock."""
    return failover_outcome.outcome(_election(view), view.peers or ())


def explain_blockers(view: ReadView, request: FailoverRequest | None = None) -> str:
    """Returns why each member could not take over on that request, or in an automatic failover if there is none."""
    if request is None:
        reasons = tuple(f"{name} {blocker.text}" for name, blocker in outcome(view).blockers.items() if blocker)
    else:
        reasons = election.explain(_election(view, request), view.peers or ())
    return "; ".join(reasons) or "there is no other candidate"


def _election(view: ReadView, request: FailoverRequest | None = None) -> Election:
    """Returns the election as the leader sees it.

    A leader with stale data gives way even to a member that must first wait for its failsafe promise to end.
    """
    return candidates.election_for(view, request)._replace(promises_over=own_data.has_lost_own_wal(view))


# --- on a request -----------------------------------------------------------------------------------------------------


def chosen_candidate(view: ReadView) -> str:
    """Returns the member that the open request names, or else the best eligible one. It is empty if there is none."""
    request = view.cluster.failover_request
    if request and request.candidate:
        return request.candidate
    return next(iter(eligible_members(view, request)), "")


def request_with_candidate(view: ReadView) -> FailoverRequest | None:
    """Returns the due switchover to a site with the best standby there as its candidate, or None if there is none."""
    request = view.cluster.failover_request
    if request is None or request.site is None or request.leader != view.me or not failover_requests.is_due(view):
        return None
    statuses = {peer.name: peer for peer in view.peers or ()} | {view.me: own_data.status(view)}
    completed_request = sites.with_candidate(view.cluster, request, statuses)
    return completed_request if completed_request.candidate else None


def is_candidate_catching_up(view: ReadView, request: FailoverRequest) -> bool:
    """Returns whether no member is eligible yet, but the leader should wait for one that needs only a moment.

    A standby needs that moment to catch up after a restart or a failover, or to be made synchronous. A new request starts a
    cycle on every member, so the answers at the end of the wait are newer than the request. Only a running primary waits.
    The leader of a standby cluster does not, because there only the leader lock changes hands.
    """
    due_since = view.recall(DueRequest).since
    election_after_waiting = election.after_waiting(_election(view, request))
    if due_since is None or view.now - due_since > _catch_up_timeout(view, request, election_after_waiting):
        return False
    if view.server.phase is not Phase.PRIMARY or eligible_members(view, request):
        return False
    return bool(election.eligible(election_after_waiting, view.peers or (), Assume.CATCHES_UP))


def missing_standbys(view: ReadView) -> frozenset[str]:
    """Returns the unreachable synchronous standbys that the open request needs, as voters or as its only candidates."""
    request = view.cluster.failover_request or FailoverRequest()
    peers = view.peers or ()
    if request.candidate and election.quorum_blocker(_election(view, request), peers) is None:
        return frozenset()
    unreachable = (peer.name for peer in peers if not peer.reachable and peer.name != request.candidate)
    return frozenset(filter(view.cluster.sync.is_standby, unreachable))


def catch_up_left(view: ReadView) -> float:
    """Returns the seconds for which the leader still waits for the candidate of the open request."""
    request = view.cluster.failover_request or FailoverRequest()
    timeout = _catch_up_timeout(view, request, election.after_waiting(_election(view, request)))
    return timeout - view.since(view.recall(DueRequest).since)


def _catch_up_timeout(view: ReadView, request: FailoverRequest, election_after_waiting: Election) -> float:
    """Returns the seconds for which the leader waits for a candidate.

    An agent that hands over because it is exiting waits up to a TTL longer, if waiting alone makes a member eligible. A
    failsafe promise ends within that time.
    """
    if _is_being_made_synchronous(view, request):
        return SYNCHRONOUS_WITHIN
    if request.by == BY_AGENT_EXIT and election.eligible(election_after_waiting, view.peers or ()):
        return min(view.settings.ttl + election.CATCH_UP_WITHIN, SYNCHRONOUS_WITHIN)
    return election.CATCH_UP_WITHIN


def _is_being_made_synchronous(view: ReadView, request: FailoverRequest) -> bool:
    """Returns whether the candidate streams from this primary, and only its entry in `/sync` is missing."""
    return sync_candidate.is_pending(view.cluster, request) and request.candidate in evidence.streaming(view)


def is_too_late(view: View, request: FailoverRequest) -> bool:
    """Returns whether this agent first saw a scheduled request long after its time."""
    first_seen = view.wall - view.since(view.recall(DueRequest).since)
    # A working agent sees a request within one `loop_wait`. Half as much again allows for a slow cycle.
    tolerated_delay = 1.5 * view.settings.loop_wait
    return request.scheduled_at is not None and first_seen - request.scheduled_at.timestamp() > tolerated_delay


def refusal(view: ReadView) -> str | None:
    """Returns why this leader cannot fulfil the open request. Returns None if it can, or nothing speaks against it yet."""
    request = view.cluster.failover_request
    if request is None:
        return None
    if request.schedule_error:
        return f"its time cannot be read: {request.schedule_error}"
    if failover_requests.seconds_until_due(view) > 0:  # it is judged only when due, because members may change until then
        return None
    if (reason := _why_request_is_invalid(view, request)) is not None:
        return reason
    # The agent that accepts an immediate switchover has checked this already.
    if request.scheduled_at is not None and (reason := hazards.why_not_judged(request, view.peers or ())) is not None:
        return reason
    return _why_no_candidate(view, request)


def _why_request_is_invalid(view: ReadView, request: FailoverRequest) -> str | None:
    """Returns why the due request must be refused whatever the members' status is, or None."""
    if request.leader and request.leader != view.me:
        return f"it names {request.leader} as leader, and the leader is {view.me}"
    if request.candidate == view.me:
        return f"{view.me} is the leader already"
    if request.expected_leader not in (None, view.me):
        expected = f"{request.expected_leader} was the leader" if request.expected_leader else "there was no leader"
        return f"it was requested while {expected}, and {view.me} has become the leader since"
    if (reason := _why_stop_was_refused(view, request)) is not None:
        return reason
    if is_too_late(view, request):
        return "its time has passed"
    if request.candidate and view.cluster.member(request.candidate) is None:
        return f"the candidate {request.candidate} is not a member, or does not report"
    if view.settings.pause and not request.candidate:
        return "in pause it must name a candidate"
    # If the site had a standby, an earlier rule would have replaced the site by it (`request_with_candidate`).
    if request.site is not None:
        return f"the site {request.site} has no standby"
    return None


def _why_no_candidate(view: ReadView, request: FailoverRequest) -> str | None:
    """Returns why no member can take over on the request. Returns None if one can, may soon, or none was asked yet."""
    if view.peers is None or eligible_members(view, request) or is_candidate_catching_up(view, request):
        return None
    if is_failover_by_key(view, request):
        return None
    if _is_being_made_synchronous(view, request):
        waited = view.since(view.recall(DueRequest).since)
        return f"{request.candidate} has not caught up with the primary's WAL within {show_duration(waited)}"
    return f"no candidate is eligible: {explain_blockers(view, request)}"


def is_failover_by_key(view: ReadView, request: FailoverRequest) -> bool:
    """Returns whether this leader reaches no member, and the candidate of a manual failover is eligible by its key.

    Clients may not reach such a leader either, and only it can release the lock. The candidate gets no more WAL from it.
    """
    key = view.cluster.member(request.candidate or "")
    if key is None or request.switchover or request.restored_to or not view.peers or any(peer.state for peer in view.peers):
        return False
    return election.blocker(_election(view, request), election.stored_status(key), Assume.ENOUGH_WAL) is None


def is_failover_held_up_by_server(view: ReadView) -> bool:
    """Returns whether a manual failover waits for this leader's server, which is not up and so cannot be stopped cleanly.

    The server gets a moment to come up, because a clean stop would give the candidate all WAL. A point-in-time recovery
    waits longer, because only this server can archive the WAL that the recovery gives up.
    """
    request = view.cluster.failover_request
    if request is None or request.switchover or request.restored_to or not failover_requests.is_due(view) or not view.leads:
        return False
    another_job_runs = view.running is not None and not isinstance(view.running.job, StartPrimary)
    if another_job_runs or view.server.phase not in (Phase.DOWN, Phase.STARTING, Phase.HUNG):
        return False
    waited = view.since(view.recall(DueRequest).since)
    if view.server.phase is Phase.HUNG:  # one unanswered query says little
        waited = min(waited, view.since(view.recall(Serving).silent_since))
    return failover_requests.is_handing_over(view) or waited >= election.CATCH_UP_WITHIN


def _why_stop_was_refused(view: View, request: FailoverRequest) -> str | None:
    """Returns why the job that was to stop the server for this request has just given up and left it running, or None."""
    ended = view.ended
    if ended is None or not isinstance(ended.job, Stop):
        return None
    preparation_failed = ended.not_begun and not ended.withdrawn  # `withdrawn`: an operator has cancelled the request
    # Only the stop for a switchover is `optional`. If a failover has replaced that request, the failure is not its own.
    was_for_replaced_switchover = ended.job.optional and not request.switchover
    return ended.message if preparation_failed and not was_for_replaced_switchover else None


# --- members that `/sync` leaves out ------------------------------------------------------------------------------------


def substitutes(view: ReadView) -> tuple[str, ...]:
    """Returns the members that this one would name in `/sync`, because its data is stale or its promotion hangs."""
    local_end = own_data.wal_end(view)
    if local_end is None or not view.settings.synchronous or not view.cluster.sync.leads(view.me):
        return ()
    wal_ends = _wal_ends_of_possible_substitutes(view)
    if own_data.has_lost_own_wal(view):
        return _most_advanced({name: end for name, end in wal_ends.items() if end > local_end})
    if view.leads and _is_not_promoted_yet(view):
        return tuple(
            name for name, end in wal_ends.items() if end.timeline == local_end.timeline and end.lsn >= local_end.lsn
        )
    return ()


def substitute_has_wal_of(view: ReadView, member: PeerStatus) -> bool:
    """Returns whether a substitute lacks no WAL of that member, so that this one need not fetch it."""
    ends = _wal_ends_of_possible_substitutes(view)
    return any(ends[name] >= WalEnd(member.timeline or 0, member.position) for name in substitutes(view))


def substitutes_for_backup(view: ReadView) -> tuple[str, ...]:
    """Returns the members that this one would name in `/sync`, because its own data is a restored backup."""
    return _most_advanced(_wal_ends_of_possible_substitutes(view))


def _wal_ends_of_possible_substitutes(view: ReadView) -> dict[str, WalEnd]:
    """Returns the members that would be eligible if `/sync` named them, each with the end of its WAL.

    A member's lag behind the last leader is no obstacle here, because the callers compare the ends of WAL themselves.
    """
    ends = {peer.name: WalEnd(peer.timeline or 0, peer.position) for peer in view.peers or ()}
    return {name: ends[name] for name in eligible_members(view, assume=Assume.ENOUGH_WAL)}


def _most_advanced(ends: Mapping[str, WalEnd]) -> tuple[str, ...]:
    return tuple(name for name, end in ends.items() if end == max(ends.values()))


def _is_not_promoted_yet(view: View) -> bool:
    """Returns whether the server runs as a standby, or pg_control says that it last ran as one."""
    control = view.server.control
    return view.server.phase is Phase.STANDBY or (control is not None and not divergence.was_primary(control))
