"""Reads the time, and sleeps. No other module does either.

`Instant`s come from CLOCK_BOOTTIME where the system has it, because a lease must also run out while a machine is suspended
(clock_gettime(2)). Calendar time is for people and documents. The HA logic never calls this module: the time is passed to
it.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Protocol, cast

from pgctl.primitives.units import Instant, Seconds, Wall

_BOOTTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


class Clock(Protocol):
    """Any code that measures time or waits is given a clock, so that the simulator can replace it."""

    def now(self) -> Instant: ...

    def wall(self) -> Wall: ...

    def sleep(self, duration: Seconds) -> None: ...


class SystemClock:
    """This host's clock."""

    now = staticmethod(cast(Callable[[], Instant], partial(time.clock_gettime, _BOOTTIME)))
    """This calls `clock_gettime` without a Python function in between, because a cycle reads the time two dozen times."""

    def wall(self) -> Wall:
        return Wall(time.time())

    def sleep(self, duration: Seconds) -> None:
        """Waits `duration`; only for retries and polls that have no event to wait for."""
        if duration > 0:
            time.sleep(duration)
