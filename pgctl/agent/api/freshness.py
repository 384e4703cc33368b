"""Keeps the WAL positions and the metrics in the REST API's answers recent, without flooding the server.

Each cycle publishes the server's WAL positions. Some answers need newer ones, so the server is queried between cycles too,
by one session at a time. Except for votes, requests that arrive together share one such query, and one text of the metrics.
"""

from contextlib import suppress
from typing import NamedTuple

from pgctl.agent.api import metrics
from pgctl.agent.api import status as api_status
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.failover import failover_requests, vote
from pgctl.ha.types.view import View
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema

MAX_POSITIONS_AGE = 0.1
"""Seconds for which WAL positions are reused, so that no client can flood the server with sessions. They must be recent,
because rates are computed from metrics.
"""
_MAX_POSITIONS_AGE_BEFORE_PROMOTION = 0.02
"""For a switchover they must be newer still, because only a member with all commits may take over."""
_QUERY_TIMEOUT = Seconds(1.0)


def max_positions_age(request: HttpRequest, last_view: View) -> float | None:
    """Returns how many seconds old the answer's WAL positions may be, or None if the last cycle's will do."""
    if request.detailed or request.asks_members:
        return MAX_POSITIONS_AGE
    if request.endpoint != schema.STATUS:
        return None
    if vote.needs_current_position(last_view):
        return 0.0  # a vote must be later than whatever the candidate has heard before it asked
    return _MAX_POSITIONS_AGE_BEFORE_PROMOTION if failover_requests.is_handover_near(last_view) else None


class PositionsReader:
    """Queries the server for its WAL positions between cycles, and publishes them."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self.last_query_at = Instant(0)
        """When this reader's last successful query ended. The probes of the cycles do not count."""

    def renew(self, max_age: float) -> None:
        """Queries the server, unless the last query is younger than `max_age` or the server failed the last probe."""
        published_state = self._services.published_state
        clock = self._services.clock
        with suppress(ServerError):  # the cycles query the server too, and report the error
            server = published_state.read().view.server
            can_be_queried = api_status.answers_queries(server) and not server.problem
            if can_be_queried and clock.now() - self.last_query_at >= max_age:
                positions = self._services.server.positions(_QUERY_TIMEOUT)
                self.last_query_at = clock.now()
                published_state.set_positions(positions, self.last_query_at)


class _RenderedMetrics(NamedTuple):
    """This is a reply to `/metrics`, with the state from which it was made."""

    rendered_at: Instant
    snapshot: AgentSnapshot
    reply: Reply


class MetricsCache:
    """Keeps the last reply to `/metrics`. Rendering one is costly, because it judges the cluster's health."""

    def __init__(self, services: SharedServices, positions: PositionsReader) -> None:
        self._published_state = services.published_state
        self._clock = services.clock
        self._positions = positions
        self._last: _RenderedMetrics | None = None

    def reusable_reply(self) -> Reply | None:
        """Returns the last reply if it and its WAL positions are recent, and the published state is still the same."""
        last = self._last
        now = self._clock.now()
        if last is None:
            return None
        is_recent = now - min(last.rendered_at, self._positions.last_query_at) < MAX_POSITIONS_AGE
        return last.reply if is_recent and last.snapshot == self._published_state.read() else None

    def reply_newer_than(self, moment: Instant) -> Reply:
        """Returns a reply that was rendered after `moment`. So all requests that have waited for one share it."""
        if self._last is None or self._last.rendered_at <= moment:
            now = self._clock.now()
            snapshot = self._published_state.read()
            self._last = _RenderedMetrics(now, snapshot, Reply(200, metrics.render(snapshot, now), metrics.TYPE))
        return self._last.reply
