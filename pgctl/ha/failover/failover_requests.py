"""A request for a switchover or failover in this view: whether it is due, and whether it is fulfilled. Pure."""

from typing import NamedTuple

from pgctl.ha.types.effects import CloseFailoverRequest
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.primitives.units import Instant

GRACE = 10.0
"""Seconds that the requested member has to acquire the leader lock, once there is no leader, before others may."""


class DueRequest(NamedTuple):
    """The revision of the open request, and when it was first found due: a moment more may make it possible."""

    revision: int = 0
    since: Instant | None = None


class Handover(NamedTuple):
    """The member for which this leader stops, empty for any; None while it does not hand over."""

    target: str | None = None
    offered: Instant | None = None
    """Since when `/status` says where its WAL ends."""


def observe(view: View) -> DueRequest:
    last = view.recall(DueRequest)
    if not was_read(view):
        return last
    if view.cluster.failover_request is None or seconds_until_due(view) > 0:
        return DueRequest()
    revision = view.cluster.revision("failover")
    return last if last.since is not None and last.revision == revision else DueRequest(revision, view.now)


def observe_handover(view: View) -> Handover:
    """It is over when another member is the leader, or when the server could not be stopped for it."""
    not_stopped = view.ended is not None and isinstance(view.ended.job, Stop) and not view.ended.ok
    return Handover() if view.another_leads or not_stopped else view.recall(Handover)


def handing_over(view: View) -> bool:
    return view.recall(Handover).target is not None


def close(view: ReadView, reason: str = "") -> tuple[CloseFailoverRequest, ...]:
    """Closes the open request, if there is one, as fulfilled or for this reason."""
    request = view.cluster.failover_request
    return () if request is None else (CloseFailoverRequest(request, view.cluster.revision("failover"), reason),)


def seconds_until_due(view: ReadView) -> float:
    """Seconds until the open request is due; 0 when it is due or carries no time."""
    request = view.cluster.failover_request
    at = request.scheduled_at if request is not None else None
    return 0.0 if at is None else max(0.0, at.timestamp() - view.wall)


def due(view: ReadView) -> bool:
    request = view.cluster.failover_request
    return request is not None and not request.schedule_error and seconds_until_due(view) == 0


def handover_near(view: View) -> bool:
    """Whether another leader is to hand over within a loop: it will ask for this server's position."""
    if not was_read(view) or view.cluster.failover_request is None:
        return False
    return view.another_leads and seconds_until_due(view) <= view.settings.loop_wait


def fulfilled(view: ReadView) -> bool:
    """Whether a due request is fulfilled: the leader that it names is no longer the leader, or its candidate is."""
    request = view.cluster.failover_request
    if request is None or not due(view):
        return False
    return request.leader != view.me if request.leader else request.candidate == view.me
