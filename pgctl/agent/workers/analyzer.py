"""Runs ANALYZE on a primary after its promotion, because a standby has no statistics by which autovacuum finds dead rows."""

import logging

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.postgresql import run
from pgctl.postgresql.operations.analyze import Analysis
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Backoff, show_count

log = logging.getLogger(__name__)

_START_DELAY_S = 5.0
"""ANALYZE begins so many seconds after the promotion, so that clients and standbys can reconnect first."""
_BACKOFF = Backoff(10.0, 3600.0)


def _timeline_to_analyze(view: View) -> int | None:
    """Returns the timeline of a primary that was once promoted.

    It returns None in maintenance mode, while a job runs, and while the probe finds the server busy or failing.
    """
    is_enabled = view.settings.analyze_after_promotion and not view.settings.pause
    has_probe_trouble = any(view.server.probe)  # its fields are a failed login, a failed write, and overload
    is_undisturbed_primary = view.server.phase is Phase.PRIMARY and view.running is None and not has_probe_trouble
    was_promoted = view.server.timeline != 1  # each promotion begins a new timeline
    return view.server.timeline if is_enabled and is_undisturbed_primary and was_promoted else None


class Analyzer:
    """Provides the task that analyzes once on each timeline. After an interruption it continues where it was."""

    def __init__(self, services: SharedServices) -> None:
        self.task = Task("analyze", self._run, condition=_timeline_to_analyze, delay=_START_DELAY_S, backoff=_BACKOFF)
        self._services = services
        self._timeline = 0
        """This is the timeline of the latest analysis, or 0 before the first."""
        self._unfinished: Analysis | None = None
        """This is that analysis, until it is complete."""

    def _is_interrupted(self) -> bool:
        view = self._services.published_state.last_view
        return self._services.tasks.stopped() or _timeline_to_analyze(view) != self._timeline

    def _run(self) -> None:
        timeline = _timeline_to_analyze(self._services.published_state.last_view)
        if timeline is not None and timeline != self._timeline:
            self._timeline = timeline
            self._unfinished = Analysis(timeline)
        if timeline is None or self._unfinished is None:
            return
        try:
            self._unfinished.proceed(self._services.server.for_job(run.ignore, self._is_interrupted).configured())
        except ServerError:
            if self._is_interrupted():
                return
            raise
        if count := self._unfinished.analyzed:
            log.info("analyzed %s after the promotion, so that autovacuum finds dead rows", show_count(count, "table"))
        self._unfinished = None
