"""Inspects the server and probes the proxies, and publishes what it finds."""

import threading

from pgctl.agent.inspection import examiner
from pgctl.agent.inspection.examiner import Examiner
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.agent.system import updates
from pgctl.model import hazards, health
from pgctl.model.cluster import Cluster
from pgctl.model.member_report import MemberReport
from pgctl.model.observations import ProxyProbe
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase
from pgctl.model.values.proxy import MEMBER_PORT, POOLER_PORT, WRITE_PORT, Proxy
from pgctl.primitives import net
from pgctl.primitives.units import Seconds
from pgctl.rest import schema

EVERY = 3.0
_CATALOGS_GOOD_FOR = 0.5
"""Seconds for which a primary's catalogs are not read again for a request."""
_TRIALS_GOOD_FOR = 1.0
"""Seconds for which trials are not repeated for a request, so that no client can flood the servers with sessions."""
_COMPARE_EVERY, _COMPARE_PROXIES_EVERY = 60.0, 15.0
"""Seconds between two requests for the leader's findings, while nothing changes here and no hazard is known."""
_WITHIN = Seconds(2.0)
_GSSENC_REQUEST = bytes.fromhex("0000000804d21630")
"""A server answers it before any login. Unlike after an SSLRequest, it logs nothing when the client then leaves."""


class Inspector:
    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._examiner = Examiner(services)
        self._examining = threading.Lock()
        self._repeated_at = -_TRIALS_GOOD_FOR
        self._is_repeating = False
        self._catalogs_read_at = -_CATALOGS_GOOD_FOR
        self._hazard = ""
        self._compared: tuple[object, float] = None, 0.0
        self._probed = ProxyProbe()
        self._proxy: ProxyProbe | None = None
        self._held_address = (False, False)
        """Whether this host had the virtual address at the last two polls. While it moves, two hosts may seem to."""
        services.published_state.renew_observations = self._renew
        services.published_state.repeat_trials = self._repeat_trials

    def tasks(self) -> list[Task]:
        """Returns its tasks. The log has its own, because it must be read and truncated while trials take minutes."""
        return [Task("inspection", self.poll, EVERY, delay=EVERY), Task("server log", self._read_log, EVERY, delay=EVERY)]

    def _read_log(self) -> None:
        if self._examiner.read_log(self._services.published_state.last_view):
            self._publish()

    def poll(self) -> None:
        cluster = self._services.published_state.last_cluster
        self._proxy = self._probe(cluster)
        self._held_address = self._held_address[1], _holds_address(cluster)
        with self._examining:
            self._examine(requested=False)

    def _repeat_trials(self) -> None:
        """Runs in a thread of the REST API, so that `pgctl status` and a switchover know what works now."""
        if self._services.clock.now() - self._repeated_at < _TRIALS_GOOD_FOR:
            return
        self._is_repeating = True
        try:
            self._publish()
            with self._examining:
                self._examine(requested=True)
        finally:
            self._repeated_at = self._services.clock.now()
            self._is_repeating = False
            self._publish()

    def _examine(self, *, requested: bool) -> None:
        published = self._services.published_state
        cluster = published.last_cluster
        self._examiner.examine(published.last_view, cluster, everything=requested)
        before, self._hazard = self._hazard, self._compare(cluster, requested=requested)
        self._publish()
        if self._hazard != before:
            self._services.wakeup.set()

    def _findings(self) -> MemberReport:
        return self._examiner.findings()._replace(proxy=self._proxy)

    def _publish(self) -> None:
        published = self._services.published_state
        postmaster = published.last_view.server.postmaster
        published.observations = self._findings()._replace(
            hazard=self._hazard,
            trials_under_way=self._is_repeating,
            installed=updates.installed_version(),
            new_binaries=postmaster is not None and updates.is_replaced(postmaster.pid),
            holds_address=all(self._held_address) and _holds_address(published.last_view.last_read),
        )

    def _renew(self) -> None:
        """Runs in a thread of the REST API, so that `pgctl status` shows a subscription as it is now."""
        published = self._services.published_state
        self._publish()  # the request may wait neither for the catalogs nor for the end of its trials
        view, clock = published.last_view, self._services.clock
        is_due = clock.now() - self._catalogs_read_at >= _CATALOGS_GOOD_FOR
        if is_due and view.server.phase is Phase.PRIMARY and examiner.is_askable(view):
            self._examiner.renew_catalogs()
            self._catalogs_read_at = clock.now()
            self._publish()

    def _compare(self, cluster: Cluster | None, *, requested: bool) -> str:
        """This member's hazard. The last one stays while no leader answers: that is when an election needs it.

        For a request the leader repeats its trials too, so that both outcomes are of the same moment.
        """
        services, leader = self._services, cluster.leader_member if cluster else None
        if cluster is None or leader is None or not leader.api_url:
            return self._hazard
        if leader.name == services.name:
            return ""
        own = self._findings()
        (last, at), now = self._compared, services.clock.now()
        good_for = _COMPARE_PROXIES_EVERY if cluster.settings.proxy else _COMPARE_EVERY
        if last == (leader.name, own) and now - at < good_for and not self._hazard and not requested:
            return ""
        path = schema.with_trials(_WITHIN / 2) if requested else schema.DETAILED_FOR_POLLS
        (answer,) = services.client.status([leader], budget=_WITHIN, path=path)
        if not answer.reachable:
            return self._hazard
        self._compared = (leader.name, own), now
        own_status = PeerStatus(services.name, True, report=own)
        return hazards.find(cluster, own_status, answer) or ""

    def _probe(self, cluster: Cluster | None) -> ProxyProbe | None:
        """A failure counts from its second time under one primary, so that a switchover or a reload is none."""
        last, self._probed = self._probed, ProxyProbe()
        proxy = cluster.settings.proxy if cluster else None
        if cluster is None or proxy is None or not health.is_leading(cluster.leader_member):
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
