"""`pgctl version` shows the version of this program, or those of the members."""

import click

import pgctl
from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.procedures import member_operations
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
        program_version = pgctl.__version__
        table = Table(("Program", "Version"), (("pgctl", program_version),))
        return context.print_output(CommandOutput((f"pgctl version {program_version}",), table, {"pgctl": program_version}))
    # The first word may turn out to be a member of the configured cluster.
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
    lines = tuple(
        f"{name}: {problem}" if problem else f"{name}: {software} PostgreSQL {server_version}"
        for name, software, server_version, problem in rows
    )
    value = [dict(zip(_COLUMNS, row, strict=True)) for row in rows]
    code = ExitCode.DONE if all(status.answered for status in statuses) else ExitCode.FAILED
    return CommandOutput(lines, Table(_COLUMNS, rows), value, code=code)
