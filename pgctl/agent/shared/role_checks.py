"""Tracks the load balancers that have sent clients to this member, to know when they have stopped after a drain.

HAProxy with `http-check send-state`, as pgctl's own proxies, says in each check what it believes. Of any other balancer the
failed checks are counted, and the sessions that still arrive are watched.
"""

import threading
from typing import NamedTuple

ENOUGH_REFUSALS = 6
"""Most balancers drop a server after three failed checks. Two of them at one address cannot be told apart."""
MOST_REFUSALS = 12
"""No balancer needs more. Sessions that arrive even then come from clients that connect directly."""
LONGEST_INTERVAL = 35.0
"""Seconds. A client that asks less often is taken for monitoring."""
_INTERVALS_KEPT = 4
_MOST_TRACKED = 1024


class _Check(NamedTuple):
    at: float
    intervals: tuple[float, ...] = ()
    refusals: int = 0
    """So many checks have failed since the last one that passed."""
    has_said_up: bool = False


class RoleChecks:
    """The REST server records its answers, and another thread reads them. Times are those of the monotonic clock."""

    def __init__(self) -> None:
        self._checks: dict[tuple[str, str], _Check] = {}
        self._newest_session_at: float | None = None
        self._lock = threading.Lock()

    def note(self, address: str, question: str, now: float, *, passed: bool) -> None:
        """Records the answer to a health check. One that has never passed has brought no client."""
        with self._lock:
            last = self._checks.pop((address, question), None)
            if last is not None and now - last.at <= LONGEST_INTERVAL:
                intervals = (*last.intervals, now - last.at)[-_INTERVALS_KEPT:]
                self._checks[address, question] = _Check(now, intervals, 0 if passed else last.refusals + 1)
            elif passed:
                self._checks[address, question] = _Check(now)
            self._limit()

    def note_state(self, address: str, question: str, now: float, state: str) -> None:
        """Records what HAProxy says of this member in a check, such as `UP 2/3` or `DOWN`."""
        with self._lock:
            self._checks.pop((address, question), None)
            if state.startswith("UP"):
                self._checks[address, question] = _Check(now, has_said_up=True)
            self._limit()

    def _limit(self) -> None:
        if len(self._checks) > _MOST_TRACKED:
            del self._checks[next(iter(self._checks))]

    def note_session(self, began_at: float) -> None:
        self._newest_session_at = max(began_at, self._newest_session_at or began_at)

    def unconvinced(self, now: float) -> tuple[str, ...]:
        """Returns the addresses of the balancers that may still send clients here."""
        with self._lock:
            return tuple(sorted({address for (address, _), check in self._checks.items() if self._may_send(check, now)}))

    def _may_send(self, check: _Check, now: float) -> bool:
        if check.has_said_up:
            return now - check.at <= LONGEST_INTERVAL
        interval = max(check.intervals, default=0.0)
        is_regular = len(check.intervals) >= 2 and now - check.at <= 2 * interval + 1
        sessions_arrive = self._newest_session_at is not None and self._newest_session_at >= check.at - interval
        return is_regular and check.refusals < (MOST_REFUSALS if sessions_arrive else ENOUGH_REFUSALS)
