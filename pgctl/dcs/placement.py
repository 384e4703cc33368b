"""Finds out which servers of a DCS share their hosts with the members of a cluster.

Two programs share a host if they have a name or an address in common. What all members have in common tells none of them
apart: a cluster on one machine does not claim to survive the loss of that machine.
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
_OF_EVERY_HOST = frozenset({"localhost", "127.0.0.1", "::1", "0.0.0.0", "::"})
_THIS_HOST = "this host"
"""Stands for all addresses of the caller's host, whose own name may resolve to a loopback address."""


def locator(dcs: DcsServers) -> Callable[[Cluster], DcsServers]:
    """Returns a function that gives the servers, each with a cluster's members on its host. Both may ask DNS."""
    return partial(_locate, dcs, [_identify(server.hosts) for server in dcs.servers])


def _locate(dcs: DcsServers, marks_of_servers: Sequence[frozenset[str]], cluster: Cluster) -> DcsServers:
    if not dcs.servers:
        return dcs
    known = {str(member.name): _identify(_hosts(member)) for member in membership.with_silent(cluster)}
    with_address = [marks for marks in known.values() if marks]
    of_all = frozenset.intersection(*with_address) if with_address else frozenset()
    located = []
    for server, marks in zip(dcs.servers, marks_of_servers, strict=True):
        members = tuple(name for name in sorted(known) if name == server.name or (known[name] & marks) - of_all)
        located.append(server._replace(members=members))
    return dcs._replace(servers=tuple(located))


def addresses_of(host: str) -> frozenset[str]:
    """Returns the name of a host, with its addresses if DNS answers in time."""
    with suppress(OSError, UnicodeError):
        return frozenset({host.lower(), *resolver.addresses(host, _RESOLVE_WITHIN)})
    return frozenset({host.lower()})


def _hosts(member: Member) -> list[str]:
    return [place[0] for url in (member.conn_url, member.api_url) if (place := addresses.host_port(url or ""))]


def _identify(hosts: Iterable[str]) -> frozenset[str]:
    marks = frozenset(mark for host in set(hosts) - _OF_EVERY_HOST for mark in addresses_of(host)) - _OF_EVERY_HOST
    return marks | {_THIS_HOST} if any(map(resolver.is_this_host, marks)) else marks
