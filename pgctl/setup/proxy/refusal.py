"""Stops this host's PgBouncer while it reaches no primary, so that its clients try the next host that they know.

PgBouncer would accept them and fail their login. libpq takes that error as final, although another host, or another site,
may reach the primary. Like `takeover`, this relies only on what HAProxy reports, and needs no DCS.

A pooler that is paused for a switchover or an upgrade asks for no server, so it keeps its clients however long that takes.
"""

from collections.abc import Callable

from pgctl.setup.proxy import takeover
from pgctl.setup.proxy.takeover import Takeover

REFUSE_AFTER = 20.0
"""The pooler stops after so many seconds without a primary. A failover is over sooner, and logins fail after 30 s."""
_ESTABLISHED = "[8,"
"""How the field `scb` of a session begins once HAProxy is connected to the server."""


def is_starved(sessions: str) -> bool:
    """Returns whether the pooler waits for a server and is connected to none. `sessions` is the answer to `show sess`.

    Failed health checks alone do not show that: a server whose agent has ended still serves its established connections.
    """
    has_pooler_session = " fe=pooler " in sessions
    pooled_sessions = (fields for _, fields in takeover.read_sessions(sessions) if fields.get("be") == "pooled")
    return has_pooler_session and not any(fields.get("scb", "").startswith(_ESTABLISHED) for fields in pooled_sessions)


class Refusal:
    """Watches HAProxy's servers, and keeps PgBouncer stopped while none of them is a primary.

    `is_wanted` tells whether `pooler_refusal` is on. `control` takes "start" or "stop", and does that to PgBouncer.
    """

    def __init__(self, haproxy: Takeover, is_wanted: Callable[[], bool], control: Callable[[str], None]) -> None:
        self._haproxy = haproxy
        self._is_wanted = is_wanted
        self._control = control
        self._primary_lost_at: float | None = None
        self._has_stopped_pooler = False

    @property
    def lacks_primary(self) -> bool:
        return self._primary_lost_at is not None

    def poll(self, now: float) -> str | None:
        """Stops or starts the pooler if needed, and returns what it did. If `control` raises, the next poll tries again."""
        servers = self._haproxy.servers()
        if not servers:  # HAProxy does not answer, so nothing is known
            return None
        if any(server.is_primary and server.gets_clients for server in servers):
            return self._accept_clients_again()
        if self._primary_lost_at is None:
            self._primary_lost_at = now
        if now - self._primary_lost_at < REFUSE_AFTER or not self._is_wanted() or not is_starved(self._haproxy.sessions()):
            return None
        # This is noted first, so that the pooler is started again even if the stop raises after it has taken effect.
        self._has_stopped_pooler = True
        self._control("stop")
        # The wait begins again: the pooler's connections linger in HAProxy, and a new configuration may restart it.
        self._primary_lost_at = now
        return "this host reaches no primary, so its pooler is stopped until there is one"

    def _accept_clients_again(self) -> str | None:
        self._primary_lost_at = None
        if not self._has_stopped_pooler:
            return None
        self._control("start")
        self._has_stopped_pooler = False
        return "this host reaches a primary again, so its pooler is started"
