"""Lists pg_wal, and keeps a long listing for as long as the directory has not changed.

A change of primary asks for the names some twenty times while writes wait, and a slot may keep many thousands of segments.

Each change of a directory's entries sets its ctime, but two changes within one tick of the file system's clock get the same
time. So a listing is kept only if it began more than a tick after that ctime was first seen. No later change can then
get it, whatever this host's own clock says.
"""

import os
import re
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from pgctl.postgresql.instance import Instance
from pgctl.primitives.units import Instant

SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")
_HISTORY_NAME = re.compile(r"[0-9A-F]{8}\.history")
LONG = 1000
"""Fewer segments than this are listed in about a millisecond, so such a listing is never kept."""
_TICK = 0.1
"""Linux advances the clock of files at least every 10 ms, but in a virtual machine some of those ticks may come late."""
_TICK_OF_WHOLE_SECONDS = 2.1
"""The same for a file system whose times have no fractions."""


class Listing(NamedTuple):
    """These are the files in pg_wal, in ascending order."""

    segments: tuple[str, ...] = ()
    histories: tuple[int, ...] = ()
    """The timelines that have a history file."""


_kept: dict[tuple[Path, int, int], tuple[Instant, Listing | None]] = {}
"""For the directory's last path, inode and ctime: when they were first seen, and a listing that can be relied on."""


def read(instance: Instance) -> Listing:
    """Returns the segments and history files in pg_wal. There are none if it cannot be read."""
    try:
        status = instance.wal_dir.stat()
        stamp = (instance.wal_dir, status.st_ino, status.st_ctime_ns)
        now = instance.clock.now()
        first_seen_at, kept = _kept.get(stamp, (now, None))
        if kept is not None:
            return kept
        listing = _sort(tuple(os.listdir(instance.wal_dir)))
    except OSError:
        return Listing()
    tick = _TICK if status.st_ctime_ns % 1_000_000_000 else _TICK_OF_WHOLE_SECONDS
    may_be_kept = now - first_seen_at > tick and len(listing.segments) >= LONG
    _kept.clear()
    _kept[stamp] = (first_seen_at, listing if may_be_kept else None)
    return listing


@lru_cache(maxsize=1)  # the listing that can be kept usually has the same names as the one before
def _sort(names: tuple[str, ...]) -> Listing:
    histories = (int(name[:8], 16) for name in filter(_HISTORY_NAME.fullmatch, names))
    return Listing(tuple(sorted(filter(SEGMENT_NAME.fullmatch, names))), tuple(sorted(histories)))
