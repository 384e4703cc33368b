"""Holds a health check of HAProxy until its answer would be news, so that HAProxy follows a change at once and seldom asks.

HAProxy says in each check what it believes of this member (`http-check send-state`). A check with the parameter `wait` is
answered as soon as the truth differs from that, or else after that time. The agent remembers nothing about HAProxy, so
either may restart, and no change can be missed between two checks.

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
_LONGEST = 60.0
_LOOK_EVERY = 1.0
"""Seconds between two looks at what changes without a cycle, such as a shutdown that somebody began by hand."""
_STATUS = {"UP": 200, "NOLB": 503}
"""The answers that confirm a settled state. One such as "UP 4/6" follows a failed check, and needs quick answers."""


def believed_status(header: str) -> int | None:
    """Returns the answer that would tell HAProxy nothing new, or None if any answer would."""
    state = header.partition(";")[0].strip()
    return 503 if state.startswith("DOWN") else _STATUS.get(state)


@dataclass(eq=False)
class _Check:
    request: HttpRequest
    believed: int | None
    resume: Resume | None = None

    def wake(self) -> None:
        if self.resume is not None:
            self.resume()


class HeldChecks:
    """Only the server's thread uses it.

    The oldest check watches for news, and wakes those that it concerns. So more hosts cost hardly more.
    """

    def __init__(self, published_state: PublishedState, clock: Clock) -> None:
        self._published_state = published_state
        self._clock = clock
        self._checks: list[_Check] = []
        self._edition = published_state.edition
        self._next_look = Instant(0)
        self._statuses: dict[object, int] = {}
        """The answers for `_edition`, until `_next_look`. All hosts ask the same."""

    def hold(self, request: HttpRequest, header: str) -> Steps[None]:
        """Returns when the check is to be answered. Raises Refused if its `wait` is no duration."""
        try:
            until = Instant(self._clock.now() + min(_LONGEST, parse_seconds(request.query["wait"])))
        except ValueError as error:
            raise Refused(400, f"wait: {error}") from error
        check = _Check(request, believed_status(header))
        self._checks.append(check)
        try:
            self._look()
            while self._clock.now() < until and not self._has_news(check):
                with suppress(TimeoutError):
                    yield from self._wait(check, until)
                self._look()
        finally:
            was_watching = check is self._checks[0]
            self._checks.remove(check)
            if was_watching and self._checks:
                self._checks[0].wake()

    def _wait(self, check: _Check, until: Instant) -> Steps[None]:
        if check is self._checks[0]:
            next_edition = partial(self._published_state.after_edition, self._edition)
            yield from waits.delivery(next_edition, min(until, self._next_look))
        else:
            yield Wait(until, begin=partial(setattr, check, "resume"))

    def _look(self) -> None:
        """Renews the answers if they may be outdated, and wakes the checks for which they are news."""
        edition = self._published_state.edition
        now = self._clock.now()
        if edition is self._edition and now < self._next_look:
            return
        self._edition = edition
        self._next_look = Instant(now + _LOOK_EVERY)
        self._statuses.clear()
        for check in filter(self._has_news, self._checks):
            check.wake()

    def _has_news(self, check: _Check) -> bool:
        request = check.request
        question = (request.path, *request.query.items())
        if question not in self._statuses:
            self._statuses[question] = routes.check_status(request, self._published_state.read(), self._clock.now())
        return self._statuses[question] != check.believed
