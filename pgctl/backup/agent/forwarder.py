"""Runs the primary's task that copies WAL to the second repository, and reports when that falls behind.

The server archives only to the first repository. `forwarding` does the copying; this module decides when it begins again.
"""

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
"""The repository counts as current if it had all complete segments within this many seconds."""
_BEHIND_AFTER = 60.0
"""A lag of this many seconds is reported. archive_timeout adds a minute, so two minutes of writes may then be missing."""
_REPORT_EVERY = 30.0


class Forwarder:
    """Has the task that forwards WAL. Other threads may call only `is_current`."""

    def __init__(self, handle: RepositoryHandle) -> None:
        self.task = Task(
            "WAL forwarding",
            self.tick,
            every=1.0,
            condition=self._wal_source,
            backoff=Backoff(1.0, 15.0),
            covered_by=("backup",),
        )
        self._handle = handle
        self._clock = handle.services.clock
        self._forwarding_key: object = None
        """The WAL source and the digest of the keys that `_forwarding` was made for. A change starts it afresh."""
        self._forwarding: Forwarding | None = None
        self._compared_at = 0.0
        self._reported_at = 0.0
        self._complete_at = 0.0
        """The repository has all segments that were complete at this time. It starts at the time when forwarding began."""
        self._caught_up = False

    def is_current(self) -> bool:
        """Whether the repository gets each segment within seconds."""
        return self._caught_up and self._clock.now() - self._complete_at < _CURRENT_WITHIN

    def _wal_source(self, view: View) -> tuple[str, str, int] | None:
        """Returns the repository, system identifier and timeline to forward; None if this member forwards no WAL.

        A primary that failsafe mode keeps running without the DCS continues to forward.
        """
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
        wal_source = self._wal_source(view)
        forwarding_key = (wal_source, self._handle.key_digest()) if wal_source else None
        if forwarding_key != self._forwarding_key:
            self._forwarding_key = forwarding_key
            self._forwarding = None
            self._caught_up = False
            self._complete_at = now
        if wal_source is None:
            return
        try:
            self._forward(view, now)
        except ServerError as error:
            self._forwarding = None
            self._caught_up = False
            # The copy was cancelled because the agent stops or the WAL source has changed, which is no failure.
            if self._handle.services.tasks.stopped() or self._wal_source(self._handle.view()) != wal_source:
                return
            self._report_lag(str(error))
            raise
        self._complete_at = now
        self._caught_up = True
        self._publish_error("")  # clears an earlier one

    def _forward(self, view: View, now: float) -> None:
        """Copies all complete segments, after comparing the two repositories if that is due. Raises ServerError."""
        handle = self._handle
        wal_source = self._wal_source(view)
        assert view.server.history is not None

        def cancelled() -> bool:
            return handle.services.tasks.stopped() or self._wal_source(handle.view()) != wal_source

        if self._forwarding is None or now - self._compared_at > _COMPARE_EVERY:
            tool = handle.tool(replace(handle.instance(), cancelled=cancelled))
            self._forwarding = Forwarding(
                tool, view.server.history, view.server.system_identifier or "", self._read_inventory
            )
            self._compared_at = now
        for remaining_files in self._forwarding.forward():
            self._report_lag(f"it is catching up, with at least {show_count(remaining_files, 'file')} to go")

    def _read_inventory(self, ordinal: Ordinal, tool: PgBackRest, archive: Archive) -> Inventory:
        """Returns an inventory of one repository, which reuses the listings of the periodic checks."""
        cache = RepositoryHandle(self._handle.services, ordinal).survey.listing_cache(tool.repository.digest, archive)
        return contents.read_inventory(tool.ask, archive, cache)

    def _report_lag(self, reason: str) -> None:
        """Logs and publishes the lag if it has lasted long enough, and was not reported just before."""
        now = self._clock.now()
        if now - self._complete_at > _BEHIND_AFTER and now - self._reported_at > _REPORT_EVERY:
            self._reported_at = now
            text = f"it lacks the WAL of at least the last {show_duration(now - self._complete_at)}: {reason}"
            log.warning("%s", self._handle.ordinal.about(text))
            self._publish_error(text)

    def _publish_error(self, error: str) -> None:
        view = self._handle.view()
        if was_read(view) and self._handle.state(view).archiving_error != error:
            with suppress(StoreUnreachable, OutcomeUnknown):  # the next tick tries again
                self._handle.update(lambda state: state._replace(archiving_error=error))
