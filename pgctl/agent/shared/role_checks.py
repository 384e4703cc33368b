"""Tracks the load balancers that have sent clients to this member, to know when they have stopped after a drain.

A *role check* is a health check, such as `/replica`, that a drained member fails. HAProxy with `http-check send-state`, as
in pgctl's own proxies, reports in each check whether it considers this member up. For any other balancer that must be
inferred, from the number of checks that it was refused, and from whether new sessions still arrive.
"""

import threading
from typing import NamedTuple

ENOUGH_REFUSALS = 6
"""A balancer has dropped this member after so many failed checks. Most need three, and two may share one address."""
MOST_REFUSALS = 12
"""While sessions still arrive, so many failed checks are needed. Later sessions are of clients that connect directly."""
LONGEST_INTERVAL = 35.0
"""A client that lets more seconds pass between two checks is taken for monitoring, and not for a balancer."""
_SHORT_INTERVAL = 4.0
"""Two checks within so many seconds are a balancer's, which usually has 2 or 3 s. A new agent has seen no more checks."""
_INTERVALS_KEPT = 4
_MOST_TRACKED = 1024


class _CheckHistory(NamedTuple):
    """This is what is remembered of one address that repeats one request. `at` is the time of its last check."""

    at: float
    intervals: tuple[float, ...] = ()
    """These are the seconds between its last few checks."""
    refusals: int = 0
    """So many checks have failed since the last one that passed."""
    has_said_up: bool = False
    """The last check came from HAProxy, and reported this member as up."""


class RoleChecks:
    """The REST server records its answers, and another thread reads them. Times are those of the monotonic clock."""

    def __init__(self) -> None:
        self._checks: dict[tuple[str, str], _CheckHistory] = {}
        self._newest_session_at: float | None = None
        self._lock = threading.Lock()

    def note(self, address: str, request: str, now: float, *, passed: bool) -> None:
        """Records the answer to a role check. A balancer is ignored until a check passes, as it sends no clients before."""
        with self._lock:
            last = self._checks.pop((address, request), None)
            if last is not None and now - last.at <= LONGEST_INTERVAL:
                intervals = (*last.intervals, now - last.at)[-_INTERVALS_KEPT:]
                self._checks[address, request] = _CheckHistory(now, intervals, 0 if passed else last.refusals + 1)
            elif passed:
                self._checks[address, request] = _CheckHistory(now)
            self._drop_oldest_if_full()

    def note_state(self, address: str, request: str, now: float, state: str) -> None:
        """Records what HAProxy says of this member in a check, such as `UP 2/3` or `DOWN`."""
        with self._lock:
            self._checks.pop((address, request), None)
            if state.startswith("UP"):
                self._checks[address, request] = _CheckHistory(now, has_said_up=True)
            self._drop_oldest_if_full()

    def _drop_oldest_if_full(self) -> None:
        if len(self._checks) > _MOST_TRACKED:
            del self._checks[next(iter(self._checks))]  # each check is inserted again, so the first is the oldest

    def note_session(self, began_at: float) -> None:
        """Records when the newest client session on the server began."""
        self._newest_session_at = max(began_at, self._newest_session_at or began_at)

    def balancers_still_sending(self, now: float) -> tuple[str, ...]:
        """Returns the addresses of the balancers that may still send clients here."""
        with self._lock:
            return tuple(
                sorted({address for (address, _), check in self._checks.items() if self._may_send_clients(check, now)})
            )

    def _may_send_clients(self, check: _CheckHistory, now: float) -> bool:
        """Returns whether the sender of these checks is a balancer that may still consider this member up.

        HAProxy has said so itself. Any other sender counts as a balancer once it has checked repeatedly, and until it is
        overdue, by a whole interval and a second. It is taken to have dropped this member after enough failed checks.
        """
        if check.has_said_up:
            return now - check.at <= LONGEST_INTERVAL
        interval = max(check.intervals, default=0.0)
        is_balancer = len(check.intervals) >= 2 or 0 < interval <= _SHORT_INTERVAL
        still_checks_regularly = is_balancer and now - check.at <= 2 * interval + 1
        sessions_arrive = self._newest_session_at is not None and self._newest_session_at >= check.at - interval
        refusals_needed = MOST_REFUSALS if sessions_arrive else ENOUGH_REFUSALS
        return still_checks_regularly and check.refusals < refusals_needed
