"""Runs the one long job, such as a clone or a promotion, in a thread. It reads no view and decides nothing.

Invariant: a job that makes the server writable checks the lease again right before it does so (`may_write`), because the
driver's check at the start may be long ago. A job that is refused there has changed nothing, except that it may have stopped
the server. The end of a job always wakes the loop.

A job can end early in two ways. The agent may *cancel* it at any time, and it then ends at its next safe point. An operator
may *withdraw* it, but only while it is still preparing.

A promotion is *irrevocable* once it has passed its last check of the lease. Cancelling the job no longer keeps PostgreSQL
from promoting then; only a stop of the server does.
"""

import logging
import threading
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.job_kinds.table import TABLE, JobFunctions
from pgctl.config.sections import BootstrapSection
from pgctl.ha.types.jobs import SLOW_PROMOTION_S, Clone, Job, Owns, Rebuild
from pgctl.ha.types.view import JobState
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_config import ServerConfig, StopMode
from pgctl.primitives.errors import NotBegun, PgctlError, PremisesChanged, ServerError, StillStarting
from pgctl.primitives.threads import Call, Pool
from pgctl.primitives.units import Instant, Seconds, show_duration

log = logging.getLogger(__name__)

_STOP_TIMEOUT_S = 2.0
"""Seconds until the server is killed. A server that waits for restore_command may ignore signals."""


