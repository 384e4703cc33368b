"""Runs the agent's work beside the loop as named tasks, and keeps the last result of each.

A task has a thread only while it runs, so one that hangs delays no other, and one that is not needed costs nothing. No task
runs twice at the same time. A task fails by raising PgctlError. One that keeps failing becomes a finding in the cluster's
verdict, which is only advice if the task is in `OPTIONAL_TASKS`. A task that raises Postponed has not failed.

The *table* lists the tasks that run on a schedule. A cycle can also start a single run of other work (`run_now`).
"""

import logging
import math
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server.error_messages import OPTIONAL_TASKS, Subject
from pgctl.postgresql.failures import TOLERATED_S, Failures
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, Postponed
from pgctl.primitives.threads import Call, Pool
from pgctl.primitives.units import Backoff, Instant, Seconds

log = logging.getLogger(__name__)

NEVER = math.inf
_SPARE_THREADS = 4
_RETRY_WITHOUT_THREAD_S = 0.2
"""Seconds by which a task is postponed while the process can start no more threads."""


class Task(NamedTuple):
    """Describes work that runs on a schedule. The core and each feature contribute tasks to the table."""

    name: str
    work: Callable[[], float | None]
    """Does one run, and may return the seconds until the next, in place of `every`. It must end once `Tasks.stopped`."""
    every: float = NEVER
    """Seconds from the end of a run to the next one."""
    condition: Callable[[View], object] = lambda view: True
    """The task is repeated while this value is true. It also runs after each change of the value, so it can clean up.

    The loop computes it for each view, so it must do no I/O.
    """
    delay: float = 0.0
    """Seconds from a change of the condition to that run."""
    backoff: Backoff | None = None
    """This pause takes the place of `every` after a failure or a postponement."""
    covered_by: tuple[str, ...] = ()
    """These checks of the verdict can explain a failure of this task. While one has a finding, the failure is not shown."""

    @property
    def subject(self) -> Subject:
        """Returns the subject under which its failures are published."""
        return Subject.OPTIONAL_TASK if self.name in OPTIONAL_TASKS else Subject.TASK


class TaskResult(NamedTuple):
    """This is the outcome of a task's last run."""

    began_at: Instant
    ended_at: Instant
    error: PgctlError | None = None
    failures: int = 0
    """How many runs in a row have failed."""
    postponed: str | None = None
    """Why the last run has left work for later."""


@dataclass(slots=True)
class TaskState:
    """This is the schedule and the last result of one task. Only `Tasks` changes the fields."""

    task: Task
    condition_value: object = None
    """This is the last value of the task's condition, or None if that was false."""
    due_at: float = NEVER
    running_since: Instant | None = None
    last: TaskResult | None = None
    unfinished_runs: int = 0
    """The runs in a row that have failed or were postponed."""


