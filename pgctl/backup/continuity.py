"""Computes which periods can be restored from an archive, and where its WAL has holes. Pure.

Recovery reads segment after segment, from where its base backup began. It takes each from the newest timeline of its history
that had begun by the end of that segment: the first segment of a timeline repeats the WAL before the switch. So files of
other timelines and `.partial` files close no hole. Recovery stops at the first missing segment, and without a recovery
target it reports no error. Source: PostgreSQL 15, xlogrecovery.c (XLogFileReadAnyTLI); 26.3.5 Timelines.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import NamedTuple

from pgctl.backup.rules import catalog
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import SEGMENT, WalFiles
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory

SEGMENT_SIZE = 16 * 1024 * 1024
"""PostgreSQL's default."""


class Hole(NamedTuple):
    """This is a run of consecutive segments that the archive lacks, or one missing history file."""

    first: str
    last: str
    files: int = 1

    def __str__(self) -> str:
        return self.first if self.files == 1 else f"{self.first} to {self.last} ({self.files} segments)"


class RestorablePeriod(NamedTuple):
    """This is a stretch of continuous WAL up to the segment `last`, with the backups within it, oldest first."""

    backups: tuple[Backup, ...]
    last: str
    hole: Hole | None = None
    """The hole that ends the period; None if the period reaches the end of the archive."""

    @property
    def since(self) -> float:
        """The earliest recovery target, in seconds since 1970."""
        return self.backups[0].ended


class Continuity(NamedTuple):
    """This says what can be restored along one timeline history. Periods and holes are in the order of the WAL."""

    periods: tuple[RestorablePeriod, ...] = ()
    holes: tuple[Hole, ...] = ()
    """The holes since the start of the oldest backup. Earlier WAL is of no use."""
    incomplete: tuple[Backup, ...] = ()
    """Backups that cannot be restored at all, as WAL from between their start and their end is missing."""

    @property
    def current(self) -> RestorablePeriod | None:
        """The period that reaches the end of the archive. Without one, only a new backup protects new writes."""
        return next((period for period in self.periods if period.hole is None), None)

    def ignoring_hole_after(self, segment: str) -> "Continuity":
        """Returns a copy in which the last period reaches the end of the archive, if its hole lies after `segment`.

        Parallel uploads finish out of order, so such a hole is expected to close.
        """
        hole = self.periods[-1].hole if self.periods else None
        # A missing history file is not among the uploads of segments, so that hole stays.
        if hole is None or hole.first <= segment or hole.first.endswith(".history"):
            return self
        periods = (*self.periods[:-1], self.periods[-1]._replace(hole=None))
        return self._replace(periods=periods, holes=self.holes[: self.holes.index(hole)])


