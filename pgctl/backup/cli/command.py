"""Has `pgctl recover`, the command for point-in-time recovery.

One member restores a backup and replays WAL up to the recovery target `to`. Without --only, the leader then hands over to
that member. A cluster's only member restores beside its running server instead, and then switches to that data.
If an earlier run was interrupted, the member has recovered to `to` already, or is doing so. The command is then *resumed*:
it requests no new recovery, and continues from there.
"""

from functools import partial

import click

from pgctl.backup import operations
from pgctl.backup.cli import follow, plan
from pgctl.backup.cli.follow import Recovery
from pgctl.cli import choices, options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats, prompt, times
from pgctl.cli.output.formats import CommandOutput, Format
from pgctl.cli.procedures import consent, member_operations
from pgctl.model.server import outside_links
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import UsageError
from pgctl.setup.cli import outcome

_TABLE_AND_PARTITIONS = (
    "WITH RECURSIVE t(o) AS (SELECT 'TABLE'::regclass UNION SELECT inhrelid FROM pg_inherits, t WHERE inhparent = o) "
    "SELECT '-t' || o FROM t"
)
"""Yields options for pg_dump, whose -t leaves out the rows of partitions. --table-and-children needs PostgreSQL 16."""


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
) -> CommandOutput:
    """Point-in-time recovery of the cluster, or of one standby.

    One member is restored from a base backup and the archived WAL while the cluster keeps running. Then it is promoted,
    and the cluster loses what was written after the recovery target. The former leader keeps that data. With --only the
    member is opened for reading instead, until `pgctl reinit` makes it a standby again.

    A second recovery to the same target loses what was written since the first one. For an hour it is refused with --force
    or --yes.

    The command ends when commits work on the recovered data and the standbys stream, or with --only when the member can be
    read.
    """
    if only and name is None:
        raise UsageError("--only needs --member", hint="Name a member that the cluster can do without.")
    to = plan.parse_target(context, target)
    is_asked = not force and not prompt.assumes_yes()
    propose = partial(plan.propose, context, cluster, name, to, only=only, dry_run=dry_run, is_asked=is_asked)
    if dry_run:
        return consent.dry_run(context.scope(cluster), propose().announcement)
    recovery = consent.obtain_aloud(context, propose, force=force)
    member = recovery.member
    result_text = follow.restore(context, recovery)
    if only:
        advice = (*_describe_outside_links(context, recovery), *_describe_usage(recovery))
        return _result(context, recovery, f"{member.name} {result_text}.", "restored", *advice)
    if recovery.is_on_leader:  # its agent has switched to the recovered data by itself
        return _confirm_result(context, recovery, recovery.cluster)
    context.print_message(f"{member.name} {result_text}.")
    latest = context.read_cluster(recovery.cluster.scope)
    if latest.leader_name != recovery.cluster.leader_name:  # the loss is the same, but another host has to keep the data
        plan.check_handover(context, latest, member, recovery.to, recovery.backup_size)
        consent.extend_to_leader(context, latest)
    follow.hand_over(context, latest, recovery)
    return _confirm_result(context, recovery, latest)


def _confirm_result(context: CommandContext, recovery: Recovery, before: Cluster) -> CommandOutput:
    """Waits until the cluster serves, and returns the result. `before` is the cluster under its former leader."""
    outcome.confirm(context, before)
    for name in sorted(membership.silent_members(before)):  # unlike after a switchover, its data are now wrong
        context.warn(
            f"{name} does not report to the DCS. Until it does, its server may serve the data from before the recovery"
        )
    target_text = times.to_exact_text(recovery.to)
    line = f"{before.scope} has been recovered to {target_text}, and {recovery.member.name} is the leader."
    advice = (
        f"The data from before the recovery are kept on {before.leader_name}, in <data_dir>.diverged-<date>. "
        "Delete that directory once you no longer need it."
    )
    return _result(context, recovery, line, "recovered", advice)


def _result(context: CommandContext, recovery: Recovery, line: str, result: str, *advice: str) -> CommandOutput:
    """Returns the output, which ends with the advice. In a format for programs the advice is printed as a message."""
    value = {"cluster": recovery.cluster.scope, "member": recovery.member.name, "to": times.to_exact_text(recovery.to)}
    if context.output_format is not Format.PRETTY:
        context.print_message(*advice)
    return formats.single_result(line, {**value, "result": result})._replace(pretty=(line, *advice))


def _describe_outside_links(context: CommandContext, recovery: Recovery) -> tuple[str, ...]:
    """Returns lines on the member's subscriptions and scheduled jobs, which do not run, and on its foreign servers."""
    member = recovery.member
    result = member_operations.call(context, member, operations.LIST_LINKS, None)
    if (links := result.read(operations.LIST_LINKS)) is None:
        context.warn(f"{member.name} did not list its subscriptions, scheduled jobs and foreign servers: {result.text}")
        return ()
    promote_command = recovery._replace(only=False).command
    how_to_enable = f"they run again if the whole cluster continues from here, by {promote_command}"
    return tuple(outside_links.report_on_standby(links, how_to_enable))


def _describe_usage(recovery: Recovery) -> tuple[str, ...]:
    scope = recovery.cluster.scope
    member = recovery.member
    host, port = addresses.host_port(member.conn_url or "") or ("HOST", 5432)
    source = f"-h {host} -p {port} -U OWNER -d DATABASE"
    return (
        f"read it:       pgctl query {scope} -m {member.name} -d DATABASE -c 'SELECT ...'",
        f'copy a table:  psql {source} -At -c "{_TABLE_AND_PARTITIONS}" \\',
        f"                 | xargs -rd '\\n' pg_dump {source} | pgctl psql {scope} -d DATABASE",
        f"when done:     pgctl reinit {scope} {member.name}    (it is a standby again)",
    )
