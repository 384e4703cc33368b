"""Has `pgctl recover`, the command for point-in-time recovery.

One member restores a backup and replays WAL up to the recovery target `to`. Without --only, the leader then hands over to
that member. A cluster's only member restores beside its running server instead, and then switches to that data.
If an earlier run was interrupted, the member has recovered to `to` already, or is doing so. The command is then *resumed*:
it requests no new recovery, and continues from there.
"""

from datetime import datetime

import click

from pgctl.backup import operations
from pgctl.backup.cli import follow, plan
from pgctl.cli import choices, options
from pgctl.cli.changes import consent
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, permission
from pgctl.cli.output import formats, prompt, times
from pgctl.model.members.member import Member
from pgctl.model.server import outside_links
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import ExitCode, UsageError
from pgctl.setup.cli import outcome


@options.command("recover")
@options.cluster
@click.option(
    "--to",
    "target",
    metavar="TIME",
    required=True,
    help='The recovery target, such as 14:05, "yesterday 14:05", "30 minutes ago", or "2026-12-18 14:05".',
)
@click.option("-m", "--member", "name", metavar="NAME", shell_complete=choices.members, help="Restore on this member.")
@click.option(
    "--only", is_flag=True, help="Restore only one member, from which you can read lost rows. The cluster keeps its data."
)
@options.force
@options.dry_run
def recover(
    context: CommandContext, cluster: str | None, target: str, name: str | None, only: bool, force: bool, dry_run: bool
) -> ExitCode:
    """Point-in-time recovery of the cluster, or of one standby.

    One member is restored from a base backup and the archived WAL while the cluster keeps running. Then it is promoted,
    and the cluster loses what was written after the recovery target. The former leader keeps that data. With --only the
    member is opened for reading instead, until `pgctl reinit` makes it a standby again.

    The command ends when commits work on the recovered data and the standbys stream, or with --only when the member can be
    read.
    """
    if only and name is None:
        raise UsageError("--only needs --member", hint="Name a member that the cluster can do without.")
    to = plan.parse_target(context, target)
    current_cluster = context.read_cluster(cluster)
    statuses = member_operations.ask_status(context, current_cluster.members)
    member = plan.select_member(current_cluster, statuses, name, to, only=only)
    if dry_run:
        permission.check(context, (member,), operations.RECOVER.path)
    is_resumed = any(follow.has_recovery_target(status, to) for status in statuses if status.name == member.name)
    recovery_plan = None if is_resumed else plan.make(context, current_cluster, member, to)
    if not only:
        plan.check_handover(context, current_cluster, member, to, recovery_plan.backup.size if recovery_plan else 0)
    if dry_run and recovery_plan is not None:
        recovery_plan = plan.check_archive(context, member, to, recovery_plan)
    # The forecast lists the steps, how long writes will wait, and which data will be lost.
    expected = plan.forecast(current_cluster, member, to, recovery_plan, only=only)
    if dry_run:
        return context.print_output(consent.dry_run(current_cluster.scope, expected))
    context.print_message(*expected.lines)
    changes_nothing = is_resumed and only
    if not force and not changes_nothing:
        question = f"Restore {member.name}?" if only else f"Recover {current_cluster.scope} to {times.to_exact_text(to)}?"
        prompt.confirm(question)
    return _run_recovery(context, current_cluster, member, to, is_resumed=is_resumed, only=only)


def _run_recovery(
    context: CommandContext, current_cluster: Cluster, member: Member, to: datetime, *, is_resumed: bool, only: bool
) -> ExitCode:
    """Recovers the member. With `only` it stays a standby that can be read, and otherwise it becomes the leader."""
    if plan.has_only_leader(current_cluster) and not only:
        return _recover_only_member(context, current_cluster, member, to, is_resumed=is_resumed)
    result_text = _recover_standby(context, current_cluster, member, to, is_resumed=is_resumed, only=only)
    if only:
        _print_restored_member(context, current_cluster, member, to, result_text)
        return ExitCode.DONE
    context.print_message(f"{member.name} {result_text}.")
    return _promote_recovered(context, current_cluster.scope, member, to)


