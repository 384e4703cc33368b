"""This module decides on a switchover or failover from a leader that continues in failsafe mode. It does no I/O.

Such a leader cannot read `/failover`. So once its leader lock has expired, the standbys that reach the DCS act for it:

1. They name the candidate if the request has none, and close a request that is not possible.
2. The candidate adds an `Offer` to each promise that it makes.
3. The leader shuts its server down, and goes on asking for promises. Each comes with the standby's WAL position.
4. Once the candidate has all WAL, the leader resigns: it gives up its lease, and says so in its status. If the candidate
   lacks WAL or makes no more offers, the leader starts its server again, and reports that failure instead.
5. The candidate reads that status, ends its promise (`failsafe` proves that it may), and acquires the leader lock.

Invariant: such a switchover loses nothing. The leader resigns for one revision of `/failover`, after it has seen that the
candidate has all of its WAL. So the candidate has every commit, and may add itself to `/sync`, as the leader would have
done. That write is conditional, and no server commits again before its member has written `/sync` for a promotion.
The premises are those of `failsafe`, and that the server has shut down cleanly, which `may_resign` checks.

A *promise* is a member's answer to that leader that it will not take over for a TTL. The leader asks all members for one in
each *round*. Its *report* is the part of its status that says how far its handover is. The leader does not see the request
itself, so offers and reports identify it by the revision of `/failover`, in their field `request`.
"""

from pgctl.ha.failover import candidates, failover_requests, switchover, takeover
from pgctl.ha.failover.failover_requests import DueRequest
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered import vacancy
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import election, sites
from pgctl.model.failover.election import Assume
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import HandoverReport, Offer
from pgctl.model.stored.sync import SyncState

REQUESTED_BY = "the setting register_service"
"""A switchover that the standbys request for the sake of Consul's catalog names this as its author."""
FOR_WAITING_COMMITS = "the setting failsafe_mode"
"""So does one that the leader has asked for, because its commits wait (`failsafe_service`)."""


# --- the leader -------------------------------------------------------------------------------------------------------


def observe(view: View) -> HandoverReport:
    """Returns the leader's report for this cycle. It is forgotten once any member holds the leader lock."""
    report = view.recall(HandoverReport)
    # The handover is over once this member has a lease in the DCS again, or any lease after it has resigned.
    leads_again = view.lease.held and (report.resigned or not view.lease.failsafe)
    if leads_again or view.another_leads:
        return HandoverReport()
    if not report.is_under_way:
        return report
    if view.ended is not None and isinstance(view.ended.job, Stop) and not view.ended.ok:
        return report._replace(failure=view.ended.message or f"{view.me} could not stop its server")
    if not failover_requests.is_handing_over(view):
        return report._replace(failure=f"the candidate did not confirm that it has all WAL, so {view.me} stays the primary")
    return report


def new_offer(view: View) -> Offer | None:
    """Returns an offer of this round that the leader has not acted on before."""
    report = view.recall(HandoverReport)
    if report.is_under_way or not view.lease.failsafe:
        return None
    return next((offer for offer in _offers_of_this_round(view) if offer.request != report.request), None)


def accepted_offer(view: View) -> Offer | None:
    """Returns the offer for which the leader stops, if the candidate has repeated it in this round."""
    report = view.recall(HandoverReport)
    return next(
        (offer for offer in _offers_of_this_round(view) if report.is_under_way and offer.request == report.request), None
    )


def _offers_of_this_round(view: View) -> tuple[Offer, ...]:
    return view.failsafe_answers.offers if view.failsafe_answers is not None else ()


def may_resign(view: View) -> bool:
    """Returns whether the server is stopped and the candidate has all of its WAL.

    A requested failover accepts losses, so it waits only `switchover.ANSWER_WITHIN` seconds for that WAL to arrive.
    """
    offer = accepted_offer(view)
    control = view.server.control
    if offer is None or view.failsafe_answers is None or view.server.phase is not Phase.DOWN or control is None:
        return False
    positions_by_member = dict(view.failsafe_answers.accepted)
    candidate_position = positions_by_member.get(offer.candidate) or 0
    has_all_wal = control.cleanly_stopped and candidate_position >= control.checkpoint_lsn
    return has_all_wal or (offer.accepts_losses and switchover.is_wait_over(view))


