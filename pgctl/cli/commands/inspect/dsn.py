"""`pgctl dsn`: print a connection string for libpq, or for an application's driver.

A cluster from `pgctl setup` may have *proxies* on its hosts that lead to the primary, a transaction *pooler* behind them,
and a *virtual address* that one of the proxies holds. In a *pair* of clusters, the string also names the other site.
"""

import sys
from collections.abc import Sequence
from typing import Any, NamedTuple
from urllib.parse import quote

import click

from pgctl.cli import connection_strings, options, pooler_advice, target
from pgctl.cli.connection_strings import Destination
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats, messages
from pgctl.model.settings.proxy_setting import POOLER_PORT, READ_PORT, WRITE_PORT
from pgctl.model.settings.settings_table import Consent
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import UsageError

_SESSION_ATTRS = {"leader": "read-write", "primary": "read-write", "replica": "standby", "standby": "standby"}
"""This is libpq's `target_session_attrs` for each value of --role."""
_SERVICES = {"leader": "primary", "primary": "primary", "replica": "replica", "standby": "replica"}
"""This is the role of the Kubernetes Service for each value of --role."""
_SHORT_TIMEOUTS_ADVICE = (
    "With these timeouts a client needs 5 s or more to leave a lost host. --short-timeouts keeps up with fast failover, "
    "but also ends some healthy sessions, and says which."
)


class _DriverOptions(NamedTuple):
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
    **driver_options: Any,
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
        is_read_only = role in ("replica", "standby")
        current = context.read_cluster(cluster, streams=False)
        _print_for_driver(context, current, driver, is_read_only, _DriverOptions(**driver_options))
        return
    if given_options := [name for name, value in driver_options.items() if value]:
        raise UsageError(f"--{given_options[0].replace('_', '-')} needs --for", hint="Name the driver, such as --for libpq.")
    current = context.read_cluster(cluster, streams=False)
    # `dsn_lists_all_servers` is false under the name `patronictl`, whose scripts expect the address of one server.
    may_name_service = context.dsn_lists_all_servers and not member
    service = _kubernetes_service(context, current, role) if may_name_service else None
    hosts = [service] if service else select_hosts(current, role, member)
    if not context.dsn_lists_all_servers:
        hosts = hosts[:1]
    session_attrs = "any" if member else _SESSION_ATTRS.get(role or "leader", "any")
    context.print_text(render(hosts, dsn_format, session_attrs))


def _kubernetes_service(context: CommandContext, cluster: Cluster, role: str | None) -> tuple[str, int] | None:
    """Returns the host and port of the Service for this role, if there is one. Unlike a Pod's, its address lasts."""
    service_role = _SERVICES.get(role or "leader")
    return context.store(cluster.scope).services(budget=context.budget()).get(service_role) if service_role else None


def _print_for_driver(
    context: CommandContext, cluster: Cluster, driver: str, is_read_only: bool, driver_options: _DriverOptions
) -> None:
    """Prints the string for a driver. The remarks on it go to stderr, so that stdout has only the string."""
    _check_pooler_options(driver_options, is_read_only)
    service = _kubernetes_service(context, cluster, "replica" if is_read_only else "primary")
    destination = _destination_with_options(cluster, service, is_read_only, driver_options)
    context.print_text(connection_strings.DRIVERS[driver](destination) + "\n")
    for remark in _remarks(cluster, driver, destination, driver_options, names_service=bool(service)):
        messages.write_lines(sys.stderr, remark)


def _check_pooler_options(driver_options: _DriverOptions, is_read_only: bool) -> None:
    if driver_options.pooler and driver_options.no_pooler:
        raise UsageError("--no-pooler contradicts --pooler", hint="Leave out one of them.")
    if driver_options.pooler and is_read_only:
        raise UsageError("the pooler leads only to the primary", hint="Leave out --pooler or --role.")


def _destination_with_options(
    cluster: Cluster, service: tuple[str, int] | None, is_read_only: bool, driver_options: _DriverOptions
) -> Destination:
    """Returns where and how the driver connects. `service` is the address of a Kubernetes Service, if any."""
    if service:
        service_host, port = service
        destination = Destination(((driver_options.host or service_host, port),), tls=_has_tls(cluster))
    else:
        destination = find_destination(cluster, is_read_only, driver_options.host, pooler=driver_options.pooler)
    if driver_options.pooler and not destination.pooled:
        without_pooler = "a site of this pair" if cluster.settings.pair else cluster.scope
        raise UsageError(
            f"{without_pooler} has no pooler", hint="Leave out --pooler, or install one by `pgctl setup --pooler`."
        )
    return destination._replace(
        database=driver_options.database or "",
        username=driver_options.username or "",
        ca_file=driver_options.sslrootcert or "",
        short_timeouts=driver_options.short_timeouts,
    )


