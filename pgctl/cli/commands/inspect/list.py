"""`pgctl list` and `pgctl topology`: the members of one or several clusters, or every cluster there is.

Scripts call `list` often, so what a plain table does not need is imported where it is used.
"""

import sys
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from pgctl.cli import options, watch
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats, messages
from pgctl.cli.output.formats import Format
from pgctl.cli.views import cluster_view
from pgctl.model.overview import pictures
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, StoreUnreachable
from pgctl.verdict import availability

if TYPE_CHECKING:
    from pgctl.cli.views.namespace import ClusterRow
    from pgctl.verdict.judge import Verdict


@options.command("list")
@options.clusters
@options.all_clusters("Show one line for each cluster in the DCS, with problems first.")
@options.extended
@options.timestamp
@click.option("--check", is_flag=True, help="Ask the members, and exit with status 1 if there are problems.")
@options.watch
def list_(
    context: CommandContext,
    clusters: tuple[str, ...],
    everything: bool,
    interval: float | None,
    patterns: Sequence[str] = (),
    **flags: Any,
) -> ExitCode:
    """Show the members of a cluster.

    JSON and YAML are one list of members, also for several clusters. Each member repeats the fields of its cluster.
    """
    if options.is_for_fleet(everything, patterns, clusters):
        return watch.repeat(
            context, lambda: _show_all(context, patterns, timestamp=flags["timestamp"], check=flags["check"]), interval
        )
    return watch.repeat(context, lambda: show(context, clusters, interval, **flags), interval)


@options.command("topology")
@options.clusters
@options.extended
@options.timestamp
@options.watch
def topology(context: CommandContext, clusters: tuple[str, ...], interval: float | None, **flags: Any) -> ExitCode:
    """Show who replicates from whom."""
    return watch.repeat(context, lambda: show(context, clusters, interval, tree=True, **flags), interval)


def show(
    context: CommandContext,
    names: Sequence[str] = (),
    interval: float | None = None,
    *,
    timestamp: bool = False,
    check: bool = False,
    extended: bool = False,
    tree: bool = False,
) -> tuple[ExitCode, Cluster | None]:
    """Shows the clusters. Returns the exit code, and the first cluster, whose changes a watch waits for.

    With an `interval` it also shows the latest events, if the terminal has room for them.
    """
    for_people = watch.is_for_people(context)
    timestamp_line = _timestamp_line(context) if timestamp else ""
    now = context.clock.wall()
    render = partial(
        cluster_view.render, timestamp=timestamp_line, extended=extended, tree=tree, for_people=for_people, now=now
    )
    try:
        clusters = read_clusters(context, names, event_history=check or watch.is_on_terminal(context))
    except StoreUnreachable as error:
        # Without the DCS, the agents can still be asked, but only about a single cluster.
        if len(set(names)) > 1:
            raise
        from pgctl.cli.views import without_store

        scope = context.scope(names[0] if names else None)
        return without_store.show(context, scope, render, error), None
    context.print_output(render([pictures.draw(context.with_acting_leader(cluster)) for cluster in clusters]))
    if context.output_format is Format.PRETTY and (etcd_options := context.own_etcd):
        from pgctl.cli import own_hosts

        context.print_text(own_hosts.etcd_hosts().line(context, etcd_options))
    # Only now are all members asked, so that a lost host delays neither the table nor a script that reads it.
    return _print_health(context, clusters, for_people=for_people, check=check, is_watching=interval is not None), clusters[
        0
    ]


def _print_health(
    context: CommandContext, clusters: Sequence[Cluster], *, for_people: bool, check: bool, is_watching: bool
) -> ExitCode:
    """Prints what follows the table: the verdicts for people, the last events in a watch, and the problems for --check."""
    verdicts = _ask_and_judge(context, clusters, quick=is_watching) if for_people or check else []
    if for_people:
        for verdict in verdicts:
            messages.write_lines(sys.stdout, verdict.headline)
    if is_watching and watch.is_on_terminal(context):
        _print_last_events(context, clusters)
    # Warnings are printed only on a terminal, because cron would mail them. Programs find them in JSON and YAML.
    if check and sys.stderr and sys.stderr.isatty():
        _print_member_warnings(context, clusters)
    problems = [f"{verdict.scope}: {error}" for verdict in verdicts for error in verdict.check_errors]
    return _report_problems(problems if check else ())