class Tasks:
    """Schedules and runs the tasks. Any thread may call the methods, and only `wait` blocks."""

    def __init__(self, clock: Clock, failures: Failures | None = None) -> None:
        self.failures = failures or Failures(clock)
        self.pool = Pool(_SPARE_THREADS)
        self._clock = clock
        self._table: tuple[TaskState, ...] = ()
        self._states: dict[str, TaskState] = {}
        self._calls: list[Call[None]] = []
        self._lock = threading.Lock()
        self._schedule_changed = threading.Event()
        self._wake_at = NEVER
        """The scheduler's thread sleeps until then, so it must be woken for a task that is due earlier."""
        self._is_stopped = False
        self._is_cluster_whole: Callable[[], bool] = lambda: True

    def start(self, table: Iterable[Task], is_cluster_whole: Callable[[], bool] = lambda: True) -> None:
        """Runs the tasks of `table`, from the next view on.

        Their failures count towards a finding only while `is_cluster_whole`: the cluster has its DCS, leader and members.
        """
        self._is_cluster_whole = is_cluster_whole
        self._table = tuple(map(TaskState, table))
        self._states.update((state.task.name, state) for state in self._table)
        self.spawn("tasks", self._run_scheduler)
        self.pool.fill()

    def follow(self, view: View) -> None:
        """Evaluates each task's condition on a new view, and schedules a run if its value has changed."""
        for state in self._table:
            try:
                # All false values become None, so that a change from one to another starts no run.
                condition_value = state.task.condition(view) or None
            except Exception as error:  # noqa: BLE001 - a fault in a task must not end the cycle
                self._note_failure(state, self._clock.now(), error)
                continue
            if condition_value != state.condition_value:
                with self._lock:
                    state.condition_value = condition_value
                    self._schedule(state, state.task.delay)

    def bring_forward(self, name: str, pause: float = 0.0) -> None:
        """Makes the named task of the table run within `pause` seconds. Before `start` this does nothing."""
        with self._lock:
            if name in self._states:
                self._schedule(self._states[name], pause)

    def run_now(self, name: str, work: Callable[[], None], covered_by: tuple[str, ...] = ()) -> bool:
        """Begins a task for which a cycle asks. Returns False if its last run has not ended, or if it gets no thread."""
        task = Task(name, work, covered_by=covered_by)
        with self._lock:
            state = self._states.setdefault(name, TaskState(task))
            return state.running_since is None and self._begin(state, task)

    def spawn(self, name: str, work: Callable[[], None]) -> Call[None]:
        """Begins work that reports its own result, such as the answer to a request. Raises RuntimeError."""
        with self._lock:
            return self._call_in_thread(name, work)

    def states(self) -> tuple[TaskState, ...]:
        """Returns the tasks of the table, and then those for which a cycle has asked."""
        return tuple(self._states.values())

    def is_due(self, name: str) -> bool:
        """Returns whether the next run of that task is due. While it runs, this means that its condition has changed."""
        return self._states[name].due_at <= self._clock.now()

    def stopped(self) -> bool:
        """Returns whether the agent is stopping, so that running work must end."""
        return self._is_stopped

    def stop(self) -> None:
        """Begins no more tasks of the table, and cancels all running work."""
        self._is_stopped = True
        self.pool.close()
        self._schedule_changed.set()

    def wait(self, longest: Seconds, *, but: str = "") -> None:
        """Waits up to `longest` until all running work has ended, except for the work that has the name `but`."""
        until = self._clock.now() + longest
        for call in self._calls:
            if call.name != but:
                call.ended.wait(max(0.0, until - self._clock.now()))

    def begin_due(self) -> float:
        """Begins the tasks that are due, and returns the seconds until the next one is."""
        with self._lock:
            now = self._clock.now()
            for state in self._table:
                if state.due_at <= now and state.running_since is None:
                    state.due_at = NEVER  # the end of the run, or a change of the condition, schedules the next
                    if not self._begin(state, state.task):
                        state.due_at = now + _RETRY_WITHOUT_THREAD_S
            self._wake_at = min((state.due_at for state in self._table if state.running_since is None), default=NEVER)
            return self._wake_at - now

    def _run_scheduler(self) -> None:
        while not self._is_stopped:
            pause = self.begin_due()
            self._schedule_changed.wait(None if pause == NEVER else pause)
            self._schedule_changed.clear()

    def _run(self, state: TaskState, task: Task, began_at: Instant) -> None:
        """Does one run in the task's thread, records its result, and schedules the next if the condition still holds."""
        try:
            pause = task.work()
            self._note_success(state, began_at)
            state.unfinished_runs = 0
        except Exception as error:  # noqa: BLE001 - it is the task's result
            if isinstance(error, Postponed):
                self._note_postponement(state, began_at, error)
            else:
                self._note_failure(state, began_at, error)
            state.unfinished_runs += 1
            pause = task.backoff.after(state.unfinished_runs) if task.backoff else None
        if pause is None:
            pause = task.every
        with self._lock:
            state.running_since = None
            self._schedule(state, pause if state.condition_value else NEVER)

    def _note_success(self, state: TaskState, began_at: Instant) -> None:
        if state.last is not None and state.last.error is not None:
            log.info('the task "%s" no longer fails', state.task.name)
            self.failures.clear(state.task.subject, state.task.name)
        state.last = TaskResult(began_at, self._clock.now())

    def _note_postponement(self, state: TaskState, began_at: Instant, raised: Postponed) -> None:
        reason = self.failures.clean(str(raised))
        if state.last is None or state.last.postponed != reason:
            log.info('the task "%s" is postponed: %s', state.task.name, reason)
        self.failures.clear(state.task.subject, state.task.name)
        state.last = TaskResult(began_at, self._clock.now(), postponed=reason)

    def _note_failure(self, state: TaskState, began_at: Instant, raised: Exception) -> None:
        """Keeps the error, and logs it unless the last run had the same."""
        now = self._clock.now()
        previous_result = state.last or TaskResult(began_at, now)
        if isinstance(raised, PgctlError):
            error = PgctlError(self.failures.clean(str(raised)), hint=raised.hint)
            if str(error) != str(previous_result.error) and not self._is_stopped:
                log.warning('the task "%s" failed: %s', state.task.name, error.with_hint)
        else:
            error = PgctlError(f"an unexpected {type(raised).__name__}", hint="The member's log has the details.")
            if str(error) != str(previous_result.error):
                log.error('an unexpected error ended the task "%s"', state.task.name, exc_info=raised)
        state.last = TaskResult(began_at, now, error, failures=previous_result.failures + 1)
        self._publish_failure(state, error)

    def _publish_failure(self, state: TaskState, error: PgctlError) -> None:
        """Reports the error for the verdict, where it becomes a finding if it lasts.

        While the cluster lacks its DCS, its leader or a member, tasks are expected to fail, and nothing is reported.
        """
        task = state.task
        if not self._is_cluster_whole():
            self.failures.clear(task.subject, task.name)
            return
        # A later run clears a repeated task's failure. Any other task may never run again, so its failure expires.
        expires_after = NEVER if state.condition_value else TOLERATED_S
        self.failures.note(
            task.subject, task.name, error, tolerated=TOLERATED_S, expires_after=expires_after, covered_by=task.covered_by
        )

    # --- with the lock held -------------------------------------------------------------------------------------------

    def _schedule(self, state: TaskState, pause: float) -> None:
        """Makes the task due after `pause` seconds, unless it is due earlier already."""
        state.due_at = min(state.due_at, self._clock.now() + pause)
        if state.due_at < self._wake_at:
            self._schedule_changed.set()

    def _begin(self, state: TaskState, task: Task) -> bool:
        """Begins a run of the task in a thread. Returns False if there is no thread for it."""
        now = self._clock.now()
        try:
            self._call_in_thread(task.name, partial(self._run, state, task, now))
        except RuntimeError:  # no thread can be started, but that of another task will soon be idle
            return False
        state.running_since = now
        return True

    def _call_in_thread(self, name: str, work: Callable[[], None]) -> Call[None]:
        call = Call(partial(_run_and_log_errors, name, work), name, self.pool)
        self._calls = [*(earlier for earlier in self._calls if not earlier.ended.is_set()), call]
        return call


def _run_and_log_errors(name: str, work: Callable[[], None]) -> None:
    try:
        work()
    except Exception:
        log.exception('an unexpected error ended "%s"', name)
