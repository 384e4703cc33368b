"""Formats the cluster's event history. Unknown values are left out."""

import textwrap
from collections.abc import Sequence
from datetime import UTC, datetime

from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.model import events, leader_change
from pgctl.model.events import LEADER_CHANGES, Event, Journal
from pgctl.model.history import HistoryLine
from pgctl.model.leader_change import time_of

NO_CHANGE = "No change of leader is recorded."
_COLUMNS = (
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
_WIDE = 130
_SUMMARY = ("TL", "Began (UTC)", "How", "Downtime", "Lost")


def render(journal: Journal, since: datetime | None, limit: int | None) -> CommandOutput:
    """Returns the newest `limit` events from `since` on, the newest last."""
    selected = [event for event in sorted(journal.events, key=time_of) if since is None or time_of(event) >= since]
    selected = selected[-limit:] if limit else selected
    if not journal.known:
        lines = ["no event history: the leader's agent has not written one yet, or is not pgctl's"]
    elif not selected:
        lines = ["no event"]
    else:
        lines = ["times are UTC, by the clock of each member", *(_line(journal, event) for event in selected)]
    table = Table(_COLUMNS, tuple(_row(event) for event in selected))
    return CommandOutput(tuple(lines), table, [events.to_mapping(event) for event in selected])


def beginnings(lines: Sequence[HistoryLine], journal: Journal) -> list[Event]:
    """Returns for each line the event that began the next timeline, or else what the line itself says."""
    promotions = (event for event in journal.events if event.what in leader_change.INTERRUPTS_WRITES and not event.failed)
    known = {event.timeline: event for event in promotions}
    return [
        known.get(line.timeline + 1) or Event(line.timestamp, "promotion", target=line.leader, timeline=line.timeline + 1)
        for line in lines
    ]


def timelines(lines: Sequence[HistoryLine], journal: Journal) -> CommandOutput:
    """Returns how each timeline began, as far as the event history still knows."""
    rows, value = [], []
    for event in beginnings(lines, journal):
        time, cause = time_of(event), leader_change.cause(journal, event)
        story = f"{event.what} {_who(event)}".strip() + (f": {cause}" if cause else "")
        began = f"{time.astimezone(UTC):%Y-%m-%d %H:%M}" if time.year > 1 else event.at
        downtime, lost = leader_change.downtime(event.refused), leader_change.loss(event)
        rows.append((str(event.timeline), began, story, downtime, lost))
        value.append(events.to_mapping(event) | {"cause": cause, "downtime": downtime, "lost": lost})
    table = Table(_SUMMARY, tuple(rows), frozenset({0}), narrow=Narrow(prose=2))
    return CommandOutput((_with_short_losses(table) if rows else NO_CHANGE,), table, value)


def _with_short_losses(table: Table) -> Table:
    """Fitting a table wraps only one column, which a long loss would squeeze on a narrow terminal."""
    if not 0 < formats.terminal_width() < _WIDE:
        return table
    return table._replace(rows=tuple((*row[:-1], textwrap.fill(row[-1], len("no acknowledged"))) for row in table.rows))


def _row(event: Event) -> tuple[str, ...]:
    where = (event.member, event.source, event.target, event.timeline)
    cells = (event.at, event.what, *where, *(event.refused or (None, None)), event.rule, event.by, event.why, event.failed,
             *(event.lost or (None, None)), event.poolers)  # fmt: skip
    return tuple("" if cell is None else str(cell) for cell in cells)


def _line(journal: Journal, event: Event) -> str:
    time = time_of(event)
    at = f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S}" if time.year > 1 else event.at
    why = leader_change.cause(journal, event) if event.what == "failover" and not event.by else event.why
    parts = (
        _who(event),
        f"timeline {event.timeline}" if event.timeline and event.what in (*LEADER_CHANGES, "timeline") else "",
        *leader_change.consequences(event),
        f"poolers: {event.poolers}" if event.poolers else "",
        f"disconnected {event.disconnected}" if event.disconnected else "",
        f"failed: {event.failed}" if event.failed else "",
        f"by {event.by}" if event.by else "",
        why if why != f"from {event.source}" else "",
        event.rule,
    )
    return f"{at}  {event.what:<12} {'; '.join(filter(None, parts))}".rstrip()


def _who(event: Event) -> str:
    if event.what == "unfulfilled":
        return f"request for another leader{f', {event.target}' if event.target else ''}"
    if event.target and event.source != event.target:
        return f"{event.source} -> {event.target}" if event.source else event.target
    return f"{event.member} from {event.source}" if event.source not in ("", event.member) else event.member
