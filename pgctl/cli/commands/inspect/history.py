"""`pgctl history`: past leaders by timeline; with `--events` the event history."""

from collections.abc import Sequence
from datetime import UTC, datetime

import click

from pgctl.cli import fleet, options, watch
from pgctl.cli.context import CommandContext
from pgctl.cli.output import times
from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.cli.views import events as events_view
from pgctl.cli.views import fleet_history, without_store
from pgctl.model.documents import cluster_documents
from pgctl.model.event_history import leader_change
from pgctl.model.event_history.events import LEADER_CHANGES, Event, EventHistory
from pgctl.model.wal import lsns
from pgctl.model.wal.history import History, HistoryLine
from pgctl.primitives.errors import ExitCode, StoreUnreachable, UsageError
from pgctl.primitives.units import show_count, show_moment
from pgctl.rest import schema

_COLUMNS = ("TL", "LSN", "Reason", "Timestamp", "New Leader")
_LOST_WAL_COLUMN = "Lost WAL"
_APPENDED_COLUMNS = ("Cause", "Downtime", "Lost")
_RIGHT_ALIGNED = frozenset({_COLUMNS.index("TL"), _COLUMNS.index("LSN")})
_NARROW = NarrowLayout(optional_columns=((_COLUMNS.index("LSN"),),), wrapped_column=_COLUMNS.index("Reason"))
_UNKNOWN_TIME = datetime.min.replace(tzinfo=UTC)
"""This stands for the time of a row that has none. It is earlier than any --since."""


@options.command("history")
@options.cluster
@options.all_clusters("Show all clusters in the DCS in one list by time, with the columns of --summary.")
@click.option(
    "-e", "--events", is_flag=True, help="Show all events: who became the leader, why, who asked for it, how long it took."
)
@click.option("-s", "--summary", is_flag=True, help="Show the table of a terminal also in a pipe, and in any format.")
@click.option("-n", "--limit", type=click.IntRange(min=1), metavar="NUMBER", help="Show only this many, the newest ones.")
@click.option("--since", metavar="TIME", help="Show only what happened since TIME, such as 2h, 18:00 or 2030-01-31.")
def history(
    context: CommandContext,
    cluster: str | None,
    events: bool,
    summary: bool,
    limit: int | None,
    since: str | None,
    everything: bool,
    patterns: Sequence[str],
) -> ExitCode:
    """Show past leaders by timeline.

    On a terminal, or with --summary, each line shows how a timeline began: by a switchover or a failover, why or at whose
    request, the write downtime, and what was lost. Otherwise it shows where each timeline ended, as patronictl has it,
    followed by cause, downtime and loss.
    --events shows about the last 200 events, the newest last.
    """
    if events and summary:
        raise UsageError("--events and --summary exclude each other")
    now = context.local_time()
    since_time = None
    if since:
        since_time = times.parse_past(since, now) or now
    if options.is_for_fleet(everything, patterns, cluster):
        return context.print_output(_render_fleet(context, patterns, since_time, limit, events=events))
    scope = context.scope(cluster)
    try:
        current = context.read_keys(scope)
    except StoreUnreachable as error:
        # Without the DCS, this host's agent can still supply the timeline history, but not the events.
        text = None if events else without_store.fetch_from_local_agent(context, scope, schema.HISTORY)
        if text is None:
            raise
        context.print_output(
            _render_leader_changes(cluster_documents.read_history(text), EventHistory(), since_time, limit, summary=summary)
        )
        return without_store.report_error(
            context, error, "a later failover may be missing. If only this host is cut off, the others know of it"
        )
    if events:
        return context.print_output(events_view.render(current.event_history, since_time, limit))
    shows_summary = summary or watch.is_for_people(context)
    return context.print_output(
        _render_leader_changes(current.history, current.event_history, since_time, limit, summary=shows_summary)
    )


def _render_fleet(
    context: CommandContext, patterns: Sequence[str], since: datetime | None, limit: int | None, *, events: bool
) -> CommandOutput:
    """Returns one list for all clusters. A warning names each cluster of which something may be missing."""
    rows: list[fleet_history.Row] = []
    unreadable = []
    leaderless = []
    for entry in fleet.read(context, patterns):
        if isinstance(entry, fleet.Unread):
            unreadable.append(f"{entry.scope}: {entry.why}")
            continue
        rows += fleet_history.rows(entry.cluster, since, events=events)
        unreadable += entry.warnings
        if entry.cluster.leader is None:
            leaderless.append(f"{entry.cluster.scope}: there is no leader, so what happened last may not be recorded")
    output = fleet_history.render(rows, since, limit, events=events)
    return output._replace(warnings=(*unreadable, *leaderless), code=ExitCode.FAILED if unreadable else ExitCode.DONE)


