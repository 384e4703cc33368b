"""One life of a simulated agent: the real cycle and its loop, under virtual time, with lease cell, heartbeat and jobs.

Follows `pgctl.agent.loop`; where they differ, that one is right. What a life leaves behind is its server, its fence, and
what it has sent.
"""

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from pgctl.agent import leadership, rulebook
from pgctl.agent.loop import Backoff
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.workers.store_watcher import AwaitedChanges, awaited_changes
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.actions import reconcile
from pgctl.ha.cycle import Cycle, CycleResult, cycle
from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import Answer, ReleaseLease
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, Lease, MemberConfig, MemberRequest, View
from pgctl.model import settings
from pgctl.primitives.units import Instant
from tests.sim.driver_model import DriverModel
from tests.sim.failsafe_model import NONE_MADE
from tests.sim.heartbeat_model import HeartbeatModel
from tests.sim.jobs_model import JobsModel
from tests.sim.logical_model import KeeperModel
from tests.sim.post import Post, SentClock
from tests.sim.probes_model import ProbesModel
from tests.sim.stale_store import StaleStore
from tests.sim.watchdog_model import HostWatchdog

SHORTEST = 0.05
LOOKS_EVERY = 1.0


class Agent:
    """`stuck_until` holds the loop alone, `pulseless_until` the heartbeat; `frozen_until` the whole process."""

    def __init__(self, node: Any) -> None:
        self.node = node
        self.fence = node.fence
        self.alive = True
        self.frozen_until = self.stuck_until = self.pulseless_until = 0.0
        self.settings, _ = settings.read(node.bootstrap)
        self.cell = SharedLease()
        self.watchdog = HostWatchdog(node)
        self.services = SimpleNamespace(watchdog=self.watchdog, lease=self.cell, fence=node.fence, clock=node.clock)
        self.promise = SharedPromise(self.cell, node.disk, lambda: node.fence.armed)
        self.memory = Memory(settings=self.settings)
        self.shown: View | None = None
        self.decision: Decision | None = None
        self.order: MemberRequest | None = None
        self.interest = AwaitedChanges(member_keys=True, own_name=node.name)
        self.turned = self.progress = self.now
        self.pace_ttl = self.settings.ttl
        clock = SentClock()
        self.backend = StaleStore(node, clock)
        self.store = ClusterStore(self.backend, "sim", self.settings)
        self.post, self.driver, self.jobs = Post(self, clock), DriverModel(self), JobsModel(self)
        self.logical_slots, self.probes = KeeperModel(self), ProbesModel(self)
        self._heartbeat = HeartbeatModel(self, believes_longer=node.mutation.believes_longer)
        self._busy = self._rung = False
        self._number = 0
        self._backoff = Backoff()
        self._not_before = 0.0

    def start(self) -> None:
        self.fence.adopt()
        self.fence.start()
        self.promise.load(Instant(self.now))
        self.fence.tick()
        self._heartbeat.start()
        if self.node.probes:
            self.probes.turn()
        self.ring()

    @property
    def now(self) -> float:
        return float(self.node.clock.now())

    @property
    def failsafe_active(self) -> bool:
        """As its status says it."""
        promise, lease = self.promise.read(), self.cell.read()
        promised = promise is not None and promise.ping is not None and self.now < promise.until
        return promised or (lease.failsafe and lease.left(Instant(self.now)) > 0)

    def margin(self, lease: Lease) -> float:
        return self.settings.margin if lease.margin is None else lease.margin

    def may_write(self) -> bool:
        """As the real driver's: a live fence, and more than the margin left."""
        lease = self.cell.read()
        guarded = self.fence.alive() and (self.node.mutation.ignores_watchdog or not self.watchdog.missing)
        good = lease.left(Instant(self.now)) >= self.margin(lease) and guarded
        return good or bool(self.node.mutation.ignores_lease)

    def end(self) -> None:
        self.alive = False

    # --- time, as its threads feel it -------------------------------------------------------------------------------

    def later(self, delay: float, call: Callable[[], None]) -> None:
        """`call` in the loop's thread."""
        self._later(delay, call, loop=True)

    def heart_later(self, delay: float, call: Callable[[], None]) -> None:
        """`call` in another thread of this process."""
        self._later(delay, call, loop=False)

    def _later(self, delay: float, call: Callable[[], None], *, loop: bool) -> None:
        world = self.node.world

        def run() -> None:
            until = max(self.frozen_until, self.stuck_until) if loop else self.frozen_until
            if not self.alive:
                return
            if world.clock.time < until:
                world.at(min(until - world.clock.time, LOOKS_EVERY), run)  # the healing may end it sooner
            else:
                call()

        world.at(delay, run)

    # --- the loop ---------------------------------------------------------------------------------------------------

    def ring(self, delay: float = 0.0) -> None:
        """The bell; rings during a cycle count once, after it."""
        if delay:
            self.later(delay, self.ring)
        elif self._busy:
            self._rung = True
        elif self.alive:
            self._turn_at(max(self.now, self._not_before))

    def _turn_at(self, at: float) -> None:
        self._number += 1
        number = self._number
        self.later(at - self.now, lambda: self._turn() if self._number == number and not self._busy else None)

    def _turn(self) -> None:
        self._busy, self._rung = True, False
        if self.now - self.turned > self.settings.ttl:
            self._heartbeat.rest_no_longer()
        self.turned = self.now
        self.pace_ttl = self.settings.ttl
        self.fence.start()
        self.driver.begin()
        name, fault = self.node.name, self._see_to_watchdog()
        host = MemberConfig(name, f"postgres://{name}:5432/postgres", f"http://{name}:8008/patroni", "4.1.0", self.node.tags,
                    bootstrap=self.node.bootstrap, watchdog_error=fault, dcs="etcd3")  # fmt: skip
        lease = self.cell.read()
        if self.node.mutation.reclaims_at_once:
            lease = replace(lease, session=None)
        promise = self.promise.read()
        if self.node.mutation.silence_ends_promises and promise and promise.ping and self.node.silent(promise.ping.name):
            self.node.disk.save(NONE_MADE)
            self.promise.load(Instant(self.now))
        start = View(Instant(self.now), self.node.clock.wall(), host, memory=self.memory, lease=lease,
                     member_request=self.order, job=self.jobs.look(), promise=self.promise.read(),
                     logical=self.logical_slots.found(), silent=self.probes.silent)  # fmt: skip
        self._step(start, cycle(start, rulebook.RULES), None)

    def _see_to_watchdog(self) -> str:
        fault = leadership.check_watchdog(self.services, self.settings)
        return "" if self.node.mutation.ignores_watchdog or fault is None else fault

    def _step(self, start: View, running: Cycle, answer: object) -> None:
        try:
            request = running.send(answer)
        except StopIteration as ended:
            self.jobs.forget(start.job)
            self._after(ended.value)
            return
        self.driver.perform(request, lambda found: self._answered(start, running, found))

    def _answered(self, start: View, running: Cycle, found: object) -> None:
        guarded = self.node.world.now >= self.fence.frozen_until
        if isinstance(found, Answer) and guarded and self.node.world.last_effect():
            self.node.world.tell(f"{self.node.name}: dies in the midst of its cycle")
            self.node.kill_agent()
            self.node.world.at(1.0, self.node.start_agent)
        else:
            self._step(start, running, found)

    def _after(self, result: CycleResult) -> None:
        view, decision = result.view, result.decision
        self.driver.observer.decided(view, decision)
        if self.decision is None or self.decision.rule != decision.rule:
            self.node.world.tell(f"{self.node.name}: {decision.rule} {decision.sentence} {decision.reason}")
        self._busy = False
        self.memory, self.decision, self.shown = decision.memory, decision, view
        if self.node.probes:
            self.probes.watch = host_loss.watch(view)
        changed = self.pace_ttl != view.settings.ttl
        self.progress, self.pace_ttl = self.now, view.settings.ttl
        if changed:  # a lowered one must not wait for the old one's rhythm
            self._heartbeat.rest_no_longer()
        self._heartbeat.cycle_ended()
        running = self.jobs.running
        self.interest = awaited_changes(view, decision, self.store.revision, running.job if running else None)
        if self.order is not None and (job := self.jobs.look()) is not None and job.job.request_id == self.order.id:
            self.order = None
        if self.driver.quitting:
            self.node.world.tell(f"{self.node.name}: quits: {self.driver.quitting}")
            self.end()
            return
        self._rest(result)

    def _rest(self, result: CycleResult) -> None:
        wake_at, self._not_before = max(self.now, result.decision.wake_at), self.now + SHORTEST
        if result.failure is not None:
            wake_at = self._not_before = self.now + self._backoff.failed()
        else:
            self._backoff.worked()
        given_up = any(isinstance(effect, ReleaseLease) for effect in result.decision.effects)
        lead_lost = result.view.lease.held and not self.cell.read().held and not given_up
        if self._rung or lead_lost:
            wake_at = self.now
        self._turn_at(max(wake_at, self._not_before))
        if result.decision.watch_server and result.failure is None:
            self._glance_later(replace(result.view, memory=result.decision.memory), self._number)

    def _glance_later(self, settled: View, number: int) -> None:
        """A glance at the server every second until turn `number` begins, or begins at once for what is new."""

        def look() -> None:
            if self._number != number or self._busy:
                return
            if reconcile.unchanged(settled, self.driver.look()):
                self._glance_later(settled, number)
            else:
                self._turn_at(self.now)

        self.later(reconcile.WATCH_EVERY, look)