def _remarks(
    cluster: Cluster, driver: str, destination: Destination, driver_options: _DriverOptions, *, names_service: bool
) -> list[str]:
    """Returns the advice that goes with a driver's string: on the pooler, on the timeouts, and on when it gets outdated."""
    remarks: list[str] = []
    if destination.pooled:
        remarks += pooler_advice.remarks(driver, resets=cluster.settings.pooler_reset is Consent.ON)
    remarks += connection_strings.remarks(driver, destination)
    connects_to_servers_directly = not names_service and not destination.proxied
    if connects_to_servers_directly and not destination.short_timeouts:
        remarks.append(_SHORT_TIMEOUTS_ADVICE)
    has_stable_name = names_service or driver_options.host
    if not has_stable_name and (expiry := expiry_remark(cluster, destination)):
        remarks.append(expiry)
    return remarks


def find_destination(
    cluster: Cluster, is_read_only: bool = False, host: str | None = None, *, pooler: bool = False
) -> Destination:
    """Returns where a client connects to reach the primary, or a standby if it only reads. Raises PgctlError.

    The client connects to the proxies, or to `host` in their place. If the cluster has no proxies, or its partner in a pair
    has none, the client connects to the servers themselves.
    """
    proxy = cluster.settings.proxy
    tls = _has_tls(cluster)
    pair = cluster.settings.pair
    # `pair.leader` and `pair.proxy` describe the partner. With `host`, only that is named, and the partner does not matter.
    partner_lacks_proxies = pair is not None and bool(pair.leader) and not pair.proxy.hosts and not host
    if proxy is None or not proxy.hosts or partner_lacks_proxies:
        if host:
            raise UsageError(f"{cluster.scope} has no proxies for --host", hint="`pgctl setup --proxy` installs them.")
        return _servers_as_destination(cluster, is_read_only, tls=tls)

    partner_proxy = pair.proxy if pair is not None and pair.proxy.hosts and not host else None
    is_pooler_everywhere = proxy.pooler and (partner_proxy is None or partner_proxy.pooler)
    pooled = is_pooler_everywhere and pooler and not is_read_only
    direct_port = READ_PORT if is_read_only else WRITE_PORT
    port = POOLER_PORT if pooled else direct_port
    # A site's `entries` are its virtual address, or else the addresses of all its proxies.
    local_hosts = (host,) if host else proxy.entries
    local_endpoints = [(entry.strip("[]"), port) for entry in local_hosts]  # IPv6 without brackets
    partner_endpoints = [] if partner_proxy is None else [(entry, port) for entry in partner_proxy.entries]
    endpoints = _primary_site_first(cluster, local_endpoints, partner_endpoints)
    return Destination(endpoints, proxied=True, pooled=pooled, tls=tls)


def _servers_as_destination(cluster: Cluster, is_read_only: bool, *, tls: bool) -> Destination:
    """Returns all servers, including the partner's in a pair, and the role by which the driver picks one."""
    partner_servers = (addresses.host_port(member.conn_url or "") for member in cluster.partner_members)
    servers = _primary_site_first(cluster, select_hosts(cluster, "any", None), list(filter(None, partner_servers)))
    return Destination(servers, role="standby" if is_read_only else "primary", tls=tls)


def _primary_site_first(
    cluster: Cluster, local_endpoints: Sequence[tuple[str, int]], partner_endpoints: Sequence[tuple[str, int]]
) -> tuple[tuple[str, int], ...]:
    """Joins the endpoints of both sites of a pair, with those of the primary cluster first.

    The proxies of either site lead to the primary, wherever that is.
    """
    pair = cluster.settings.pair
    if pair is None or pair.is_primary:
        return (*local_endpoints, *partner_endpoints)
    return (*partner_endpoints, *local_endpoints)


def _has_tls(cluster: Cluster) -> bool:
    parameters = json_values.fields(cluster.settings.postgresql.get("parameters"))
    return json_values.flag(parameters.get("ssl"))


def expiry_remark(cluster: Cluster, destination: Destination) -> str | None:
    """Returns the remark that a string which lists hosts goes out of date, or None if it names only virtual addresses."""
    pair = cluster.settings.pair
    has_virtual_address = cluster.settings.proxy and cluster.settings.proxy.virtual_address
    if has_virtual_address and (pair is None or pair.proxy.virtual_address):
        return None
    is_single_host = len(destination.endpoints) == 1
    hosts = "only this one host, and fails when that is lost" if is_single_host else "the hosts that are there now"
    return f"This string names {hosts}. Print it again whenever a host has joined."


def select_hosts(cluster: Cluster, role: str | None, member: str | None) -> list[tuple[str, int]]:
    """Returns one (host, port), or for the role `any` all with the leader's first. Raises PgctlError if there is none."""
    servers = target.leader_first(cluster, target.server_addresses(cluster, member, role))
    endpoints = [(host, port) for _, host, port in servers]
    return endpoints if role == "any" else endpoints[:1]


def render(hosts: Sequence[tuple[str, int]], dsn_format: str, session_attrs: str) -> str:
    if dsn_format == "uri":
        listed = ",".join(addresses.join(quote(host, safe=":[]."), port) for host, port in hosts)
        return f"postgresql://{listed}/?target_session_attrs={session_attrs}\n"
    names = ",".join(host for host, _ in hosts)
    ports = ",".join(str(port) for _, port in hosts)
    if dsn_format == "json":
        return formats.format_output(formats.CommandOutput(value={"host": names, "port": ports}), formats.Format.JSON)
    return f"host={names} port={ports}\n"
