"""Finds out which servers of Consul are healthy.

Every token may list the servers, which include those without a vote. Only autopilot says which of them vote and keep up with
the leader, to a token that may read `operator`.

By default autopilot takes a dead server off that list within seconds. It then remains only among the *gossip members*, which
Consul shows for the nodes that the token may read. They also say how many servers are expected (`bootstrap_expect`).
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from pgctl.dcs.client_errors import Refusal
from pgctl.dcs.consul.client import ConsulClient
from pgctl.model.reports import dcs_servers
from pgctl.model.reports.dcs_servers import Contradiction, DcsServer, DcsServers, Health
from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, show_count, show_list

PRODUCT = "Consul"
_NO_PERMISSION = 'the token may not read the health of the servers, for which its policy needs `operator = "read"`'
_HIDDEN_NODES = 'the token may not read the servers\' nodes, for which its policy needs `node_prefix "" { policy = "read" }`'
_ALIVE = 1
_FAILED = 4
"""These are statuses of a node in `/v1/agent/members`. The others say that it leaves or has left."""

Rows = Sequence[Mapping[str, object]]


class _GossipServer(NamedTuple):
    name: str
    status: int
    expected_servers: int
    is_read_replica: bool
    elects_itself: bool
    """It runs with `bootstrap`, or with `bootstrap_expect = 1`."""


def poll(client: ConsulClient, end: Instant) -> DcsServers:
    """Returns the servers that vote, with their health as far as the token may read it. Raises StoreUnreachable."""
    peers = json_values.texts(client.read_json("/v1/status/peers", end=end))
    autopilot_rows: Rows | None = None
    with suppress(Refusal):
        report = json_values.fields(client.read_json("/v1/operator/autopilot/health", end=end))
        autopilot_rows = json_values.rows(report.get("Servers"))
    gossip_rows: Rows | None = None
    with suppress(StoreUnreachable):  # the list has every node, and may be too long for the time that is left
        gossip_rows = json_values.rows(client.read_json("/v1/agent/members", end=end))
    return judge(peers, autopilot_rows, gossip_rows)


def judge(peers: Sequence[str], autopilot_rows: Rows | None, gossip_rows: Rows | None) -> DcsServers:
    """Returns the voting servers with their health. Rows that could not be read are None. Pure."""
    if not peers:
        return DcsServers(PRODUCT, unknown="Consul lists none of its servers")
    reports = {str(row.get("Address")): row for row in autopilot_rows or ()}
    gossip = _gossip_servers(gossip_rows or ())
    removed_unknown = "Consul did not list its nodes" if gossip_rows is None else _why_incomplete(gossip, peers)
    if gossip.keys().isdisjoint(peers):  # the agent is in another datacenter than `consul.dc`
        gossip = {}
    servers = []
    for address in sorted(peers):
        node = gossip.get(address)
        if (report := reports.get(address)) is not None:
            if report.get("Voter") is not False:
                servers.append(_server(str(report.get("Name")), address, *_autopilot_health(report, node)))
        elif node is None or not node.is_read_replica:
            health = _gossip_health(node, may_read_autopilot=autopilot_rows is not None)
            servers.append(_server(node.name if node else address, address, *health))
    dcs = DcsServers(PRODUCT, tuple(servers), contradictions=_other_clusters(gossip, peers), removed_unknown=removed_unknown)
    return _with_missing_servers(dcs, peers, gossip)


def _why_incomplete(gossip: Mapping[str, _GossipServer], peers: Sequence[str]) -> str | None:
    """Returns why the gossip members lack a server that votes, and so might lack a removed one; None if they have all."""
    if gossip.keys() >= set(peers):
        return None
    return "the Consul agent is in another datacenter" if gossip and gossip.keys().isdisjoint(peers) else _HIDDEN_NODES


def _other_clusters(gossip: Mapping[str, _GossipServer], peers: Sequence[str]) -> tuple[Contradiction, ...]:
    """Finds the servers that have elected themselves. If several do, they gossip, and Consul never joins their data."""
    founders = {address: node.name for address, node in gossip.items() if node.elects_itself and node.status == _ALIVE}
    outsiders = sorted(name for address, name in founders.items() if address not in peers)
    if len(founders) < 2 or not outsiders:
        return ()
    evidence = f"several run in bootstrap mode, and `consul operator raft list-peers` lacks {show_list(outsiders)}"
    fix = "set bootstrap_expect to the number of servers, and let the others join that primary's server without their data"
    return (dcs_servers.split("the servers of Consul are not one cluster", evidence, fix),)


def _with_missing_servers(dcs: DcsServers, peers: Sequence[str], gossip: Mapping[str, _GossipServer]) -> DcsServers:
    """Adds the servers that Consul has removed, or else the fact that it has fewer than it expects.

    Autopilot marks a dead server as one that has left, and so does an operator who retires one. So such a server counts as
    missing only while too few vote.
    """
    expected = max((node.expected_servers for node in gossip.values() if node.status == _ALIVE), default=0)
    has_too_few = len(dcs.servers) < expected
    removed = tuple(
        _server(node.name, address, Health.DOWN, "it is not alive, and Consul has removed it from the servers that vote")
        for address, node in sorted(gossip.items())
        if address not in peers and not node.is_read_replica and node.status != _ALIVE
        if has_too_few or node.status == _FAILED
    )
    if removed or not has_too_few:
        return dcs._replace(removed=removed)
    contradiction = Contradiction(
        f"Consul has {show_count(len(dcs.servers), 'voting server')} instead of {expected}",
        f"its servers have bootstrap_expect = {expected}",
        "compare `consul operator raft list-peers` with your servers. If fewer are intended, lower bootstrap_expect",
    )
    return dcs._replace(contradictions=(*dcs.contradictions, contradiction))


def _autopilot_health(report: Mapping[str, object], node: _GossipServer | None) -> tuple[Health, str]:
    """Returns a server's health and the reason, from its row in autopilot's report, which may be some seconds old.

    An unhealthy server is only in doubt, because autopilot also calls one unhealthy that lags briefly, as after an election.
    """
    if report.get("SerfStatus") in ("failed", "left"):
        return Health.DOWN, f"Consul says that it has {report['SerfStatus']}"
    if report.get("Healthy") is not True:
        return Health.IN_DOUBT, "Consul's autopilot calls it unhealthy"
    if node is not None and node.status != _ALIVE:
        return Health.IN_DOUBT, "Consul's autopilot calls it healthy, and its gossip says that it is not alive"
    return Health.UP, ""


def _gossip_health(node: _GossipServer | None, *, may_read_autopilot: bool) -> tuple[Health, str]:
    """Returns the health of a server without a report. One that is alive may still lag, or have no vote."""
    if node is not None and node.status != _ALIVE:
        return Health.DOWN, "Consul says that it is not alive"
    return Health.UNCHECKED, "Consul's autopilot has not reported on it yet" if may_read_autopilot else _NO_PERMISSION


def _gossip_servers(rows: Rows) -> Mapping[str, _GossipServer]:
    """Returns the servers among the gossip members, by address. A live one goes before a former one at its address."""
    servers = {}
    for row in sorted(rows, key=lambda row: row.get("Status") == _ALIVE):
        tags = json_values.fields(row.get("Tags"))
        if tags.get("role") == "consul":
            servers[addresses.join(str(row.get("Addr")), str(tags.get("port")))] = _GossipServer(
                name=str(row.get("Name")),
                status=json_values.number(row.get("Status")),
                expected_servers=json_values.number(tags.get("expect")),
                is_read_replica="1" in (tags.get("read_replica"), tags.get("nonvoter")),
                elects_itself=tags.get("bootstrap") == "1",
            )
    return servers


def _server(name: str, address: str, health: Health, why: str) -> DcsServer:
    host_and_port = addresses.split(address, 0)
    return DcsServer(name, address, health, why, hosts=(host_and_port[0],) if host_and_port else ())
