"""A request for a switchover or failover in this view: whether it is due, and whether it is fulfilled. Pure."""

from pgctl.ha.types.effects import CloseFailoverRequest
from pgctl.ha.types.view import View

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
