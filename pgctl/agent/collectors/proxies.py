"""Observes whether clients get through the proxies, and whether this host has the virtual address."""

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

_WITHIN = Seconds(2.0)
_GSSENC_REQUEST = bytes.fromhex("0000000804d21630")
"""A server answers it before any login. Unlike after an SSLRequest, it logs nothing when the client then leaves."""


class Proxies(Collector):
    name = "proxy ports"

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._probed = ProxyProbe()
        self._held_address = (False, False)
        """Whether this host had the virtual address at the last two runs. While it moves, two hosts may seem to."""

    def condition(self, view: View) -> object:
        return view.last_read is not None and view.last_read.settings.proxy is not None

    def collect(self, view: View, _trigger: Trigger) -> None:
        self._publish(view, MemberReport(proxy=self._probe(view.last_read)))
        self._held_address = self._held_address[1], _holds_address(view.last_read)
        self.confirm_address(view)

    def confirm_address(self, view: View) -> None:
        """Publishes whether the virtual address is still here. Any thread may call it."""
        is_held = all(self._held_address) and _holds_address(view.last_read)
        self._publish(view, MemberReport(holds_address=is_held), "virtual address")

    def _probe(self, cluster: Cluster | None) -> ProxyProbe | None:
        """A failure counts from its second time under one primary, so that a switchover or a reload is none."""
        last, self._probed = self._probed, ProxyProbe()
        proxy = cluster.settings.proxy if cluster else None
        if cluster is None or proxy is None or not membership.is_leading(cluster.leader_member):
            return None
        leader = cluster.leader_name or ""
        # The ports for writes of a standby cluster need not lead anywhere.
        now = ProxyProbe(leader, unreached=_unreached(proxy)) if cluster.settings.standby_cluster else probe(proxy, leader)
        self._probed = now
        if last.leader != now.leader:
            return None
        twice = (tuple(each for each in new if each in old) for new, old in zip(now[1:], last[1:], strict=True))
        return ProxyProbe(now.leader, *twice)


def probe(
    proxy: Proxy, leader: str, write_port: int = WRITE_PORT, member_port: int = MEMBER_PORT, pooler_port: int = POOLER_PORT
) -> ProxyProbe:
    """Takes a client's way as far as the primary's first answer, and knocks where the proxies reach each member."""

    def dead(port: int) -> tuple[str, ...]:
        return tuple(each for each in proxy.entries if not net.responds(each, port, _GSSENC_REQUEST, _WITHIN))

    return ProxyProbe(leader, dead(write_port), _unreached(proxy, member_port), dead(pooler_port) if proxy.pooler else ())


def _unreached(proxy: Proxy, member_port: int = MEMBER_PORT) -> tuple[str, ...]:
    return tuple(name for name, at in proxy.hosts.items() if not net.accepts(at, member_port, _WITHIN))


def _holds_address(cluster: Cluster | None) -> bool:
    proxy = cluster.settings.proxy if cluster else None
    return proxy is not None and bool(proxy.virtual_address) and net.is_own_address(proxy.virtual_address)
