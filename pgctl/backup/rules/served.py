"""Finds the timeline history that leads to the data of a recovery target. Pure.

A timeline *served* while the cluster's primary wrote to it. The history to follow is the current one, unless a point-in-time
recovery has since abandoned the timeline that served at the target. The current history would then skip from the earlier
recovery's target to the data after it, and recovery would stop there without an error.
"""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import NamedTuple

from pgctl.backup.rules import catalog
from pgctl.backup.rules.catalog import Backup
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import ReadView
from pgctl.model.event_history.events import LEADER_CHANGES
from pgctl.model.members.member import Role
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_config import Upstream
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.model.wal.timelines import TimelineHistory

RECOVERY_STOP_REASONS = ("before ", "after ", "at restore point", "reached consistency")
"""How the reason of a switch begins if a recovery stopped at a target. Source: PostgreSQL 15, getRecoveryStopReason."""


class ServedTimeline(NamedTuple):
    """The cluster was on `timeline` at the time `since`, in seconds since 1970."""

    timeline: int
    since: float


class Goal(NamedTuple):
    """This is a recovery target, with the cluster's timelines according to the DCS."""

    to: datetime
    current_history: TimelineHistory
    served: tuple[ServedTimeline, ...] = ()
    leader: Upstream | None = None
    """The server that is asked to archive its newest WAL first."""


def served_timelines(cluster: Cluster) -> tuple[ServedTimeline, ...]:
    """Returns which timelines the cluster has had, and since when.

    `/history` has the ancestors of today's timeline. Only the event history has those that were abandoned.
    """
    events = (event for event in cluster.event_history.events if event.what in LEADER_CHANGES and not event.failed)
    # A line of `/history` says when a timeline ended, which is when the next one began.
    timeline_starts = [(line.timeline + 1, line.timestamp) for line in cluster.history.lines]
    timeline_starts += [(event.timeline, event.at) for event in events if event.timeline]
    served = []
    for timeline, time_text in timeline_starts:
        began_at, _parse_error = json_values.timestamp(time_text)
        if began_at is not None:
            served.append(ServedTimeline(timeline, began_at.timestamp()))
    return tuple(served)


def leader_upstream(view: ReadView) -> Upstream | None:
    """Returns the server that has the newest WAL, and so has to archive it: the leader's, which may be this member's."""
    leader = view.cluster.leader_member
    return upstreams.member_as_upstream(view, leader, slot=False) if leader is not None else None


def serves_as_leader(status: PeerStatus) -> bool:
    """Returns whether the member answers as a running primary, or as the leader of a standby cluster."""
    return status.primary or (status.reachable and status.role == Role.STANDBY_LEADER)


def history_at_target(
    goal: Goal, backups: Iterable[Backup], history_of: Callable[[int], TimelineHistory | None]
) -> TimelineHistory | None:
    """Returns the history with all WAL of the timeline that served at the target; None if its history file is gone.

    The history continues through later failovers, up to the next point-in-time recovery, because the last segment of a
    timeline is archived only as the first segment of the next. `history_of` reads a history file.
    """
    current = history_of(goal.current_history.timeline) or goal.current_history
    # A backup also proves that its timeline served when it ended.
    served = [
        *goal.served,
        *(ServedTimeline(backup.timeline, backup.ended) for backup in backups if catalog.is_in_history(backup, current)),
    ]
    timeline_at_target = max(
        (entry.timeline for entry in served if entry.since <= goal.to.timestamp()), default=current.timeline
    )
    has_no_recovery_since = _truncate_at_recovery(current, timeline_at_target) == current
    if has_no_recovery_since:
        return current
    # A recovery has abandoned the timeline that served at the target. Cut the history of each later timeline at that
    # recovery, and take the one that reaches furthest.
    later_timelines = sorted(
        {entry.timeline for entry in goal.served if timeline_at_target <= entry.timeline < current.timeline}
    )
    histories = (
        _truncate_at_recovery(history, timeline_at_target)
        for history in (current, *map(history_of, later_timelines))
        if history is not None
    )
    return max(filter(None, histories), key=lambda history: history.timeline, default=None)


def _truncate_at_recovery(history: TimelineHistory, timeline: int) -> TimelineHistory | None:
    """Returns the history up to the first point-in-time recovery after `timeline` began; None if it lacks `timeline`."""
    if timeline not in (history.timeline, *(switch.timeline for switch in history.switches)):
        return None
    for index, switch in enumerate(history.switches):
        if switch.timeline >= timeline and switch.reason.startswith(RECOVERY_STOP_REASONS):
            return TimelineHistory(switch.timeline, history.switches[:index])
    return history