class Wal(NamedTuple):
    """Converts between the names and the numbers of the WAL segments of one timeline history.

    The number of a segment is its LSN divided by the segment size, whatever its timeline.
    """

    history: TimelineHistory
    segment_size: int = SEGMENT_SIZE

    def name(self, number: int) -> str:
        """Returns the name of the file that recovery reads for this segment."""
        high, low = divmod(number, self._segments_per_4_gb)
        return f"{self.timeline(number):08X}{high:08X}{low:08X}"

    def timeline(self, number: int) -> int:
        """Returns the newest timeline that had begun by the end of this segment."""
        timeline = self.history.timeline
        for switch in reversed(self.history.switches):
            if number >= switch.lsn // self.segment_size:
                break
            timeline = switch.timeline
        return timeline

    def number(self, name: str) -> int:
        return int(name[8:16], 16) * self._segments_per_4_gb + int(name[16:24], 16)

    @property
    def _segments_per_4_gb(self) -> int:
        """A name has three parts of 8 hex digits: the timeline, which 4 GB of the WAL, and which segment within those."""
        return (1 << 32) // self.segment_size

    def numbers(self, names: Iterable[str]) -> list[int]:
        """Returns the sorted numbers of those files that are segments of this history."""
        segments = (match[1] for name in names if (match := re.fullmatch(SEGMENT, name)))
        return sorted({self.number(name) for name in segments if self.name(self.number(name)) == name})

    def runs(self, files: WalFiles) -> Iterator[range]:
        """Yields the runs of consecutive segments that these files have of this history, in order."""
        for directory, run in files.runs():
            timeline = int(directory[:8], 16)
            start = self.number(f"{directory}{run.start:08X}")
            numbers = range(start, start + len(run))
            is_wholly_in_history = self.timeline(numbers[0]) == timeline and self.timeline(numbers[-1]) == timeline
            if not is_wholly_in_history:  # keep only the segments that recovery reads from this timeline
                # `self.timeline` never decreases along the WAL, so those segments are one slice, found by bisection.
                first_index = bisect_left(numbers, timeline, key=self.timeline)
                numbers = numbers[first_index : bisect_right(numbers, timeline, key=self.timeline)]
            if numbers:
                yield numbers

    def needed_by(self, backup: Backup) -> range:
        """Returns the numbers of the segments without which the backup is not consistent."""
        last = max(0, backup.end_lsn - 1) // self.segment_size
        # A start_lsn of 0 means that the backup includes its WAL, or that its start is unknown.
        first = min(backup.start_lsn // self.segment_size, last) if backup.start_lsn else last
        return range(first, last + 1)

    def last_segment_of_backup_after(self, backups: Iterable[Backup], moment: float) -> int | None:
        """Returns the last segment of the first backup of this history that ended at `moment` or later, if there is one."""
        later = (backup for backup in backups if backup.ended >= moment and catalog.is_in_history(backup, self.history))
        return min((self.needed_by(backup)[-1] for backup in later), default=None)

    def hole(self, missing: range) -> Hole:
        return Hole(self.name(missing[0]), self.name(missing[-1]), len(missing))


def history_name(timeline: int) -> str:
    return f"{timeline:08X}.history"


class _Stop(NamedTuple):
    """Recovery stops before the segment `number` because of `hole`, which is None at the end of the archive."""

    number: int
    hole: Hole | None


def check(
    backups: Iterable[Backup],
    history: TimelineHistory,
    files: WalFiles,
    segment_size: int = SEGMENT_SIZE,
    last_archived: str = "",
) -> Continuity:
    """Returns what can be restored along this timeline history. Backups of abandoned timelines are left out.

    `last_archived` is a segment that the server had archived before the files were listed. Without it, missing segments at
    the very end cannot be told from those yet to come.

    It first finds the gaps among the archived segments. Then it finds for each backup the first place at which a recovery
    from it stops. A backup is usable if that place lies after the WAL that makes it consistent.
    """
    history = timelines.with_ordered_switches(history)
    wal = Wal(history, segment_size)
    in_history = [backup for backup in backups if timelines.can_follow(history, backup.timeline, backup.end_lsn)]
    in_history.sort(key=lambda backup: (backup.end_lsn, backup.ended))
    if not in_history:
        return Continuity()
    present = list(wal.runs(files))
    first_number, last_number = _expected_segments(wal, in_history, present, last_archived)
    stop_at_gap = {gap: _Stop(gap[0], wal.hole(gap)) for gap in _gaps(present, first_number, last_number)}

    def stops_of_recovery(backup: Backup) -> list[_Stop]:
        """Returns the holes that a recovery from this backup runs into."""
        start = wal.needed_by(backup)[0]
        stops = [stop for gap, stop in stop_at_gap.items() if gap[-1] >= start]
        return stops + _stops_at_switch(backup, wal, files)

    def first_stop(backup: Backup) -> _Stop:
        return min(stops_of_recovery(backup), default=_Stop(last_number + 1, None))

    usable = [backup for backup in in_history if first_stop(backup).number > wal.needed_by(backup)[-1]]
    # The backups whose recovery stops at the same place form one period.
    by_stop = groupby(sorted(usable, key=lambda backup: first_stop(backup).number), first_stop)
    periods = [RestorablePeriod(tuple(group), wal.name(stop.number - 1), stop.hole) for stop, group in by_stop]
    all_stops = [*stop_at_gap.values(), *_stops_at_switch(in_history[0], wal, files)]
    return Continuity(
        periods=tuple(periods),
        holes=tuple(stop.hole for stop in sorted(all_stops) if stop.hole is not None),
        incomplete=tuple(backup for backup in in_history if backup not in usable),
    )


def _expected_segments(wal: Wal, backups: list[Backup], present: list[range], last_archived: str) -> tuple[int, int]:
    """Returns the numbers of the first and the last segment that the archive should have.

    It should have every segment from the start of the oldest backup to the last one that is known to exist.
    """
    needed = [wal.needed_by(backup) for backup in backups]
    run_ends = [numbers[-1] for numbers in (*present, *needed)]
    return min(numbers[0] for numbers in needed), max(run_ends + wal.numbers([last_archived]))


def _stops_at_switch(backup: Backup, wal: Wal, files: WalFiles) -> list[_Stop]:
    """Returns a stop at the last timeline switch if recovery from the backup must cross it, and its history file is gone."""
    history = wal.history
    history_file = history_name(history.timeline)
    if history.switches and history_file not in files.histories and backup.timeline < history.timeline:
        return [_Stop(history.switches[-1].lsn // wal.segment_size, Hole(history_file, history_file))]
    return []


def _gaps(present: Iterable[range], first: int, last: int) -> Iterator[range]:
    """Yields the runs of numbers from `first` to `last` that are in none of the sorted runs."""
    expected = first
    beyond_last = range(last + 1, last + 2)  # so that a gap at the very end is found too
    for run in (*present, beyond_last):
        if run.start > expected:
            yield range(expected, run.start)
        expected = max(expected, run.stop)