# --- the standbys -----------------------------------------------------------------------------------------------------


def own_offer(view: View) -> Offer | None:
    """Returns what this member adds to its next promise: an offer, if it is the candidate of a possible request."""
    if not was_read(view) or (request := _due_request(view)) is None or request.candidate != view.me:
        return None
    # A resignation would not free a member that is still bound by a promise to another leader.
    is_freed_by_resignation = view.promise is not None and view.promise.to_others_until <= view.now
    if not is_freed_by_resignation or takeover.is_too_late(view, request):
        return None
    # Once the leader is stopping, the offer stands even while this member has yet to get the last WAL.
    assume = Assume.CATCHES_UP if _report_on_open_request(view).is_under_way else Assume.NOTHING
    if not _eligible_members(view, request, assume):
        return None
    return Offer(view.me, view.cluster.revision("failover"), accepts_losses=not request.switchover)


def request_to_write(view: ReadView) -> FailoverRequest | None:
    """Returns the request that a standby should write for the leader, with a candidate filled in, or None.

    It is the due request if that names no candidate, or else the switchover that the leader or Consul's clients need.
    """
    if (request := _switchover_to_successor(view)) is not None:
        return request
    request = _due_request(view) or _switchover_for_catalog(view)
    if request is None or request.candidate:
        return None
    if request.site is not None:
        completed_request = sites.with_candidate(_cluster_with_failsafe_leader(view), request, _statuses(view))
        return completed_request if completed_request.candidate else None
    eligible = _eligible_members(view, request)
    synchronous_names = [name for name in eligible if view.cluster.sync.lists(name)]
    best = next(iter(synchronous_names or eligible), None)
    return request._replace(candidate=best) if best else None


def refusal(view: ReadView) -> str | None:
    """Returns why the due request cannot be carried out, or None if it can, or may in a moment."""
    request = _due_request(view)
    report = _report_on_open_request(view)
    leader = failsafe.promised_leader_status(view)
    if request is None or leader is None or report.is_under_way:
        return None
    if report.failure:
        return report.failure
    if takeover.is_too_late(view, request):
        return "its time has passed"
    # A request is refused only while the primary runs, and after the candidates have had a moment to catch up. That moment
    # begins when the request is due and the leader lock has expired, whichever is later.
    waited = min(view.since(view.recall(DueRequest).since), vacancy.duration(view))
    if not leader.primary or waited <= election.CATCH_UP_WITHIN or _eligible_members(view, request):
        return None
    statuses = _statuses(view)
    reasons = election.explain(_election(view, statuses, request), statuses.values())
    return f"no candidate is eligible: {'; '.join(reasons) or 'none answers'}"


def promise_is_void(view: ReadView) -> bool:
    """Returns whether this member may end its promise, because the leader has resigned.

    While the request is open, only its candidate may. The other members stay bound, so that the candidate wins.
    """
    leader = failsafe.promised_leader_status(view)
    report = leader.report.failsafe_handover if leader is not None else None
    if report is None or not report.resigned or view.promise is None or view.promise.released:
        return False
    request = view.cluster.failover_request
    another_goes_first = request is not None and request.candidate != view.me and _report_on_open_request(view).resigned
    return view.cluster.leader is None and view.now < view.promise.until and not another_goes_first


def sync_with_candidate(view: ReadView) -> SyncState | None:
    """Returns `/sync` with this member, if the leader has resigned for a switchover to it and it is not listed yet."""
    request = view.cluster.failover_request
    sync = view.cluster.sync
    if request is None or request.candidate != view.me or not request.leader or not _report_on_open_request(view).resigned:
        return None
    if not view.cluster.synchronous or not sync.leads(request.leader) or sync.lists(view.me):
        return None
    # With quorum commit, `/sync` promises that any `quorum` + 1 listed members include one with every commit. If the list
    # grew and `quorum` did not, the next primary could keep that promise only by making commits wait for one more standby.
    adds_vote = view.settings.synchronous_mode is SyncMode.QUORUM and bool(sync.standbys)
    quorum = sync.quorum + 1 if adds_vote else sync.quorum
    standbys = tuple(sorted((*sync.standbys, view.me)))
    return SyncState(sync.leader, standbys, quorum)


