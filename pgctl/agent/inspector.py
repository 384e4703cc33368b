"""Inspects the server's catalogs and probes the proxies, in a thread of its own, and publishes what it finds."""

import socket
from contextlib import suppress

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.system import updates
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import View
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.model.inspection import Inspection, ProxyProbe
from pgctl.model.server import Phase, Postmaster
from pgctl.model.values.proxy import MEMBER_PORT, WRITE_PORT, Proxy
from pgctl.postgresql.sql import connection, inspection
from pgctl.primitives import net
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds

EVERY = 3.0
_UNASKED, _ASKED = 30.0, 0.5
"""Seconds for which a reading of the catalogs is good, and one of a primary's for a request. A restart ends that."""
_WITHIN = Seconds(2.0)
_GSSENC_REQUEST = bytes.fromhex("0000000804d21630")
"""A server answers it before any login. Unlike after an SSLRequest, it logs nothing when the client then leaves."""


class Inspector:
    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._catalogs = Inspection()
        self._read: tuple[Postmaster | None, float] = None, 0.0
        self._probed = ProxyProbe()
        self._proxy: ProxyProbe | None = None
        services.published_state.renew_inspection = self._renew

    def poll(self) -> None:
        published = self._services.published_state
        self._read_catalogs(published.last_view, _UNASKED)
        self._proxy = self._probe(published.read().cluster)
        self._publish()

    def _publish(self) -> None:
        published = self._services.published_state
        postmaster = published.last_view.server.postmaster
        replaced = postmaster is not None and updates.is_replaced(postmaster.pid)
        installed = updates.installed_version()
        published.inspection = self._catalogs._replace(proxy=self._proxy, installed=installed, new_binaries=replaced)

    def _renew(self) -> None:
        """Runs in a thread of the REST API, so that `pgctl status` shows a subscription as it is now."""
        published = self._services.published_state
        if published.last_view.server.phase is Phase.PRIMARY:
            self._read_catalogs(published.last_view, _ASKED)
        self._publish()

    def _read_catalogs(self, view: View, good_for: float) -> None:
        """Keeps the last findings while the server cannot be asked, or should not be: a failure is no good news."""
        server, (postmaster, at) = view.server, self._read
        due = postmaster != server.postmaster or self._services.clock.now() - at >= good_for
        owned = view.running is not None and view.running.owns is not Owns.NOTHING
        if not due or owned or server.phase not in (Phase.PRIMARY, Phase.STANDBY) or any(server.probe):
            return
        instance = self._services.server.configured()
        deadline = instance.after(2 * _WITHIN)
        with suppress(ServerError), connection.local(instance, "inspection", deadline, timeout=_WITHIN) as conn:
            self._catalogs = inspection.read(conn, deadline)
        self._read = server.postmaster, self._services.clock.now()

    def _probe(self, cluster: Cluster | None) -> ProxyProbe | None:
        """A failure counts from its second time under one primary, so that a switchover or a reload is none."""
        last, self._probed = self._probed, ProxyProbe()
        proxy = cluster.settings.proxy if cluster and not cluster.settings.standby_cluster else None
        if cluster is None or proxy is None or not health.is_leading(cluster.leader_member):
            return None
        self._probed = now = probe(proxy, cluster.leader_name or "")
        if last.leader != now.leader:
            return None
        dead = tuple(each for each in now.dead if each in last.dead)
        return ProxyProbe(now.leader, dead, tuple(each for each in now.unreached if each in last.unreached))


def probe(proxy: Proxy, leader: str, write_port: int = WRITE_PORT, member_port: int = MEMBER_PORT) -> ProxyProbe:
    """Takes a client's way as far as the primary's first answer, and knocks where the proxies reach each member."""
    dead = (each for each in proxy.entries if not net.responds(each, write_port, _GSSENC_REQUEST, _WITHIN))
    return ProxyProbe(leader, tuple(dead), tuple(name for name, at in proxy.hosts.items() if not _accepts(at, member_port)))


def _accepts(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), _WITHIN).close()
    except OSError:
        return False
    return True
