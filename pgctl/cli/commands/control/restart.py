"""`pgctl restart`: restart servers one after another, the standbys' first and the leader's last.

This module checks the options, plans the restart and asks the user. `rolling_restart` carries it out in one cluster, and
`fleet_restart` in many.
"""

import sys
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Any

import click

from pgctl.cli import options, target
from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.restart import restart_forecast, rolling_restart
from pgctl.cli.operations.restart.fleet_restart import FleetRestart
from pgctl.cli.operations.restart.restart_turn import RestartOptions, await_others, current_cluster
from pgctl.cli.operations.restart.rolling_restart import RollingRestart
from pgctl.cli.output import prompt, times
from pgctl.cli.output.formats import CommandOutput, Format
from pgctl.cli.procedures import consent, member_operations, outcome, permission
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import Detail, Observation, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.overview import acting_leader, restarts
from pgctl.model.overview.announcement import Announcement
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused, UsageError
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
@click.option("--timeout", metavar="SECONDS", help="How long a server may take to restart. A late primary fails over.")
@options.dry_run
@options.force_with("Do not ask. With --scheduled, also replace a restart that is already scheduled.")
@click.option("-v", "--verbose", is_flag=True, help="With --pending and --force or --yes: print successful restarts, too.")
def restart(
    context: CommandContext,
    words: tuple[str, ...],
    scheduled: str | None,
    dry_run: bool,
    verbose: bool,
    everything: bool,
    patterns: Sequence[str],
    **other_options: Any,
) -> CommandOutput | None:
    """Restart the servers, the leader's last.

    The named members, by default all, restart one after another. A member that does not answer is skipped. If a server does
    not start again, the rest are not restarted. For cron: `pgctl restart --pending --force` prints nothing unless something
    went wrong, or a member is down during a restart. If a server does not start with changed settings, its agent starts it
    with the former ones. No other server is then restarted for those settings, until you undo the change or give --insist.

    The command ends when commits work and the standbys stream again.

    With --all, a cluster that is not fit is skipped and named, and a server that does not start again stops the whole run.
    """
    scheduled_at = times.parse(scheduled, context.local_time())
    restart_options = RestartOptions(scheduled_at=scheduled_at, refuses_same_schedule=context.is_patronictl, **other_options)
    _check_options(restart_options, context.local_time())
    # `--pending --force` is the form for cron, which mails any output. So without a terminal, progress is not printed.
    is_for_cron = restart_options.pending and (restart_options.force or prompt.assumes_yes()) and not verbose
    context.quiet = is_for_cron and context.output_format is Format.PRETTY and not sys.stdout.isatty()
    if options.is_for_fleet(everything, patterns, words):
        return _restart_fleet(context, patterns, restart_options, dry_run=dry_run)
    is_unattended = is_for_cron and not sys.stdout.isatty()
    return _restart_cluster(context, words, restart_options, is_unattended=is_unattended, dry_run=dry_run)


def _restart_cluster(
    context: CommandContext,
    words: tuple[str, ...],
    restart_options: RestartOptions,
    *,
    is_unattended: bool,
    dry_run: bool,
) -> CommandOutput | None:
    """Plans and carries out the restart in one cluster. `words` are the command's arguments: the cluster and its members."""
    cluster, names = target.read_target(context, words)
    runner = Runner(context, cluster)

    def propose() -> Proposal[RollingRestart]:
        # A scheduled restart is planned from the DCS alone. For an immediate one the members are asked for their status.
        detail = Detail.KEYS if restart_options.scheduled_at else Detail.VERDICT
        plan = runner.wait(partial(_plan_restart, names, restart_options, is_unattended), detail)
        if not plan.members:
            return Proposal(Announcement("restart"), plan)
        if dry_run:
            permission.check(context, plan.members, schema.RESTART)
        announcement = restart_forecast.announce(context, plan, runner.seen, is_dry_run=dry_run)
        return Proposal(announcement, replace(plan, skipped=restart_forecast.announced_as_skipped(plan, runner.seen)))

    if dry_run:
        announcement, plan = propose()
        if plan.members:
            return consent.dry_run(cluster.scope, announcement)
    else:
        plan = consent.obtain(context, propose, force=restart_options.force or context.quiet)
    if plan.members:
        return _restart_members(context, plan, runner)
    _report_nothing_to_restart(context, cluster, restart_options.role, pending=restart_options.pending)
    # With --pending it is normal that nothing is to be done. Otherwise the user has chosen a role that no member has.
    if not restart_options.pending:
        context.outbox.conclude(Outcome.REFUSED)
    elif runner.seen.restarted and not dry_run:  # by somebody else
        outcome.confirm(context, plan.before, runner.seen.restarted)
    return member_operations.report(context, ())


