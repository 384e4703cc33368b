"""The heartbeat of one simulated agent: `ha.lease_renewal` and the real `SharedLease`, driven under virtual time.

Follows `pgctl.agent.workers.lease_renewal` step by step; where they differ, that one is right.
"""

from typing import Any

from pgctl.dcs.store import Applied, Rejected
from pgctl.ha import lease_renewal
from pgctl.ha.lease_renewal import LeaseStatus, Wait
from pgctl.ha.types.effects import APPLIED, Answer, EffectOutcome, RenewLease
from pgctl.model import settings
from pgctl.primitives.units import Instant, Seconds


class HeartbeatModel:
    """`agent` is one life of an agent; `believes_longer`: seconds added to what the store granted, a fault on purpose."""

    def __init__(self, agent: Any, *, believes_longer: float = 0.0) -> None:
        self._agent = agent
        self._boast = believes_longer
        self._beats = lease_renewal.renew_lease()
        self._sent = self._arrived = self._rests = 0
        self._resting = self._failing = False
        self._last: LeaseStatus | None = None
        self._after_readings = agent.node.world.seed % 2 == 1
        """As with etcd, in every other history."""

    def start(self) -> None:
        self._perform(next(self._beats))

    def _perform(self, request: Any) -> None:
        match request:
            case Wait(seconds):
                self._tick()
                self._rest(seconds)
            case RenewLease(ttl):
                self._renew(ttl)
            case _:
                raise AssertionError(f"the heartbeat asked for {request}")

    def cycle_ended(self) -> None:
        """Cuts a rest short where that is the time to renew."""
        if self._resting and self._last is not None and lease_renewal.due_after_cycle(self._pulse(), self._last):
            self._rest(0.0)

    def rest_no_longer(self) -> None:
        """After the loop was stuck, and when the ttl has changed."""
        if self._resting:
            self._rest(0.0)

    def _rest(self, seconds: float) -> None:
        self._rests, self._resting = self._rests + 1, True
        number = self._rests
        self._agent.heart_later(seconds, lambda: self._rested(number))

    def _rested(self, number: int) -> None:
        agent, world = self._agent, self._agent.node.world
        if number != self._rests:
            return
        if world.now < agent.pulseless_until:
            self._rest(agent.pulseless_until - world.now)
            return
        self._resting = False
        self._tick()
        self._perform(self._beats.send(self._pulse()))

    def _pulse(self) -> LeaseStatus:
        agent, lease = self._agent, self._agent.cell.read()
        within = agent.watchdog.lead_duration(agent.pace_ttl) if lease.held else agent.pace_ttl
        return LeaseStatus(
            Instant(agent.now),
            agent.pace_ttl,
            lease.held,
            lease.deadline,
            Instant(agent.progress),
            within,
            self._after_readings,
        )

    def _tick(self) -> None:
        if self._agent.now - self._agent.turned <= self._agent.pace_ttl:
            self._agent.fence.tick()

    def _renew(self, ttl: float) -> None:
        agent = self._agent
        self._last = self._pulse()
        lasting = agent.watchdog.lead_duration(ttl) if agent.cell.read().held else ttl
        margin = settings.margin(lasting)
        budget = lease_renewal.budget(self._pulse(), margin)
        token = agent.cell.token()

        def answered(found: Applied | Rejected | None) -> None:
            self._perform(self._beats.send(self._renewed(token, found, ttl, margin)))

        limited = agent.cell.limit(Instant(agent.now + lasting), margin)
        if limited is not None and not agent.node.mutation.believes_longer:
            agent.fence.move(limited.deadline, margin)
        self._sent += 1
        number = self._sent
        before = agent.backend.length()
        agent.post.send(lambda: self._arrive(number, before, Seconds(ttl), budget), answered, budget, heart=True)

    def _arrive(self, number: int, before: Seconds | None, ttl: Seconds, budget: Seconds) -> Applied | Rejected | None:
        """At the store. A ttl belongs to a lease there, as in etcd: a late renewal does nothing to a lease that is newer.

        `before` is how long the lease was when it was sent; the cycle may have taken one of another length since.
        """
        if number < self._arrived or self._agent.backend.length() not in (before, ttl, None):
            return None
        self._arrived = number
        answer: Applied | Rejected = self._agent.store.renew(ttl, budget=budget)
        return answer

    def _renewed(self, token: int, found: Applied | Rejected | None, ttl: float, margin: float) -> Answer:
        agent = self._agent
        if found is None:
            if not self._failing and agent.cell.read().held:
                agent.ring()
            self._failing = True
            return Answer(EffectOutcome.UNKNOWN, "no answer")
        if isinstance(found, Rejected):
            before = agent.cell.session
            if agent.cell.lose(token) and before:
                agent.ring()
            return Answer(EffectOutcome.REJECTED, found.reason)
        self._failing = False
        if found.deadline is not None:
            deadline = self._watched(Instant(found.deadline + self._boast), ttl)
            lease = agent.cell.extend(token, deadline, Instant(agent.now), margin)
            if lease.held:
                agent.fence.move(lease.deadline, margin)
        return APPLIED

    def _watched(self, deadline: Instant, ttl: float) -> Instant:
        """Pings the watchdog of a lead that rests on the store."""
        agent, lease = self._agent, self._agent.cell.read()
        if not lease.held or lease.failsafe or not agent.watchdog.open:
            return deadline
        believed: Instant = agent.watchdog.extend(deadline, ttl)
        if not agent.watchdog.open:
            agent.ring()
        return believed
