"""Finds the members of all clusters that run on one host. Clusters may know that host by different names and addresses."""

import ipaddress
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives import net, resolver

_THIS_MACHINE = "this machine"
"""All addresses of the machine that runs the command have this alias, so that they count as one host."""
_HOSTNAME_LOOPBACKS = ("127.0.0.1", "127.0.1.1", "::1")
"""/etc/hosts maps the machine's own name to these addresses.

Any other loopback address counts as a host of its own, because such addresses are used to imitate several hosts on one.
"""

AliasLookup = Callable[[str], frozenset[str] | None]
"""Returns the *aliases* of a host, which are the addresses that its name resolves to, or None if it cannot be resolved."""


class MemberOfCluster(NamedTuple):
    scope: str
    name: str


class OnHost(NamedTuple):
    """These are the members that run on one host."""

    members: tuple[MemberOfCluster, ...]
    """Within each cluster the leader comes last."""
    doubts: tuple[str, ...]
    """Each sentence gives a reason why the host may have further members."""
    without_address: tuple[MemberOfCluster, ...] = ()
    """These may run on any host. No commit needs them, and as doubts they would hold up the drain of every host."""


def find(context: CommandContext, host: str) -> OnHost:
    """Reads all clusters, resolves the host names of their members, and returns those on `host`. Raises PgctlError."""

    @cache
    def aliases(name: str) -> frozenset[str] | None:
        try:
            resolved = resolver.addresses(name, context.budget(3.0))
        except (OSError, UnicodeError):
            return None
        local_addresses = [address for address in resolved if _is_local_address(address)]
        return frozenset((*resolved, _THIS_MACHINE)) if local_addresses else frozenset(resolved)

    return select(context.read_all_clusters(), host, aliases)


def select(clusters: Sequence[Cluster], host: str, aliases: AliasLookup) -> OnHost:
    """Returns the members whose server or agent has an address of that host.

    A member's server and agent run on the same host. So if one of a member's addresses belongs to `host`, all of them do.
    """

    def with_aliases(names: Iterable[str]) -> set[str]:
        names_and_aliases: set[str] = set()
        for name in names:
            names_and_aliases.add(name.lower())
            names_and_aliases.update(aliases(name) or ())
        return names_and_aliases

    hosts_by_member = _hosts_by_member(clusters)
    # A member that shares one address with `host` reveals the host's other addresses. Further members may use only those.
    given_aliases = with_aliases([host])
    host_aliases = set(given_aliases)
    for member_hosts in hosts_by_member.values():
        if with_aliases(member_hosts) & given_aliases:
            host_aliases |= with_aliases(member_hosts)
    members = tuple(member for member, hosts in hosts_by_member.items() if with_aliases(hosts) & host_aliases)

    without_address = tuple(member for member in _spare_silent_members(clusters) if member not in hosts_by_member)
    return OnHost(members, _doubts(clusters, host, aliases, hosts_by_member, members), without_address)


def _doubts(
    clusters: Sequence[Cluster],
    host: str,
    aliases: AliasLookup,
    hosts_by_member: Mapping[MemberOfCluster, tuple[str, ...]],
    members_on_host: Sequence[MemberOfCluster],
) -> tuple[str, ...]:
    """Returns the reasons why other members than `members_on_host` may run on that host too."""
    doubts = [
        f"the {role} {name} of {cluster.scope} has no known address"
        for cluster in clusters
        for name, role in _members_that_commits_need(cluster).items()
        if MemberOfCluster(cluster.scope, name) not in hosts_by_member
    ]
    for member, member_hosts in hosts_by_member.items():
        if member in members_on_host:
            continue
        if unresolved := [name for name in (host, *member_hosts) if aliases(name) is None]:
            doubts.append(f'"{unresolved[0]}" could not be resolved')
        elif member.name.lower() == host.lower():
            doubts.append(f"{member.name} of {member.scope} has that name, and the other address {member_hosts[0]}")
    return tuple(dict.fromkeys(doubts))


def _members_that_commits_need(cluster: Cluster) -> dict[str, str]:
    """Returns their roles by their names. Their servers may still run after their agents and keys are gone."""
    if cluster.leader_name is None:
        return {}
    names = (str(member.name) for member in membership.with_silent(cluster))
    standbys = [name for name in names if cluster.synchronous and cluster.sync.is_standby(name)]
    return {cluster.leader_name: "leader", **dict.fromkeys(standbys, "synchronous standby")}


def _spare_silent_members(clusters: Sequence[Cluster]) -> list[MemberOfCluster]:
    """Returns the members that have no key, and that no commit needs."""
    return [
        MemberOfCluster(cluster.scope, name)
        for cluster in clusters
        for name in membership.silent_members(cluster)
        if name not in _members_that_commits_need(cluster)
    ]


def _hosts_by_member(clusters: Sequence[Cluster]) -> dict[MemberOfCluster, tuple[str, ...]]:
    """Returns the host names or addresses of each member of all clusters. Within each cluster the leader comes last."""
    hosts_by_member: dict[MemberOfCluster, tuple[str, ...]] = {}
    for cluster in clusters:
        hosts_by_name = _hosts_by_member_name(cluster)
        for name in sorted(hosts_by_name, key=lambda name: name == cluster.leader_name):  # False sorts before True
            hosts_by_member[MemberOfCluster(cluster.scope, name)] = hosts_by_name[name]
    return hosts_by_member


def _hosts_by_member_name(cluster: Cluster) -> dict[str, tuple[str, ...]]:
    """Returns the hosts in the URLs of each member. A drained member that is down has only the host in its drain record."""
    hosts_by_name: dict[str, tuple[str, ...]] = {name: (drain.host,) for name, drain in cluster.drains.items() if drain.host}
    for member in membership.with_silent(cluster):
        server_endpoint = addresses.host_port(member.conn_url or "")
        agent_endpoint = addresses.host_port(member.api_url or "")
        if agent_endpoint is not None and agent_endpoint[0] in ("localhost", *_HOSTNAME_LOOPBACKS):
            agent_endpoint = None  # a loopback address does not say on which host the agent runs
        if hosts := tuple(endpoint[0] for endpoint in (server_endpoint, agent_endpoint) if endpoint):
            hosts_by_name[member.name] = (*hosts, *hosts_by_name.get(member.name, ()))
    return hosts_by_name


def _is_local_address(address: str) -> bool:
    """Whether the address belongs to the machine that runs the command."""
    if address in _HOSTNAME_LOOPBACKS:
        return True
    return not ipaddress.ip_address(address).is_loopback and net.is_own_address(address)
