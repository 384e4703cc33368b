"""The loop decides when a cycle runs, and hands its result on. It runs one cycle at a time, and does not interpret views.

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

from pgctl.agent import cycle_log, exit_switchover, leadership
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.driver import Driver
from pgctl.agent.exit_switchover import ExitSwitchover
from pgctl.agent.lanes import FENCE
from pgctl.agent.rulebook import RULES
from pgctl.agent.services import Services
from pgctl.agent.workers import store_watcher
from pgctl.agent.workers.lease_renewal import LeaseRenewer, LoopProgress
from pgctl.agent.workers.store_watcher import StoreWatcher
from pgctl.ha import cycle
from pgctl.ha.actions import reconcile
from pgctl.ha.cycle import CycleResult
from pgctl.ha.sync import host_loss
from pgctl.ha.types.effects import ReleaseLease
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Backoff, Instant, Seconds

log = logging.getLogger(__name__)

_MOST_CYCLES_A_SECOND = 20
_BACKOFF = Backoff(0.05, 1.0)
"""This is the pause after failed cycles. It begins with the second failure in a row."""


class Loop:
    """The loop runs in the main thread. Any thread or signal handler may call `stop` and `ask_reload`."""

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
        self._last_cycle_ended_at = services.clock.now()
        self._has_completed_cycle = False
        self._recent_cycle_starts: deque[Instant] = deque(maxlen=_MOST_CYCLES_A_SECOND)
        self._failed_cycles_in_a_row = 0
        self._wake_at = Instant(0)
        """The next cycle starts at this time, unless the loop is woken earlier."""
        self._not_before = Instant(0)
        """No cycle starts before this time, even if the loop is woken."""
        self._watched_view: View | None = None
        """If the server is to be probed between cycles, the probes are compared with this view."""
        self._cycle_log = cycle_log.CycleLog()
        self._last_unexpected_error = ""
        self._stopping = False
        self._exit_switchover = ExitSwitchover(services)
        self._fence_error_logged = False
        self._reload_requested = False

    def stop(self) -> None:
        """Asks the loop to end before the next cycle. A leader that switches over on exit waits for that first."""
        self._stopping = True
        self._wakeup.set()

    @property
    def is_stopping(self) -> bool:
        return self._stopping

    def ask_reload(self) -> None:
        """Asks the loop to read the configuration again before the next cycle."""
        self._reload_requested = True
        self._wakeup.set()

    def run(self) -> str:
        """Runs cycles until `stop`, or until a cycle decides to end the agent. Returns that cycle's reason, if any."""
        while not self._may_end() and not self._driver.quit_reason:
            self._wait()
            if not self._may_end():
                self.turn()
        exit_switchover.wait_for_next_leader(self._services)
        return self._driver.quit_reason

    def _may_end(self) -> bool:
        """Returns whether the loop was asked to stop, and need not wait for a switchover first."""
        return self._stopping and self._exit_switchover.may_exit()

    def turn(self) -> None:
        """Runs at most one command, then one cycle. No command runs before the first cycle has completed."""
        self._wakeup.clear()
        now = self._services.clock.now()
        self._recent_cycle_starts.append(now)
        self._lease_renewer.note_progress(self._progress(self._driver.settings, now))
        try:
            self._ensure_fence()
            if self._reload_requested:
                self._reload_configuration()
            view = self._services.published_state.last_view
            if self._has_completed_cycle and (command := self._services.command_queue.take()):
                self._executor.execute(command, view)
            self._executor.begin_scheduled(view)
            result = self._run_cycle()
            ended_at = self._services.clock.now()
            self._publish(result, ended_at)
            self._plan_next_cycle(result, ended_at)
        except Exception as error:  # noqa: BLE001 - the loop survives any error; without progress the lease ends
            self._log_unexpected(error)
            self._back_off(self._services.clock.now(), at_least=_BACKOFF.first)

    # --- between cycles -----------------------------------------------------------------------------------------------

    def _wait(self) -> None:
        """Returns once the loop is woken, the postmaster exits, a probe shows a change, or the next cycle is due."""
        clock = self._services.clock
        delay = self._earliest_start() - clock.now()
        if delay > 0:
            clock.sleep(Seconds(delay))
        while (time_left := self._wake_at - clock.now()) > 0 and not self._may_end():
            timeout = min(time_left, reconcile.WATCH_EVERY) if self._watched_view else time_left
            if self._wakeup.wait(timeout, self._services.server.postmaster_fd()):
                return
            probe_is_due = timeout < time_left
            if probe_is_due and self._server_has_changed():
                return

    def _earliest_start(self) -> Instant:
        """Returns the first moment at which the backoff and the limit on cycles in a second allow another cycle."""
        if len(self._recent_cycle_starts) < _MOST_CYCLES_A_SECOND:
            return self._not_before
        return max(self._not_before, Instant(self._recent_cycle_starts[0] + 1.0))

    def _server_has_changed(self) -> bool:
        """Probes the server, and returns whether its state calls for a cycle."""
        assert self._watched_view is not None
        previous_view = self._watched_view
        try:
            self._driver.begin()
            server = self._driver.read_replication()
            # The next probe is compared with this one, to see whether the standbys have confirmed this one's position.
            self._watched_view = replace(previous_view, server=server)
            return not reconcile.is_server_unchanged(previous_view, server)
        except Exception as error:  # noqa: BLE001 - the next cycle gets the same error, and logs it
            log.debug("a probe of the server failed: %r", error)
            return True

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

    def _reload_configuration(self) -> None:
        self._reload_requested = False
        try:
            self._reload()
        except PgctlError as error:
            log.error("the new configuration is not used: %s  hint: %s", error, error.hint)

    # --- one cycle ----------------------------------------------------------------------------------------------------

    def _run_cycle(self) -> CycleResult:
        """Runs one cycle to its end: passes each of its requests to the driver, and sends the answer back."""
        self._driver.begin()
        initial_view = self._initial_view()
        requests = cycle.cycle(initial_view, RULES)
        request = next(requests)
        while True:
            try:
                request = requests.send(self._driver.perform(request))
            except StopIteration as end:
                result: CycleResult = end.value
                self._services.jobs.forget(initial_view.job)  # if that job had ended, this cycle has seen its result
                return result

    def _initial_view(self) -> View:
        """Checks the watchdog, and returns what the agent knows before the cycle has read anything."""
        services = self._services
        watchdog_error = leadership.check_watchdog(services, self._driver.settings)
        scheduled_restart = self._executor.scheduled_restart
        host = self.host
        if scheduled_restart is not None or watchdog_error is not None:
            host = replace(host, scheduled_restart=scheduled_restart, watchdog_error=watchdog_error or "")
        return View(
            now=services.clock.now(),
            wall=services.clock.wall(),
            host=host,
            memory=self.memory,
            lease=services.lease.read(),
            is_renewal_failing=self._lease_renewer.is_failing,
            missed_deadline=services.fence.missed_deadline,
            job=services.jobs.latest(),
            member_request=self._executor.requests.current,
            requested_stop=services.published_state.requested_stop,
            promise=services.promise.read(),
            leader_record=services.leader_record.read(),
            logical=services.logical_slots.result(),
            ended_requests=self._executor.ended.events,
            crashes=services.published_state.observations.errors_about(Subject.CRASH),
            forgotten=self._executor.forgotten,
            hazard=services.published_state.observations.hazard or "",
            silent=services.hosts.silent,
            unreported=services.published_state.unreported,
            without_agent=services.hosts.without_agent,
            contact=services.published_state.contact,
        )

    def _publish(self, result: CycleResult, now: Instant) -> None:
        """Keeps the memory of a completed cycle, and hands its result to the other threads and to the log.

        A cycle that a failed effect has cut short counts as completed.
        """
        services = self._services
        view = result.view
        decision = result.decision
        self.memory = decision.memory
        if self._driver.conf_write_timed_out:
            self.memory = self.memory._replace(conf=None)  # so that the next cycle requests the write again
        self._has_completed_cycle = True
        self._last_cycle_ended_at = now

        if view.requested_stop is not None and view.server.phase is Phase.DOWN:
            services.published_state.requested_stop = None
        services.hosts.follow(host_loss.watch(view))
        services.published_state.set_decision(view, decision, now)
        self._lease_renewer.note_progress(self._progress(view.settings, now))
        self._cycle_log.write(view, decision, services.lease.read().seconds_left(now), result.failure)
        self._executor.answer_pending(view, decision, services.jobs.latest())
        self._watcher.awaited = store_watcher.awaited_changes(
            view,
            decision,
            services.store.revision,
            services.jobs.running,
            waiting_for_members=self._executor.waiting_for_members,
        )

    def _progress(self, settings: Settings, now: Instant) -> LoopProgress:
        return LoopProgress(settings, now, self._last_cycle_ended_at, self._driver.dcs_read_at)

    def _plan_next_cycle(self, result: CycleResult, now: Instant) -> None:
        """Sets the time of the next cycle, and whether the server is probed until then."""
        decision = result.decision
        # With a watched view, `_wait` probes the server between the cycles.
        self._watched_view = replace(result.view, memory=decision.memory) if decision.watch_server else None
        if result.failure is None:
            self._failed_cycles_in_a_row = 0
            self._not_before = now
            self._wake_at = decision.wake_at
        else:
            self._back_off(now)

        if self._has_lost_leader_lock(result) or not self._services.command_queue.empty:
            self._wake_at = now  # neither a lost lock nor a command may wait for the time that the decision has set
        if (executor_due_in := self._executor.wake_in()) is not None:
            self._wake_at = min(self._wake_at, Instant(now + executor_due_in))

    def _has_lost_leader_lock(self, result: CycleResult) -> bool:
        """Returns whether the lease has ended since the cycle read it, although the cycle has not released it."""
        was_released = any(isinstance(effect, ReleaseLease) for effect in result.decision.effects)
        has_lease_ended = result.view.lease.held and not self._services.lease.read().held
        return has_lease_ended and not was_released

    def _back_off(self, now: Instant, at_least: float = 0.0) -> None:
        """Plans the cycle that follows a failed one. No wakeup can bring it forward."""
        self._not_before = Instant(now + max(at_least, _BACKOFF.after(self._failed_cycles_in_a_row)))
        self._failed_cycles_in_a_row += 1
        self._wake_at = self._not_before

    def _log_unexpected(self, error: Exception) -> None:
        """Logs an unexpected error. The traceback is left out if the error differs from the last one only in numbers."""
        without_numbers = re.sub(r"\d+", "#", repr(error))
        if without_numbers != self._last_unexpected_error:
            log.exception("an unexpected error ended this cycle; the next one follows")
        else:
            log.error("the same error ended this cycle: %r", error)
        self._last_unexpected_error = without_numbers
