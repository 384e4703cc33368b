"""Renews the lease in a thread that is independent of the cycle, and passes each new deadline to fence and watchdog.

`pgctl.ha.lease.lease_renewal` decides when a renewal is due. It is a generator, which yields either a wait or a renewal, and
is sent the outcome.

The *fence* is a separate process that stops the primary before its lease ends; the *margin* is how many seconds before.

Invariant: only a renewal that the DCS confirmed moves the fence forward, and each does so while leadership rests on the
DCS (`SharedLease`). A renewal with a lowered TTL moves the fence back before it is sent, because the DCS may apply it
and the reply may be lost. The agent tells the fence that it is alive whether or not renewals work, but only while the loop
runs: an agent with a stuck loop counts as frozen.
"""

import logging
import threading
from dataclasses import dataclass

from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.dcs.store import Rejected
from pgctl.ha.lease import lease_renewal
from pgctl.ha.lease.lease_renewal import LeaseStatus, Wait
from pgctl.ha.types.effects import APPLIED, Answer, EffectOutcome, RenewLease
from pgctl.ha.types.view import Lease
from pgctl.model.settings import settings_table
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.threads import Pool
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class LoopProgress:
    """The loop reports this to show that it is not stuck."""

    settings: Settings
    last_turn: Instant
    """When the loop last began a cycle."""
    last_cycle: Instant
    """When the loop last completed a cycle."""
    last_read: Instant = Instant(0)
    """When the DCS last answered a cycle's read."""


