"""Decides when a cycle runs, and hands its result on. Runs one cycle at a time, and does not interpret views.

A cycle runs when the loop is woken (a key changed, a command arrived, a job ended, the lease was lost), when the postmaster
exits, when a probe of the server shows a change, and at the time that the last decision set. All wakeups during a cycle
cause one more cycle. At most twenty cycles run in a second.

Invariant: only a completed cycle counts as progress, and the lease is renewed only while there is progress. So if an
unexpected error persists, a leader loses its lease and the fence stops the server.
"""

import logging
import re
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from pgctl.agent import cycle_log, leadership
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.driver import FENCE, Driver
from pgctl.agent.exit_switchover import ExitSwitchover
from pgctl.agent.rulebook import RULES
from pgctl.agent.services import Services
from pgctl.agent.workers import store_watcher
from pgctl.agent.workers.lease_renewal import LeaseRenewer, LoopProgress
from pgctl.agent.workers.store_watcher import StoreWatcher
from pgctl.ha import cycle
from pgctl.ha.actions import reconcile
from pgctl.ha.cycle import CycleResult
from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import ReadServer, ReleaseLease
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import MemberConfig, View
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

MOST_A_SECOND = 20
_SHORTEST, _LONGEST = 0.05, 1.0


class Backoff:
    """Seconds to wait after a failed cycle: none after the first, then 50 ms, doubling up to 1 s."""

    def __init__(self) -> None:
        self._failures = 0

    def failed(self) -> float:
        self._failures += 1
        return 0.0 if self._failures == 1 else min(_LONGEST, _SHORTEST * 2 ** min(self._failures - 2, 10))

    def worked(self) -> None:
        self._failures = 0


