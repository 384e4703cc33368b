"""An event that any thread or signal handler sets, and that one thread waits for together with other files: eventfd(2)."""

import os
import select
from contextlib import suppress


class Wakeup:
    """Works like threading.Event, with a file descriptor that is readable while it is set."""

    def __init__(self) -> None:
        self._file = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    def fileno(self) -> int:
        """The descriptor to select on for reading."""
        return self._file

    def set(self) -> None:
        """Never blocks."""
        with suppress(BlockingIOError):
            os.eventfd_write(self._file, 1)

    def wait(self, seconds: float, other: int | None = None) -> bool:
        """Waits until the event is set or `other` is readable. Returns False after `seconds`."""
        waiter = select.poll()
        for file in (self._file, *(() if other is None else (other,))):
            waiter.register(file, select.POLLIN)
        return bool(waiter.poll(max(0.0, seconds) * 1000 + 1))

    def clear(self) -> None:
        """Clear the event before looking for its cause, so that no wakeup is missed."""
        with suppress(BlockingIOError):  # it was not set
            os.eventfd_read(self._file)

    def close(self) -> None:
        os.close(self._file)
