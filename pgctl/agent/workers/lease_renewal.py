"""The thread that renews the lease independently of the cycle, and moves fence and watchdog.

`pgctl.ha.lease_renewal` decides when.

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
from pgctl.ha import lease_renewal
from pgctl.ha.lease_renewal import LeaseStatus, Wait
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
    """`last_turn` is when the loop last began a cycle, `last_cycle` when it last completed one."""

    settings: Settings
    last_turn: Instant
    last_cycle: Instant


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
        self._took = 0.0
        self._last_renewal = self._status()
        self._stopped = threading.Event()
        self._wake = Wakeup()
        self._failing = False

    def stop(self, longest: Seconds) -> None:
        """Ends the thread; a renewal under way may take `longest`."""
        self._stopped.set()
        self._wake.set()
        self.join(longest)

    def note_progress(self, progress: LoopProgress) -> None:
        """Notes the loop's progress. A changed TTL is requested at once, because a lower one cannot wait for the old
        interval.

        When a stuck loop runs again the fence is notified at once, because it may be about to kill the agent.
        """
        before, self._progress = self._progress, progress
        ended = progress.last_cycle != before.last_cycle
        if (
            progress.last_turn - before.last_turn > progress.settings.ttl
            or progress.settings.ttl != before.settings.ttl
            or (ended and lease_renewal.is_due_after_cycle(self._status(), self._last_renewal))
        ):
            self._wake.set()

    def run(self) -> None:
        Pool(spare=2).reserve()  # for a request, and the lookup of its host
        while not self._stopped.is_set():
            try:
                self._drive()
            except Exception:
                log.exception("an unexpected error ended the lease renewal; it starts again")
                self._stopped.wait(lease_renewal.MIN_INTERVAL)

    def _drive(self) -> None:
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
        self._tick()
        return self._status()

    def _status(self) -> LeaseStatus:
        progress = self._progress
        lease = self._lease.read()
        ttl = progress.settings.ttl
        within = self._watchdog.lead_duration(ttl) if lease.held else ttl
        after_readings = self._services.store.renews_cheaply_after_read
        now = self._clock.now()
        term = self._lease.token()
        return LeaseStatus(
            now, ttl, lease.held, lease.deadline, progress.last_cycle, within, after_readings, self._took, term
        )

    def _tick(self) -> None:
        if self._clock.now() - self._progress.last_turn <= self._progress.settings.ttl:
            self._fence.tick()

    def renew(self, ttl: float) -> Answer:
        """Sends one renewal. If it is applied, lease and fence get the new deadline."""
        self._last_renewal = status = self._status()
        token = self._lease.token()
        lasting = self._watchdog.lead_duration(ttl) if self._lease.read().held else ttl
        margin = settings_table.margin(lasting)
        budget = lease_renewal.renewal_timeout(status, margin)
        self._move_fence(self._lease.limit(Instant(self._clock.now() + lasting), margin))
        try:
            outcome = self._services.store.renew(Seconds(ttl), budget=budget)
        except (StoreUnreachable, OutcomeUnknown) as error:
            self._no_answer(str(error))
            return Answer(EffectOutcome.UNKNOWN, str(error))
        finally:
            self._took = self._clock.now() - status.now
        if isinstance(outcome, Rejected):
            self._lost(token, outcome.reason)
            return Answer(EffectOutcome.REJECTED, outcome.reason)
        self._failing = False
        if outcome.deadline is not None:
            deadline = self._ping_watchdog(outcome.deadline, ttl)
            self._move_fence(self._lease.extend(token, deadline, self._clock.now(), margin))
        return APPLIED

    def _ping_watchdog(self, deadline: Instant, ttl: float) -> Instant:
        """Pings the watchdog if leadership rests on the DCS. Returns when leadership ends."""
        lease = self._lease.read()
        before = self._watchdog.open
        if not lease.held or lease.failsafe or not before:
            return deadline
        believed = self._watchdog.extend(deadline, ttl)
        if not self._watchdog.open:
            self._services.wakeup.set()
        return believed

    def _move_fence(self, lease: Lease | None) -> None:
        if lease is not None and lease.held:
            margin = self._progress.settings.margin if lease.margin is None else lease.margin
            self._fence.move(lease.deadline, Seconds(margin))

    def _lost(self, token: int, reason: str) -> None:
        """Handles a lease that the DCS does not know. Wakes the loop only if there was one: a new agent has none."""
        before = self._lease.session
        held = self._lease.read().held
        if self._lease.lose(token):
            if held and not self._lease.read().held:
                log.warning("the lease is lost: %s", reason)
            if before:
                self._services.wakeup.set()

    def _no_answer(self, why: str) -> None:
        """Logs once for each outage, and wakes a leader's loop, which may have to ask the members while there is time."""
        if not self._failing:
            lease = self._lease.read()
            log.warning("the lease could not be renewed: %s  left=%.1fs", why, lease.left(self._clock.now()))
            if lease.held:
                self._services.wakeup.set()
        self._failing = True