def _render_leader_changes(
    history: History, event_history: EventHistory, since: datetime | None, limit: int | None, *, summary: bool
) -> CommandOutput:
    """Returns the changes of leader that `since` and `limit` select, as a summary or as patronictl has them.

    If `since` selects none, the pretty format says how many earlier changes there are.
    """
    changes = events_view.leader_changes(history, event_history)
    if summary:
        times_of_rows = [leader_change.time_of(event) for event in changes]
        first_row = _first_row_to_show(times_of_rows, since, limit)
        output = events_view.summary(changes[first_row:], event_history)
    else:
        # The changes are reversed, so that the earliest one of each timeline is written last, and stays.
        start_by_timeline = {event.timeline: leader_change.time_of(event) for event in reversed(changes)}
        times_of_rows = [start_by_timeline.get(timeline, _UNKNOWN_TIME) for _, timeline in history.promotions]
        first_row = _first_row_to_show(times_of_rows, since, limit)
        output = render(history.promotions[first_row:], changes, event_history)
    is_emptied_by_since = not output.value and bool(times_of_rows)
    if since is None or not is_emptied_by_since:
        return output
    earlier = show_count(len(times_of_rows), "earlier change")
    return output._replace(pretty=(f"The history has no change of leader since {show_moment(since)}, but {earlier}.",))


def _first_row_to_show(row_times: Sequence[datetime], since: datetime | None, limit: int | None) -> int:
    """Returns the index of the first row to show. Rows before `since` are left out, and at most `limit` rows are shown.

    A row without a time is shown if an earlier one is.
    """
    first = next((index for index, time in enumerate(row_times) if since is None or time >= since), len(row_times))
    return max(first, len(row_times) - limit) if limit else first


def render(
    promotions: Sequence[tuple[HistoryLine, int]], changes: Sequence[Event], event_history: EventHistory
) -> CommandOutput:
    """Returns the history as patronictl has it. `promotions` pairs each line with the timeline that began there.

    LSNs are X/Y for people, and else in bytes. People also get cause, downtime and loss. The other formats have a column
    for lost WAL, if some was lost.
    """
    change_by_timeline = {event.timeline: event for event in reversed(changes) if not event.standby_cluster}
    loss_by_timeline = {
        event.timeline: event.lost for event in event_history.events if event.what in LEADER_CHANGES and event.lost
    }
    has_loss_column = any(loss_by_timeline.get(timeline) for _, timeline in promotions)
    columns = (*_COLUMNS, _LOST_WAL_COLUMN) if has_loss_column else _COLUMNS
    pretty_rows = []
    tsv_rows = []
    documents = []
    for line, timeline in promotions:
        loss = loss_by_timeline.get(timeline)
        text_cells = (line.reason, line.timestamp, line.leader)
        change = change_by_timeline.get(timeline)
        appended_cells = _appended_cells(event_history, change) if change else ("", "", "")
        pretty_row = [str(line.timeline), lsns.show(line.lsn), *text_cells, *appended_cells]
        tsv_row = [str(line.timeline), str(line.lsn), *text_cells]
        fields = dict(zip(_COLUMNS, (line.timeline, line.lsn, *text_cells), strict=True))
        if has_loss_column:
            tsv_row.append(str(loss.size) if loss else "")
        if loss:
            fields[_LOST_WAL_COLUMN] = loss.size
        pretty_rows.append(tuple(pretty_row))
        tsv_rows.append(tuple(tsv_row))
        documents.append(fields)
    table = Table((*_COLUMNS, *_APPENDED_COLUMNS), tuple(pretty_rows), _RIGHT_ALIGNED, narrow=_NARROW)
    tsv_table = Table(columns, tuple(tsv_rows), _RIGHT_ALIGNED)
    return CommandOutput((table if promotions else events_view.NO_CHANGE,), tsv_table, documents)


def _appended_cells(event_history: EventHistory, change: Event) -> tuple[str, str, str]:
    """Returns the cause, the write downtime and the loss of the change of leader that began a timeline."""
    cause = leader_change.cause(event_history, change)
    how = f"{change.what}: {cause}" if cause else change.what
    return how, leader_change.show_downtime(change.refused), leader_change.show_loss(change)