class Loop:
    """Runs in the main thread. `stop` and `ask_reload` may be called from anywhere, signal handlers too."""

    def __init__(
        self,
        services: Services,
        driver: Driver,
        executor: CommandExecutor,
        lease_renewer: LeaseRenewer,
        watcher: StoreWatcher,
        host: MemberConfig,
        reload: Callable[[], object],
    ) -> None:
        self._services = services
        self._driver = driver
        self._executor = executor
        self._wakeup = services.wakeup
        self._lease_renewer = lease_renewer
        self._watcher = watcher
        self.host = host
        self._reload = reload
        self.memory = Memory(settings=driver.settings)
        self._last_cycle = services.clock.now()
        self._decided = False
        """Whether any cycle has completed."""
        self._recent: deque[Instant] = deque(maxlen=MOST_A_SECOND)
        self._backoff = Backoff()
        self._wake_at = Instant(0)
        self._not_before = Instant(0)
        self._watched_view: View | None = None
        """The last cycle's view, while the server is only watched for changes between cycles."""
        self._cycle_log = cycle_log.CycleLog()
        self._last_bug = ""
        self._stopping = False
        self._exit_switchover = ExitSwitchover(services)
        self._fence_error_logged = False
        self._reload_requested = False

    def stop(self) -> None:
        """The loop ends before the next cycle, or once another member is the leader."""
        self._stopping = True
        self._wakeup.set()

    def ask_reload(self) -> None:
        """The configuration is read again before the next cycle."""
        self._reload_requested = True
        self._wakeup.set()

    def run(self) -> str:
        """Runs cycles until `stop`, or until a cycle decides to end the agent. Returns that cycle's reason, if any."""
        while not self._may_end() and not self._driver.quit_reason:
            self._wait()
            if not self._may_end():
                self.turn()
        return self._driver.quit_reason

    def _may_end(self) -> bool:
        return self._stopping and self._exit_switchover.done()

    def turn(self) -> None:
        """Runs at most one command, then one cycle. No command runs before the first cycle has completed."""
        self._wakeup.clear()
        now = self._services.clock.now()
        self._recent.append(now)
        self._lease_renewer.note_progress(LoopProgress(self._driver.settings, now, self._last_cycle))
        try:
            self._ensure_fence()
            if self._reload_requested:
                self._read_configuration()
            view = self._services.published_state.last_view
            if self._decided and (command := self._services.command_queue.take()):
                self._executor.execute(command, view)
            self._executor.begin_scheduled(view)
            self._after(self._cycle())
        except Exception as error:  # noqa: BLE001 - the loop survives any error; without progress the lease ends
            self._log_bug(error)

    def _wait(self) -> None:
        """Returns once the loop is woken, the postmaster exits, or the next cycle is due."""
        now = self._services.clock.now()
        earliest = self._not_before
        if len(self._recent) == MOST_A_SECOND:
            earliest = max(earliest, Instant(self._recent[0] + 1.0))
        if earliest > now:
            self._services.clock.sleep(Seconds(earliest - now))
        while (left := self._wake_at - self._services.clock.now()) > 0 and not self._may_end():
            rest = min(left, reconcile.WATCH_EVERY) if self._watched_view else left
            woken = self._wakeup.wait(rest, self._services.server.postmaster_fd())
            if woken or (left > rest and not self._unchanged()):
                return

    def _unchanged(self) -> bool:
        """Probes the server, and returns whether it is unchanged since the last cycle."""
        assert self._watched_view is not None
        try:
            self._driver.begin()
            last, server = self._watched_view, self._driver.perform(ReadServer())
            self._watched_view = replace(last, server=server)  # the next probe shows whether standbys have confirmed this
            return reconcile.unchanged(last, server)
        except Exception as error:  # noqa: BLE001 - the next cycle gets the same error, and logs it
            log.debug("a probe of the server failed: %r", error)
            return False

    def _ensure_fence(self) -> None:
        """Replaces a dead fence process. Without one no server may become writable."""
        fence = self._services.fence
        if fence.alive():
            self._fence_error_logged = False
            return
        try:
            log.warning("the fence process is not running: starting it")
            self._driver.wait_for(FENCE, fence.start)
        except PgctlError as error:
            if not self._fence_error_logged:
                log.error("%s  hint: %s", error, error.hint)
            self._fence_error_logged = True

    def _read_configuration(self) -> None:
        self._reload_requested = False
        try:
            self._reload()
        except PgctlError as error:
            log.error("the new configuration is not used: %s  hint: %s", error, error.hint)

    def _cycle(self) -> CycleResult:
        """Runs one cycle to its end."""
        clock, jobs = self._services.clock, self._services.jobs
        self._driver.begin()
        fault = leadership.check_watchdog(self._services, self._driver.settings)
        host, scheduled = self.host, self._executor.scheduled
        if scheduled is not None or fault is not None:
            host = replace(host, scheduled_restart=scheduled, watchdog_error=fault or "")
        start = View(
            clock.now(),
            clock.wall(),
            host,
            memory=self.memory,
            lease=self._services.lease.read(),
            job=jobs.latest(),
            member_request=self._executor.current_request,
            promise=self._services.promise.read(),
            logical=self._services.logical_slots.result(),
            config_request=self._executor.config_request,
            forgotten=self._executor.forgotten,
            hazard=self._services.published_state.inspection.hazard,
            silent=self._services.hosts.silent,
        )
        steps = cycle.cycle(start, RULES)
        request = next(steps)
        while True:
            try:
                request = steps.send(self._driver.perform(request))
            except StopIteration as end:
                result: CycleResult = end.value
                jobs.forget(start.job)
                return result

    def _after(self, result: CycleResult) -> None:
        """Publishes the result of a completed cycle, even one that a failed effect cut short, and plans the next."""
        view, decision, now = result.view, result.decision, self._services.clock.now()
        self.memory, self._decided = decision.memory, True
        if self._driver.conf_write_timed_out:
            self.memory = self.memory._replace(conf=None)
        self._last_cycle = now
        self._services.published_state.set_decision(view, decision, now)
        self._lease_renewer.note_progress(LoopProgress(view.settings, now, now))
        self._services.hosts.follow(host_loss.watch(view))
        self._cycle_log.write(view, decision, self._services.lease.read().left(now), result.failure)
        self._executor.answer_pending(view, decision, self._services.jobs.latest())
        self._watcher.awaited = store_watcher.awaited_changes(
            view,
            decision,
            self._services.store.revision,
            self._services.jobs.running,
            waiting_for_members=self._executor.waiting_for_members,
        )
        self._wake_at, self._not_before = decision.wake_at, now
        self._watched_view = replace(view, memory=decision.memory) if decision.watch_server else None
        if result.failure is not None:
            self._wake_at = self._not_before = Instant(now + self._backoff.failed())
        else:
            self._backoff.worked()
        given_up = any(isinstance(effect, ReleaseLease) for effect in decision.effects)
        lead_lost = view.lease.held and not self._services.lease.read().held and not given_up
        if lead_lost or not self._services.command_queue.empty:
            self._wake_at = now
        scheduled = self._executor.wake_in()
        if scheduled is not None:
            self._wake_at = min(self._wake_at, Instant(now + scheduled))

    def _log_bug(self, error: Exception) -> None:
        """Logs an unexpected error, with its traceback once; no progress is noted."""
        text = re.sub(r"\d+", "#", repr(error))
        if text != self._last_bug:
            log.exception("an unexpected error ended this cycle; the next one follows")
        else:
            log.error("the same error ended this cycle: %r", error)
        self._last_bug = text
        now = self._services.clock.now()
        self._wake_at = self._not_before = Instant(now + max(_SHORTEST, self._backoff.failed()))
