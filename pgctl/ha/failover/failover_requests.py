"""This module says whether the open request for a switchover or failover is due, or fulfilled. It does no I/O.

The request is in the key `/failover`. It is *open* until a member closes it, and *due* once its scheduled time, if any, has
come. A *handover* is the leader's part: it stops its server, and releases the leader lock to the candidate.
"""

from typing import NamedTuple

from pgctl.ha.types.effects import CloseFailoverRequest
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.event_history import leader_change
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.server.server_state import RUNNING, Phase
from pgctl.model.values import json_values
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

GRACE = 10.0
"""Seconds that the requested member has to acquire the leader lock, once there is no leader, before others may."""
_PROMOTIONS_OF_ANOTHER_MEMBER = (EventKind.SWITCHOVER, EventKind.FAILOVER)


class DueRequest(NamedTuple):
    """The agent remembers the revision of the open request, and when it first found it due.

    A request that is not possible at once gets a moment from then on, in which its candidate can catch up.
    """

    revision: int = 0
    since: Instant | None = None


class Handover(NamedTuple):
    """A leader remembers this while it stops its server so that another member can take over."""

    target: str | None = None
    """This member is to take over. It is empty if any member may, and None while the leader does not hand over."""
    awaiting_wal_since: Instant | None = None
    """Since this time the stopped leader waits for a member to report that it has all WAL."""
    unanswered: frozenset[str] = frozenset()
    """If the request names no candidate: the members whose agents did not answer when the handover began."""
    shutdown_lsn: Lsn | None = None
    """The primary has written its shutdown checkpoint at this position."""


class RunAsPrimary(NamedTuple):
    """The agent remembers this while the server here runs, or starts, as a primary."""

    successor: str | None = None
    """An operator has asked this member to take over from it."""
    timeline_when_leader: int | None = None
    """The highest timeline that was known when it last had the leader lock. It is None if this agent has not had that in
    this run, as when an operator has started the server beside another leader."""
    postmaster_pid: int | None = None


NO_HANDOVER = Handover()
"""An action stores this in the memory to forget a handover that has ended or failed."""


def observe(view: View) -> DueRequest:
    """Returns the memory of the due request for this cycle. A request that was written again counts as a new one."""
    last = view.recall(DueRequest)
    if not was_read(view):
        return last
    if view.cluster.failover_request is None or seconds_until_due(view) > 0:
        return DueRequest()
    revision = view.cluster.revision("failover")
    return last if last.since is not None and last.revision == revision else DueRequest(revision, view.now)


def observe_handover(view: View) -> Handover:
    """Returns the memory of the handover. It ends when another member is the leader, or the server could not be stopped."""
    stop_failed = view.ended is not None and isinstance(view.ended.job, Stop) and not view.ended.ok
    if view.another_leads or stop_failed or not is_handing_over(view):
        return NO_HANDOVER
    handover = view.recall(Handover)
    if view.server.phase is Phase.PRIMARY:
        return handover._replace(shutdown_lsn=None)
    if view.leads and view.server.shutdown_lsn is not None:
        return handover._replace(shutdown_lsn=view.server.shutdown_lsn)
    return handover


def observe_run(view: View) -> RunAsPrimary:
    """Returns the memory of the primary's run. The successor outlasts the request, which is closed after the promotion.

    The memory ends with this run of the server, so that an operator may start a former primary again to copy its commits.
    """
    if view.server.phase not in RUNNING or view.server.phase is Phase.STANDBY:
        return RunAsPrimary()
    run = view.recall(RunAsPrimary)
    if (postmaster := view.server.postmaster) is not None:
        is_same_run = run.postmaster_pid in (None, postmaster.pid)
        run = (run if is_same_run else RunAsPrimary())._replace(postmaster_pid=postmaster.pid)
    if was_read(view) and view.leads:
        recorded = (event.timeline or 0 for event in view.cluster.event_history.events)
        timeline = max(view.server.timeline or 0, view.cluster.history.timeline, *recorded)
        run = run._replace(successor=None, timeline_when_leader=timeline)
    request = view.cluster.failover_request if was_read(view) and is_due(view) else None
    if request is not None and request.candidate not in (None, view.me):
        replaces_this_member = (request.leader or request.expected_leader) in (None, "", view.me)
        return run._replace(successor=request.candidate if replaces_this_member else None)
    return run


