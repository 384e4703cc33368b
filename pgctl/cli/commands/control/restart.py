"""`pgctl restart`: restart servers one after another, the standbys' first and the leader's last."""

import sys
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Any

import click

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, member_operations, outcome, permission, restart_forecast, rolling_restart
from pgctl.cli.operations.fleet_restart import FleetRestart
from pgctl.cli.operations.procedure import Detail, Observation, Wait
from pgctl.cli.operations.restart_turn import RestartOptions, await_others, current_cluster
from pgctl.cli.operations.rolling_restart import RollingRestart
from pgctl.cli.operations.runner import Runner
from pgctl.cli.output import prompt, times
from pgctl.cli.output.formats import Format
from pgctl.model.overview import restarts
from pgctl.primitives.errors import ExitCode, RequestRefused, UsageError
from pgctl.primitives.units import parse_duration
from pgctl.rest import schema


@options.command("restart")
@options.cluster_and_members
@options.all_clusters("With --pending: all clusters in the DCS, one after another.")
@options.role()
@click.option("--any", "any_one", is_flag=True, help="Restart only one server, a standby if there is one.")
@options.scheduled
@click.option("--pg-version", "version", metavar="X.Y", help="Only servers older than this version of PostgreSQL.")
@click.option("--pending", is_flag=True, help="Only servers that need a restart for changed settings.")
@click.option("--switchover", is_flag=True, help="Switch over first: the leader's server restarts as a standby.")
@click.option("--insist", is_flag=True, help="Restart although a server has failed to start with the pending settings.")
@click.option("--timeout", metavar="SECONDS", help="How long a server may take to start.")
@options.dry_run
@options.force_with("Do not ask. With --scheduled, also replace a restart that is already scheduled.")
@click.option("-v", "--verbose", is_flag=True, help="With --pending and --force or --yes: print successful restarts, too.")
def restart(
    context: CommandContext,
    words: tuple[str, ...],
    role: str,
    scheduled: str | None,
    dry_run: bool,
    verbose: bool,
    everything: bool,
    patterns: Sequence[str],
    **how: Any,
) -> ExitCode:
    """Restart the servers, the leader's last.

    The named members, by default all, restart one after another. A member that does not answer is skipped. If a server does
    not start again, the rest are not restarted. For cron: `pgctl restart --pending --force` prints nothing unless something
    went wrong or a member is down. If a server does not start with changed settings, its agent starts it with the former
    ones. No other server is then restarted for those settings, until you undo the change or give --insist.

    The command ends when commits work and the standbys stream again.

    With --all, a cluster that is not fit is skipped and named, and a server that does not start again stops the whole run.
    """
    at = times.parse(scheduled, context.local_time())
    wanted = RestartOptions(scheduled_at=at, **how)
    _check_options(wanted, context.local_time())
    for_cron = wanted.pending and (wanted.force or prompt.assumes_yes()) and not verbose
    context.quiet = for_cron and context.output_format is Format.PRETTY and not sys.stdout.isatty()
    if options.is_for_fleet(everything, patterns, words):
        return _restart_fleet(context, patterns, role, wanted, dry_run=dry_run)
    cluster, names = target.read_target(context, words)
    chosen = {member.name for member in target.select_members(cluster, names, role)}
    wanted = replace(wanted, leader_only=chosen <= {cluster.leader_name})
    runner = Runner(context, cluster)
    is_unattended = for_cron and not sys.stdout.isatty()
    plan = runner.wait(partial(_plan, chosen, wanted, is_unattended), Detail.KEYS if at else Detail.STATUSES)
    members = plan.members
    if not members:
        context.print_message(
            "No restart is pending." if wanted.pending else f"{cluster.scope} has no member with the role {role}."
        )
        if wanted.pending and (held := restarts.held_by_remote_primary(cluster)):
            context.print_message(f"In {cluster.scope} {held}: {restarts.LOWER_THERE_FIRST}.")
        context.print_output(member_operations.render((), already_printed=True))
        if wanted.pending and runner.seen.restarted and not dry_run:
            return outcome.confirm(context, plan.before, runner.seen.restarted)
        return ExitCode.DONE if wanted.pending else ExitCode.FAILED
    down = {} if at else restart_forecast.down_members(context, runner.seen)
    if dry_run:
        permission.check(context, members, schema.RESTART)
        context.warn(*restart_forecast.warnings(plan, down))
        expected = restart_forecast.predict(context, plan, runner.seen, down)
        return context.print_output(forecast.render(cluster.scope, expected))
    if wanted.force or context.quiet:
        context.warn(*restart_forecast.warnings(plan, down))
    else:
        restart_forecast.confirm(context, plan, runner.seen, down)
    results = plan.run(context, runner)
    output = member_operations.render(results, already_printed=True)
    if output.code is ExitCode.DONE and at is None:
        output = output._replace(code=rolling_restart.await_service(context, plan.before, results))
    return context.print_output(output)