def _ask_and_judge(context: CommandContext, clusters: Sequence[Cluster], *, quick: bool = False) -> "list[Verdict]":
    from pgctl.cli.doctor import survey
    from pgctl.verdict import judge

    return [judge.judge(reading) for reading in survey.ask_clusters(context, clusters, quick=quick)]


def _print_last_events(context: CommandContext, clusters: Sequence[Cluster]) -> None:
    """Prints the newest events that fit on the screen, at most ten."""
    if len(clusters) > 1 or not clusters[0].event_history.events:
        return
    from pgctl.cli.views import events

    free_lines = watch.lines_left() - 1  # an empty line comes first
    for count in range(min(10, free_lines), 0, -1):
        text = formats.format_output(events.render(clusters[0].event_history, None, count), Format.PRETTY)
        if text.count("\n") <= free_lines:  # a long event takes several lines
            context.print_text(f"\n{text}")
            return


def _show_all(context: CommandContext, patterns: Sequence[str], timestamp: bool, check: bool) -> tuple[ExitCode, None]:
    """Shows every cluster in the DCS.

    It returns no cluster to wait for, so a watch reads once per interval. Among many clusters, one changes all the time.
    """
    from pgctl.cli.views import namespace

    rows = namespace.in_order(_rows_from_members(context, patterns) if check else _rows_from_dcs(context, patterns))
    context.print_output(namespace.render(rows, _timestamp_line(context) if timestamp else ""))
    if not check:
        return ExitCode.DONE, None
    problems = [f"{row.cluster}: {problem}" for row in rows for problem in row.problems]
    return _report_problems(problems), None


def _rows_from_dcs(context: CommandContext, patterns: Sequence[str]) -> "Iterator[ClusterRow]":
    """Yields a row for each matching cluster, from its keys alone."""
    from pgctl.cli import fleet
    from pgctl.cli.views import namespace

    for entry in fleet.read(context, patterns, event_history=False):
        if isinstance(entry, fleet.Unread):
            yield namespace.unread_row(*entry)
        else:
            context.warn(*entry.warnings)
            # The picture is the state of the members as the keys show it. A drained standby may be absent without a problem.
            picture = pictures.draw(entry.cluster)
            excused = availability.may_be_absent(picture, context.clock.wall())
            yield namespace.cluster_row(picture, availability.problems(picture, excused))


def _rows_from_members(context: CommandContext, patterns: Sequence[str]) -> "Iterator[ClusterRow]":
    """Yields a row for each matching cluster, after asking its members."""
    from pgctl.cli import fleet
    from pgctl.cli.doctor import survey
    from pgctl.cli.views import namespace
    from pgctl.verdict import judge

    for reading in survey.read_fleet(context, patterns):
        if isinstance(reading, fleet.Unread):
            yield namespace.unread_row(*reading)
        else:
            yield namespace.cluster_row(reading.picture, judge.judge(reading).check_errors)


def _print_member_warnings(context: CommandContext, clusters: Sequence[Cluster]) -> None:
    """Prints the members' warnings, which do not count as problems."""
    for cluster in clusters:
        for member in cluster.members:
            context.warn(*(f"{cluster.scope}: {member.name}: {warning}" for warning in member.warnings))


def _report_problems(problems: Sequence[str]) -> ExitCode:
    for problem in problems:
        messages.print_error(problem)
    return ExitCode.FAILED if problems else ExitCode.DONE


def _timestamp_line(context: CommandContext) -> str:
    """Returns the local time. Only people get its zone, because scripts parse this line."""
    now = context.local_time()
    return f"{now:%Y-%m-%d %H:%M:%S %Z}" if watch.is_for_people(context) else f"{now:%Y-%m-%d %H:%M:%S}"


def read_clusters(context: CommandContext, names: Sequence[str], *, event_history: bool = False) -> tuple[Cluster, ...]:
    """Reads each named cluster, else the configured one. Raises NoSuchCluster, StoreUnreachable."""
    clusters = tuple(context.read_keys(name, event_history=event_history) for name in dict.fromkeys(names or (None,)))
    for cluster in clusters:
        context.warn(*(f"{cluster.scope}: {note}" for note in context.store(cluster.scope).notes))
    return tuple(map(context.with_alarms, clusters))
