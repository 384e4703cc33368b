"""Tracks which load balancers have learned whether this member is the primary, so that the poolers can wait for them.

A balancer *believes* an answer once it has got it several times in a row. If a pooler released its clients before then, they
would reach no server, or the former primary.
"""

import threading
from typing import NamedTuple

from pgctl.primitives.units import Instant, Seconds

_MAX_INTERVAL_S = 0.4
"""Only a balancer that checks at least this often, in seconds, is worth waiting for."""
_RISE = 1
_FALL = 3
"""A balancer believes "primary" after `_RISE` answers, and "not primary" after `_FALL`, as `pgctl haproxy` configures."""


class _LastCheck(NamedTuple):
    at: Instant
    interval: float
    """Seconds since the same balancer's previous check."""
    leads: bool
    """The answer was that this member is the primary."""
    equal_answers: int
    """The balancer has got that answer so many times in a row."""


class Balancers:
    """The REST server records its answers by client address, and another thread waits for them."""

    def __init__(self) -> None:
        self._checks: dict[str, _LastCheck] = {}
        self._changed = threading.Condition()

    def note(self, address: str, now: Instant, *, leads: bool) -> None:
        """Records that `address` was just told whether this member is the leader."""
        with self._changed:
            # A first check gets an interval above the limit, so nobody waits for that address until it has checked again.
            never_checked = _LastCheck(at=Instant(now - _MAX_INTERVAL_S - 1), interval=0, leads=leads, equal_answers=0)
            last = self._checks.pop(address, None) or never_checked
            self._checks = {other: check for other, check in self._checks.items() if now - check.at <= _MAX_INTERVAL_S}
            equal_answers = last.equal_answers + 1 if last.leads is leads else 1
            self._checks[address] = _LastCheck(at=now, interval=now - last.at, leads=leads, equal_answers=equal_answers)
            self._changed.notify_all()

    def wait(self, longest: Seconds, *, leads: bool) -> bool:
        """Waits until all balancers that check frequently believe the answer `leads`. Returns False after `longest`."""
        with self._changed:
            return self._changed.wait_for(lambda: self._all_believe(leads), longest)

    def _all_believe(self, leads: bool) -> bool:
        answers_needed = _RISE if leads else _FALL
        frequent_checks = (check for check in self._checks.values() if check.interval <= _MAX_INTERVAL_S)
        return all(check.leads is leads and check.equal_answers >= answers_needed for check in frequent_checks)
