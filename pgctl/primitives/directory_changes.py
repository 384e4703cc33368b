"""Tells which names have come into a directory or left it, without listing it again. Source: inotify(7).

The kernel queues each change before the system call that makes it returns. So whatever a process of this host has done so
far is in the queue. A change that another host makes on a network file system is not.
"""

import os
import struct
from pathlib import Path

from pgctl.primitives import linux

_MOVED_FROM = 0x40
_MOVED_TO = 0x80
_CREATE = 0x100
_DELETE = 0x200
_EVENT = struct.Struct("iIII")
"""An event has the watch, the mask, a cookie and the length of the name that follows."""


class DirectoryChanges:
    """This follows one directory, from its creation until `close`. One thread at a time may use it."""

    def __init__(self, directory: Path) -> None:
        """Raises OSError, as when this user may watch no more directories."""
        self._fd = linux.watch_directory(os.fsencode(directory), _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE)

    def take(self) -> dict[str, bool] | None:
        """Returns for each name that has changed since the last call whether it exists now.

        Returns None if that is unknown, because the queue has overflowed or the directory is gone.
        """
        changes: dict[str, bool] = {}
        while True:
            try:
                events = os.read(self._fd, 1 << 16)
            except BlockingIOError:
                return changes
            end = 0
            while end < len(events):
                _, mask, _, length = _EVENT.unpack_from(events, end)
                if not length:  # the event is about the watch itself
                    return None
                end += _EVENT.size + length
                changes[os.fsdecode(events[end - length : end].rstrip(b"\0"))] = bool(mask & (_CREATE | _MOVED_TO))

    def close(self) -> None:
        os.close(self._fd)
