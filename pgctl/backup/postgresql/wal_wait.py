"""Lets a backup wait for its WAL for as long as the archive makes progress.

pgBackRest's own limit is a total of 60 s. A backup of many hours would fail at its very end if the archive lagged by more.
Source: pgBackRest 2.45 and 2.59, backup.c and db.c.
"""

import re
from collections.abc import Callable
from contextlib import suppress

from pgctl.backup.inventory import Inventory
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError

OPTION = "--archive-timeout=3600"
"""This raises pgBackRest's own limit to an hour for each segment.

That limit still ends the wait if the backup's last segment has arrived, and an earlier one is missing.
"""
_STUCK_AFTER = 60.0
"""The backup fails after so many seconds in which the archive has come no closer to the awaited segment."""
_LIST_EVERY = 10.0


class WalWait:
    """Follows the output of a backup, and watches the archive while the backup waits for a segment."""

    def __init__(self, clock: Clock, read_inventory: Callable[[], Inventory]) -> None:
        self._clock = clock
        self._read_inventory = read_inventory
        self._awaited_segment = ""
        """The segment that the backup waits for; empty while it does not wait."""
        self._newest_archived = ""
        self._progressed_at = 0.0
        self._read_at = 0.0

    def read_line(self, line: str) -> None:
        """Takes each line of the backup's output. The line after the one that announces a wait ends it."""
        announced = re.search(r"check archive for .*([0-9A-F]{24})$", line)
        self._awaited_segment = announced[1] if announced else ""
        self._progressed_at = self._clock.now()
        self._read_at = self._progressed_at

    def stuck_at(self) -> str | None:
        """Returns the awaited segment if the archive has stopped coming closer to it. Reads the archive now and then."""
        if not self._awaited_segment or self._clock.now() - self._read_at < _LIST_EVERY:
            return None
        with suppress(ServerError):  # which is no progress
            self._note_progress(self._read_inventory())
        self._read_at = self._clock.now()
        is_stuck = bool(self._awaited_segment) and self._read_at - self._progressed_at >= _STUCK_AFTER
        return self._awaited_segment if is_stuck else None

    def _note_progress(self, inventory: Inventory) -> None:
        """Ends the wait if the awaited segment has arrived, and counts any newer segment before it as progress."""
        # The first 8 digits of a name are its timeline. Segments of later timelines, or after the awaited one, do not count.
        archive_end = max((name for name in inventory.files.ends if name[:8] <= self._awaited_segment[:8]), default="")
        newest_archived = min(archive_end, self._awaited_segment)
        if newest_archived == self._awaited_segment and inventory.read_time(newest_archived):
            self._awaited_segment = ""
        elif newest_archived > self._newest_archived:
            self._newest_archived = newest_archived
            self._progressed_at = self._clock.now()
