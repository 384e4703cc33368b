"""What can be restored from an archive, and where its WAL has holes. Pure.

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

from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import SEGMENT, WalFiles
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory

SEGMENT_SIZE = 16 * 1024 * 1024
"""PostgreSQL's default."""


class Hole(NamedTuple):
    """Consecutive segments that the archive lacks, or one history file."""

    first: str
    last: str
    files: int = 1

    def __str__(self) -> str:
        return self.first if self.files == 1 else f"{self.first} to {self.last} ({self.files} segments)"


class RestorablePeriod(NamedTuple):
    """Continuous WAL up to the segment `last`, and the backups within it, oldest first."""

    backups: tuple[Backup, ...]
    last: str
    hole: Hole | None = None
    """What ends it; None if it reaches the end of the archive."""

    @property
    def since(self) -> float:
        """The earliest recovery target, in seconds since 1970."""
        return self.backups[0].ended


class Continuity(NamedTuple):
    """What can be restored in one timeline history. Ranges and holes are in the order of the WAL."""

    periods: tuple[RestorablePeriod, ...] = ()
    holes: tuple[Hole, ...] = ()
    """Those since the start of the oldest backup. Earlier WAL is of no use."""
    incomplete: tuple[Backup, ...] = ()
    """Backups that cannot be restored at all, as WAL from between their start and their end is missing."""

    @property
    def current(self) -> RestorablePeriod | None:
        """The range that reaches the end of the archive. Without one, only a new backup protects what is written now."""
        return next((each for each in self.periods if each.hole is None), None)

    def ignoring_hole_after(self, segment: str) -> "Continuity":
        """Takes a last hole that lies after this segment for the end of the archive: parallel uploads end out of order."""
        hole = self.periods[-1].hole if self.periods else None
        if hole is None or hole.first <= segment or hole.first.endswith(".history"):
            return self
        ranges = (*self.periods[:-1], self.periods[-1]._replace(hole=None))
        return self._replace(periods=ranges, holes=self.holes[: self.holes.index(hole)])


class Wal(NamedTuple):
    """The segments of one timeline history, which are numbered from the beginning of the WAL."""

    history: TimelineHistory
    segment_size: int = SEGMENT_SIZE

    def name(self, number: int) -> str:
        """The file that recovery reads for this segment."""
        high, low = divmod(number, (1 << 32) // self.segment_size)
        return f"{self.timeline(number):08X}{high:08X}{low:08X}"

    def timeline(self, number: int) -> int:
        """The newest timeline that had begun by the end of this segment."""
        timeline = self.history.timeline
        for switch in reversed(self.history.switches):
            if number >= switch.lsn // self.segment_size:
                break
            timeline = switch.timeline
        return timeline

    def number(self, name: str) -> int:
        return int(name[8:16], 16) * ((1 << 32) // self.segment_size) + int(name[16:24], 16)

    def numbers(self, names: Iterable[str]) -> list[int]:
        """The segments of this history among these file names, sorted."""
        segments = (found[1] for name in names if (found := re.fullmatch(SEGMENT, name)))
        return sorted({number for name in segments if self.name(number := self.number(name)) == name})

    def runs(self, files: WalFiles) -> Iterator[range]:
        """Yields the runs of consecutive segments that these files have of this history, in order."""
        for directory, run in files.runs():
            timeline = int(directory[:8], 16)
            start = self.number(f"{directory}{run.start:08X}")
            numbers = range(start, start + len(run))
            if not self.timeline(numbers[0]) == timeline == self.timeline(numbers[-1]):
                begin = bisect_left(numbers, timeline, key=self.timeline)
                numbers = numbers[begin : bisect_right(numbers, timeline, key=self.timeline)]
            if numbers:
                yield numbers

    def needed_by(self, backup: Backup) -> range:
        """The segments without which the backup is not consistent."""
        last = max(0, backup.end_lsn - 1) // self.segment_size
        return range(min(backup.start_lsn // self.segment_size, last) if backup.start_lsn else last, last + 1)

    def hole(self, missing: range) -> Hole:
        return Hole(self.name(missing[0]), self.name(missing[-1]), len(missing))


def history_name(timeline: int) -> str:
    return f"{timeline:08X}.history"


def check(
    backups: Iterable[Backup],
    timeline_history: TimelineHistory,
    files: WalFiles,
    size: int = SEGMENT_SIZE,
    archived: str = "",
) -> Continuity:
    """What can be restored on the way to the timeline of `timeline_history`. Backups of abandoned timelines are left out.

    `archived` is a segment that the server had archived before the files were listed; without it, missing segments at the
    very end cannot be told from those yet to come.
    """
    timeline_history = timelines.with_ordered_switches(timeline_history)
    wal = Wal(timeline_history, size)
    on_history = sorted(
        (each for each in backups if timelines.can_follow(timeline_history, each.timeline, each.end_lsn)), key=_age
    )
    if not on_history:
        return Continuity()
    present = list(wal.runs(files))
    end = max(
        [*(run[-1] for run in present), *wal.numbers([archived]), *(wal.needed_by(backup)[-1] for backup in on_history)]
    )
    gaps = list(_gaps(present, min(wal.needed_by(backup)[0] for backup in on_history), end))
    # Where recovery stops, and why. Without its history file it does not find the way into the last timeline.
    stops = [(gap[0], wal.hole(gap)) for gap in gaps]
    history_file = history_name(timeline_history.timeline)
    lacks_history_file = timeline_history.switches and history_file not in files.histories
    stop_at_switch = (
        [(timeline_history.switches[-1].lsn // size, Hole(history_file, history_file))] if lacks_history_file else []
    )

    def stop_of(backup: Backup) -> tuple[int, Hole | None]:
        start = wal.needed_by(backup)[0]
        ahead = [stop for stop, gap in zip(stops, gaps, strict=True) if gap[-1] >= start]
        return min(ahead + (stop_at_switch if backup.timeline < timeline_history.timeline else []), default=(end + 1, None))

    usable = [backup for backup in on_history if stop_of(backup)[0] > wal.needed_by(backup)[-1]]
    ranges = (
        RestorablePeriod(tuple(within), wal.name(stop - 1), hole)
        for (stop, hole), within in groupby(sorted(usable, key=lambda backup: stop_of(backup)[0]), stop_of)
    )
    holes = sorted(stops + (stop_at_switch if on_history[0].timeline < timeline_history.timeline else []))
    return Continuity(
        tuple(ranges), tuple(hole for _, hole in holes), tuple(each for each in on_history if each not in usable)
    )


def _age(backup: Backup) -> tuple[int, float]:
    return backup.end_lsn, backup.ended


def _gaps(present: Iterable[range], first: int, last: int) -> Iterator[range]:
    """The runs of numbers from `first` to `last` that are in none of the sorted runs."""
    expected = first
    for run in (*present, range(last + 1, last + 2)):
        if run.start > expected:
            yield range(expected, run.start)
        expected = max(expected, run.stop)
