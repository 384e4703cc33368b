"""This module decides when to renew the lease. It is a generator that does no I/O, and a thread of the agent drives it.

Invariant. A lease is renewed only while the agent's loop works. Renewals stop when no cycle has ended for one TTL, and the
lease ends one TTL later. So within two TTLs a stuck leader loses the leader lock, and any stuck member loses its member key,
which no longer tells the truth.

The same holds for an agent that has had no answer from the DCS for one TTL. Its requests may still arrive, and would keep
the lock of a leader that has long stopped its server. It renews again once a cycle has read the DCS.

With most kinds of DCS a renewal is due every quarter of the lease, so three may be missed. An unanswered renewal is
repeated: at once after a timeout, else in a moment.

Some kinds of DCS confirm a renewal only by a read (`after_readings`). To save that read, the renewal is made right after a
cycle, which has just read the DCS. With the usual settings that is one renewal per `loop_wait`. If no cycle ends in time, a
timer makes the renewal all the same, after at most half of the lease.

The *fence* is the process that stops a primary whose lease ends. It does so one *margin*, which is 1 to 5 seconds, before
that end. The agent begins an orderly shutdown two margins before the end.

Premises. The leader's deadline comes no later than the end of its lease in the DCS, if these hold:

1. The deadline counts from before the request, and only a confirmed renewal postpones it (`agent.shared.lease`).
2. The DCS keeps a lease for as long as it has granted. Where a DCS shows an early loss, the standbys wait (`early_loss`).
3. During one TTL this host's clock falls behind that of the DCS by less than a third of the margin. No agent can check that.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any

from pgctl.ha.types.effects import Answer, EffectOutcome, RenewLease, Request
from pgctl.primitives.units import Instant, Seconds

MIN_INTERVAL = 0.25
"""No interval between two renewals is planned shorter than this many seconds."""

RenewalLoop = Generator[Request[Any], Any, None]


@dataclass(frozen=True, slots=True)
class LeaseStatus:
    """This is all that the timing of a renewal depends on."""

    now: Instant
    ttl: float
    leading: bool = False
    deadline: Instant = Instant(0)
    """The leader's lease ends at this time. It has a meaning only if this member is `leading`."""
    last_cycle_at: Instant = Instant(0)
    """The last cycle ended at this time."""
    last_read_at: Instant = Instant(0)
    """The DCS last answered a cycle's read at this time."""
    granted: float = 0.0
    """A renewed lease lasts this many seconds, if the DCS or a leader's watchdog limits it. 0 means the TTL."""
    after_readings: bool = False
    """A renewal costs the DCS less right after a cycle has read it."""
    round_trip: float = 0.0
    """The last renewal took this many seconds, answered or not. A slow DCS gets earlier and longer attempts."""
    term: int = 0
    """This changes when a cycle acquires, reclaims or extends leadership, which voids the reply to a renewal in flight."""

    @property
    def duration(self) -> float:
        """Returns the seconds that a renewed lease lasts."""
        return self.granted or self.ttl


class Wait(Request[LeaseStatus]):
    """Waits for `seconds`, tells the fence that the agent is alive, and returns the lease's status."""

    seconds: float


def renew_lease() -> RenewalLoop:
    """Waits and renews, without end."""
    status: LeaseStatus = yield Wait(0.0)
    answered_at = status.now
    while True:
        hears_nothing = status.now - max(answered_at, status.last_read_at) > max(status.ttl, status.duration)
        if is_loop_stuck(status) or hears_nothing:
            status = yield Wait(retry_interval(status.ttl))
            continue
        asked_at = status.now
        answer: Answer = yield RenewLease(status.ttl)
        if answer.outcome is EffectOutcome.UNKNOWN:
            status = yield Wait(0.0)  # this only reads the clock, as the renewal may have taken long
            status = yield Wait(max(0.0, asked_at + retry_interval(status.duration) - status.now))
        else:
            answered_at = asked_at
            status = yield Wait(renewal_interval(status))


def is_loop_stuck(status: LeaseStatus) -> bool:
    """Returns whether the loop hangs, so that its lease must not be renewed."""
    return status.now - status.last_cycle_at > status.ttl


def renewal_interval(status: LeaseStatus) -> float:
    """Returns the seconds from an answered renewal to the next one. A lease that has ended is replaced by the cycle."""
    usual_interval = max(MIN_INTERVAL, status.duration / 4 - status.round_trip)
    if not status.after_readings:
        return usual_interval
    # With this kind of DCS a cycle triggers the renewal (`is_due_after_cycle`). The timer is only a fallback, so it is
    # postponed. A DCS that is too slow for that gets the usual interval.
    return max(usual_interval, _postponed_interval(status))


def _postponed_interval(status: LeaseStatus) -> float:
    """Returns the longest that a renewal may wait for a cycle to trigger it."""
    # A leader's share outlasts a `loop_wait` of 4 s with a TTL of 10 s, so that the cycle comes first. A follower's may be
    # larger, because only its member key is at stake.
    share_of_lease = 9 / 20 if status.leading else 1 / 2
    time_for_two_attempts = 4 * status.round_trip  # each attempt makes two requests
    return status.duration * share_of_lease - time_for_two_attempts


def is_due_after_cycle(status: LeaseStatus, at_last_renewal: LeaseStatus) -> bool:
    """Returns whether to renew the lease now that a cycle has ended.

    `at_last_renewal` is the status when the last renewal began. A lock that was acquired or reclaimed since then may have
    the deadline of a much earlier renewal. The usual interval could outlast that deadline, so the lease is renewed at once.
    """
    if status.leading and status.term != at_last_renewal.term:
        return True
    # A cycle that follows soon after a renewal causes no other. A follower's limit is a little under the usual `loop_wait`,
    # a third of the TTL, so that each regular cycle renews its lease.
    min_interval = status.duration * (1 / 4 if status.leading else 3 / 10)
    return status.after_readings and status.now - at_last_renewal.now >= min_interval


def retry_interval(ttl: float) -> float:
    """Returns the seconds until a renewal that was not answered, or not made, is tried again."""
    return max(MIN_INTERVAL, ttl / 16)


def renewal_timeout(status: LeaseStatus, margin: float) -> Seconds:
    """Returns the seconds that one renewal may take, which is at most a fifth of the lease. `margin` is the fence's."""
    longest = max(MIN_INTERVAL, status.duration / 5)
    if not status.leading or status.now >= status.deadline:
        return Seconds(longest)
    # A leader's renewal gets half of the time until the primary's shutdown, to leave time for a second attempt.
    time_until_shutdown = status.deadline - status.now - 2 * margin
    timeout = max(time_until_shutdown / 2, _shortest_timeout(status, margin))
    return Seconds(min(longest, timeout))


def _shortest_timeout(status: LeaseStatus, margin: float) -> float:
    """Returns the seconds that a leader's renewal gets even if the shutdown is near. That is usually half a margin.

    A slow DCS gets three times as long as the last renewal took. But that stays just below one margin, because near the end
    of the lease the fence must keep getting the agent's heartbeat, which is written between renewals.
    """
    needed_by_slow_dcs = min(3 * status.round_trip, 0.9 * margin)
    return max(margin / 2, needed_by_slow_dcs)
