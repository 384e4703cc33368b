"""The WAL segments in pg_wal, and the timeline of a running server by their names.

A segment's name consists of its timeline and its number. A server writes a segment of a later timeline only once it follows
that timeline, whose history file says where it begins. Source: PostgreSQL 15, xlog_internal.h (XLogFileName), timeline.c.
"""

import os
import re
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import timeline_history

_NAME = re.compile(r"[0-9A-F]{24}")
_BYTES_PER_LOG_ID = 1 << 32


def is_name(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def names_in(wal: Path) -> list[str]:
    """The names of the segments in a directory, sorted. Raises OSError."""
    return sorted(filter(_NAME.fullmatch, os.listdir(wal)))


def names(instance: Instance) -> list[str]:
    """The names of this server's segments, sorted; empty if pg_wal cannot be read."""
    with suppress(OSError):
        return names_in(instance.wal_dir)
    return []


def size(instance: Instance) -> int:
    """The size of a segment, which has its full size from the beginning; 0 if there is no segment."""
    for name in names(instance):
        with suppress(OSError):  # it was recycled just now
            return (instance.wal_dir / name).stat().st_size
    return 0


def last_write(instance: Instance) -> float | None:
    """When the server last wrote to a segment, in seconds since 1970; None if unknown.

    Also None if it wrote none after pg_control: a start and a checkpoint write both, and are no sign of a commit.
    """
    with suppress(OSError):
        last = max(((instance.wal_dir / name).stat().st_mtime for name in names(instance)), default=0.0)
        if last > (instance.data_dir / files.PG_CONTROL).stat().st_mtime:
            return last
    return None


def name_of(timeline: int, lsn: Lsn, size: int) -> str:
    """The name of the segment with this position."""
    return f"{timeline:08X}{suffix(lsn, size)}"


def suffix(lsn: Lsn, size: int) -> str:
    """The name of the segment with this position, without the timeline."""
    number, in_each = lsn // size, _BYTES_PER_LOG_ID // size
    return f"{number // in_each:08X}{number % in_each:08X}"


def start_of(name: str, size: int) -> Lsn:
    """The position at which the segment of this name begins."""
    return Lsn(int(name[8:16], 16) * _BYTES_PER_LOG_ID + int(name[16:], 16) * size)


def timelines_with(instance: Instance, ending: str = "") -> list[int]:
    """The timelines that have a segment with this suffix here, in ascending order."""
    return sorted({int(name[:8], 16) for name in names(instance) if name.endswith(ending)})


def newest_timeline(instance: Instance) -> int | None:
    """The latest timeline with a segment here, which the server is on or follows; None if there is none."""
    return max(timelines_with(instance), default=None)


def end_of_files(instance: Instance, timeline: int, since: Lsn) -> Lsn:
    """The end of the continuous files from `since` on; `since` if there are none."""
    present, length, end = set(names(instance)), size(instance), since
    while length and name_of(timeline, end, length) in present:
        end = Lsn(end - end % length + length)
    return end


def timeline_at(instance: Instance, lsn: Lsn) -> int | None:
    """The timeline of a standby that has replayed its WAL up to `lsn`; None if unknown."""
    length = size(instance)
    if not length or not lsn:
        return None
    timelines = timelines_with(instance, suffix(Lsn(lsn - 1), length))
    for timeline in reversed(timelines):
        # pg_rewind may leave a segment of the timeline that it undid, but removes the history file.
        history = timeline_history.local_if_readable(instance, timeline)
        if history is not None and history.switches and 0 < history.switches[-1].lsn < lsn:
            return timeline
    return min(timelines, default=None)


def timelines_within(instance: Instance, timeline: int, ending: str = "") -> list[int]:
    """The ancestors of `timeline` that began and ended within one segment.

    `ending` is the suffix of that segment; the default is the segment in which `timeline` began.
    """
    history, length = timeline_history.local_if_readable(instance, timeline), size(instance)
    if history is None or not history.switches or not length:
        return []
    ends = [(switch.timeline, suffix(switch.lsn, length)) for switch in history.switches]
    ending = ending or ends[-1][1]
    return [timeline for (_, begin), (timeline, end) in pairwise(ends) if begin == end == ending]
