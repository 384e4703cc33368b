"""Formats the output of `pgctl history`: all events, or a summary of the changes of leader.

The event history is written by pgctl's agents. The key `/history`, which Patroni writes too, has only the promotions.
In an event, `source` is the former leader, `target` the new one, and `refused` the time for which writes were refused.
"""

import textwrap
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.model.event_history import event_text, events, leader_change
from pgctl.model.event_history.events import Event, EventHistory, EventKind
from pgctl.model.event_history.leader_change import time_of
from pgctl.model.wal.history import UPGRADED_REASON, History
from pgctl.primitives.units import show_moment

NO_CHANGE = "No change of leader is recorded."
COLUMNS = (
    "At",
    "Event",
    "Member",
    "From",
    "To",
    "TL",
    "Refused From",
    "Refused To",
    "Rule",
    "By",
    "Why",
    "Failed",
    "Lost Bytes",
    "Lost Transactions",
    "Poolers",
)
SUMMARY = ("New TL", "Began", "How", "Downtime", "Lost")
"""In a pipe, as in patronictl, `TL` is the timeline that has ended. So the one that has begun gets another heading."""
SUMMARY_TSV = ("TL", "Began (UTC)", "How", "Downtime", "Lost")
_WRAP_TIME_BELOW = 100
_WRAP_LOSS_BELOW = 150
"""On a terminal with fewer columns than these, the cells with the time and the loss are wrapped."""
_WRAPPED_LOSS_WIDTH = 15


class SummaryRow(NamedTuple):
    """This is one change of leader, in each format of the output."""

    pretty_cells: tuple[str, ...]
    tsv_cells: tuple[str, ...]
    document: dict[str, object]


def render(event_history: EventHistory, since: datetime | None, limit: int | None) -> CommandOutput:
    """Returns the newest `limit` events from `since` on, the newest last."""
    selected = [event for event in sorted(event_history.events, key=time_of) if since is None or time_of(event) >= since]
    selected = selected[-limit:] if limit else selected
    if not event_history.known:
        lines = ["There is no event history. The leader's agent has not written one yet, or the leader runs Patroni."]
    elif not selected:
        lines = [f"No event is recorded since {show_moment(since)}." if since else "No event is recorded."]
    else:
        lines = [_event_line(event_history, event) for event in selected]
    table = Table(COLUMNS, tuple(tsv_row(event) for event in selected))
    return CommandOutput(tuple(lines), table, [event_text.document(event_history, event) for event in selected])


def leader_changes(history: History, event_history: EventHistory) -> list[Event]:
    """Returns each change of leader, the oldest first: its event, or else what `/history` says of it."""
    changes = _leader_change_events(event_history)
    timelines_with_event = {event.timeline for event in changes if not event.standby_cluster}
    timelines = [timeline for _, timeline in history.promotions]
    recovery_timelines = leader_change.recovery_timelines(event_history, changes, timelines)
    upgrades = [event.timeline or 0 for event in changes if event.what == EventKind.UPGRADE]
    between_upgrades = range(min(upgrades), max(upgrades)) if upgrades else range(0)
    converted = {line.timeline for line in history.lines if line.reason.startswith(UPGRADED_REASON)}
    for promotion, timeline in history.promotions:
        # A promotion without an event belongs before the first change to its own or a later timeline.
        position = next((index for index, event in enumerate(changes) if (event.timeline or 0) >= timeline), len(changes))
        # A point-in-time recovery adds a timeline on which no member was the leader. So may an upgrade.
        is_of_upgrade = timeline in between_upgrades or timeline in converted or promotion.timeline in converted
        has_never_served = not promotion.leader and (timeline in recovery_timelines or is_of_upgrade)
        # A new primary that is lost before it is opened to clients completes the upgrade on a later timeline.
        next_changes = [(event.what, event.target) for event in changes[position : position + 1]]
        has_never_served |= is_of_upgrade and next_changes == [(EventKind.UPGRADE, promotion.leader)]
        if timeline not in timelines_with_event and not has_never_served:
            changes.insert(
                position, Event(promotion.timestamp, EventKind.PROMOTION, target=promotion.leader, timeline=timeline)
            )
    return changes


