"""Inspects the server's catalogs and probes the proxies, in a thread of its own, and publishes what it finds."""

import socket
from contextlib import suppress

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.system import updates
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import View
from pgctl.model import hazards, health
from pgctl.model import inspection as inspections
from pgctl.model.cluster import Cluster
from pgctl.model.inspection import Inspection, ProxyProbe
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase, Postmaster
from pgctl.model.values.proxy import MEMBER_PORT, POOLER_PORT, WRITE_PORT, Proxy
from pgctl.postgresql.sql import connection, inspection
from pgctl.primitives import net
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds

EVERY = 3.0
_UNASKED, _ASKED = 30.0, 0.5
"""Seconds for which a reading of the catalogs is good, and one of a primary's for a request. A restart ends that."""
_SCAN_EVERY, _SCAN_WITHIN = 60.0, Seconds(10.0)
"""Seconds between two visits to all databases, and for one."""
_COMPARE_EVERY = 15.0
"""Seconds between two requests for the leader's findings, while nothing changes here and no hazard is known."""
_WITHIN = Seconds(2.0)
_GSSENC_REQUEST = bytes.fromhex("0000000804d21630")
"""A server answers it before any login. Unlike after an SSLRequest, it logs nothing when the client then leaves."""


class Inspector:
    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._catalogs = Inspection()
        self._read: tuple[Postmaster | None, float] = None, 0.0
        self._databases: dict[str, Inspection] = {}
        self._scanned: tuple[Postmaster | None, float] = None, 0.0
        self._hazard = ""
        self._compared: tuple[object, float] = None, 0.0
        self._probed = ProxyProbe()
        self._proxy: ProxyProbe | None = None
        services.published_state.renew_inspection = self._renew

    def poll(self) -> None:
        published = self._services.published_state
        self._read_catalogs(published.last_view, _UNASKED)
        self._scan(published.last_view)
        self._proxy = self._probe(published.read().cluster)
        before, self._hazard = self._hazard, self._compare(published.read().cluster)
        self._publish()
        if self._hazard != before:
            self._services.wakeup.set()

    def _findings(self) -> Inspection:
        each_database = tuple(self._databases.values())
        collations = {
            name: version for each in (*each_database, self._catalogs) for name, version in each.collations.items()
        }
        unlogged = tuple(name for each in each_database for name in each.unlogged_tables)[:3]
        return self._catalogs._replace(collations=collations, unlogged_tables=unlogged, proxy=self._proxy)

    def _publish(self) -> None:
        published = self._services.published_state
        postmaster = published.last_view.server.postmaster
        replaced = postmaster is not None and updates.is_replaced(postmaster.pid)
        installed = updates.installed_version()
        published.inspection = self._findings()._replace(hazard=self._hazard, installed=installed, new_binaries=replaced)

    def _renew(self) -> None:
        """Runs in a thread of the REST API, so that `pgctl status` shows a subscription as it is now."""
        published = self._services.published_state
        if published.last_view.server.phase is Phase.PRIMARY:
            self._read_catalogs(published.last_view, _ASKED)
        self._publish()

    def _read_catalogs(self, view: View, good_for: float) -> None:
        """Keeps the last findings while the server cannot be asked, or should not be: a failure is no good news."""
        if not self._due(view, self._read, good_for):
            return
        instance = self._services.server.configured()
        deadline = instance.after(2 * _WITHIN)
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=_WITHIN) as conn:
            self._catalogs = inspection.read(conn, deadline)
        self._read = view.server.postmaster, self._services.clock.now()

    def _scan(self, view: View) -> None:
        """A database that cannot be asked keeps its last findings too."""
        if not self._due(view, self._scanned, _SCAN_EVERY):
            return
        instance, names = self._services.server.configured(), tuple(self._databases)
        deadline = instance.after(_SCAN_WITHIN)
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=_WITHIN) as conn:
            names = inspection.databases(conn, deadline)
        found = {name: self._databases.get(name, Inspection()) for name in names}
        for name in names:
            with (
                suppress(ServerError),
                connection.local(instance, "inspection", deadline, database=name, timeout=_WITHIN) as conn,
            ):
                found[name] = inspection.read_database(conn, deadline)
        self._databases, self._scanned = found, (view.server.postmaster, self._services.clock.now())

    def _due(self, view: View, last: tuple[Postmaster | None, float], good_for: float) -> bool:
        server, (postmaster, at) = view.server, last
        due = postmaster != server.postmaster or self._services.clock.now() - at >= good_for
        owned = view.running is not None and view.running.owns is not Owns.NOTHING
        return due and not owned and server.phase in (Phase.PRIMARY, Phase.STANDBY) and not any(server.probe)

    def _compare(self, cluster: Cluster | None) -> str:
        """This member's hazard. The last one stays while no leader answers: that is when an election needs it."""
        services, own, leader = self._services, self._findings(), cluster.leader_member if cluster else None
        if cluster is None or leader is None or not leader.api_url:
            return self._hazard
        if leader.name == services.name or not (own.collations or cluster.settings.proxy):
            return ""
        (last, at), now = self._compared, services.clock.now()
        if last == (leader.name, own) and now - at < _COMPARE_EVERY and not self._hazard:
            return ""
        (answer,) = services.client.status([(leader.name, leader.api_url)], budget=_WITHIN)
        if not answer.reachable:
            return self._hazard
        self._compared = (leader.name, own), now
        me = PeerStatus(services.name, True, body={"pgctl": inspections.to_mapping(own)})
        return hazards.find(cluster, me, answer) or ""

    def _probe(self, cluster: Cluster | None) -> ProxyProbe | None:
        """A failure counts from its second time under one primary, so that a switchover or a reload is none."""
        last, self._probed = self._probed, ProxyProbe()
        proxy = cluster.settings.proxy if cluster and not cluster.settings.standby_cluster else None
        if cluster is None or proxy is None or not health.is_leading(cluster.leader_member):
            return None
        self._probed = now = probe(proxy, cluster.leader_name or "")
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

    unreached = tuple(name for name, at in proxy.hosts.items() if not _accepts(at, member_port))
    return ProxyProbe(leader, dead(write_port), unreached, dead(pooler_port) if proxy.pooler else ())


def _accepts(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), _WITHIN).close()
    except OSError:
        return False
    return True
