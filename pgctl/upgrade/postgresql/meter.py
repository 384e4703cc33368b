"""Counts what a long step of an upgrade has done, and estimates the time that is left."""

import math
import re
from collections.abc import Callable
from dataclasses import dataclass

from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.primitives.clock import Clock

Report = Callable[[UpgradeProgress], None]

_REPORT_INTERVAL = 2.0
"""Seconds between two reports: each is a write to the DCS."""
_BASEBACKUP_PROGRESS = re.compile(r"(\d+)/(\d+) ")
"""Matches the start of pg_basebackup's progress line in every language: kB done and in total, as in `512/2048 kB`."""


@dataclass
class Meter:
    """This measures the progress of one phase after another, such as "cloning", and passes it to `report`."""

    clock: Clock
    report: Report = lambda _: None
    _progress: UpgradeProgress = UpgradeProgress()
    _begun_at: float = 0.0
    _reported_at: float = 0.0

    def begin(self, phase: str, *, tables: int = 0, size: int = 0) -> None:
        """Begins a phase that has to process so many tables and bytes."""
        self._progress = UpgradeProgress(phase, tables_total=tables, bytes_total=size)
        self._begun_at = self.clock.now()
        self._reported_at = self._begun_at
        self.report(self._progress)

    def count_table(self, size: int) -> None:
        """Notes that one more table, of `size` bytes, is done."""
        self._progress = self._progress._replace(tables=self._progress.tables + 1)
        self.set_bytes_done(self._progress.bytes + size)

    def note_wait(self, reason: str) -> None:
        """Reports why the phase does not advance. The next report of progress replaces that."""
        self.report(self._progress._replace(phase=f"{self._progress.phase} ({reason})", seconds_left=0))

    def read_basebackup_line(self, line: str) -> None:
        """Notes the progress that a line of pg_basebackup's output shows."""
        if match := _BASEBACKUP_PROGRESS.match(line):
            self._progress = self._progress._replace(bytes_total=int(match[2]) * 1024)
            self.set_bytes_done(int(match[1]) * 1024)

    def set_bytes_done(self, size: int) -> None:
        """Notes that `size` bytes of the phase are done, and reports the progress if a report is due."""
        now = self.clock.now()
        progress = self._progress._replace(bytes=size)
        if progress.bytes_total:
            done = progress.bytes
            total = progress.bytes_total
        else:
            done = progress.tables
            total = progress.tables_total
        seconds_left = math.ceil((now - self._begun_at) * max(0, total - done) / done) if done > 0 else 0
        self._progress = progress._replace(seconds_left=seconds_left)
        if now >= self._reported_at + _REPORT_INTERVAL:
            self._reported_at = now
            self.report(self._progress)
