"""`pgctl dsn`: print a connection string for libpq, or for an application's driver."""

import sys
from collections.abc import Sequence
from typing import Any, NamedTuple
from urllib.parse import quote

import click

from pgctl.cli import connection_strings, options, pooler_advice, target
from pgctl.cli.connection_strings import Destination
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats, messages
from pgctl.model.settings.proxy_setting import POOLER_PORT, READ_PORT, WRITE_PORT, Proxy
from pgctl.model.settings.settings_table import Consent
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import UsageError

_SESSION_ATTRS = {"leader": "read-write", "primary": "read-write", "replica": "standby", "standby": "standby"}
_SERVICES = {"leader": "primary", "primary": "primary", "replica": "replica", "standby": "replica"}
_OFFER = (
    "With these timeouts a client needs 5 s or more to leave a lost host. --short-timeouts keeps up with fast failover, "
    "but also ends some healthy sessions, and says which."
)


class _Client(NamedTuple):
    """The options that need --for."""

    database: str | None
    username: str | None
    host: str | None
    sslrootcert: str | None
    pooler: bool
    no_pooler: bool
    short_timeouts: bool


@options.command("dsn", formatted=False)
@options.cluster_and_member
@options.role_or_member
@click.option(
    "--format",
    "dsn_format",
    type=click.Choice(["libpq", "uri", "json"]),
    default="libpq",
    show_default=True,
    help="libpq: host=... port=...; uri: postgresql://...",
)
@click.option(
    "--for",
    "driver",
    type=click.Choice(list(connection_strings.DRIVERS)),
    help="Print a string with which this driver follows the primary.",
)
@click.option("--database", metavar="NAME", help="With --for: the database.")
@click.option("--username", metavar="NAME", help="With --for: the role.")
@click.option("--host", metavar="NAME", help="With --for: a name or a load balancer that leads to the proxies.")
@click.option("--sslrootcert", metavar="PATH", help="With --for: where the client has ca.crt, to verify the server.")
@click.option("--pooler", is_flag=True, help="With --for: use transaction pooling, which keeps no session state.")
@click.option("--no-pooler", is_flag=True, help="With --for: bypass the pooler. That is the default.")
@click.option(
    "--short-timeouts",
    is_flag=True,
    help="With --for: use timeouts that fit fast failover. A stall of 1 to 2 s then ends a session.",
)
def dsn(
    context: CommandContext,
    cluster: str | None,
    member_argument: str | None,
    role: str | None,
    member: str | None,
    dsn_format: str,
    driver: str | None,
    **more: Any,
) -> None:
    """Print how to connect to a server.

    The server is the leader's, unless --role or --member is given. `-r any` names all servers, the leader's first, and libpq
    tries them in this order. The command does not check whether a server accepts connections.

    With --for the command prints a string for applications, with the timeouts by which they notice a lost host. The string
    names the virtual address. Without one it lists all proxies, and without proxies all servers. For Django and Rails it
    prints the lines for settings.py and database.yml. In Kubernetes a role's Service is named, if it has one.

    With that string a session behaves as on PostgreSQL itself. With --pooler it survives a switchover, but keeps no
    settings, role or locks between transactions. The command then says what that means for the driver.
    """
    cluster, member = target.cluster_and_member(context, cluster, member_argument, member)
    if driver:
        if member or role == "any" or dsn_format != "libpq":
            raise UsageError("--for follows a role, in the driver's format", hint="Leave out --member, -r any and --format.")
        _print_for(context, context.read_keys(cluster), driver, role in ("replica", "standby"), _Client(**more))
        return
    if given := [name for name, value in more.items() if value]:
        raise UsageError(f"--{given[0].replace('_', '-')} needs --for", hint="Name the driver, such as --for libpq.")
    found = context.read_keys(cluster)
    service = None if member or not context.dsn_lists_all_servers else _service(context, found, role)
    hosts = [service] if service else select_hosts(found, role, member)
    hosts = hosts if context.dsn_lists_all_servers else hosts[:1]
    context.print_text(render(hosts, dsn_format, "any" if member else _SESSION_ATTRS.get(role or "leader", "any")))


def _service(context: CommandContext, cluster: Cluster, role: str | None) -> tuple[str, int] | None:
    """The Kubernetes Service that leads to this role. A Pod's address lasts only as long as the Pod."""
    wanted = _SERVICES.get(role or "leader")
    return context.store(cluster.scope).services(budget=context.budget()).get(wanted) if wanted else None


