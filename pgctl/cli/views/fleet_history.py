"""The output of `history --all`: the rows that `history` has for each cluster, as one list by time."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.cli.views import events as events_view
from pgctl.model.event_history import event_text
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.event_history.leader_change import time_of
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_moment


class Row(NamedTuple):
    """One event of one cluster, as the cells and the document of each format. `at` is the time by which rows are sorted."""

    at: datetime
    scope: str
    for_people: tuple[str, ...]
    for_tsv: tuple[str, ...]
    document: Mapping[str, object]


def rows(cluster: Cluster, since: datetime | None, *, events: bool) -> Iterator[Row]:
    """Yields the cluster's changes of leader from `since` on, or with `events` all that it has recorded."""
    event_history = cluster.event_history
    changes = events_view.leader_changes(cluster.history, event_history)
    changes_with_times = list(_with_times(changes))
    if not events:
        for at, event in changes_with_times:
            if since is None or at >= since:
                yield Row(at, cluster.scope, *events_view.summary_row(event_history, event))
        return
    # Patroni writes no events, so its promotions come from /history.
    promotions = [(at, event) for at, event in changes_with_times if _is_from_history(event)]
    recorded_events = [(time_of(event), event) for event in event_history.events]
    for at, event in (*promotions, *recorded_events):
        if since is None or at >= since:
            text = _describe_promotion(event) if _is_from_history(event) else event_text.describe(event_history, event)
            document = {**event_text.document(event_history, event), "text": text}
            for_people = (event_text.show_time(event), event.what, text)
            yield Row(at, cluster.scope, for_people, events_view.tsv_row(event), document)


def _with_times(changes: Sequence[Event]) -> Iterator[tuple[datetime, Event]]:
    """Pairs each change with its time. One that has none in /history follows the change before it."""
    at = datetime.min.replace(tzinfo=UTC)
    for event in changes:
        has_time = time_of(event).year > 1  # a missing time is read as `datetime.min`
        if has_time:
            at = time_of(event)
        yield at, event


def _is_from_history(event: Event) -> bool:
    """Returns whether the event was made from a line of the key `/history`. Such an event names no reporting member."""
    return event.what == EventKind.PROMOTION and not event.member


def _describe_promotion(event: Event) -> str:
    return f"{event.target or 'A member'} was promoted, and began timeline {event.timeline}."


def render(unsorted: Iterable[Row], since: datetime | None, limit: int | None, *, events: bool) -> CommandOutput:
    """Returns the newest `limit` rows, the newest last."""
    selected = sorted(unsorted, key=lambda row: row.at)
    if limit:
        selected = selected[-limit:]
    cells = tuple((row.scope, *row.for_people) for row in selected)
    pretty: tuple[Table | str, ...]
    if not selected:
        period = f" since {show_moment(since)}" if since else ""
        pretty = (f"No {'event' if events else 'change of leader'} is recorded{period}.",)
    elif events:
        width = max(len(row.scope) for row in selected)
        pretty = tuple(f"{at}  {scope:<{width}}  {what:<12} {text}" for scope, at, what, text in cells)
    else:
        pretty = (
            Table(("Cluster", *events_view.SUMMARY), cells, right=frozenset({1}), narrow=NarrowLayout(wrapped_column=3)),
        )
    columns = events_view.COLUMNS if events else events_view.SUMMARY_TSV
    table = Table(("Cluster", *columns), tuple((row.scope, *row.for_tsv) for row in selected))
    return CommandOutput(pretty, table, [{"cluster": row.scope, **row.document} for row in selected])
