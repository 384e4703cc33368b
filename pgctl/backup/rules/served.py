"""Which timeline history leads to the data of a recovery target. Pure.

It is today's, unless a point-in-time recovery since then has abandoned the WAL of that time. Today's history would then skip
from the earlier recovery's target to the data after it, and recovery would stop there without an error.
"""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import NamedTuple

from pgctl.backup.rules import catalog
from pgctl.backup.rules.catalog import Backup
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import ReadView
from pgctl.model.event_history.events import LEADER_CHANGES
from pgctl.model.server.server_config import Upstream
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.model.wal.timelines import TimelineHistory

RECOVERY_STOP_REASONS = ("before ", "after ", "at restore point", "reached consistency")
"""How the reason of a switch begins if a recovery stopped at a target. Source: PostgreSQL 15, getRecoveryStopReason."""


class Serving(NamedTuple):
    """`timeline` was the cluster's at `since`, in seconds since 1970."""

    timeline: int
    since: float


class Goal(NamedTuple):
    """A recovery target, and what the DCS says about the way there. `leader` is to archive what it has."""

    to: datetime
    current_history: TimelineHistory
    served: tuple[Serving, ...] = ()
    leader: Upstream | None = None


def served_timelines(cluster: Cluster) -> tuple[Serving, ...]:
    """Returns which timelines the cluster has had, and since when.

    `/history` has the ancestors of today's timeline. Only the event history has those that were abandoned.
    """
    events = (event for event in cluster.event_history.events if event.what in LEADER_CHANGES and not event.failed)
    timeline_starts = [(line.timeline + 1, line.timestamp) for line in cluster.history.lines]
    timeline_starts += [(event.timeline, event.at) for event in events if event.timeline]
    times = ((timeline, json_values.timestamp(text)[0]) for timeline, text in timeline_starts)
    return tuple(Serving(timeline, at.timestamp()) for timeline, at in times if at is not None)


def leader_upstream(view: ReadView) -> Upstream | None:
    """Returns the server that has the newest WAL, and so has to archive it: the leader's, which may be this member's."""
    leader = view.cluster.leader_member
    return upstreams.upstream_of(view, leader, slot=False) if leader is not None else None


def history_at_target(
    goal: Goal, backups: Iterable[Backup], history_of: Callable[[int], TimelineHistory | None]
) -> TimelineHistory | None:
    """The history that has all WAL of the timeline that served at the target; None if its history file is gone.

    It continues to the last timeline that followed without a recovery, as the last segment of each is archived only as
    the first of the next. `history_of` reads a history file.
    """
    present = history_of(goal.current_history.timeline) or goal.current_history
    served = [
        *goal.served,
        *(Serving(each.timeline, each.ended) for each in backups if catalog.is_in_history(each, present)),
    ]
    timeline_at_target = max(
        (each.timeline for each in served if each.since <= goal.to.timestamp()), default=present.timeline
    )
    if _until_recovery(present, timeline_at_target) == present:
        return present
    later_timelines = sorted(
        {each.timeline for each in goal.served if timeline_at_target <= each.timeline < present.timeline}
    )
    histories = (
        _until_recovery(line, timeline_at_target)
        for line in (present, *map(history_of, later_timelines))
        if line is not None
    )
    return max(filter(None, histories), key=lambda line: line.timeline, default=None)


def _until_recovery(line: TimelineHistory, timeline: int) -> TimelineHistory | None:
    """The history up to its first point-in-time recovery after `timeline` began; None if `timeline` is no part of it."""
    if timeline not in (line.timeline, *(switch.timeline for switch in line.switches)):
        return None
    for at, switch in enumerate(line.switches):
        if switch.timeline >= timeline and switch.reason.startswith(RECOVERY_STOP_REASONS):
            return TimelineHistory(switch.timeline, line.switches[:at])
    return line
