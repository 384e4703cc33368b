"""`pgctl drain` and `pgctl undrain`: take a member out of service for work on its host, and put it back."""

from collections.abc import Callable, Sequence
from functools import cache
from typing import NamedTuple

import click

from pgctl.cli import choices, options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import drain as drain_operations
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.model import addresses, drains
from pgctl.model.cluster import Cluster
from pgctl.primitives import resolver
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError

_member = click.argument("words", nargs=-1, metavar="[CLUSTER] [MEMBER]", shell_complete=choices.clusters_and_members)
_host = click.option("--host", metavar="HOST", help="The members of all clusters on the host with this name or address.")


class _Target(NamedTuple):
    scope: str
    name: str


@options.command("drain")
@_member
@_host
@click.option(
    "--for",
    "seconds",
    type=options.Duration(1, drains.LONGEST),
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
) -> ExitCode:
    """Take a member out of service, so that its host can go down.

    It switches over if the member is the leader, moves the synchronous role, takes the member out of the read port, and
    ends its sessions. It is refused if the cluster needs the member. On a terminal it asks before a switchover. The command
    ends when the host may go down. The member stays drained until `pgctl undrain`, also across a reboot.
    """
    targets = _targets(context, words, host)
    leaders = []
    for index, each in enumerate(targets):  # a host that cannot be freed costs no cluster a switchover
        planned = tuple(earlier.name for earlier in targets[:index] if earlier.scope == each.scope)
        if drain_operations.check(context, *each, planned).last_leader == each.name:
            leaders.append(each)

    def forecast(each: _Target) -> str:
        how = ", by a switchover" if each in leaders else ""
        return f"{each.name} of {each.scope} can be drained{how}. Nothing was changed."

    if dry_run:
        return _run(context, targets, "possible", forecast)
    if leaders and not force and prompt.on_terminal():
        prompt.confirm(f"Writes pause for a switchover of {', '.join(each.scope for each in leaders)}. Continue?")
    code = _run(context, targets, "drained", lambda each: drain_operations.drain(context, *each, seconds, grace))
    if host is not None:
        context.print_message(f"{host} {'may go down now' if code is ExitCode.DONE else 'must stay up'}.")
    return code


@options.command("undrain")
@_member
@_host
@click.option("--no-wait", is_flag=True, help="End the drain at once, even if the member is not back.")
@options.yes
def undrain(context: CommandContext, words: tuple[str, ...], host: str | None, no_wait: bool) -> ExitCode:
    """Put a drained member back into service.

    It first waits up to two minutes for the member's host to be back. The command ends when the member streams and serves
    reads. The primary stays where it is.
    """
    targets = _targets(context, words, host)
    return _run(context, targets, "undrained", lambda each: drain_operations.undrain(context, *each, wait=not no_wait))


def _run(context: CommandContext, targets: Sequence[_Target], success: str, act: Callable[[_Target], str]) -> ExitCode:
    """Acts on one member after another. Of several, one that fails holds up no other."""
    rows = []
    code = ExitCode.DONE
    for each in targets:
        try:
            sentence = act(each)
        except PgctlError as error:
            if len(targets) == 1:
                raise
            context.warn(f"{each.scope}: {error.with_hint}")
            rows.append((*each, "outcome unknown" if error.exit_code is ExitCode.UNKNOWN else "failed", str(error)))
            code = code or error.exit_code
        else:
            context.print_message(sentence)
            rows.append((*each, success, sentence))
    fields = ("cluster", "member", "result", "detail")
    value = [dict(zip(fields, row, strict=True)) for row in rows]
    return context.print_output(CommandOutput((), Table(fields, tuple(rows)), value, code=code))


def _targets(context: CommandContext, words: Sequence[str], host: str | None) -> list[_Target]:
    hint = "Name one member, or with --host the host of several."
    if host is not None:
        if words:
            raise UsageError("--host takes no cluster or member", hint=hint)
        return _on_host(context, host)
    cluster, names = target.read_target(context, words, lambda cluster: {*target.registered(cluster), *cluster.drains})
    if len(names) != 1:
        raise UsageError("several members are named" if names else "no member is named", hint=hint)
    if names[0] not in cluster.drains:
        target.select_members(cluster, names)
    return [_Target(cluster.scope, names[0])]


def _on_host(context: CommandContext, host: str) -> list[_Target]:
    """Returns the members on that host, in each cluster the leader last. Clusters may know a host by different names."""

    @cache
    def aliases(name: str) -> frozenset[str]:
        try:
            return frozenset((name.lower(), *resolver.addresses(name, context.budget(3.0))))
        except (OSError, UnicodeError):
            context.warn(f'"{name}" could not be resolved, so only its spelling is compared')
            return frozenset((name.lower(),))

    targets = []
    for cluster in context.read_all_clusters():
        names = [name for name, place in _hosts(cluster).items() if aliases(place) & aliases(host)]
        targets += [_Target(cluster.scope, name) for name in sorted(names, key=lambda name: name == cluster.leader_name)]
    if not targets:
        raise PgctlError(f'no cluster has a member on the host "{host}"', hint="Name it as `pgctl list` does.")
    return targets


def _hosts(cluster: Cluster) -> dict[str, str]:
    """Returns the host of each member, as far as it is known."""
    places = {str(member.name): addresses.host_port(member.conn_url or "") for member in cluster.members}
    of_drained = {name: drain.host for name, drain in cluster.drains.items() if drain.host}
    return of_drained | {name: place[0] for name, place in places.items() if place}
