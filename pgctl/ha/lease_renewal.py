"""When to renew the lease: a generator that knows neither DCS nor clock, driven by a thread of the agent.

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
    """What a renewal depends on. `deadline` of the leader's lease, if `leading`; `progress`: when a cycle last came to its
    end.
    """

    now: Instant
    ttl: float
    leading: bool = False
    deadline: Instant = Instant(0)
    progress: Instant = Instant(0)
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
        return self.within or self.ttl


class Wait(Request[LeaseStatus]):
    """Waits so long, shows that the agent is alive, and reads the lease's status."""

    seconds: float


def renew_lease() -> RenewalLoop:
    """Waits and renews, without end."""
    pulse: LeaseStatus = yield Wait(0.0)
    while True:
        if loop_stuck(pulse):
            pulse = yield Wait(retry_interval(pulse.ttl))
            continue
        asked = pulse.now
        answer: Answer = yield RenewLease(pulse.ttl)
        if answer.outcome is EffectOutcome.UNKNOWN:
            pulse = yield Wait(0.0)
            pulse = yield Wait(max(0.0, asked + retry_interval(pulse.duration) - pulse.now))
        else:
            pulse = yield Wait(renewal_interval(pulse))


def loop_stuck(pulse: LeaseStatus) -> bool:
    """Whether this leader's loop hangs, so that its lease must not be renewed."""
    return pulse.leading and pulse.now - pulse.progress > pulse.ttl


def renewal_interval(pulse: LeaseStatus) -> float:
    """Seconds until the next renewal, after an answer. The cycle replaces a lease that has ended."""
    share = 1 / 4 if not pulse.after_readings else 9 / 20 if pulse.leading else 1 / 2
    # A renewal that is put off until a reading must leave time for two requests, and for a second attempt.
    return max(MIN_INTERVAL, pulse.duration / 4 - pulse.took, pulse.duration * share - 4 * pulse.took)


def due_after_cycle(pulse: LeaseStatus, last: LeaseStatus) -> bool:
    """Whether to renew now that a cycle has ended.

    A lock that was acquired or reclaimed since the `last` renewal began may have the deadline of a much earlier one. The
    usual pause could outlast that.
    """
    if pulse.leading and pulse.term != last.term:
        return True
    least = pulse.duration * (1 / 4 if pulse.leading else 3 / 10)
    return pulse.after_readings and pulse.now - last.now >= least


def retry_interval(ttl: float) -> float:
    return max(MIN_INTERVAL, ttl / 16)


def budget(pulse: LeaseStatus, margin: float) -> Seconds:
    """Seconds that one renewal may take: less as the end nears, so that the fence sees that the agent is alive.

    An unanswered renewal leaves time for another one before the shutdown, which begins two margins before the end.
    """
    longest = max(MIN_INTERVAL, pulse.duration / 5)
    if not pulse.leading or pulse.now >= pulse.deadline:
        return Seconds(longest)
    least = max(margin / 2, min(3 * pulse.took, 0.9 * margin))
    return Seconds(min(longest, max(least, (pulse.deadline - pulse.now - 2 * margin) / 2)))
