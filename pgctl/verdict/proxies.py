"""These checks report whether clients get through the proxies to the primary. They do no I/O.

The agents probe each *entry*, which is an address at which clients connect to a proxy. An entry is *dead* if it does not
lead to the primary.
"""

from collections.abc import Iterator, Mapping
from itertools import chain

from pgctl.model.failover import hazards
from pgctl.model.settings.proxy_setting import MEMBER_PORT, POOLER_PORT, WRITE_PORT
from pgctl.model.values import addresses
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

STATUS_COMMAND = "systemctl status pgctl-proxy pgctl-haproxy pgctl-pgbouncer pgctl-keepalived"
_PORTS = (WRITE_PORT, POOLER_PORT)


def _dead_entries(reading: Reading, port: int) -> Mapping[str, list[str]]:
    """Returns the addresses that are dead at this port, each with the members that have probed it.

    An address counts only if all of those members found it dead. A probe that was made for a former leader is ignored.
    """
    probes = {answer.name: answer.report.proxy for answer in reading.answers}
    dead_by_member = {
        name: probe.dead if port == WRITE_PORT else probe.dead_poolers
        for name, probe in probes.items()
        if probe and probe.leader == reading.last_leader
    }
    suspects = chain.from_iterable(dead_by_member.values())
    return {
        address: list(dead_by_member) for address in suspects if all(address in dead for dead in dead_by_member.values())
    }


def why_blocked(reading: Reading) -> str | None:
    """Returns why no client gets through the proxies. It returns None if some do, or if the cluster has no proxies."""
    proxy = reading.known_cluster.settings.proxy if reading.known_cluster else None
    if proxy is None or not proxy.entries:
        return None
    if reading.last_leader not in proxy.hosts:
        return f"no proxy reaches {reading.last_leader}"
    for port in _PORTS:
        if _dead_entries(reading, port).keys() >= {*proxy.entries}:
            endpoints = ", ".join(addresses.join(entry, port) for entry in proxy.entries)
            return f"clients do not reach {reading.last_leader} through {endpoints}"
    return None


def unreached_members(reading: Reading) -> Iterator[Finding]:
    """Reports running members that no proxy reaches, so that clients could not use them as the primary."""
    cluster = reading.known_cluster
    if cluster is None or (proxy := cluster.settings.proxy) is None:
        return
    for name, status in reading.statuses.items():
        if status.state and hazards.no_proxy_reaches(cluster, status, reading.leader_answer):
            if name in proxy.hosts:
                evidence = f"{addresses.join(proxy.hosts[name], MEMBER_PORT)} accepts no connection"
                remedy = (
                    f"run `{STATUS_COMMAND}` on its host, and make sure that port {MEMBER_PORT} is open between the hosts"
                )
            else:
                evidence = f"proxy.hosts has {', '.join(proxy.hosts)}"
                remedy = "run `pgctl setup --proxy` on its host"
            yield Finding(f"no proxy reaches the server of {name}", evidence, remedy, name)


def dead_entry_addresses(reading: Reading) -> Iterator[Finding]:
    """Reports the entries that do not lead to the running primary. An entry on a lost host is left to other checks."""
    proxy = reading.known_cluster.settings.proxy if reading.known_cluster else None
    leader = reading.statuses.get(reading.last_leader)
    if proxy is None or leader is None or not leader.primary:
        return
    member_by_address = {address: name for name, address in proxy.hosts.items()}
    for port in _PORTS:
        for address, probing_members in _dead_entries(reading, port).items():
            member = member_by_address.get(address, "")  # empty for the virtual address
            is_member_up = member in reading.statuses and reading.statuses[member].state
            if not member or is_member_up:
                problem = f"{addresses.join(address, port)} does not lead to the primary"
                remedy = f"run `{STATUS_COMMAND}` on {member or 'each host'}"
                yield Finding(problem, f"probed by {', '.join(probing_members)}", remedy, member)
