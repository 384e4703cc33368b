"""Maintains logical slots in a task, because that can take minutes.

This module decides nothing. A later cycle reads the result. After a failure the next plan tries again.
"""

from collections.abc import Callable
from functools import partial

from pgctl.agent.shared.tasks import Tasks
from pgctl.model.server.server_config import LogicalPlan, LogicalResult
from pgctl.primitives.errors import ServerError

Work = Callable[[LogicalPlan, Callable[[], bool]], tuple[LogicalResult, tuple[str, ...]]]
"""Carries out a plan unless it is cancelled, and returns the result with a message for each failure."""


class LogicalSlotWorker:
    """Carries out the plans that the loop submits, one at a time, and keeps the last result."""

    def __init__(self, work: Work, tasks: Tasks) -> None:
        self._work = work
        self._tasks = tasks
        self._leader = LogicalPlan().leader  # no leader, until the first plan names one
        self._last_result = self._leader, LogicalResult()
        """This is the result of the last plan, with the leader for which that plan was made."""

    def submit(self, plan: LogicalPlan) -> None:
        """Starts the plan, unless an earlier one still runs. Every cycle submits a new plan anyway."""
        self._leader = plan.leader
        self._tasks.run_now("logical slots", partial(self._run, plan), covered_by=("standby",))

    def result(self) -> LogicalResult:
        """The result of the last plan; empty if the leader has changed since."""
        leader, result = self._last_result
        return result if leader == self._leader else LogicalResult()

    def _run(self, plan: LogicalPlan) -> None:
        result = LogicalResult()
        try:
            result, failures = self._work(plan, self._tasks.stopped)
        finally:  # after an exception, the empty result replaces the previous one
            self._last_result = plan.leader, result
        if failures:
            raise ServerError("; ".join(failures))
