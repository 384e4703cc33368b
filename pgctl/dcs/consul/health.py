"""Finds out which servers of Consul work.

Every token may list the servers that vote. Their health takes the right to read `operator`, or their nodes. Either way
it is what Consul's gossip says, which notices a lost host after some seconds.
"""

from collections.abc import Mapping
from contextlib import suppress

from pgctl.dcs.client_errors import Refusal
from pgctl.dcs.consul.client import ConsulClient
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.values import addresses, json_values
from pgctl.primitives.units import Instant

PRODUCT = "Consul"
_NO_RIGHT = 'the token may not read the health of the servers, for which its policy needs `operator = "read"`'
_ALIVE = 1
"""The status of a node in `/v1/agent/members`."""


def poll(client: ConsulClient, end: Instant) -> DcsServers:
    """Returns the servers that vote, with their health as far as the token may read it. Raises StoreUnreachable."""
    voters = sorted(json_values.texts(client.read_json("/v1/status/peers", end=end)))
    if not voters:
        return DcsServers(PRODUCT, unknown="Consul lists none of its servers")
    known = _by_autopilot(client, end) or _by_gossip(client, end)
    servers = (known.get(address) or _server(address, address, Health.UNCHECKED, _NO_RIGHT) for address in voters)
    return DcsServers(PRODUCT, tuple(servers))


def _by_autopilot(client: ConsulClient, end: Instant) -> Mapping[str, DcsServer]:
    servers = {}
    with suppress(Refusal):
        report = json_values.fields(client.read_json("/v1/operator/autopilot/health", end=end))
        for row in json_values.rows(report.get("Servers")):
            address = str(row.get("Address"))
            servers[address] = _server(str(row.get("Name")), address, *_health(row))
    return servers


def _health(row: Mapping[str, object]) -> tuple[Health, str]:
    """Autopilot also calls a server unhealthy that lags for a moment, as after an election."""
    if row.get("SerfStatus") in ("failed", "left"):
        return Health.DOWN, f"Consul says that it has {row['SerfStatus']}"
    return (Health.UP, "") if row.get("Healthy") is True else (Health.IN_DOUBT, "Consul's autopilot calls it unhealthy")


def _by_gossip(client: ConsulClient, end: Instant) -> Mapping[str, DcsServer]:
    """Consul leaves out the nodes that the token may not read."""
    servers = {}
    with suppress(Refusal):
        for row in json_values.rows(client.read_json("/v1/agent/members", end=end)):
            tags = json_values.fields(row.get("Tags"))
            if tags.get("role") == "consul":
                address = addresses.join(str(row.get("Addr")), str(tags.get("port")))
                health = (
                    (Health.UP, "") if row.get("Status") == _ALIVE else (Health.DOWN, "Consul says that it is not alive")
                )
                servers[address] = _server(str(row.get("Name")), address, *health)
    return servers


def _server(name: str, address: str, health: Health, why: str) -> DcsServer:
    place = addresses.split(address, 0)
    return DcsServer(name, address, health, why, (place[0],) if place else ())