class Jobs:
    """Starts, cancels and reports on the job. The loop's thread calls the methods, and the job runs in another thread."""

    def __init__(
        self,
        steps: Steps,
        functions: JobFunctions = TABLE,
        on_progress: Callable[[], None] = lambda: None,
        pool: Pool | None = None,
    ) -> None:
        """`steps` is what every job works with, and `functions` has the function for each kind of job."""
        self._functions = functions
        self._on_progress = on_progress
        self.progressed_at = Instant(0)
        """When a job last reported anything. Long steps report for as long as they make progress."""
        self._steps = steps
        self._clock = steps.clock
        self._state: JobState | None = None
        self._cancelled = threading.Event()
        self._is_ended_by_stop = False
        self._latest_conf: ServerConfig | None = None
        self._lock = threading.Lock()
        """It guards changes of the state, so that `withdraw` and `_end_preparation` cannot both succeed."""
        self._is_withdrawable = True
        self._failed_operator_jobs: set[str] = set()
        """The names of the jobs that an operator requested, and that have failed since any job last succeeded."""
        self._pool = pool
        self._call: Call[None] | None = None

    def start(self, job: Job) -> str | None:
        """Starts a job. Returns why that is not possible, or None."""
        running = self.running
        if running is not None:
            return f"{running.job.name} {ApiAnswer.BUSY}"
        self._cancelled = threading.Event()
        self._is_ended_by_stop = False
        self._latest_conf = None
        self._is_withdrawable = job.is_withdrawable
        self._state = JobState(job, self._clock.now())
        log.info("%s starts  rule=%s", job.name, job.rule)
        try:
            self._call = Call(partial(self._run, job, self._cancelled), "job", self._pool)
        except RuntimeError as error:  # no thread can be created; a later cycle tries again
            self._state = None
            return f"{job.name} could not start: {error}"
        return None

    @property
    def running(self) -> JobState | None:
        state = self._state
        return state if state is not None and not state.ended else None

    @property
    def owns(self) -> Owns:
        """Returns what the latest job owns, and the rules therefore leave alone."""
        return self._state.owns if self._state is not None else Owns.NOTHING

    def reconfigure(self, bootstrap: BootstrapSection | None) -> None:
        """Sets how the next job creates a cluster."""
        self._steps = replace(self._steps, bootstrap=bootstrap)

    def note_conf(self, conf: ServerConfig) -> None:
        """Tells the running job of the configuration that a cycle is about to write."""
        self._latest_conf = conf

    def latest(self) -> JobState | None:
        """Returns the running job, or an ended one that has not been dropped by `forget` yet."""
        return self._state

    def forget(self, seen: JobState | None) -> None:
        """Drops the ended job that a cycle has `seen`. A job that began meanwhile is kept."""
        if seen is not None and seen.ended and self._state is seen:
            self._state = None

    def cancel(self, why: str) -> None:
        """Asks the job to end at its next safe point.

        An irrevocable promotion has no safe point left. The first call that finds it slow stops the server to end it.
        """
        running = self.running
        if running is None:
            return
        if not self._cancelled.is_set():
            log.info("%s is cancelled: %s", running.job.name, why)
            self._cancelled.set()
        is_slow_promotion = running.irrevocable and self._clock.now() - running.started > SLOW_PROMOTION_S
        if is_slow_promotion and not self._is_ended_by_stop:
            self._is_ended_by_stop = True
            Call(self._stop_server, "end of promotion")

    def withdraw(self) -> bool:
        """Cancels the job at an operator's request. Returns False if there is none, or its preparation is over."""
        with self._lock:
            if self._state is None or not self._is_withdrawable:
                return False
            self._state = replace(self._state, withdrawn=True)
        self.cancel(ApiAnswer.WITHDRAWN)
        return True

    def _stop_server(self) -> None:
        try:
            deadline = Instant(self._clock.now() + _STOP_TIMEOUT_S)
            self._steps.server.stop(StopMode.IMMEDIATE, deadline=deadline)
        except ServerError as error:
            log.error("the server that was to be promoted could not be stopped: %s", error)

    def wait(self, longest: Seconds) -> bool:
        """Waits for the job to end. Returns False if it still runs after `longest`."""
        if self._call is not None:
            self._call.ended.wait(longest)
        return self.running is None

    # --- the job's thread ---------------------------------------------------------------------------------------------

    def _run(self, job: Job, cancelled: threading.Event) -> None:
        """Carries out the job, and records its end, whatever it raises."""
        began_at = self._clock.now()
        failure: PgctlError | None = PgctlError("an unexpected error, see the log")  # unless the outcome is known below
        result = None
        try:
            result = self._functions[type(job)](self._steps_for_new_job(cancelled), job)
            failure = None
            self._note_success(job)
            took = show_duration(self._clock.now() - began_at, compact=True)
            log.info("%s done  took=%s%s", job.name, took, f" {result}" if result else "")
        except PgctlError as error:
            failure = NotBegun(ApiAnswer.WITHDRAWN) if self._is_withdrawn else error
            log.log(logging.INFO if cancelled.is_set() else logging.ERROR, "%s failed: %s", job.name, failure.with_hint)
        except Exception:
            log.exception("%s failed with an unexpected error", job.name)
        finally:
            # A job that was cancelled, or that declined to begin, is not published as a failure: its requester gets the
            # reason. A job on the data directory is published even if it declined, and a requested reinitialization even if
            # it was cancelled, because its requester was answered when it began.
            is_refusal = isinstance(failure, NotBegun) and job.owns is not Owns.DATA
            is_owed = isinstance(job, Rebuild) and job.requested and not self._is_withdrawn
            if failure is not None and (is_owed or not (cancelled.is_set() or is_refusal)):
                self._note_failure(job, failure)
            self._note_end(result or job.name, failure)

    @property
    def _is_withdrawn(self) -> bool:
        return self._state is not None and self._state.withdrawn

    def _note_failure(self, job: Job, failure: PgctlError) -> None:
        """Publishes the job's failure for the verdict, under `Subject.JOB`.

        The next success of any job clears that subject. But an operator must still see that a requested job has failed, so
        such a failure then moves to `Subject.REQUEST`. It stays there until a job of the same kind succeeds, or is requested
        and fails again.
        """
        failures = self._steps.server.failures
        failures.note(Subject.JOB, job.name, failure)
        if job.request_id or job.by:  # an operator has asked for the job, through this member or otherwise
            failures.clear(Subject.REQUEST, job.name)
            self._failed_operator_jobs.add(job.name)

    def _note_success(self, job: Job) -> None:
        """Clears the published failures of jobs, except those of other kinds of job that an operator requested.

        A clone and a reinitialization count as one kind.
        """
        failures = self._steps.server.failures
        while self._failed_operator_jobs:
            failures.move(Subject.JOB, self._failed_operator_jobs.pop(), Subject.REQUEST)
        failures.clear(Subject.JOB)
        names_of_same_kind = (Clone.name, Rebuild.name) if isinstance(job, Clone | Rebuild) else (job.name,)
        for name in names_of_same_kind:
            failures.clear(Subject.REQUEST, name)

    def _note_end(self, result: str, failure: PgctlError | None) -> None:
        """Stores the job's outcome in its state, and wakes the loop."""
        clean = self._steps.server.failures.clean
        message = result if failure is None else PgctlError(clean(str(failure)), hint=failure.hint).with_hint
        self._change_state(
            lambda state: replace(
                state,
                ended=True,
                ended_at=self._clock.now(),
                ok=failure is None,
                message=message,
                not_begun=isinstance(failure, NotBegun),
                premises_changed=isinstance(failure, PremisesChanged),
                still_starting=isinstance(failure, StillStarting),
            )
        )
        self._steps.wake()

    def _steps_for_new_job(self, cancelled: threading.Event) -> Steps:
        """Returns the steps with the callbacks through which one job reports progress and learns that it is cancelled."""
        steps = replace(
            self._steps, cancelled=cancelled.is_set, change=self._change_state, later_conf=lambda: self._latest_conf
        )
        return replace(
            steps, end_withdrawal_period=self._end_preparation, server=steps.server.for_job(steps.tell, steps.cancelled)
        )

    def _end_preparation(self) -> bool:
        """Ends the time in which an operator may withdraw the job. Returns False if the job is withdrawn already."""
        with self._lock:
            if self._state is None or self._state.withdrawn:
                return False
            self._is_withdrawable = False
            return True

    def _change_state(self, change: Callable[[JobState], JobState]) -> None:
        self.progressed_at = self._clock.now()
        with self._lock:
            if self._state is not None:
                self._state = replace(change(self._state), progressed_at=self.progressed_at)
        self._on_progress()
