"""Runs the primary's task that copies WAL to the second repository, and reports when that falls behind.

The server archives only to the first repository. A `Forwarding` object finds the segments that the second one lacks, and
copies them. This module makes a new such object after an error, after a change of timeline or credentials, and periodically.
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
"""A lasting lag is reported again after this many seconds."""


class Forwarder:
    """Copies new WAL segments to the second repository every second, in `task`. Other threads may call only `is_current`."""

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
        self._forwarding_made_for: object = None
        """The WAL source, and the hash of the repository's credentials. If either changes, `_forwarding` is made again."""
        self._forwarding: Forwarding | None = None
        self._compared_at = 0.0
        """When `_forwarding` was made. Each new one begins by comparing the two repositories."""
        self._lag_reported_at = 0.0
        self._had_all_wal_at = 0.0
        """The lag counts from this time: when the last successful copy began, or else when forwarding did."""
        self._last_copy_succeeded = False

    def is_current(self) -> bool:
        """Whether the repository gets each segment within seconds."""
        return self._last_copy_succeeded and self._clock.now() - self._had_all_wal_at < _CURRENT_WITHIN

    def _wal_source(self, view: View) -> tuple[str, str, int] | None:
        """Returns the repository, system identifier and timeline to forward; None if this member forwards no WAL.

        A primary that failsafe mode keeps running without the DCS continues to forward.
        """
        server = view.server
        if server.phase is not Phase.PRIMARY or server.history is None or not self._handle.location(view):
            return None
        is_known_not_to_be_leader = was_read(view) and not view.leads
        if is_known_not_to_be_leader:
            return None
        return self._handle.location(view), server.system_identifier or "", server.history.timeline

    def tick(self) -> None:
        """Forwards the segments that the repository lacks. Raises ServerError."""
        view = self._handle.view()
        now = self._clock.now()
        wal_source = self._wal_source(view)
        source_and_keys = (wal_source, self._handle.key_digest()) if wal_source else None
        if source_and_keys != self._forwarding_made_for:
            self._forwarding_made_for = source_and_keys
            self._forwarding = None
            self._last_copy_succeeded = False
            self._had_all_wal_at = now
        if wal_source is None:
            return
        try:
            self._forward(view, now)
        except ServerError as error:
            self._forwarding = None
            self._last_copy_succeeded = False
            # The copy was cancelled because the agent stops or the WAL source has changed, which is no failure.
            if self._handle.services.tasks.stopped() or self._wal_source(self._handle.view()) != wal_source:
                return
            self._report_lag(str(error))
            raise
        self._had_all_wal_at = now
        self._last_copy_succeeded = True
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
        if now - self._had_all_wal_at > _BEHIND_AFTER and now - self._lag_reported_at > _REPORT_EVERY:
            self._lag_reported_at = now
            text = f"it lacks the WAL of at least the last {show_duration(now - self._had_all_wal_at)}: {reason}"
            log.warning("%s", self._handle.ordinal.about(text))
            self._publish_error(text)

    def _publish_error(self, error: str) -> None:
        """Stores the error in the repository's state in the DCS, if it differs from the one there."""
        view = self._handle.view()
        if was_read(view) and self._handle.state(view).archiving_error != error:
            with suppress(StoreUnreachable, OutcomeUnknown):  # the next tick tries again
                self._handle.update(lambda state: state._replace(archiving_error=error))
