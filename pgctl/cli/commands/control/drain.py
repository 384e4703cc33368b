"""`pgctl drain` and `pgctl undrain`: take a member out of service for work on its host, and put it back."""

import shlex
from collections.abc import Callable, Sequence
from functools import partial

import click

from pgctl.cli import choices, members_on_host, options, target
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.members_on_host import MemberOfCluster, OnHost
from pgctl.cli.operations.drain import drain as drain_operations
from pgctl.cli.operations.drain import undrain as undrain_operations
from pgctl.cli.operations.drain.drain_steps import Complete, DrainOptions
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.stored import drains
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, StoreUnreachable, TimeIsUp, UsageError

_member_argument = click.argument(
    "words", nargs=-1, metavar="[CLUSTER] [MEMBER]", shell_complete=choices.clusters_and_members
)
_host_option = click.option(
    "--host", metavar="HOST", help="The members of all clusters on the host with this name or address."
)


@options.command("drain")
@_member_argument
@_host_option
@click.option(
    "--for",
    "seconds",
    type=options.Duration(1, drains.MAX_DURATION_S),
    default="1h",
    show_default=True,
    help="For so long its absence raises no alert.",
)
@click.option(
    "--grace",
    type=options.Duration(0, 86400),
    default="30s",
    show_default=True,
    help="For so long queries on a standby may continue.",
)
@click.option("--dry-run", is_flag=True, help="Change nothing: say whether the cluster can spare the member.")
@options.force
def drain(
    context: CommandContext,
    words: tuple[str, ...],
    host: str | None,
    seconds: float,
    grace: float,
    *,
    dry_run: bool,
    force: bool,
) -> CommandOutput:
    """Take a member out of service, so that its host can go down.

    It switches over if the member is the leader, moves the synchronous role, takes the member out of the read port, and
    ends its sessions. It is refused if the cluster needs the member. On a terminal it asks before a switchover. The command
    ends when the host may go down. The member stays drained until `pgctl undrain`, also across a reboot.
    """
    on_host = _select_members(context, words, host)
    members = on_host.members
    drain_options = DrainOptions("", seconds, grace)
    propose = partial(_propose, context, members, drain_options)
    if dry_run:
        announcement, switching = propose()
        context.warn(*announcement.warnings)

        def describe_forecast(member: MemberOfCluster) -> tuple[str, str]:
            switchover_note = ", by a switchover" if member in switching else ""
            return "possible", f"{member.name} of {member.scope} can be drained{switchover_note}. Nothing was changed."

        return _act_on_each(context, members, describe_forecast)
    # Scripts drain without a terminal, and have never been asked.
    switching = consent.obtain(context, propose, force=force or not prompt.is_interactive(), ask=consent.ask_with_steps)

    def drain_member(member: MemberOfCluster) -> tuple[str, str]:
        # The switchover for one member may promote another one on the same host.
        may_switch_over = any(each.scope == member.scope for each in switching)
        own_options = drain_options._replace(name=member.name, may_switch_over=may_switch_over)
        return drain_operations.drain(context, member.scope, own_options)

    output = _act_on_each(context, members, drain_member)
    if host is not None:
        _report_whether_host_is_free(context, host, on_host)
    return output


def _propose(
    context: CommandContext, members: Sequence[MemberOfCluster], drain_options: DrainOptions
) -> Proposal[list[MemberOfCluster]]:
    """Returns what the drains will do, with the members that need a switchover. Raises PgctlError.

    All members are checked before any is drained, so that no cluster switches over for a host that cannot be freed.
    """
    previews = {}
    for index, member in enumerate(members):
        drained_earlier = tuple(earlier.name for earlier in members[:index] if earlier.scope == member.scope)
        own_options = drain_options._replace(name=member.name)
        previews[member] = drain_operations.preview(context, member.scope, own_options, drained_earlier)
    switching = [member for member, preview in previews.items() if preview.needs_switchover]
    scopes = ", ".join(member.scope for member in switching)
    undrains = " and ".join(f"`{shlex.join(('pgctl', 'undrain', member.scope, member.name))}`" for member in members)
    is_one_cluster = len({member.scope for member in members}) == 1
    announcement = Announcement(
        "drain",
        question=f"Writes pause for a switchover of {scopes}. Continue?" if switching else "",
        warnings=tuple(warning for preview in previews.values() for warning in preview.warnings),
        costs=(
            *(Cost(f"a switchover of {member.scope}") for member in switching),
            *(cost for preview in previews.values() for cost in preview.costs),
        ),
        keeps_commits=bool(switching),
        changes=tuple(Complete.title.format(member.name) for member in members),
        if_unfinished=f"Run the same command again to continue, or {undrains}.",
        cluster=previews[members[0]].cluster if is_one_cluster else None,
    )
    return Proposal(announcement, switching)