def _plan(chosen: Collection[str], wanted: RestartOptions, is_unattended: bool, seen: Observation) -> Wait | RollingRestart:
    """Returns the turns of the chosen members, by what they have just answered. Raises as `select_members` does."""
    if seen.store_error is not None:
        raise seen.store_error
    plan = RollingRestart.of(
        seen, [each for each in target.select_members(current_cluster(seen)) if each.name in chosen], wanted
    )
    rolling_restart.check_no_failure(plan.before, plan.members, wanted)
    if wanted.pending and not plan.members and (others := await_others(seen, wanted)) is not None:
        if isinstance(others, Wait):  # a server that starts has nothing pending, and has not had its turn yet
            return others
        raise RequestRefused(f"nothing is restarted: {others}", hint="`pgctl status` says more.")
    may_mail = is_unattended and plan.members and wanted.scheduled_at is None
    wait = restart_forecast.await_streams(seen) if may_mail else None
    return wait or rolling_restart.await_late_members(seen, wanted) or plan


def _restart_fleet(
    context: CommandContext, patterns: Sequence[str], role: str, wanted: RestartOptions, *, dry_run: bool
) -> ExitCode:
    option = "--match" if patterns else "--all"
    if not wanted.pending:
        raise UsageError(f"{option} needs --pending", hint="To restart servers that do not need it, name their cluster.")
    for other, is_given in {"--scheduled": wanted.scheduled_at, "--insist": wanted.insist, "--any": wanted.any_one}.items():
        if is_given:
            raise UsageError(f"{option} and {other} exclude each other", hint=f"Use {other} on one cluster at a time.")
    wanted = replace(wanted, leader_only=role in ("leader", "primary", "standby-leader"))
    restart_of_fleet = FleetRestart(context, patterns, role, wanted)
    if dry_run:
        return context.print_output(restart_of_fleet.predict())
    if not wanted.force:
        restart_of_fleet.confirm()
    output = restart_of_fleet.run()
    return output.code if context.quiet else context.print_output(output)


def _check_options(options: RestartOptions, now: datetime) -> None:
    """Refuses what every agent would, so that a dry run does too."""
    _check_timeout(options.timeout)
    if options.scheduled_at is not None and options.insist:
        raise UsageError("--insist and --scheduled exclude each other")
    if options.scheduled_at is not None and options.scheduled_at <= now:
        raise RequestRefused(restarts.IN_THE_PAST, hint=f"It is {times.to_text(now)} now.")
    if options.version is not None and (why := restarts.version_error(options.version)) is not None:
        raise RequestRefused(why)


def _check_timeout(text: str | None) -> None:
    try:
        valid = text is None or parse_duration(text) > 0
    except ValueError:
        valid = False
    if not valid:
        raise UsageError("--timeout must be a positive number of seconds", hint="Such as 60, 60s or 5m.")
