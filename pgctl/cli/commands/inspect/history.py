"""`pgctl history`: past leaders by timeline; with `--events` the event history."""

import click

from pgctl.cli import options, watch
from pgctl.cli.context import CommandContext
from pgctl.cli.output import times
from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.cli.views import events as events_view
from pgctl.cli.views import without_store
from pgctl.model import lsn as lsns
from pgctl.model.documents import cluster as cluster_documents
from pgctl.model.events import LEADER_CHANGES, Journal
from pgctl.model.history import History
from pgctl.primitives.errors import ExitCode, StoreUnreachable, UsageError
from pgctl.rest import schema

_COLUMNS = ("TL", "LSN", "Reason", "Timestamp", "New Leader")
_LOST = "Lost WAL"


@options.command("history")
@options.cluster
@click.option(
    "-e", "--events", is_flag=True, help="Show all events: who became the leader, why, who asked for it, how long it took."
)
@click.option("-n", "--limit", type=click.IntRange(min=1), metavar="NUMBER", help="With --events: only the newest.")
@click.option("--since", metavar="TIME", help="With --events: only since then, such as -2h, 18:00 or 2030-01-31.")
def history(context: CommandContext, cluster: str | None, events: bool, limit: int | None, since: str | None) -> ExitCode:
    """Show past leaders by timeline.

    On a terminal each line shows how a timeline began: by a switchover or a failover, why or at whose request, the write
    downtime, and what was lost. A pipe and the other formats get where each timeline ended, as patronictl has it.
    --events shows about the last 200 events, the newest last.
    """
    if not events and (limit or since):
        raise UsageError("--limit and --since are for events", hint="Add --events.")
    start = times.parse_past(since, context.local_time())
    scope = context.scope(cluster)
    try:
        found = context.read_cluster(scope)
    except StoreUnreachable as error:
        if events:
            raise
        text = without_store.last_reading(context, scope, schema.HISTORY)
        if text is None:
            raise
        context.print_output(render(cluster_documents.read_history(text)))
        return without_store.report_error(context, error)
    if events:
        return context.print_output(events_view.render(found.journal, start, limit))
    output = render(found.history, found.journal)
    if context.own_words and watch.on_terminal(context) and found.history.lines:
        output = output._replace(pretty=(events_view.timelines(found.history, found.journal),))
    return context.print_output(output)


def render(history: History, journal: Journal = Journal()) -> CommandOutput:
    """Returns the history, oldest first. Positions are X/Y for people, else bytes. The last column appears after a loss."""
    right = frozenset({0, 1})
    lost = {event.timeline: event.lost for event in journal.events if event.what in LEADER_CHANGES and event.lost}
    rows = [(line, lost.get(line.timeline + 1)) for line in history.lines]
    columns = (*_COLUMNS, _LOST) if any(loss for _, loss in rows) else _COLUMNS
    pretty, tsv, value = [], [], []
    for line, loss in rows:
        said = (line.reason, line.timestamp, line.leader)
        pretty.append((str(line.timeline), lsns.show(line.lsn), *said, str(loss or ""))[: len(columns)])
        tsv.append((str(line.timeline), str(line.lsn), *said, str(loss.size) if loss else "")[: len(columns)])
        cells = (line.timeline, line.lsn, *said, *((loss.size,) if loss else ()))
        value.append(dict(zip(columns, cells, strict=False)))
    table = Table(columns, tuple(pretty), right, narrow=Narrow(spare=((1,),), prose=2))
    return CommandOutput((table if rows else "No change of leader is recorded.",), Table(columns, tuple(tsv), right), value)
