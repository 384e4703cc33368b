"""This module lists and names the WAL segments in pg_wal, and finds a running server's timeline from their names.

A segment's name has three groups of 8 hexadecimal digits: the timeline, the *log id* (the upper 32 bits of the LSN), and the
segment's number within that log id. The last two groups are its *suffix*.

A server writes a segment of a later timeline only once it follows that timeline, whose history file says where it begins.
Source: PostgreSQL 15, xlog_internal.h (XLogFileName), timeline.c.
"""

import os
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice, pairwise
from pathlib import Path

from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import listing, timeline_history

_BYTES_PER_LOG_ID = 1 << 32
_SEGMENTS_TO_MEASURE = 8


def is_name(name: str) -> bool:
    return listing.SEGMENT_NAME.fullmatch(name) is not None


def names_in(wal: Path) -> list[str]:
    """Returns the names of the segments in a directory, sorted. Raises OSError."""
    return sorted(filter(is_name, os.listdir(wal)))


def names(instance: Instance) -> Sequence[str]:
    """Returns the names of this server's segments, sorted. There are none if pg_wal cannot be read."""
    return listing.read(instance).segments


def of_timeline(sorted_names: Sequence[str], timeline: int) -> Sequence[str]:
    """Returns those of the names that belong to this timeline."""
    return sorted_names[_first_after(sorted_names, timeline - 1) : _first_after(sorted_names, timeline)]


def _first_after(sorted_names: Sequence[str], timeline: int) -> int:
    return bisect_left(sorted_names, f"{timeline:08X}G")  # no name has a digit beyond F


def size(instance: Instance) -> int:
    """Returns the size of a segment, or 0 if there is none. It looks at a few, because a power cut may leave one short."""
    sizes = [0]
    with suppress(OSError), os.scandir(instance.wal_dir) as entries:
        for segment in islice((entry for entry in entries if is_name(entry.name)), _SEGMENTS_TO_MEASURE):
            with suppress(OSError):  # it was recycled just now
                sizes.append(segment.stat().st_size)
    return max(sizes)


def last_write(instance: Instance, redo_segment: str = "") -> float | None:
    """Returns when the server last wrote to a segment, in seconds since 1970, or None if that is unknown.

    It is also None if pg_control is newer than every segment. The last write was then probably that of a start or of a
    checkpoint, which update pg_control afterwards, and is no sign that clients commit.

    Segments before `redo_segment`, in which the last checkpoint began, are not looked at. A slot may keep thousands.
    """
    with suppress(OSError):
        all_names = names(instance)
        recent_names = all_names[bisect_left(all_names, redo_segment) :]
        last = max(((instance.wal_dir / name).stat().st_mtime for name in recent_names), default=0.0)
        if last > (instance.data_dir / files.PG_CONTROL).stat().st_mtime:
            return last
    return None


def name_of(timeline: int, lsn: Lsn, size: int) -> str:
    """Returns the name of the segment that contains this position."""
    return f"{timeline:08X}{suffix(lsn, size)}"


def suffix(lsn: Lsn, size: int) -> str:
    """Returns the name of the segment that contains this position, without the timeline."""
    number = lsn // size
    segments_per_log_id = _BYTES_PER_LOG_ID // size
    return f"{number // segments_per_log_id:08X}{number % segments_per_log_id:08X}"


def start_of(name: str, size: int) -> Lsn:
    """Returns the position at which the segment of this name begins."""
    return Lsn(int(name[8:16], 16) * _BYTES_PER_LOG_ID + int(name[16:], 16) * size)


def timelines_with(instance: Instance, ending: str) -> list[int]:
    """Returns the timelines that have the segment with this suffix here, in ascending order."""
    all_names = names(instance)
    timelines = []
    first = 0
    while first < len(all_names):  # two binary searches for each timeline that has segments
        timeline = int(all_names[first][:8], 16)
        wanted = f"{timeline:08X}{ending}"
        index = bisect_left(all_names, wanted, first)
        if wanted in all_names[index : index + 1]:
            timelines.append(timeline)
        first = _first_after(all_names, timeline)
    return timelines


def newest_timeline(instance: Instance) -> int | None:
    """Returns the latest timeline with a segment here, which the server is on or follows, or None if there is none."""
    all_names = names(instance)
    return int(all_names[-1][:8], 16) if all_names else None


def end_of_files(instance: Instance, timeline: int, since: Lsn) -> Lsn:
    """Returns where the unbroken run of segments from `since` on ends, or `since` if its segment is missing."""
    segment_size = size(instance)
    end = since
    while segment_size and os.path.exists(instance.wal_dir / name_of(timeline, end, segment_size)):
        end = Lsn(end - end % segment_size + segment_size)
    return end


def timeline_at(instance: Instance, lsn: Lsn) -> int | None:
    """Returns the timeline of a standby that has replayed its WAL up to `lsn`, or None if it is unknown.

    Several timelines may have a file for the segment of the last replayed byte. The standby is on the newest of them that
    began before `lsn`, or else on the oldest.
    """
    segment_size = size(instance)
    if not segment_size or not lsn:
        return None
    timelines = timelines_with(instance, suffix(Lsn(lsn - 1), segment_size))
    for timeline in reversed(timelines):
        # A timeline counts only with its history file, because pg_rewind may leave a segment of a timeline that it undid.
        history = timeline_history.local_if_readable(instance, timeline)
        if history is not None and history.switches and 0 < history.switches[-1].lsn < lsn:
            return timeline
    return min(timelines, default=None)


def short_timelines(instance: Instance, timeline: int, ending: str = "") -> list[int]:
    """Returns the ancestors of `timeline` that began and ended within one segment.

    `ending` is the suffix of that segment; the default is the segment in which `timeline` began.
    """
    history = timeline_history.local_if_readable(instance, timeline)
    segment_size = size(instance)
    if history is None or not history.switches or not segment_size:
        return []
    ending = ending or suffix(history.switches[-1].lsn, segment_size)
    ancestors = []
    # Each switch is the end of one timeline, and the beginning of the next.
    for begin, end in pairwise(history.switches):
        if suffix(begin.lsn, segment_size) == suffix(end.lsn, segment_size) == ending:
            ancestors.append(end.timeline)
    return ancestors
