"""Finds out which servers of a DCS share their hosts with the members of a cluster.

A host's *aliases* are its names and IP addresses. Two programs share a host if they have an alias in common. An alias that
all members have is ignored, because a cluster on one machine does not claim to survive the loss of that machine.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from pgctl.model.members.member import Member
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives import resolver

_RESOLVE_WITHIN = 0.5
_ALIASES_OF_EVERY_HOST = frozenset({"localhost", "127.0.0.1", "::1", "0.0.0.0", "::"})
_THIS_HOST = "this host"
"""Stands for all addresses of the caller's host, whose own name may resolve to a loopback address."""


def locator(dcs: DcsServers) -> Callable[[Cluster], DcsServers]:
    """Returns a function that takes a cluster, and returns `dcs` with the members on each server's host filled in.

    The servers' names are resolved once, here, and the members' names in each call of the function. Both may ask DNS.
    """
    return partial(_with_colocated_members, dcs, [_aliases(server.hosts) for server in (*dcs.servers, *dcs.removed)])


def _with_colocated_members(dcs: DcsServers, aliases_of_servers: Sequence[frozenset[str]], cluster: Cluster) -> DcsServers:
    if not dcs.servers:
        return dcs
    aliases_by_member = {str(member.name): _aliases(_hosts(member)) for member in membership.with_silent(cluster)}
    known_aliases = [aliases for aliases in aliases_by_member.values() if aliases]
    common_aliases = frozenset.intersection(*known_aliases) if known_aliases else frozenset()
    located = []
    for server, aliases in zip((*dcs.servers, *dcs.removed), aliases_of_servers, strict=True):
        distinctive_aliases = aliases - common_aliases
        members = tuple(
            name
            for name in sorted(aliases_by_member)
            if name == server.name or aliases_by_member[name] & distinctive_aliases
        )
        located.append(server._replace(members=members))
    return dcs._replace(servers=tuple(located[: len(dcs.servers)]), removed=tuple(located[len(dcs.servers) :]))


def addresses_of(host: str) -> frozenset[str]:
    """Returns the name of a host, with its addresses if DNS answers in time."""
    with suppress(OSError, UnicodeError):
        return frozenset({host.lower(), *resolver.addresses(host, _RESOLVE_WITHIN)})
    return frozenset({host.lower()})


def _hosts(member: Member) -> list[str]:
    endpoints = [addresses.host_port(url or "") for url in (member.conn_url, member.api_url)]
    return [host for host, _ in filter(None, endpoints)]


def _aliases(hosts: Iterable[str]) -> frozenset[str]:
    """Returns the names and addresses of these hosts, without those that every host has, such as `localhost`."""
    aliases: frozenset[str] = frozenset()
    for host in set(hosts) - _ALIASES_OF_EVERY_HOST:
        aliases |= addresses_of(host) - _ALIASES_OF_EVERY_HOST
    return aliases | {_THIS_HOST} if any(map(resolver.is_this_host, aliases)) else aliases