def _leader_change_events(event_history: EventHistory) -> list[Event]:
    """Returns the events that changed the leader, the oldest first.

    A standby cluster changes its leader without a promotion. Such an event is relabelled: with the kind of the request that
    caused it, such as a switchover, or else as a failover.
    """
    changes: list[Event] = []
    for event in sorted(event_history.events, key=time_of):
        has_other_leader = event.source not in ("", event.target)
        if event.standby_cluster and has_other_leader:
            # If an agent has only noticed the new leader, the cause is unknown, and the event gets the neutral kind LEAD.
            unrequested_kind = EventKind.LEAD if event.noticed else EventKind.FAILOVER
            changes.append(event._replace(what=EventKind(event.request or unrequested_kind)))
        elif event.what in leader_change.INTERRUPTS_WRITES and event.timeline and not event.failed:
            changes.append(event)
    return changes


def summary(changes: Sequence[Event], event_history: EventHistory) -> CommandOutput:
    """Returns a row for each change of leader, with its cause and what it cost."""
    rows = [summary_row(event_history, event) for event in changes]
    pretty_rows = tuple(row.pretty_cells for row in rows)
    table = Table(SUMMARY, pretty_rows, right=frozenset({0}), narrow=NarrowLayout(wrapped_column=2))
    tsv_table = Table(SUMMARY_TSV, tuple(row.tsv_cells for row in rows))
    return CommandOutput(pretty=(table if rows else NO_CHANGE,), rows=tsv_table, value=[row.document for row in rows])


def summary_row(event_history: EventHistory, event: Event) -> SummaryRow:
    cause = leader_change.cause(event_history, event)
    how = f"{event.what} {_members_involved(event)}".strip() + (f": {cause}" if cause else "")
    downtime = "none" if event.standby_cluster else leader_change.show_downtime(event.refused)
    lost = leader_change.show_loss(event)
    wrapped_time = _wrap_if_narrow(event_text.show_time(event), len("00:00:00 UTC"), below=_WRAP_TIME_BELOW)
    wrapped_loss = _wrap_if_narrow(lost, _WRAPPED_LOSS_WIDTH, below=_WRAP_LOSS_BELOW)
    return SummaryRow(
        pretty_cells=(str(event.timeline), wrapped_time, how, downtime, wrapped_loss),
        tsv_cells=(str(event.timeline), _utc_minute(event), how, downtime, lost),
        document=events.to_mapping(event) | {"cause": cause, "downtime": downtime, "lost": lost},
    )


def _wrap_if_narrow(cell: str, width: int, *, below: int) -> str:
    """Wraps a cell on a terminal of fewer than `below` columns, where it would squeeze the column of prose."""
    return textwrap.fill(cell, width, break_on_hyphens=False) if 0 < formats.terminal_width() < below else cell


def _utc_minute(event: Event) -> str:
    """Returns the event's time to the minute. An unreadable time, which is read as the year 1, is returned unchanged."""
    time = time_of(event)
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M}" if time.year > 1 else event.at


def tsv_row(event: Event) -> tuple[str, ...]:
    """Returns an event's cells, in the order of `COLUMNS`."""
    refused_from, refused_to = event.refused or (None, None)
    lost_bytes, lost_transactions = event.lost or (None, None)
    cells = (
        event.at, event.what, event.member, event.source, event.target, event.timeline, refused_from, refused_to,
        event.rule, event.by, event.why, event.failed, lost_bytes, lost_transactions, event.poolers,
    )  # fmt: skip
    return tuple("" if cell is None else str(cell) for cell in cells)


def _event_line(event_history: EventHistory, event: Event) -> str:
    return f"{event_text.show_time(event)}  {event.what:<12} {event_text.describe(event_history, event)}"


def _members_involved(event: Event) -> str:
    """Returns `former -> new` if the event names two leaders, else the new leader, else the member that reports it."""
    if event.source not in ("", event.target):
        return f"{event.source} -> {event.target}" if event.target else event.member
    return event.target or event.member
