"""Provides an event that any thread or signal handler can set, and that can be polled like a socket. See eventfd(2)."""

import os
import select
from contextlib import suppress


class Wakeup:
    """Works like threading.Event, with a file descriptor that is readable while it is set."""

    def __init__(self) -> None:
        self._descriptor = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    def fileno(self) -> int:
        """The descriptor to select on for reading."""
        return self._descriptor

    def set(self) -> None:
        """Sets the event. This never blocks."""
        with suppress(BlockingIOError):
            os.eventfd_write(self._descriptor, 1)

    def wait(self, seconds: float, other: int | None = None) -> bool:
        """Waits until the event is set, or the file descriptor `other` is readable. Returns False after `seconds`."""
        waiter = select.poll()
        waiter.register(self._descriptor, select.POLLIN)
        if other is not None:
            waiter.register(other, select.POLLIN)
        return bool(waiter.poll(max(0.0, seconds) * 1000 + 1))

    def clear(self) -> None:
        """Resets the event. The caller does so before it looks for the cause, so that no wakeup is missed."""
        with suppress(BlockingIOError):  # it was not set
            os.eventfd_read(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)
