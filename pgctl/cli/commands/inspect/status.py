"""`pgctl status`: the verdict on a cluster."""

from collections.abc import Callable, Sequence

import click

from pgctl.cli import options, watch
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.fleet import Unread
from pgctl.cli.views import fleet_status, verdict_view
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError
from pgctl.primitives.escapes import escape
from pgctl.verdict import judge
from pgctl.verdict.judge import Level


@options.command("status")
@options.cluster
@options.all_clusters("Show the verdict on each cluster in the DCS in one line, with problems first.")
@click.option("--nagios", is_flag=True, help="Print one line, and exit like a plugin for Nagios or Icinga.")
@options.watch
def status(
    context: CommandContext,
    cluster: str | None,
    nagios: bool,
    interval: float | None,
    everything: bool = False,
    patterns: Sequence[str] = (),
) -> int:
    """Show whether the cluster is healthy, and what to do if not.

    The first line says whether it accepts writes. The next lines say whether a failover would work and what it could lose.
    Then come the backups, the members, and the problems that need your attention. Exits with status 0 if the cluster is
    healthy, 1 if it is degraded or down, and 4 if the DCS does not answer. With --nagios: 0 healthy, 1 degraded, 2 down, 3
    unknown. With --all the worst cluster decides.
    """
    if nagios and interval is not None:
        raise UsageError("--nagios and --watch exclude each other")
    if options.is_for_fleet(everything, patterns, cluster):
        if nagios:
            return _run_as_plugin(context, lambda: fleet_status.nagios(_judge_all(context, patterns, once=True)))
        return watch.repeat(context, lambda: _show_all(context, patterns, once=interval is None), interval)
    if nagios:
        return _run_as_plugin(context, lambda: _plugin_line(context, cluster))
    return watch.repeat(context, lambda: _show(context, cluster, once=interval is None), interval)


def _show(context: CommandContext, cluster: str | None, *, once: bool) -> tuple[ExitCode, Cluster | None]:
    """Prints the verdict on one cluster. `once` is false in a watch.

    With `once` the members first repeat their *trials*: they try their databases, to find a missing locale or library.
    """
    reading = survey.read(context, context.scope(cluster), trials=once, is_routine=True)
    return context.print_output(verdict_view.render(reading, judge.judge(reading))), reading.cluster


def _show_all(context: CommandContext, patterns: Sequence[str], *, once: bool) -> tuple[ExitCode, None]:
    return context.print_output(fleet_status.render(_judge_all(context, patterns, once=once))), None


def _judge_all(context: CommandContext, patterns: Sequence[str], *, once: bool) -> list[fleet_status.Line]:
    return fleet_status.in_order(
        fleet_status.unread_line(*reading) if isinstance(reading, Unread) else fleet_status.cluster_line(reading)
        for reading in survey.read_fleet(context, patterns, trials=once)
    )


def _plugin_line(context: CommandContext, cluster: str | None) -> tuple[Level, str]:
    reading = survey.read(context, context.scope(cluster), is_routine=True)
    verdict = judge.judge(reading)
    return verdict.level, verdict_view.nagios(verdict.level, verdict.headline, verdict_view.members(reading))


def _run_as_plugin(context: CommandContext, check: Callable[[], tuple[Level, str]]) -> int:
    """Runs `check`, prints its line, and returns the exit code of a Nagios plugin. An error has the level UNKNOWN."""
    try:
        level, line = check()
    except PgctlError as error:
        level = Level.UNKNOWN
        line = verdict_view.nagios(level, error.with_hint)
    context.print_text(f"{escape(line)}\n")
    return level.number