def _report_whether_host_is_free(context: CommandContext, host: str, on_host: OnHost) -> None:
    """Says whether the host may go down after its members' drains have ended."""
    if context.outbox.conclusions - SUCCESSFUL:
        context.print_message(f"{host} must stay up.")
    elif on_host.doubts:  # the host may have further members, which were not drained
        context.print_message(f"It is not known whether {host} may go down. Give --host its address, or drain by name.")
        context.outbox.conclude(Outcome.UNKNOWN)
    elif context.relayed_store is not None:  # with an access file, only one cluster's members could be found
        context.print_message(f"{on_host.members[0].scope} no longer needs {host}. An access file shows no other cluster.")
    else:
        context.print_message(f"{host} may go down now.")


@options.command("undrain")
@_member_argument
@_host_option
@click.option("--no-wait", is_flag=True, help="End the drain at once, even if the member is not back.")
@options.yes
def undrain(context: CommandContext, words: tuple[str, ...], host: str | None, no_wait: bool) -> CommandOutput:
    """Put a drained member back into service.

    It first waits up to two minutes for the member's host to be back. The command ends when the member streams and serves
    reads. The primary stays where it is.
    """
    members = _select_members(context, words, host).members

    def undrain_member(member: MemberOfCluster) -> tuple[str, str]:
        return undrain_operations.undrain(context, member.scope, member.name, wait=not no_wait)

    return _act_on_each(context, members, undrain_member)


def _act_on_each(
    context: CommandContext, members: Sequence[MemberOfCluster], act: Callable[[MemberOfCluster], tuple[str, str]]
) -> CommandOutput:
    """Calls `act` for one member after another, and returns the output for programs. `act` returns a result and a sentence.

    If there are several members, a failure of one is a warning, and the others still have their turn.
    """
    rows = []
    for member in members:
        try:
            result, sentence = act(member)
        except PgctlError as error:
            if len(members) == 1 or isinstance(error, (StoreUnreachable, TimeIsUp)):
                raise
            context.warn(f"{member.scope}: {error.with_hint}")
            failure = Outcome.UNKNOWN if isinstance(error, OutcomeUnknown) else Outcome.FAILED
            context.outbox.conclude(failure)
            rows.append((member.scope, member.name, str(failure), str(error)))
        else:
            context.print_message(sentence)
            rows.append((member.scope, member.name, str(result), sentence))
    if all(result == Outcome.ALREADY for _, _, result, _ in rows):
        context.outbox.forget()
    fields = ("cluster", "member", "result", "detail")
    documents = [dict(zip(fields, row, strict=True)) for row in rows]
    return CommandOutput(rows=Table(fields, tuple(rows)), value=documents)


def _select_members(context: CommandContext, words: Sequence[str], host: str | None) -> OnHost:
    """Returns the members on `host`, or else the one member that `words` name. Raises PgctlError if there is none."""
    hint = "Name one member, or with --host the host of several."
    if host is not None:
        if words:
            raise UsageError("--host takes no cluster or member", hint=hint)
        on_host = members_on_host.find(context, host)
        if not on_host.members:
            problem = f'no cluster is known to have a member on the host "{host}"'
            raise PgctlError(problem, detail="; ".join(on_host.doubts), hint="Name it as `pgctl list` does.")
        context.warn(*(f"{host} may have more members: {doubt}" for doubt in on_host.doubts))
        for scope, name in on_host.without_address:
            context.warn(f"{name} of {scope} is left out: it has no known address, so it may be on {host} too")
        return on_host
    # A drained member whose host is down may be known only by the record of its drain.
    cluster, names = target.read_target(context, words, lambda cluster: {*target.member_names(cluster), *cluster.drains})
    if len(names) != 1:
        raise UsageError("several members are named" if names else "no member is named", hint=hint)
    if names[0] not in cluster.drains:
        target.select_members(cluster, names)  # raises an error for an unknown name
    return OnHost(members=(MemberOfCluster(cluster.scope, names[0]),), doubts=())
