"""Decides which of two overlapping requests is refused. The open request is the one in the DCS key `failover`. Pure.

    open request               new switchover   new failover   new restart or reinitialization
    switchover, scheduled      replaces it      replaces it    accepted
    switchover, under way      refused (1)      replaces it    refused on a member that may be its candidate
    failover, under way        refused          replaces it    refused on its candidate
    restart, reinitialization  waits (2)        waits (2)      refused on the same member (3)

(1) Unless it asks for the same, or names no candidate or site. Then its client gets the result of the open request.
(2) The leader carries it out after its own restart. A candidate that restarts is not eligible, or only afterwards.
(3) By the member itself, which alone knows its job. `reinit --force` interrupts the job.

A failover is how an operator ends an outage, so no earlier request may stand in its way.
"""

from datetime import datetime

from pgctl.model.members.member import State
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest

UNCONFIRMED = "the request is deleted, but no leader has confirmed that this was in time"
"""The result of cancelling a request, if the leader may have begun to carry it out."""


def under_way(cluster: Cluster, now: datetime) -> FailoverRequest | None:
    """Returns the open request if it is due, and its change of leader has not happened yet."""
    request = cluster.failover_request
    if request is None or _is_scheduled_for_later(request, now):
        return None
    leader = cluster.leader_name
    leader_has_changed = request.leader not in (None, leader)
    is_fulfilled = leader is not None and (request.candidate == leader or leader_has_changed)
    return None if is_fulfilled else request


def outstanding(cluster: Cluster, now: datetime) -> FailoverRequest | None:
    """Returns the open request if it is scheduled or under way. One that is fulfilled only waits to be removed."""
    request = cluster.failover_request
    return request if request is not None and _is_scheduled_for_later(request, now) else under_way(cluster, now)


def _is_scheduled_for_later(request: FailoverRequest, now: datetime) -> bool:
    """Returns whether the request is scheduled and not due. One whose time cannot be read is never due."""
    return bool(request.schedule_error) or (request.scheduled_at is not None and request.scheduled_at > now)


def is_already_under_way(cluster: Cluster, request: FailoverRequest, now: datetime) -> bool:
    """Returns whether a switchover is under way that does all that this request asks for."""
    open_request = under_way(cluster, now)
    if open_request is None or not request.switchover or request.scheduled_at is not None:
        return False
    # `restored_to` is the recovery target, if the request completes a point-in-time recovery.
    is_same_operation = (open_request.leader, open_request.restored_to) == (request.leader, request.restored_to)
    if request.site is not None:
        candidate = cluster.member(open_request.candidate or "")
        destination_site = candidate.site if candidate else open_request.site
        return is_same_operation and request.site == destination_site
    return is_same_operation and request.candidate in (None, open_request.candidate)


def against_change_of_leader(cluster: Cluster, request: FailoverRequest, now: datetime) -> str | None:
    """Returns why a new switchover or failover is refused because of the open request, or None."""
    open_request = under_way(cluster, now)
    if open_request is None or not request.switchover or is_already_under_way(cluster, request, now):
        return None
    return _describe(open_request)


def against_stop_of(cluster: Cluster, name: str, now: datetime) -> str | None:
    """Returns why that member may not be restarted or reinitialized because of the open request, or None.

    A possible candidate is refused, because the leader would otherwise stop its primary for a member that is about to stop
    too. Nothing is refused while there is no leader, because the candidate may need a restart before it can take over.
    """
    open_request = under_way(cluster, now)
    if open_request is None:
        return None
    has_other_leader = cluster.leader_name not in (None, name)
    may_be_candidate = open_request.candidate in (None, name)
    return _describe(open_request) if has_other_leader and may_be_candidate else None


def against_withdrawal(cluster: Cluster, now: datetime) -> str | None:
    """Returns why it is too late to cancel the open request, or None.

    This is only what the DCS shows. The leader may have begun to stop before its key says so.
    """
    request = cluster.failover_request
    if request is None or _is_scheduled_for_later(request, now):
        return None
    if under_way(cluster, now) is None:  # it is due and not under way, so it is fulfilled
        return f"it is too late: {cluster.leader_name} has the leader lock"
    leader = cluster.leader_member
    if leader is not None and leader.state == State.STOPPING:
        return too_late(leader.name)
    if cluster.leader is None and request.leader and request.scheduled_at is None:
        return f"it is too late: {request.leader} no longer has the leader lock"
    return None


def too_late(name: str) -> str:
    return f"it is too late: {name} has begun to stop its server"


def _describe(request: FailoverRequest) -> str:
    to_destination = f" to {request.destination}" if request.destination else ""
    kind = "switchover" if request.switchover else "failover"
    return f"{kind}{to_destination} {ApiAnswer.BUSY}"
