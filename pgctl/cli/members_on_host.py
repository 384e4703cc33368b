"""Finds the members of all clusters that run on one host. Clusters may know that host by different names and addresses."""

import ipaddress
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives import net, resolver

_THIS_MACHINE = "this machine"
_OWN_NAME_ADDRESSES = ("127.0.0.1", "127.0.1.1", "::1")
"""/etc/hosts gives these to the machine's own name. Other loopback addresses serve to play several hosts on one."""

Aliases = Callable[[str], frozenset[str] | None]
"""Returns all that identifies the host with this name or address, or None if the name cannot be resolved."""


class MemberOfCluster(NamedTuple):
    scope: str
    name: str


class OnHost(NamedTuple):
    """In each cluster the leader is the last of the `members`. Each doubt says why the host may have more."""

    members: tuple[MemberOfCluster, ...]
    doubts: tuple[str, ...]


def find(context: CommandContext, host: str) -> OnHost:
    """Reads all clusters, and resolves their members' names. Raises PgctlError."""

    @cache
    def aliases(name: str) -> frozenset[str] | None:
        try:
            resolved = resolver.addresses(name, context.budget(3.0))
        except (OSError, UnicodeError):
            return None
        return frozenset((*resolved, *(_THIS_MACHINE for address in resolved if _is_here(address))))

    return select(context.read_all_clusters(), host, aliases)


def select(clusters: Sequence[Cluster], host: str, aliases: Aliases) -> OnHost:
    """Returns the members whose server has an address of that host, or of an agent that runs beside such a server."""

    def identify(names: Iterable[str]) -> set[str]:
        return {alias for name in names for alias in (name.lower(), *(aliases(name) or ()))}

    places = {
        MemberOfCluster(cluster.scope, name): names
        for cluster in clusters
        for name, names in sorted(_places(cluster).items(), key=lambda each: each[0] == cluster.leader_name)
    }
    of_host = identify([host])
    of_host |= identify(name for names in places.values() if identify(names) & of_host for name in names)
    members = tuple(member for member, names in places.items() if identify(names) & of_host)
    leaders = (MemberOfCluster(cluster.scope, cluster.leader_name) for cluster in clusters if cluster.leader_name)
    doubts = [f"the leader {each.name} of {each.scope} has no known address" for each in leaders if each not in places]
    for member, names in places.items():
        if member in members:
            continue
        if unresolved := [name for name in (host, *names) if aliases(name) is None]:
            doubts.append(f'"{unresolved[0]}" could not be resolved')
        elif member.name.lower() == host.lower():
            doubts.append(f"{member.name} of {member.scope} has that name, and the other address {names[0]}")
    return OnHost(members, tuple(dict.fromkeys(doubts)))


def _places(cluster: Cluster) -> dict[str, tuple[str, ...]]:
    """Returns the hosts in the URLs of each member. A drain's mark has one too, for the time when it is down."""
    places: dict[str, tuple[str, ...]] = {name: (drain.host,) for name, drain in cluster.drains.items() if drain.host}
    for member in membership.with_silent(cluster):
        server = addresses.host_port(member.conn_url or "")
        agent = addresses.host_port(member.api_url or "")
        if agent is not None and agent[0] in ("localhost", *_OWN_NAME_ADDRESSES):
            agent = None  # that could be any host
        if hosts := tuple(place[0] for place in (server, agent) if place):
            places[member.name] = (*hosts, *places.get(member.name, ()))
    return places


def _is_here(address: str) -> bool:
    if address in _OWN_NAME_ADDRESSES:
        return True
    return not ipaddress.ip_address(address).is_loopback and net.is_own_address(address)
