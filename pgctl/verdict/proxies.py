"""Checks of the path that clients take, by the agents' probes of the proxies. Pure."""

from collections.abc import Iterator, Mapping

from pgctl.model.failover import hazards
from pgctl.model.settings.proxy_setting import MEMBER_PORT, POOLER_PORT, WRITE_PORT
from pgctl.model.values import addresses
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

STATUS_COMMAND = "systemctl status pgctl-proxy pgctl-haproxy pgctl-pgbouncer pgctl-keepalived"
_PORTS = (WRITE_PORT, POOLER_PORT)


def _dead(reading: Reading, port: int) -> Mapping[str, list[str]]:
    """Address → who has probed it, if that port has led none of them to the present leader."""
    probes = {each.name: each.report.proxy for each in reading.answers}
    current = {name: probe for name, probe in probes.items() if probe and probe.leader == reading.last_leader}
    found = [probe.dead if port == WRITE_PORT else probe.dead_poolers for probe in current.values()]
    return {address: list(current) for dead in found for address in dead if all(address in each for each in found)}


def why_blocked(reading: Reading) -> str | None:
    """Why no client gets through the proxies; None if some do, or the cluster has none."""
    proxy = reading.known_cluster.settings.proxy if reading.known_cluster else None
    if proxy is None or not proxy.entries:
        return None
    if reading.last_leader not in proxy.hosts:
        return f"no proxy reaches {reading.last_leader}"
    for port in _PORTS:
        if _dead(reading, port).keys() >= {*proxy.entries}:
            places = ", ".join(addresses.join(each, port) for each in proxy.entries)
            return f"clients do not reach {reading.last_leader} through {places}"
    return None


def unreached_members(reading: Reading) -> Iterator[Finding]:
    """Reports members that run, and that clients could not reach as the primary."""
    cluster = reading.known_cluster
    if cluster is None or (proxy := cluster.settings.proxy) is None:
        return
    for name, status in reading.statuses.items():
        if status.state and hazards.no_proxy_reaches(cluster, status, reading.answer_by_name.get(reading.last_leader)):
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
    """Reports addresses that do not lead to a running primary. That of a lost host is a consequence."""
    proxy = reading.known_cluster.settings.proxy if reading.known_cluster else None
    leader = reading.statuses.get(reading.last_leader)
    if proxy is None or leader is None or not leader.primary:
        return
    hosts = {address: name for name, address in proxy.hosts.items()}
    dead = {(address, port): names for port in _PORTS for address, names in _dead(reading, port).items()}
    for (address, port), names in dead.items():
        host = hosts.get(address, "")
        if not host or (host in reading.statuses and reading.statuses[host].state):
            problem = f"{addresses.join(address, port)} does not lead to the primary"
            yield Finding(problem, f"probed by {', '.join(names)}", f"run `{STATUS_COMMAND}` on {host or 'each host'}", host)
