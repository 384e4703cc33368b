"""`pgctl history`: past leaders by timeline; with `--events` the event history."""

from collections.abc import Sequence
from datetime import datetime

import click

from pgctl.cli import options, watch
from pgctl.cli.context import CommandContext
from pgctl.cli.output import times
from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.cli.views import events as events_view
from pgctl.cli.views import without_store
from pgctl.model import leader_change
from pgctl.model import lsn as lsns
from pgctl.model.documents import cluster as cluster_documents
from pgctl.model.events import LEADER_CHANGES, Journal
from pgctl.model.history import History, HistoryLine
from pgctl.primitives.errors import ExitCode, StoreUnreachable, UsageError
from pgctl.primitives.units import show_count, show_moment
from pgctl.rest import schema

_COLUMNS = ("TL", "LSN", "Reason", "Timestamp", "New Leader")
_LOST = "Lost WAL"


@options.command("history")
@options.cluster
@click.option(
    "-e", "--events", is_flag=True, help="Show all events: who became the leader, why, who asked for it, how long it took."
)
@click.option("-s", "--summary", is_flag=True, help="Show cause, downtime and loss also in a pipe, and in any format.")
@click.option("-n", "--limit", type=click.IntRange(min=1), metavar="NUMBER", help="Show only this many, the newest ones.")
@click.option("--since", metavar="TIME", help="Show only what happened since TIME, such as 2h, 18:00 or 2030-01-31.")
def history(
    context: CommandContext, cluster: str | None, events: bool, summary: bool, limit: int | None, since: str | None
) -> ExitCode:
    """Show past leaders by timeline.

    On a terminal, or with --summary, each line shows how a timeline began: by a switchover or a failover, why or at whose
    request, the write downtime, and what was lost. Otherwise it shows where each timeline ended, as patronictl has it.
    --events shows about the last 200 events, the newest last.
    """
    if events and summary:
        raise UsageError("--events and --summary exclude each other")
    now = context.local_time()
    start = (times.parse_past(since, now) or now) if since else None
    scope = context.scope(cluster)
    try:
        found = context.read_keys(scope)
    except StoreUnreachable as error:
        text = None if events else without_store.last_reading(context, scope, schema.HISTORY)
        if text is None:
            raise
        context.print_output(_changes(cluster_documents.read_history(text), Journal(), start, limit, summary=summary))
        return without_store.report_error(context, error)
    if events:
        return context.print_output(events_view.render(found.journal, start, limit))
    for_people = summary or watch.for_people(context)
    return context.print_output(_changes(found.history, found.journal, start, limit, summary=for_people))


def _changes(
    history: History, journal: Journal, since: datetime | None, limit: int | None, *, summary: bool
) -> CommandOutput:
    """Returns the selected changes of leader. If `since` leaves none, people read that there are earlier ones."""
    lines = _select(history, journal, since, limit)
    output = (events_view.timelines if summary else render)(lines, journal)
    if lines or since is None or not history.lines:
        return output
    earlier = show_count(len(history.lines), "earlier change")
    return output._replace(pretty=(f"The history has no change of leader since {show_moment(since)}, but {earlier}.",))


def _select(history: History, journal: Journal, since: datetime | None, limit: int | None) -> list[HistoryLine]:
    """Returns the newest `limit` lines from `since` on. A line without a time stays if an earlier one does."""
    began = map(leader_change.time_of, events_view.beginnings(history.lines, journal))
    first = next((place for place, time in enumerate(began) if since is None or time >= since), len(history.lines))
    return list(history.lines[first:][-limit if limit else 0 :])


def render(lines: Sequence[HistoryLine], journal: Journal) -> CommandOutput:
    """Returns the lines as patronictl has them. Positions are X/Y for people, else bytes. A loss adds the last column."""
    right = frozenset({0, 1})
    lost = {event.timeline: event.lost for event in journal.events if event.what in LEADER_CHANGES and event.lost}
    rows = [(line, lost.get(line.timeline + 1)) for line in lines]
    columns = (*_COLUMNS, _LOST) if any(loss for _, loss in rows) else _COLUMNS
    pretty, tsv, value = [], [], []
    for line, loss in rows:
        said = (line.reason, line.timestamp, line.leader)
        pretty.append((str(line.timeline), lsns.show(line.lsn), *said, str(loss or ""))[: len(columns)])
        tsv.append((str(line.timeline), str(line.lsn), *said, str(loss.size) if loss else "")[: len(columns)])
        cells = (line.timeline, line.lsn, *said, *((loss.size,) if loss else ()))
        value.append(dict(zip(columns, cells, strict=False)))
    table = Table(columns, tuple(pretty), right, narrow=Narrow(spare=((1,),), prose=2))
    return CommandOutput((table if rows else events_view.NO_CHANGE,), Table(columns, tuple(tsv), right), value)