def _switchover_to_successor(view: ReadView) -> FailoverRequest | None:
    """Returns a request for a switchover to this member, if the leader has named it. One that has failed is not repeated."""
    leader = _failsafe_leader(view)
    is_named = view.promise is not None and view.promise.ping is not None and view.promise.ping.successor == view.me
    if leader is None or not is_named or view.cluster.failover_request is not None:
        return None
    # As in a failover, writes count for more than a logical slot or a hazard.
    request = FailoverRequest(leader.name, view.me, by=FOR_WAITING_COMMITS, allow_slot_loss=True, allow_hazard=True)
    return request if leader.report.failsafe_handover == HandoverReport() and _eligible_members(view, request) else None


def _switchover_for_catalog(view: ReadView) -> FailoverRequest | None:
    """Returns a request for a switchover if clients find the primary through Consul's catalog, and it is missing there.

    The catalog cannot name a primary that does not reach Consul. The leader gets half a TTL to return, as after an outage of
    all of Consul. An attempt that has failed is not repeated.
    """
    leader = _failsafe_leader(view)
    if leader is None or not leader.primary or not view.host.registers_service or view.cluster.failover_request is not None:
        return None
    is_first_attempt = leader.report.failsafe_handover == HandoverReport()
    missing_from_catalog_for = min(vacancy.duration(view), leader.dcs_unseen_for)
    is_due = missing_from_catalog_for > view.settings.ttl / 2
    return FailoverRequest(leader.name, by=REQUESTED_BY) if is_first_attempt and is_due else None


def _failsafe_leader(view: ReadView) -> PeerStatus | None:
    """Returns the status of the leader in failsafe mode, if its lock has expired and this member's promise to it lasts."""
    leader = failsafe.promised_leader_status(view)
    is_bound = view.cluster.leader is None and failsafe.promise_left(view) > 0 and not view.settings.pause
    return leader if is_bound and leader is not None and leader.failsafe is True else None


def _due_request(view: ReadView) -> FailoverRequest | None:
    """Returns the request that the leader in failsafe mode would act on if it could read the DCS.

    A request to promote the result of a point-in-time recovery (`restored_to`) is not carried out in failsafe mode.
    """
    leader = _failsafe_leader(view)
    request = view.cluster.failover_request
    if leader is None or request is None or request.restored_to or not failover_requests.is_due(view):
        return None
    return request if request.leader in (None, "", leader.name) else None


def _report_on_open_request(view: ReadView) -> HandoverReport:
    """Returns the leader's report on its handover for the open request. It is empty if the leader has none for it."""
    leader = failsafe.promised_leader_status(view)
    report = leader.report.failsafe_handover if leader is not None else None
    return report if report is not None and report.request == view.cluster.revision("failover") else HandoverReport()


def _eligible_members(view: ReadView, request: FailoverRequest, assume: Assume = Assume.NOTHING) -> tuple[str, ...]:
    """Returns the members that could take over from the leader in failsafe mode on that request, best first."""
    statuses = _statuses(view)
    return election.eligible(_election(view, statuses, request), statuses.values(), assume)


def _election(view: ReadView, statuses: dict[str, PeerStatus], request: FailoverRequest) -> election.Election:
    """Returns the election that the leader in failsafe mode would hold on that request."""
    return election.from_answers(_cluster_with_failsafe_leader(view), statuses, request)


def _cluster_with_failsafe_leader(view: ReadView) -> Cluster:
    """Returns the cluster as it would be if the leader in failsafe mode still held the leader lock."""
    leader = failsafe.promised_leader_status(view)
    assert leader is not None
    return election.with_leader(view.cluster, leader.name)


def _statuses(view: ReadView) -> dict[str, PeerStatus]:
    return {peer.name: peer for peer in view.peers or ()} | {view.me: candidates.own_status(view)}