class LeaseRenewer(threading.Thread):
    """Renews the lease in its own thread. The loop reports its progress at every turn."""

    def __init__(self, services: SharedServices, fence: Fence, watchdog: Watchdog, settings: Settings) -> None:
        super().__init__(name="lease renewal", daemon=True)
        self._services = services
        self._lease = services.lease
        self._clock = services.clock
        self._fence = fence
        self._watchdog = watchdog
        self._progress = LoopProgress(settings, self._clock.now(), self._clock.now())
        self._last_renewal_took_s = 0.0
        self._status_at_last_renewal = self._status()
        self._stopped = threading.Event()
        self._wake = Wakeup()
        self.is_failing = False

    def stop(self, longest: Seconds) -> None:
        """Ends the thread; a renewal under way may take `longest`."""
        self._stopped.set()
        self._wake.set()
        self.join(longest)

    def note_progress(self, progress: LoopProgress) -> None:
        """Notes the loop's progress, and wakes this thread if there is something to do at once.

        A changed TTL is requested at once, because a lower one cannot wait for the old interval.

        The fence is notified from the loop's thread too, because it kills an agent that is silent for a margin. On a busy
        host a renewal can take that long.
        """
        previous = self._progress
        self._progress = progress
        self._tell_fence_agent_is_alive()
        has_ttl_changed = progress.settings.ttl != previous.settings.ttl
        has_cycle_ended = progress.last_cycle != previous.last_cycle
        if has_ttl_changed or (has_cycle_ended and self._is_renewal_due_after_cycle()):
            self._wake.set()

    def _is_renewal_due_after_cycle(self) -> bool:
        return self._has_lease_shrunk() or lease_renewal.is_due_after_cycle(self._status(), self._status_at_last_renewal)

    def run(self) -> None:
        Pool(spare=2).reserve()  # keeps threads for a request to the DCS, and for the lookup of its host
        while not self._stopped.is_set():
            try:
                self._renew_until_stopped()
            except Exception:
                log.exception("an unexpected error ended the lease renewal; it starts again")
                self._stopped.wait(lease_renewal.MIN_INTERVAL)

    def _renew_until_stopped(self) -> None:
        steps = lease_renewal.renew_lease()
        request = next(steps)
        while not self._stopped.is_set():
            match request:
                case Wait(seconds):
                    request = steps.send(self._wait(seconds))
                case RenewLease(ttl):
                    request = steps.send(self.renew(ttl))
                case _:
                    raise AssertionError(f"the lease renewal asked for {request}")

    def _wait(self, seconds: float) -> LeaseStatus:
        self._wake.wait(seconds)
        self._wake.clear()
        self._tell_fence_agent_is_alive()
        return self._status()

    def _status(self) -> LeaseStatus:
        """Returns the facts by which `ha.lease.lease_renewal` decides when the next renewal is due."""
        progress = self._progress
        lease = self._lease.read()
        ttl = progress.settings.ttl
        is_cheaper_after_read = self._services.store.renews_cheaply_after_read
        now = self._clock.now()
        term = self._lease.token()
        return LeaseStatus(
            now=now,
            ttl=ttl,
            leading=lease.held,
            deadline=lease.deadline,
            last_cycle_at=progress.last_cycle,
            last_read_at=progress.last_read,
            granted=self._lease_duration(ttl),
            after_readings=is_cheaper_after_read,
            round_trip=self._last_renewal_took_s,
            term=term,
        )

    def _lease_duration(self, ttl: float) -> float:
        """Returns the seconds that a renewed lease lasts. The DCS may limit that, and so may a leader's watchdog."""
        granted_ttl = self._services.store.granted_ttl(ttl)
        return self._watchdog.lead_duration(granted_ttl) if self._lease.read().held else granted_ttl

    def _has_lease_shrunk(self) -> bool:
        """Returns whether the DCS has turned out to grant less than the interval after the last renewal was planned for."""
        return self._services.store.granted_ttl(self._progress.settings.ttl) < self._status_at_last_renewal.duration

    def _tell_fence_agent_is_alive(self) -> None:
        """Sends the fence a sign of life, unless the loop has been stuck for more than a TTL."""
        if self._clock.now() - self._progress.last_turn <= self._progress.settings.ttl:
            self._fence.tick()

    def renew(self, ttl: float) -> Answer:
        """Sends one renewal. If it is applied, lease and fence get the new deadline."""
        status = self._status()
        self._status_at_last_renewal = status
        # The reply counts only if the loop has not acquired or released the leader lock since this token was taken.
        token = self._lease.token()
        margin = settings_table.margin(self._lease_duration(ttl))
        budget = lease_renewal.renewal_timeout(status, margin)
        # If the TTL was lowered, the earlier deadline counts before the request is sent. Otherwise this changes nothing.
        self._move_fence(self._lease.limit(Instant(self._clock.now() + self._watchdog.lead_duration(ttl)), margin))
        try:
            outcome = self._services.store.renew(Seconds(ttl), budget=budget)
        except (StoreUnreachable, OutcomeUnknown) as error:
            self._note_no_answer(str(error))
            return Answer(EffectOutcome.UNKNOWN, str(error))
        finally:
            self._last_renewal_took_s = self._clock.now() - status.now
        self.is_failing = False
        if isinstance(outcome, Rejected):
            self._note_lease_lost(token, outcome.reason)
            return Answer(EffectOutcome.REJECTED, outcome.reason)
        if outcome.deadline is not None:
            deadline = self._ping_watchdog(outcome.deadline, self._services.store.granted_ttl(ttl))
            self._move_fence(self._lease.extend(token, deadline, self._clock.now(), margin))
        if self._has_lease_shrunk():
            self._wake.set()
        return APPLIED

    def _ping_watchdog(self, deadline: Instant, ttl: float) -> Instant:
        """Pings the watchdog if leadership rests on the DCS, and not on failsafe promises.

        Returns when leadership ends: at the lease's `deadline`, or earlier if the watchdog would reset the host before then.
        """
        lease = self._lease.read()
        was_open = self._watchdog.open
        if not lease.held or lease.failsafe or not was_open:
            return deadline
        leadership_deadline = self._watchdog.extend(deadline, ttl)
        if not self._watchdog.open:  # the ping has failed and closed it, which a cycle must see
            self._services.wakeup.set()
        return leadership_deadline

    def _move_fence(self, lease: Lease | None) -> None:
        """Gives the fence the deadline of a leader's changed lease. `lease` is None if nothing has changed."""
        if lease is not None and lease.held:
            margin = self._progress.settings.margin if lease.margin is None else lease.margin
            self._fence.move(lease.deadline, Seconds(margin))

    def _note_lease_lost(self, token: int, reason: str) -> None:
        """Notes that the DCS does not know the lease.

        The loop is woken only if the agent had a lease. A new agent has none yet, so its renewals are rejected as expected.
        """
        had_session = bool(self._lease.session)
        was_leader = self._lease.read().held
        if self._lease.lose(token):
            if was_leader and not self._lease.read().held:
                log.warning("the lease is lost: %s", reason)
            if had_session:
                self._services.wakeup.set()

    def _note_no_answer(self, why: str) -> None:
        """Logs the first failed renewal of an outage, and wakes a leader's loop.

        That loop may have to ask the members for their failsafe promises while its lease still lasts.
        """
        if not self.is_failing:
            lease = self._lease.read()
            log.warning("the lease could not be renewed: %s  left=%.1fs", why, lease.seconds_left(self._clock.now()))
            if lease.held:
                self._services.wakeup.set()
        self.is_failing = True