def _print_for(context: CommandContext, cluster: Cluster, driver: str, reads: bool, client: _Client) -> None:
    """Remarks go to stderr, so that stdout is only the string."""
    if client.pooler and client.no_pooler:
        raise UsageError("--no-pooler contradicts --pooler", hint="Leave out one of them.")
    if client.pooler and reads:
        raise UsageError("the pooler leads only to the primary", hint="Leave out --pooler or --role.")
    if service := _service(context, cluster, "replica" if reads else "primary"):
        to = Destination(((client.host or service[0], service[1]),), tls=_has_tls(cluster))
    else:
        to = destination(cluster, reads, client.host, pooler=client.pooler)
    if client.pooler and not to.pooled:
        lacking = "a site of this pair" if cluster.settings.pair else cluster.scope
        raise UsageError(f"{lacking} has no pooler", hint="Leave out --pooler, or install one by `pgctl setup --pooler`.")
    to = to._replace(database=client.database or "", username=client.username or "", ca_file=client.sslrootcert or "")
    to = to._replace(short_timeouts=client.short_timeouts)
    context.print_text(connection_strings.DRIVERS[driver](to) + "\n")
    pooling = pooler_advice.remarks(driver, resets=cluster.settings.pooler_reset is Consent.ON) if to.pooled else ()
    offer = None if service or to.proxied or to.short_timeouts else _OFFER
    expires = None if service or client.host else expiry(cluster, to)
    for remark in filter(None, (*pooling, *connection_strings.remarks(driver, to), offer, expires)):
        messages.write_lines(sys.stderr, remark)


def destination(cluster: Cluster, reads: bool = False, host: str | None = None, *, pooler: bool = False) -> Destination:
    """Returns the way to the primary, or to a standby if the client only `reads`. Raises PgctlError if there is none."""
    proxy = cluster.settings.proxy
    tls = _has_tls(cluster)
    pair = cluster.settings.pair
    partner_lacks_proxies = pair is not None and bool(pair.leader) and not pair.proxy.hosts and not host
    if proxy is None or not proxy.hosts or partner_lacks_proxies:
        if host:
            raise UsageError(f"{cluster.scope} has no proxies for --host", hint="`pgctl setup --proxy` installs them.")
        of_partner = (addresses.host_port(member.conn_url or "") for member in cluster.partner_members)
        places = _primary_site_first(cluster, select_hosts(cluster, "any", None), list(filter(None, of_partner)))
        return Destination(places, "standby" if reads else "primary", tls=tls)
    partner = Proxy(pooler=True) if pair is None or not pair.proxy.hosts or host else pair.proxy
    pooled = proxy.pooler and partner.pooler and pooler and not reads
    port = POOLER_PORT if pooled else READ_PORT if reads else WRITE_PORT
    places = tuple((entry.strip("[]"), port) for entry in ((host,) if host else proxy.entries))
    places = _primary_site_first(cluster, places, [(entry, port) for entry in partner.entries])
    return Destination(places, proxied=True, pooled=pooled, tls=tls)


def _primary_site_first(
    cluster: Cluster, own: Sequence[tuple[str, int]], of_partner: Sequence[tuple[str, int]]
) -> tuple[tuple[str, int], ...]:
    """Joins the places of both sites. The proxies of either site lead to the primary, wherever that is."""
    pair = cluster.settings.pair
    return (*own, *of_partner) if pair is None or pair.is_primary else (*of_partner, *own)


def _has_tls(cluster: Cluster) -> bool:
    return json_values.flag(json_values.fields(cluster.settings.postgresql.get("parameters")).get("ssl"))


def expiry(cluster: Cluster, to: Destination) -> str | None:
    """Says that a string which lists hosts goes out of date; None for one that names the virtual address."""
    pair = cluster.settings.pair
    if cluster.settings.proxy and cluster.settings.proxy.virtual_address and (pair is None or pair.proxy.virtual_address):
        return None
    named = "only this one host, and fails when that is lost" if len(to.endpoints) == 1 else "the hosts that are there now"
    return f"This string names {named}. Print it again whenever a host has joined."


def select_hosts(cluster: Cluster, role: str | None, member: str | None) -> list[tuple[str, int]]:
    """Returns one (host, port), or for the role `any` all with the leader's first. Raises PgctlError if there is none."""
    found = sorted(target.server_addresses(cluster, member, role), key=lambda server: server[0] != cluster.leader_name)
    return [(host, port) for _, host, port in found][: None if role == "any" else 1]


def render(hosts: Sequence[tuple[str, int]], dsn_format: str, session_attrs: str) -> str:
    if dsn_format == "uri":
        listed = ",".join(addresses.join(quote(host, safe=":[]."), port) for host, port in hosts)
        return f"postgresql://{listed}/?target_session_attrs={session_attrs}\n"
    names = ",".join(host for host, _ in hosts)
    ports = ",".join(str(port) for _, port in hosts)
    if dsn_format == "json":
        return formats.format_output(formats.CommandOutput(value={"host": names, "port": ports}), formats.Format.JSON)
    return f"host={names} port={ports}\n"
