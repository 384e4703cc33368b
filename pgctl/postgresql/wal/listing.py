"""Lists pg_wal. A long listing is made once, and then kept up to date with the changes that the kernel reports.

A change of primary asks for the names some twenty times while writes wait, and a slot may keep many thousands of segments.
"""

import os
import re
import threading
from bisect import bisect_left
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeVar

from pgctl.postgresql.instance import Instance
from pgctl.primitives.directory_changes import DirectoryChanges

T = TypeVar("T", str, int)

SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")
_HISTORY_NAME = re.compile(r"[0-9A-F]{8}\.history")
LONG = 1000
"""Fewer names than this are listed in about a millisecond, so such a listing is never kept."""


class Listing(NamedTuple):
    """These are the files in pg_wal, in ascending order."""

    segments: tuple[str, ...] = ()
    histories: tuple[int, ...] = ()
    """The timelines that have a history file."""


class _Lister:
    """This keeps the listing of one directory. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._identity: tuple[int, int] | None = None
        """These are the device and the inode of the directory whose `_changes` are followed."""
        self._changes: DirectoryChanges | None = None
        self._listing = Listing()

    def read(self, directory: Path) -> Listing:
        """Raises OSError."""
        status = directory.stat()
        identity = (status.st_dev, status.st_ino)
        with self._lock:
            is_followed = self._identity == identity
            if is_followed and self._changes is not None and (changes := self._changes.take()) is not None:
                self._listing = _with_changes(self._listing, changes)
                return self._listing
            self._stop_following()
        names = os.listdir(directory)
        if len(names) >= LONG:
            with self._lock, suppress(OSError):  # if the directory cannot be watched, each call lists it
                self._stop_following()
                self._changes = DirectoryChanges(directory)
                self._listing = _sort(os.listdir(directory))  # again, so that no change falls between the two
                self._identity = identity
                return self._listing
        return _sort(names)

    def _stop_following(self) -> None:
        self._identity = None
        if self._changes is not None:
            self._changes.close()
            self._changes = None


_LISTER = _Lister()


def read(instance: Instance) -> Listing:
    """Returns the segments and history files in pg_wal. There are none if it cannot be read."""
    with suppress(OSError):
        return _LISTER.read(instance.wal_dir)
    return Listing()


def _sort(names: Collection[str]) -> Listing:
    histories = (int(name[:8], 16) for name in filter(_HISTORY_NAME.fullmatch, names))
    return Listing(tuple(sorted(filter(SEGMENT_NAME.fullmatch, names))), tuple(sorted(histories)))


def _with_changes(listing: Listing, changes: Mapping[str, bool]) -> Listing:
    """Returns the listing after these changes, some of which it may show already."""
    added = _sort([name for name, exists in changes.items() if exists])
    changed = _sort(changes)
    return Listing(
        _replaced(listing.segments, changed.segments, added.segments),
        _replaced(listing.histories, changed.histories, added.histories),
    )


def _replaced(ascending: tuple[T, ...], removed: tuple[T, ...], added: tuple[T, ...]) -> tuple[T, ...]:
    if not removed:
        return ascending
    items = list(ascending)
    for item in removed:
        index = bisect_left(items, item)
        if items[index : index + 1] == [item]:
            del items[index]
    for item in added:
        items.insert(bisect_left(items, item), item)
    return tuple(items)
