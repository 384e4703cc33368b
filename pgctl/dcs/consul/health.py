"""Finds out which servers of Consul are healthy.

Every token may list the voting servers. Their health comes from autopilot if the token may read `operator`, and otherwise
from the list of gossip members, for the nodes that the token may read. Both rest on Consul's gossip protocol, which notices
a lost host after some seconds.
"""

from collections.abc import Mapping
from contextlib import suppress

from pgctl.dcs.client_errors import Refusal
from pgctl.dcs.consul.client import ConsulClient
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.values import addresses, json_values
from pgctl.primitives.units import Instant

PRODUCT = "Consul"
_NO_PERMISSION = 'the token may not read the health of the servers, for which its policy needs `operator = "read"`'
_ALIVE = 1
"""The status of a node in `/v1/agent/members`."""


def poll(client: ConsulClient, end: Instant) -> DcsServers:
    """Returns the servers that vote, with their health as far as the token may read it. Raises StoreUnreachable."""
    voters = sorted(json_values.texts(client.read_json("/v1/status/peers", end=end)))
    if not voters:
        return DcsServers(PRODUCT, unknown="Consul lists none of its servers")
    servers_by_address = _servers_by_autopilot(client, end) or _servers_by_gossip(client, end)
    servers = (
        servers_by_address.get(address) or _server(address, address, Health.UNCHECKED, _NO_PERMISSION) for address in voters
    )
    return DcsServers(PRODUCT, tuple(servers))


def _servers_by_autopilot(client: ConsulClient, end: Instant) -> Mapping[str, DcsServer]:
    servers = {}
    with suppress(Refusal):
        report = json_values.fields(client.read_json("/v1/operator/autopilot/health", end=end))
        for row in json_values.rows(report.get("Servers")):
            address = str(row.get("Address"))
            servers[address] = _server(str(row.get("Name")), address, *_autopilot_health(row))
    return servers


def _autopilot_health(row: Mapping[str, object]) -> tuple[Health, str]:
    """Returns a server's health and the reason, from its row in autopilot's report.

    An unhealthy server is only in doubt, because autopilot also calls one unhealthy that lags briefly, as after an election.
    """
    if row.get("SerfStatus") in ("failed", "left"):
        return Health.DOWN, f"Consul says that it has {row['SerfStatus']}"
    return (Health.UP, "") if row.get("Healthy") is True else (Health.IN_DOUBT, "Consul's autopilot calls it unhealthy")


def _servers_by_gossip(client: ConsulClient, end: Instant) -> Mapping[str, DcsServer]:
    """Returns the servers among the gossip members, by address. Consul omits the nodes that the token may not read."""
    servers = {}
    with suppress(Refusal):
        for row in json_values.rows(client.read_json("/v1/agent/members", end=end)):
            tags = json_values.fields(row.get("Tags"))
            if tags.get("role") == "consul":
                address = addresses.join(str(row.get("Addr")), str(tags.get("port")))
                name = str(row.get("Name"))
                if row.get("Status") == _ALIVE:
                    servers[address] = _server(name, address, Health.UP, "")
                else:
                    servers[address] = _server(name, address, Health.DOWN, "Consul says that it is not alive")
    return servers


def _server(name: str, address: str, health: Health, why: str) -> DcsServer:
    host_and_port = addresses.split(address, 0)
    return DcsServer(name, address, health, why, hosts=(host_and_port[0],) if host_and_port else ())
