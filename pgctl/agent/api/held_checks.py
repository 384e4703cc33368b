"""Delays the answer to a health check of HAProxy until it changes, so that HAProxy follows at once and seldom asks.

HAProxy says in each check what it believes of this member (`http-check send-state`). A check with the parameter `wait` is
*held*: it is answered as soon as the truth differs from that belief, or else when `wait` has passed. The agent remembers
nothing about HAProxy, so either may restart, and no change can be missed between two checks.

Source: HAProxy 2.6, Configuration Manual, "http-check send-state".
"""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from pgctl.agent.api import routes, waits
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.api.waits import Resume, Steps, Wait
from pgctl.agent.shared.command_queue import Refused
from pgctl.agent.shared.published_state import PublishedState
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant, parse_seconds

HEADER = "x-haproxy-server-state"
_MAX_HOLD_S = 60.0
_REFRESH_INTERVAL_S = 1.0
"""The answers are computed at least this often, for changes that no cycle publishes, such as a manual shutdown."""
_STATUS_BY_HAPROXY_STATE = {"UP": 200, "NOLB": 503}
"""HAProxy expects these answers in a stable state. A state such as "UP 4/6" follows a failed check, and is not held."""


def believed_status(header: str) -> int | None:
    """Returns the HTTP status that would confirm HAProxy's state header, or None if the check should be answered at once."""
    state = header.partition(";")[0].strip()
    return 503 if state.startswith("DOWN") else _STATUS_BY_HAPROXY_STATE.get(state)


@dataclass(eq=False)
class _HeldCheck:
    request: HttpRequest
    believed_status: int | None
    """The check is held while it would get this HTTP status. None differs from every status, so it is not held then."""
    resume: Resume | None = None
    """Ends the wait of a check that is not the oldest one."""

    def set_resume(self, resume: Resume) -> None:
        self.resume = resume

    def wake(self) -> None:
        if self.resume is not None:
            self.resume()


class HeldChecks:
    """Keeps the checks that wait for their answer. Only the server's thread uses it.

    Only the oldest check waits for changes of the published state. It wakes the others whose answer has changed, so that
    more proxies cost hardly more.
    """

    def __init__(self, published_state: PublishedState, clock: Clock) -> None:
        self._published_state = published_state
        self._clock = clock
        self._held_checks: list[_HeldCheck] = []
        self._edition = published_state.edition
        """This token identifies the published state from which `_status_by_request` were computed."""
        self._next_refresh_at = Instant(0)
        self._status_by_request: dict[object, int] = {}
        """This caches the status for each path and query, until `_edition` is replaced or `_next_refresh_at` comes."""

    def hold(self, request: HttpRequest, header: str) -> Steps[None]:
        """Waits until the check is to be answered. `header` has HAProxy's belief. Raises Refused for an invalid `wait`."""
        try:
            until = Instant(self._clock.now() + min(_MAX_HOLD_S, parse_seconds(request.query["wait"])))
        except ValueError as error:
            raise Refused(400, f"wait: {error}") from error
        check = _HeldCheck(request, believed_status(header))
        self._held_checks.append(check)
        try:
            self._refresh_statuses()
            while self._clock.now() < until and not self._differs_from_belief(check):
                with suppress(TimeoutError):
                    yield from self._wait_for_change(check, until)
                self._refresh_statuses()
        finally:
            was_oldest = check is self._held_checks[0]
            self._held_checks.remove(check)
            if was_oldest and self._held_checks:
                self._held_checks[0].wake()  # the next oldest must now watch the published state

    def _wait_for_change(self, check: _HeldCheck, until: Instant) -> Steps[None]:
        """Lets the oldest check wait for a new published state, and any other until the oldest wakes it."""
        if check is self._held_checks[0]:
            next_edition = partial(self._published_state.after_edition, self._edition)
            yield from waits.delivery(next_edition, min(until, self._next_refresh_at))
        else:
            yield Wait(until, begin=check.set_resume)

    def _refresh_statuses(self) -> None:
        """Computes the answers again if they may be outdated, and wakes the checks whose HAProxy believes otherwise."""
        edition = self._published_state.edition
        now = self._clock.now()
        if edition is self._edition and now < self._next_refresh_at:
            return
        self._edition = edition
        self._next_refresh_at = Instant(now + _REFRESH_INTERVAL_S)
        self._status_by_request.clear()
        for check in filter(self._differs_from_belief, self._held_checks):
            check.wake()

    def _differs_from_belief(self, check: _HeldCheck) -> bool:
        """Returns whether the check would now get another status than HAProxy expects."""
        request = check.request
        cache_key = (request.path, *request.query.items())
        if cache_key not in self._status_by_request:
            status = routes.check_status(request, self._published_state.read(), self._clock.now())
            self._status_by_request[cache_key] = status
        return self._status_by_request[cache_key] != check.believed_status
