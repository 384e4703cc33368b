"""`pgctl dsn`: print a connection string for libpq."""

from collections.abc import Sequence
from urllib.parse import quote

import click

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats
from pgctl.model import addresses
from pgctl.model.cluster import Cluster

_SESSION_ATTRS = {"leader": "read-write", "primary": "read-write", "replica": "standby", "standby": "standby"}


@options.command("dsn", formatted=False)
@options.cluster
@options.role_or_member
@click.option(
    "--format",
    "dsn_format",
    type=click.Choice(["libpq", "uri", "json"]),
    default="libpq",
    show_default=True,
    help="libpq: host=... port=...; uri: postgresql://...",
)
def dsn(context: CommandContext, cluster: str | None, role: str | None, member: str | None, dsn_format: str) -> None:
    """Print how to connect to a server.

    The server is the leader's, unless --role or --member is given. `-r any` names all servers, the leader's first, and libpq
    tries them in this order. The command does not check whether a server accepts connections.
    """
    hosts = select_hosts(context.read_cluster(cluster), role, member)
    hosts = hosts if context.dsn_names_all else hosts[:1]
    context.print_text(render(hosts, dsn_format, "any" if member else _SESSION_ATTRS.get(role or "leader", "any")))


def select_hosts(cluster: Cluster, role: str | None, member: str | None) -> list[tuple[str, int]]:
    """Returns one (host, port), or for the role `any` all with the leader's first. Raises PgctlError if there is none."""
    found = sorted(target.server_addresses(cluster, member, role), key=lambda server: server[0] != cluster.leader_name)
    return [(host, port) for _, host, port in found][: None if role == "any" else 1]


def render(hosts: Sequence[tuple[str, int]], dsn_format: str, session_attrs: str) -> str:
    if dsn_format == "uri":
        listed = ",".join(addresses.join(quote(host, safe=":[]."), port) for host, port in hosts)
        return f"postgresql://{listed}/?target_session_attrs={session_attrs}\n"
    names, ports = ",".join(host for host, _ in hosts), ",".join(str(port) for _, port in hosts)
    if dsn_format == "json":
        return formats.format_output(formats.CommandOutput(value={"host": names, "port": ports}), formats.Format.JSON)
    return f"host={names} port={ports}\n"