def _restart_members(context: CommandContext, plan: RollingRestart, runner: Runner) -> CommandOutput:
    """Restarts the servers, and waits until commits work."""
    results = plan.run(context, runner)
    if member_operations.have_succeeded(results) and plan.options.scheduled_at is None:
        rolling_restart.await_service(context, plan.before, results)
    return member_operations.report(context, results, already_printed=True)


def _report_nothing_to_restart(context: CommandContext, cluster: Cluster, role: str, *, pending: bool) -> None:
    context.print_message("No restart is pending." if pending else f"{cluster.scope} has no member with the role {role}.")
    # A standby cluster cannot lower a limit such as max_connections below the value on its remote primary.
    if pending and (held_limits := restarts.held_by_remote_primary(cluster)):
        context.print_message(f"In {cluster.scope} {held_limits}: {restarts.LOWER_THERE_FIRST}.")


def _plan_restart(
    names: Sequence[str], restart_options: RestartOptions, is_unattended: bool, seen: Observation
) -> Wait | RollingRestart:
    """Returns which of the chosen members restart and in what order, or a `Wait` if it is too early to decide that.

    `is_unattended` means that cron runs the command, and would mail any warning. Raises PgctlError if the restart is
    refused.
    """
    seen.require_dcs()
    # The roles are taken from each reading, because they may change during a wait or the question.
    chosen_members = target.select_members(current_cluster(seen), names, restart_options.role)
    leader_only = all(member.name == seen.keys.leader_name for member in chosen_members)
    restart_options = replace(restart_options, leader_only=leader_only)
    plan = RollingRestart.of(seen, chosen_members, restart_options)
    if plan.before.leader_member in plan.members:
        acting_leader.require_dcs(seen.keys, seen.reading.answers)
    rolling_restart.check_no_failure(plan.before, plan.members, restart_options)
    # A server reports no pending restart while it starts. So "nothing is pending" counts only once the restarts that others
    # have requested are over. The obstacle is a `Wait` while one goes on, and a sentence if a server has stayed down.
    seems_nothing_pending = restart_options.pending and not plan.members
    if seems_nothing_pending and (obstacle := await_others(seen, restart_options)) is not None:
        if isinstance(obstacle, Wait):
            return obstacle
        raise RequestRefused(f"nothing is restarted: {obstacle}", hint="`pgctl status` says more.")
    # Another host's cron job may just have restarted a standby. It gets time to stream again, which spares a warning.
    would_mail_warnings = is_unattended and plan.members and restart_options.scheduled_at is None
    if would_mail_warnings and (wait := restart_forecast.await_streams(seen)):
        return wait
    # A member that runs Patroni may not have read the changed settings yet, and would be missing from the plan.
    return rolling_restart.await_late_members(seen, restart_options) or plan


def _restart_fleet(
    context: CommandContext, patterns: Sequence[str], restart_options: RestartOptions, *, dry_run: bool
) -> CommandOutput | None:
    """Carries out the pending restarts of all clusters that match the patterns, for --all and --match."""
    option = "--match" if patterns else "--all"
    if not restart_options.pending:
        raise UsageError(f"{option} needs --pending", hint="To restart servers that do not need it, name their cluster.")
    single_cluster_options = {
        "--scheduled": restart_options.scheduled_at,
        "--insist": restart_options.insist,
        "--any": restart_options.any_one,
    }
    for other_option, is_given in single_cluster_options.items():
        if is_given:
            raise UsageError(
                f"{option} and {other_option} exclude each other", hint=f"Use {other_option} on one cluster at a time."
            )
    is_for_leaders = restart_options.role in ("leader", "primary", "standby-leader")
    restart_options = replace(restart_options, leader_only=is_for_leaders, is_for_fleet=True)
    read_fleet = partial(FleetRestart, context, patterns, restart_options)
    if dry_run:
        return read_fleet().predict()
    fleet_restart = consent.obtain(context, lambda: read_fleet().propose(), force=restart_options.force)
    output = fleet_restart.run()
    return None if context.quiet else output


def _check_options(options: RestartOptions, now: datetime) -> None:
    """Raises PgctlError for options that every agent would refuse, so that a dry run refuses them too."""
    _check_timeout(options.timeout)
    if options.scheduled_at is not None and options.insist:
        raise UsageError("--insist and --scheduled exclude each other")
    if options.scheduled_at is not None and options.scheduled_at <= now:
        raise RequestRefused(restarts.IN_THE_PAST, hint=f"It is {times.to_text(now)} now.")
    if options.version is not None and (why := restarts.version_error(options.version)) is not None:
        raise RequestRefused(why)


def _check_timeout(text: str | None) -> None:
    try:
        is_valid = text is None or parse_duration(text) > 0
    except ValueError:
        is_valid = False
    if not is_valid:
        raise UsageError("--timeout must be a positive number of seconds", hint="Such as 60, 60s or 5m.")
