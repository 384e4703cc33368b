"""This module decides when to renew the lease. It is a generator that does no I/O, and a thread of the agent drives it.

Invariant. A leader's lease is renewed only while its loop works. Renewals stop when no cycle has ended for a TTL, so a stuck
leader loses the leader lock within two. A follower's lease carries only its member key, and is always renewed. This module
decides when to renew; the driver records the result.

A renewal is due every quarter of the TTL, so three may be missed. An unanswered one is repeated: at once after a timeout,
else in a moment. Some kinds of DCS need a reading to confirm a renewal (`after_readings`). There it follows the end of a
cycle, or comes a little later if no cycle ends. With the usual settings that is once in a `loop_wait`.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any

from pgctl.ha.types.effects import Answer, EffectOutcome, RenewLease, Request
from pgctl.primitives.units import Instant, Seconds

MIN_INTERVAL = 0.25

RenewalLoop = Generator[Request[Any], Any, None]


@dataclass(frozen=True, slots=True)
class LeaseStatus:
    """This is all that the timing of a renewal depends on."""

    now: Instant
    ttl: float
    leading: bool = False
    deadline: Instant = Instant(0)
    """The leader's lease ends at this time. It has a meaning only if this member is `leading`."""
    progress: Instant = Instant(0)
    """The last cycle ended at this time."""
    within: float = 0.0
    """Seconds that a leader's renewed lease lasts, which a watchdog makes less than the ttl."""
    after_readings: bool = False
    """Whether a renewal costs the DCS less right after a reading."""
    took: float = 0.0
    """Seconds that the last renewal took, answered or not. With a slow DCS the next one begins earlier, and gets longer."""
    term: int = 0
    """This changes when a cycle acquires, reclaims or extends leadership, which voids the reply to a renewal in flight."""

    @property
    def duration(self) -> float:
        """Returns the seconds that a renewed lease lasts."""
        return self.within or self.ttl


class Wait(Request[LeaseStatus]):
    """Waits so long, shows that the agent is alive, and reads the lease's status."""

    seconds: float


def renew_lease() -> RenewalLoop:
    """Waits and renews, without end."""
    status: LeaseStatus = yield Wait(0.0)
    while True:
        if is_loop_stuck(status):
            status = yield Wait(retry_interval(status.ttl))
            continue
        asked_at = status.now
        answer: Answer = yield RenewLease(status.ttl)
        if answer.outcome is EffectOutcome.UNKNOWN:
            status = yield Wait(0.0)
            status = yield Wait(max(0.0, asked_at + retry_interval(status.duration) - status.now))
        else:
            status = yield Wait(renewal_interval(status))


def is_loop_stuck(status: LeaseStatus) -> bool:
    """Returns whether this leader's loop hangs, so that its lease must not be renewed."""
    return status.leading and status.now - status.progress > status.ttl


def renewal_interval(status: LeaseStatus) -> float:
    """Returns the seconds from an answered renewal to the next one. If the lease has ended, the cycle replaces it."""
    if not status.after_readings:
        share = 1 / 4
    elif status.leading:
        share = 9 / 20
    else:
        share = 1 / 2
    usual = status.duration / 4 - status.took
    # A renewal that is put off until a reading must leave time for two requests, and for a second attempt.
    postponed = status.duration * share - 4 * status.took
    return max(MIN_INTERVAL, usual, postponed)


def is_due_after_cycle(status: LeaseStatus, last: LeaseStatus) -> bool:
    """Returns whether to renew the lease now that a cycle has ended.

    A lock that was acquired or reclaimed since the `last` renewal began may have the deadline of a much earlier one. The
    usual pause could outlast that.
    """
    if status.leading and status.term != last.term:
        return True
    min_interval = status.duration * (1 / 4 if status.leading else 3 / 10)
    return status.after_readings and status.now - last.now >= min_interval


def retry_interval(ttl: float) -> float:
    """Returns the seconds until a renewal that was not answered, or not made, is tried again."""
    return max(MIN_INTERVAL, ttl / 16)


def renewal_timeout(status: LeaseStatus, margin: float) -> Seconds:
    """Returns the seconds that one renewal may take. They shrink near the end, so the fence sees that the agent is alive.

    An unanswered renewal leaves time for another one before the shutdown, which begins two margins before the end.
    """
    longest = max(MIN_INTERVAL, status.duration / 5)
    if not status.leading or status.now >= status.deadline:
        return Seconds(longest)
    shortest = max(margin / 2, min(3 * status.took, 0.9 * margin))
    return Seconds(min(longest, max(shortest, (status.deadline - status.now - 2 * margin) / 2)))
