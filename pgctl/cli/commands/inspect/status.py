"""`pgctl status`: the verdict on a cluster."""

import click

from pgctl.cli import options, watch
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.views import verdict as verdict_view
from pgctl.model.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError
from pgctl.primitives.escapes import escape
from pgctl.verdict import judge
from pgctl.verdict.judge import Level


@options.command("status")
@options.cluster
@click.option("--nagios", is_flag=True, help="Print one line, and exit like a plugin for Nagios or Icinga.")
@options.watch
def status(context: CommandContext, cluster: str | None, nagios: bool, interval: float | None) -> int:
    """Show whether the cluster is healthy, and what to do if not.

    The first line says whether it accepts writes. The next lines say whether a failover would work and what it could lose.
    Then come the backups, the members, and the problems that need your attention. Exits with status 0 if the cluster is
    healthy, 1 if it is degraded or down, and 4 if the DCS does not answer. With --nagios: 0 healthy, 1 degraded, 2 down, 3
    unknown.
    """
    if nagios and interval is not None:
        raise UsageError("--nagios and --watch exclude each other")
    if nagios:
        return _as_plugin(context, cluster)
    return watch.repeat(context, lambda: _show(context, cluster, once=interval is None), interval)


def _show(context: CommandContext, cluster: str | None, *, once: bool) -> tuple[ExitCode, Cluster | None]:
    reading = survey.read(context, context.scope(cluster), trials=once, patience=0)
    return context.print_output(verdict_view.render(reading, judge.judge(reading))), reading.cluster


def _as_plugin(context: CommandContext, cluster: str | None) -> int:
    """A plugin reports its own errors too: on stdout, as unknown."""
    try:
        reading = survey.read(context, context.scope(cluster), patience=0)
        verdict = judge.judge(reading)
        level, line = verdict.level, verdict_view.nagios(verdict.level, verdict.headline, verdict_view.members(reading))
    except PgctlError as error:
        level, line = Level.UNKNOWN, verdict_view.nagios(Level.UNKNOWN, error.with_hint)
    context.print_text(f"{escape(line)}\n")
    return level.number