def _recover_only_member(
    context: CommandContext, cluster: Cluster, member: Member, to: datetime, *, is_resumed: bool
) -> ExitCode:
    """Recovers a cluster of one member, whose agent switches to the recovered data by itself."""
    resume_command = plan.resume_command(cluster.scope, member, to, only=False)
    previous_recovery_time = follow.last_recovery_time(context, member)
    # `sent_requests` is what the user is told continues if this command is interrupted.
    context.sent_requests.append(f"recovery of {member.name}, which changes over by itself and cannot be withdrawn")
    if not is_resumed:
        follow.request_recovery(context, member, to)
    follow.wait_for_only_member(context, member, previous_recovery_time, resume_command)
    follow.print_repository(context, cluster, member)
    return _confirm_and_report(context, cluster, member, to)


def _recover_standby(
    context: CommandContext, cluster: Cluster, member: Member, to: datetime, *, is_resumed: bool, only: bool
) -> str:
    """Requests the recovery unless the command is resumed, waits for it, and returns the member's last status."""
    resume_command = plan.resume_command(cluster.scope, member, to, only=only)
    previous_recovery_time = follow.last_recovery_time(context, member)
    if not is_resumed:
        cancel = f"`pgctl reinit {cluster.scope} {member.name}` cancels it"
        context.sent_requests.append(f"recovery of {member.name}. {resume_command} continues it; {cancel}")
        follow.request_recovery(context, member, to, only=only)
    # The time of the previous recovery tells this request's result from an older one. Without a request there is nothing to
    # tell apart.
    text = follow.wait_for_recovery(context, cluster.scope, member, to, None if is_resumed else previous_recovery_time)
    follow.print_repository(context, cluster, member)
    return text


def _print_restored_member(context: CommandContext, cluster: Cluster, member: Member, to: datetime, text: str) -> None:
    """Prints the result of --only, and how to use the restored member."""
    value = {"cluster": cluster.scope, "member": member.name, "to": times.to_exact_text(to)}
    context.print_output(formats.single_result(f"{member.name} {text}.", {**value, "result": "restored"}))
    _print_outside_links(context, member, plan.resume_command(cluster.scope, member, to, only=False))
    _print_usage(context, cluster, member)


def _promote_recovered(context: CommandContext, scope: str, member: Member, to: datetime) -> ExitCode:
    """Makes the recovered member the leader, and prints the result."""
    cluster = context.read_cluster(scope)  # another member may be the leader by now
    context.sent_requests[:] = [f"{member.name} becomes the leader of {scope}, with the data of {times.to_exact_text(to)}"]
    follow.hand_over(context, cluster, member, to, plan.resume_command(scope, member, to, only=False))
    return _confirm_and_report(context, cluster, member, to)


def _confirm_and_report(context: CommandContext, before: Cluster, member: Member, to: datetime) -> ExitCode:
    """Waits until the cluster serves, and prints the result. `before` is the cluster under its former leader."""
    code = outcome.confirm(context, before)
    line = f"{before.scope} has been recovered to {times.to_exact_text(to)}, and {member.name} is the leader."
    value = {"cluster": before.scope, "member": member.name, "to": times.to_exact_text(to), "result": "recovered"}
    context.print_output(formats.single_result(line, value))
    context.print_message(
        f"The data from before the recovery are kept on {before.leader_name}, in <data_dir>.diverged-<date>. "
        "Delete that directory once you no longer need it."
    )
    return code


def _print_outside_links(context: CommandContext, member: Member, promote_command: str) -> None:
    """Lists the restored member's subscriptions and scheduled jobs, which do not run, and its foreign servers."""
    result = member_operations.call(context, member, operations.LIST_LINKS, None)
    if (links := result.read(operations.LIST_LINKS)) is None:
        # An older agent answers with status 200 too, but with something else than this list.
        reason = "its agent is too old, and may have run them for a moment" if result.status == 200 else result.text
        context.warn(f"{member.name} did not list its subscriptions, scheduled jobs and foreign servers: {reason}")
        return
    how_to_enable = f"they run again if the whole cluster continues from here, by {promote_command}"
    if lines := outside_links.report_on_standby(links, how_to_enable):
        context.print_message(*lines)


def _print_usage(context: CommandContext, cluster: Cluster, member: Member) -> None:
    host, port = addresses.host_port(member.conn_url or "") or ("HOST", 5432)
    context.print_message(
        f"read it:       pgctl query {cluster.scope} -m {member.name} -d DATABASE -c 'SELECT ...'",
        f"copy a table:  pg_dump -h {host} -p {port} -U OWNER -t TABLE DATABASE | pgctl psql {cluster.scope} -d DATABASE",
        f"when done:     pgctl reinit {cluster.scope} {member.name}    (it is a standby again)",
    )
