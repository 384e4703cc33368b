"""Decides when a promoted primary analyzes its tables, and runs that in a thread that ends with the work."""

import logging
import math
from collections.abc import Callable
from dataclasses import replace

from pgctl.agent.workers.long_commands import LongCommands
from pgctl.ha.types.view import View
from pgctl.model.server import Phase
from pgctl.postgresql.operations.analyze import Analysis
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import show_count, show_seconds

log = logging.getLogger(__name__)

_QUIET_FOR = 5.0
"""Seconds that are left to the reconnecting clients and standbys."""
_FIRST_RETRY = 10.0
_LONGEST_RETRY = 3600.0


def start(runner: LongCommands, _leads: Callable[[], bool]) -> None:
    runner.services.published_state.view_listeners.append(Analyzer(runner).observe)


def _timeline_to_analyze(view: View) -> int | None:
    """Returns the timeline of a primary that was once promoted, unless it must be left alone now."""
    is_wanted = view.settings.analyze_after_promotion and not view.settings.pause
    is_free = view.server.phase is Phase.PRIMARY and view.running is None and not any(view.server.probe)
    return view.server.timeline if is_wanted and is_free and view.server.timeline != 1 else None


class Analyzer:
    """The loop calls `observe`. While the thread runs, only that changes the fields."""

    def __init__(self, runner: LongCommands, new_analysis: Callable[[int], Analysis] = Analysis) -> None:
        self._runner = runner
        self._new_analysis = new_analysis
        self._is_running = False
        self._begin(0)

    def _begin(self, timeline: int) -> None:
        self._timeline = timeline
        self._analysis = self._new_analysis(timeline)
        self._due_at = self._runner.clock.now() + _QUIET_FOR
        self._retry_after = _FIRST_RETRY

    def observe(self, view: View) -> None:
        timeline = _timeline_to_analyze(view)
        if self._is_running or timeline is None:
            return
        if timeline != self._timeline:
            self._begin(timeline)
        if self._runner.clock.now() >= self._due_at:
            self._is_running = True
            try:
                self._runner.start("analyze", self._run)
            except RuntimeError as error:  # no thread can be created, and the cycle must continue
                self._is_running = False
                self._retry_later(error)

    def _is_interrupted(self) -> bool:
        view = self._runner.services.published_state.last_view
        return self._runner.stopped() or _timeline_to_analyze(view) != self._timeline

    def _run(self) -> None:
        self._due_at = math.inf
        try:
            self._analysis.proceed(replace(self._runner.server.configured(), cancelled=self._is_interrupted))
            if count := self._analysis.analyzed:
                log.info("analyzed %s after the promotion, so that autovacuum finds dead rows", show_count(count, "table"))
        except ServerError as error:
            if self._is_interrupted():
                self._due_at = self._runner.clock.now() + _QUIET_FOR
            else:
                self._retry_later(error)
        except Exception:
            log.exception("an unexpected error ended the ANALYZE after the promotion; run `vacuumdb --all --analyze-only`")
        finally:
            self._is_running = False

    def _retry_later(self, error: Exception) -> None:
        log.warning("the ANALYZE after the promotion continues in %s: %s", show_seconds(self._retry_after), error)
        self._due_at = self._runner.clock.now() + self._retry_after
        self._retry_after = min(2 * self._retry_after, _LONGEST_RETRY)
