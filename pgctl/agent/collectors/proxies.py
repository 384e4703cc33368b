"""Observes whether clients get through the proxies, and whether this host has the virtual address.

The *virtual address* is an IP address for clients that moves to another host when its holder fails.

A probe lists the addresses through which no server answers as `dead`, and the members whose port for the proxies accepts no
connection as `unreached`.
"""

from pgctl.agent.collectors.collector import Collector, Trigger
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import ProxyProbe
from pgctl.model.settings.proxy_setting import MEMBER_PORT, POOLER_PORT, WRITE_PORT, Proxy
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import net
from pgctl.primitives.units import Seconds

_CONNECT_WITHIN = Seconds(2.0)
_GSSENC_REQUEST = bytes.fromhex("0000000804d21630")
"""PostgreSQL answers this packet before any login. Unlike after an SSLRequest, it logs nothing if the client then leaves."""


class Proxies(Collector):
    name = "proxy ports"

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._last_probe = ProxyProbe()
        self._held_address_in_last_runs = (False, False)
        """Whether this host had the virtual address at each of the last two runs.

        One run is not enough: while the address moves, two hosts could both report it.
        """

    def condition(self, view: View) -> object:
        """Returns whether the cluster has proxies."""
        return view.last_read is not None and view.last_read.settings.proxy is not None

    def collect(self, view: View, _trigger: Trigger) -> None:
        self._publish(view, MemberReport(proxy=self._repeated_failures(view.last_read)))
        _, held_in_previous_run = self._held_address_in_last_runs
        self._held_address_in_last_runs = (held_in_previous_run, _holds_virtual_address(view.last_read))
        self.confirm_address(view)

    def confirm_address(self, view: View) -> None:
        """Publishes whether this host has the virtual address, and had it in the last two runs. Any thread may call it."""
        is_held = all(self._held_address_in_last_runs) and _holds_virtual_address(view.last_read)
        self._publish(view, MemberReport(holds_address=is_held), "virtual address")

    def _repeated_failures(self, cluster: Cluster | None) -> ProxyProbe | None:
        """Probes the proxies, and returns what has failed twice in a row under the same leader, or None if that is unknown.

        A single failure may be that of a switchover or of a proxy's reload.
        """
        previous = self._last_probe
        self._last_probe = ProxyProbe()  # a run without a probe breaks the row of failures
        proxy = cluster.settings.proxy if cluster else None
        if cluster is None or proxy is None or not membership.is_leading(cluster.leader_member):
            return None
        leader = cluster.leader_name or ""
        if cluster.settings.standby_cluster:  # it has no primary, so its ports for writes need not lead anywhere
            current = ProxyProbe(leader, unreached=_unreached_members(proxy))
        else:
            current = probe(proxy, leader)
        self._last_probe = current
        if previous.leader != current.leader:
            return None
        return _failures_in_both(previous, current)


def _failures_in_both(previous: ProxyProbe, current: ProxyProbe) -> ProxyProbe:
    return ProxyProbe(
        current.leader,
        dead=tuple(address for address in current.dead if address in previous.dead),
        unreached=tuple(name for name in current.unreached if name in previous.unreached),
        dead_poolers=tuple(address for address in current.dead_poolers if address in previous.dead_poolers),
    )


def probe(
    proxy: Proxy, leader: str, write_port: int = WRITE_PORT, member_port: int = MEMBER_PORT, pooler_port: int = POOLER_PORT
) -> ProxyProbe:
    """Connects through each address as a client would, and to each member as a proxy would. Returns what has failed."""

    def dead_addresses(port: int) -> tuple[str, ...]:
        return tuple(
            address for address in proxy.entries if not net.answers_greeting(address, port, _GSSENC_REQUEST, _CONNECT_WITHIN)
        )

    return ProxyProbe(
        leader,
        dead=dead_addresses(write_port),
        unreached=_unreached_members(proxy, member_port),
        dead_poolers=dead_addresses(pooler_port) if proxy.pooler else (),
    )


def _unreached_members(proxy: Proxy, member_port: int = MEMBER_PORT) -> tuple[str, ...]:
    return tuple(
        name for name, host in proxy.hosts.items() if not net.accepts_connection(host, member_port, _CONNECT_WITHIN)
    )


def _holds_virtual_address(cluster: Cluster | None) -> bool:
    proxy = cluster.settings.proxy if cluster else None
    return proxy is not None and bool(proxy.virtual_address) and net.is_own_address(proxy.virtual_address)
