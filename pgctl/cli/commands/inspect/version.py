"""`pgctl version` shows the version of this program, or those of the members."""

import click

import pgctl
from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.units import show_version

_COLUMNS = ("Member", "Agent", "PostgreSQL", "Problem")


@options.command("version")
@options.cluster
@click.argument("members", nargs=-1)
def version(context: CommandContext, cluster: str | None, members: tuple[str, ...]) -> ExitCode:
    """Show the version of this program, or of each member.

    If a cluster or members are named, the command shows the versions of their agents and servers.
    """
    if cluster is None:
        own = pgctl.__version__
        table = Table(("Program", "Version"), (("pgctl", own),))
        return context.print_output(CommandOutput((f"pgctl version {own}",), table, {"pgctl": own}))
    cluster, member = target.cluster_and_member(context, cluster, None, None)
    names = members if member is None else (member, *members)
    selected = target.select_members(context.read_keys(cluster), names)
    return context.print_output(render(member_operations.ask_status(context, selected)))


def render(statuses: tuple[PeerStatus, ...]) -> CommandOutput:
    """Returns a line for each member, such as `a: Patroni 4.1.0 PostgreSQL 16.4`."""
    rows = tuple(
        (status.name, status.software, show_version(status.version), "" if status.answered else status.problem)
        for status in statuses
    )
    lines = tuple(f"{name}: {problem or f'{software} PostgreSQL {number}'}" for name, software, number, problem in rows)
    value = [dict(zip(_COLUMNS, row, strict=True)) for row in rows]
    code = ExitCode.DONE if all(status.answered for status in statuses) else ExitCode.FAILED
    return CommandOutput(lines, Table(_COLUMNS, rows), value, code=code)
