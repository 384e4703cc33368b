"""Runs a call in another thread, so that its caller can stop waiting for it.

Invariant: a thread that has made a call needs no new thread for the next one, unless the first still runs. Each caller keeps
its own helper threads for as long as it lives, and no other caller can take them. So lease renewal and cycle continue when
the process can start no more threads.
"""

import os
import queue
import threading
import weakref
from collections.abc import Callable
from typing import Generic, TypeVar

R_co = TypeVar("R_co", covariant=True)

_MOST_IDLE = 8
"""Helpers that one caller keeps."""


class Call(Generic[R_co]):
    """Work that has begun in a helper of the calling thread."""

    def __init__(self, work: Callable[[], R_co], name: str, helper: "_Helper | None" = None) -> None:
        """Raises RuntimeError if no helper is idle and none can be started."""
        self.ended = threading.Event()
        self._work, self._name = work, name
        self._result: R_co
        self._error: BaseException | None = None
        (helper or _own.helpers.idle()).take(self)

    def result(self) -> R_co:
        """Returns what the work has returned, or raises its error. Call it after `ended`."""
        if self._error is not None:
            raise self._error
        return self._result

    def run(self, helper: "_Helper") -> None:
        """For the helper's thread."""
        threading.current_thread().name = self._name
        try:
            self._result = self._work()
        except BaseException as error:  # noqa: BLE001 - `result` raises it in the caller's thread
            self._error = error
        del self._work
        helper.busy = False  # first, so that the caller's next call finds it idle
        self.ended.set()


class _Helper:
    """A thread that runs one call after the other."""

    def __init__(self) -> None:
        self.busy = False
        self._calls: queue.SimpleQueue[Call[object] | None] = queue.SimpleQueue()
        threading.Thread(target=self._run, daemon=True).start()

    def take(self, call: Call[object]) -> None:
        self.busy = True
        self._calls.put(call)

    def dismiss(self) -> None:
        """Ends the thread after its current call."""
        self._calls.put(None)

    def _run(self) -> None:
        while call := self._calls.get():
            call.run(self)
            del call  # an idle helper keeps no result alive


class OwnThread:
    """A thread for one kind of work that may never end. It starts at once, so that it is there when no more can start."""

    def __init__(self, name: str) -> None:
        self._name, self._helper, self._lock = name, _Helper(), threading.Lock()
        weakref.finalize(self, self._helper.dismiss)

    def begin(self, work: Callable[[], R_co]) -> Call[R_co] | None:
        """None while earlier work still runs. Any thread may call it."""
        with self._lock:
            return None if self._helper.busy else Call(work, self._name, self._helper)


class _Helpers:
    """The helpers of one thread. They end with it."""

    def __init__(self) -> None:
        self._all: list[_Helper] = []

    def idle(self) -> _Helper:
        """The oldest idle one, which has helpers of its own already; else a new one. Raises RuntimeError."""
        idle = [each for each in self._all if not each.busy]
        for surplus in idle[_MOST_IDLE:]:
            self._all.remove(surplus)
            surplus.dismiss()
        if not idle:
            self._all.append(_Helper())
        return idle[0] if idle else self._all[-1]

    def __del__(self) -> None:
        for each in self._all:
            each.dismiss()


class _Own(threading.local):
    def __init__(self) -> None:
        self.helpers = _Helpers()


_own = _Own()
os.register_at_fork(after_in_child=lambda: setattr(_own, "helpers", _Helpers()))  # threads do not survive a fork
