"""On the primary: keeps the WAL of the second repository current, and reports when it falls behind."""

import logging
from contextlib import suppress
from dataclasses import replace

from pgctl.agent.shared.tasks import Task
from pgctl.backup import contents
from pgctl.backup.agent.repository_handle import RepositoryHandle
from pgctl.backup.contents import Archive
from pgctl.backup.inventory import Inventory
from pgctl.backup.postgresql.forwarding import Forwarding
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.ha.types.view import View, was_read
from pgctl.model.features.backups import Ordinal
from pgctl.model.server.server_state import Phase
from pgctl.primitives.errors import OutcomeUnknown, ServerError, StoreUnreachable
from pgctl.primitives.units import Backoff, show_count, show_duration

log = logging.getLogger(__name__)

_COMPARE_EVERY = 900.0
"""Seconds between two comparisons of the repositories, which find what a former primary has archived late."""
_CURRENT_WITHIN = 20.0
_BEHIND_AFTER = 60.0
"""Seconds. With the minute of archive_timeout, writes that are two minutes old are then missing."""
_REPORT_EVERY = 30.0


class Forwarder:
    """Other tasks call only `is_current`."""

    def __init__(self, handle: RepositoryHandle) -> None:
        self.task = Task(
            "WAL forwarding",
            self.tick,
            every=1.0,
            condition=self._subject_in,
            backoff=Backoff(1.0, 15.0),
            covered_by=("backup",),
        )
        self._handle = handle
        self._clock = handle.services.clock
        self._subject: object = None
        """The keys, the data and the timeline that `_forwarding` is for."""
        self._forwarding: Forwarding | None = None
        self._compared_at = 0.0
        self._reported_at = 0.0
        self._complete_at = 0.0
        """The repository has all segments that were complete then. At first it is when this member became the primary."""
        self._caught_up = False

    def is_current(self) -> bool:
        """Whether the repository gets each segment within seconds."""
        return self._caught_up and self._clock.now() - self._complete_at < _CURRENT_WITHIN

    def _subject_in(self, view: View) -> tuple[str, str, int] | None:
        """None unless this member is to forward. A primary that failsafe mode keeps without the DCS continues to."""
        server = view.server
        if server.phase is not Phase.PRIMARY or server.history is None or not self._handle.location(view):
            return None
        if was_read(view) and not view.leads:
            return None
        return self._handle.location(view), server.system_identifier or "", server.history.timeline

    def tick(self) -> None:
        """Forwards the segments that the repository lacks. Raises ServerError."""
        view = self._handle.view()
        now = self._clock.now()
        served = self._subject_in(view)
        subject = served and (served, self._handle.key_digest())
        if subject != self._subject:
            self._subject = subject
            self._forwarding = None
            self._caught_up = False
            self._complete_at = now
        if served is None:
            return
        try:
            self._forward(view, now)
        except ServerError as error:
            self._forwarding = None
            self._caught_up = False
            if self._handle.services.tasks.stopped() or self._subject_in(self._handle.view()) != served:
                return
            self._report_lag(str(error))
            raise
        self._complete_at = now
        self._caught_up = True
        self._publish("")

    def _forward(self, view: View, now: float) -> None:
        """Raises ServerError."""
        handle = self._handle
        served = self._subject_in(view)
        assert view.server.history is not None

        def cancelled() -> bool:
            return handle.services.tasks.stopped() or self._subject_in(handle.view()) != served

        if self._forwarding is None or now - self._compared_at > _COMPARE_EVERY:
            tool = handle.tool(replace(handle.instance(), cancelled=cancelled))
            self._forwarding = Forwarding(tool, view.server.history, view.server.system_identifier or "", self._read)
            self._compared_at = now
        for left in self._forwarding.forward():
            self._report_lag(f"it is catching up, with at least {show_count(left, 'file')} to go")

    def _read(self, ordinal: Ordinal, tool: PgBackRest, archive: Archive) -> Inventory:
        """Builds on what the checks have listed."""
        known = RepositoryHandle(self._handle.services, ordinal).survey.known(tool.repository.digest, archive)
        return contents.read_inventory(tool.ask, archive, known)

    def _report_lag(self, why: str) -> None:
        now = self._clock.now()
        if now - self._complete_at > _BEHIND_AFTER and now - self._reported_at > _REPORT_EVERY:
            self._reported_at = now
            text = f"it lacks the WAL of at least the last {show_duration(now - self._complete_at)}: {why}"
            log.warning("%s", self._handle.ordinal.about(text))
            self._publish(text)

    def _publish(self, error: str) -> None:
        view = self._handle.view()
        if was_read(view) and self._handle.state(view).archiving_error != error:
            with suppress(StoreUnreachable, OutcomeUnknown):  # the next tick tries again
                self._handle.update(lambda state: state._replace(archiving_error=error))
