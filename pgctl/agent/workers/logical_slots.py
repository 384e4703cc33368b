"""Maintains logical slots in a separate thread, because that can take minutes.

This module decides nothing. A later cycle reads the result. A failure is logged once, and the next plan tries again.
"""

import logging
import threading
from collections.abc import Callable

from pgctl.model.server_config import LogicalPlan, LogicalResult
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

Work = Callable[[LogicalPlan, Callable[[], bool]], tuple[LogicalResult, tuple[str, ...]]]


class LogicalSlotWorker:
    """Used by the loop's thread. Each plan that is worked on has a thread of its own."""

    def __init__(self, work: Work) -> None:
        self._work = work
        self._leader = LogicalPlan().leader
        self._found = self._leader, LogicalResult()
        self._stopped = threading.Event()
        self._last_failures: frozenset[str] = frozenset()
        self._thread: threading.Thread | None = None

    def submit(self, plan: LogicalPlan) -> None:
        """Starts the plan, unless an earlier one still runs. Every cycle submits a new plan anyway."""
        self._leader = plan.leader
        if self._thread is None or not self._thread.is_alive():
            thread = threading.Thread(target=self._run, args=(plan,), name="slots", daemon=True)
            try:
                thread.start()
                self._thread = thread
            except RuntimeError as error:  # no thread can be created, and the cycle must continue
                log.warning("logical slots are not maintained in this cycle: %s", error)

    def result(self) -> LogicalResult:
        """The result of the last plan; empty if the leader has changed since."""
        leader, found = self._found
        return found if leader == self._leader else LogicalResult()

    def stop(self, longest: Seconds) -> None:
        """Stops after the current statement, and waits `longest` for that."""
        self._stopped.set()
        if self._thread is not None:
            self._thread.join(longest)

    def _run(self, plan: LogicalPlan) -> None:
        try:
            result, failed = self._work(plan, self._stopped.is_set)
        except PgctlError as error:
            result, failed = LogicalResult(), (str(error),)
        except Exception:
            log.exception("an unexpected error ended the work on logical slots; it is tried again")
            return
        self._found = plan.leader, result
        for line in failed:
            if line not in self._last_failures:
                log.warning("%s", line)
        self._last_failures = frozenset(failed)
