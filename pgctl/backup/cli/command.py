"""`pgctl recover`: point-in-time recovery."""

from datetime import datetime

import click

from pgctl.backup import operations
from pgctl.backup.cli import follow, plan
from pgctl.cli import choices, options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, member_operations, permission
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
    found = context.read_cluster(cluster)
    statuses = member_operations.ask_status(context, found.members)
    member = plan.select_member(found, statuses, name, to, only=only)
    if dry_run:
        permission.check(context, (member,), operations.RECOVER.path)
    there = any(follow.has_recovery_target(status, to) for status in statuses if status.name == member.name)
    wanted = None if there else plan.make(context, found, member, to)
    if not only:
        plan.check_handover(context, found, member, to, wanted.backup.size if wanted else 0)
    if dry_run and wanted is not None:
        wanted = plan.check_archive(context, member, to, wanted)
    expected = plan.forecast(found, member, to, wanted, only=only)
    if dry_run:
        return context.print_output(forecast.render(found.scope, expected))
    context.print_message(*expected.steps, *forecast.costs(expected))
    if not force and not (there and only):
        prompt.confirm(f"Restore {member.name}?" if only else f"Recover {found.scope} to {times.to_exact_text(to)}?")
    again = plan.resume_command(found.scope, member, to, only=only)
    before = follow.last_recovery_time(context, member)
    if plan.has_only_leader(found) and not only:
        context.sent_requests.append(f"recovery of {member.name}, which changes over by itself and cannot be withdrawn")
        if not there:
            follow.request_recovery(context, member, to)
        follow.wait_for_only_member(context, member, before, again)
        follow.print_repository(context, found, member)
        return _finish(context, found, member, to)
    if not there:
        cancel = f"`pgctl reinit {found.scope} {member.name}` cancels it"
        context.sent_requests.append(f"recovery of {member.name}. {again} continues it; {cancel}")
        follow.request_recovery(context, member, to)
    text = follow.wait_for_recovery(context, found.scope, member, to, None if there else before)
    follow.print_repository(context, found, member)
    if only:
        value = {"cluster": found.scope, "member": member.name, "to": times.to_exact_text(to)}
        context.print_output(formats.single_result(f"{member.name} {text}.", {**value, "result": "restored"}))
        _print_links(context, member, plan.resume_command(found.scope, member, to, only=False))
        _print_usage(context, found, member)
        return ExitCode.DONE
    context.print_message(f"{member.name} {text}.")
    now = context.read_cluster(found.scope)  # another member may be the leader by now
    context.sent_requests[:] = [
        f"{member.name} becomes the leader of {found.scope}, with the data of {times.to_exact_text(to)}"
    ]
    follow.hand_over(context, now, member, to, again)
    return _finish(context, now, member, to)


def _finish(context: CommandContext, before: Cluster, member: Member, to: datetime) -> ExitCode:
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


def _print_links(context: CommandContext, member: Member, promote: str) -> None:
    """Lists what the restored member does not run, and what it may still reach."""
    result = member_operations.call(context, member, operations.LIST_LINKS, None)
    if (links := result.read(operations.LIST_LINKS)) is None:
        why = "its agent is too old, and may have run them for a moment" if result.status == 200 else result.text
        context.warn(f"{member.name} did not list its subscriptions, scheduled jobs and foreign servers: {why}")
        return
    switch_on = f"they run again if the whole cluster continues from here, by {promote}"
    if lines := outside_links.report_on_standby(links, switch_on):
        context.print_message(*lines)


def _print_usage(context: CommandContext, cluster: Cluster, member: Member) -> None:
    host, port = addresses.host_port(member.conn_url or "") or ("HOST", 5432)
    context.print_message(
        f"read it:       pgctl query {cluster.scope} -m {member.name} -d DATABASE -c 'SELECT ...'",
        f"copy a table:  pg_dump -h {host} -p {port} -U OWNER -t TABLE DATABASE | pgctl psql {cluster.scope} -d DATABASE",
        f"when done:     pgctl reinit {cluster.scope} {member.name}    (it is a standby again)",
    )
