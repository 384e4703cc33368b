"""Tracks the load balancers that often ask whether this member is the primary, and whether each has accepted the answer.

Clients that a pooler releases before then would reach no server, or the former primary.
"""

import threading
from typing import NamedTuple

from pgctl.primitives.units import Instant, Seconds

OFTEN = 0.4
"""Only a balancer that checks at least this often, in seconds, is worth waiting for."""
_BELIEVED = {True: 1, False: 3}
"""How many equal answers a balancer needs to believe them: `rise` and `fall` of `pgctl haproxy`."""


class _Asked(NamedTuple):
    at: Instant
    interval: float
    leads: bool
    times: int


class Balancers:
    """The REST server records its answers by client address, and another thread waits for them."""

    def __init__(self) -> None:
        self._asked: dict[str, _Asked] = {}
        self._changed = threading.Condition()

    def note(self, address: str, now: Instant, *, leads: bool) -> None:
        """Records that `address` was just told whether this member is the leader."""
        with self._changed:
            last = self._asked.pop(address, None) or _Asked(Instant(now - OFTEN - 1), 0, leads, 0)
            self._asked = {other: asked for other, asked in self._asked.items() if now - asked.at <= OFTEN}
            times = last.times + 1 if last.leads is leads else 1
            self._asked[address] = _Asked(now, now - last.at, leads, times)
            self._changed.notify_all()

    def wait(self, longest: Seconds, *, leads: bool) -> bool:
        """Waits until all frequent balancers believe `leads`. Returns False after `longest`."""
        with self._changed:
            return self._changed.wait_for(lambda: self._all_believe(leads), longest)

    def _all_believe(self, leads: bool) -> bool:
        often = (asked for asked in self._asked.values() if asked.interval <= OFTEN)
        return all(asked.leads is leads and asked.times >= _BELIEVED[leads] for asked in often)