def is_replaced_on_request(view: View) -> bool:
    """Returns whether another member is the leader, because an operator has asked it to take over from the server here.

    An agent that was frozen or cut off has missed the request, and finds the promotion in the event history. A promotion by
    hand is only `noticed` there, and replaces nobody.
    """
    if not was_read(view) or not view.another_leads:
        return False
    if view.cluster.leader_name == view.recall(RunAsPrimary).successor:
        return True
    changes = (event for event in view.cluster.event_history.events if event.what in _PROMOTIONS_OF_ANOTHER_MEMBER)
    return any(_has_replaced_this_run(view, event) for event in changes if not (event.noticed or event.failed))


def _has_replaced_this_run(view: ReadView, promotion: Event) -> bool:
    """Returns whether the server here has run as the leader's primary before that promotion, and has not stopped since.

    A new agent does not remember that, and has to compare two hosts' clocks. So it may err if the server was started, or has
    acquired the lock, within their difference of the promotion. If the event names no former leader, it also stops a server
    that an operator has started before.
    """
    timeline = promotion.timeline or 0
    if (last_timeline := view.recall(RunAsPrimary).timeline_when_leader) is not None:
        return timeline > last_timeline
    postmaster = view.server.postmaster
    started, _ = json_values.timestamp(postmaster.start_time if postmaster else None)
    may_be_from_here = promotion.source in ("", view.me)  # the successor's agent may never have seen the former leader
    if started is None or view.server.timeline is None or not may_be_from_here:
        return False
    later = (event for event in view.cluster.event_history.events if event.at > promotion.at)
    has_led_again = any(event.what == EventKind.LEAD and event.target == view.me for event in later)
    return timeline > view.server.timeline and started < leader_change.time_of(promotion) and not has_led_again


def is_handing_over(view: View) -> bool:
    """Returns whether this member stops, or has stopped, its server so that another member can take over."""
    return view.recall(Handover).target is not None


def close(view: ReadView, reason: str = "") -> tuple[CloseFailoverRequest, ...]:
    """Returns the effect that closes the open request, if there is one. Without a reason it counts as fulfilled."""
    request = view.cluster.failover_request
    return () if request is None else (CloseFailoverRequest(request, view.cluster.revision("failover"), reason),)


def seconds_until_due(view: ReadView) -> float:
    """Returns the seconds until the open request is due, or 0 if it is due or not scheduled."""
    request = view.cluster.failover_request
    scheduled_at = request.scheduled_at if request is not None else None
    return 0.0 if scheduled_at is None else max(0.0, scheduled_at.timestamp() - view.wall)


def is_due(view: ReadView) -> bool:
    """Returns whether there is an open request whose time has come."""
    request = view.cluster.failover_request
    return request is not None and not request.schedule_error and seconds_until_due(view) == 0


def is_due_for_this_member(view: ReadView) -> bool:
    request = view.cluster.failover_request
    return request is not None and request.candidate == view.me and is_due(view)


def is_handover_near(view: View) -> bool:
    """Returns whether another leader will hand over within `loop_wait`, and so will ask for this server's position."""
    if not was_read(view) or view.cluster.failover_request is None:
        return False
    return view.another_leads and seconds_until_due(view) <= view.settings.loop_wait


def is_fulfilled(view: ReadView) -> bool:
    """Returns whether a due request is fulfilled, now that this member is the leader.

    A request that names the leader to replace is fulfilled by any other member. Otherwise only its candidate fulfils it.
    """
    request = view.cluster.failover_request
    if request is None or not is_due(view):
        return False
    return request.leader != view.me if request.leader else request.candidate == view.me
