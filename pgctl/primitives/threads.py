"""Runs a call in another thread, so that its caller can do something else, or stop waiting for it.

The threads come from pools. A call never waits for another one: if no thread of the pool is idle, a new one is started.

Invariant: nothing else can take the threads that a caller has reserved. So the lease renewal and the cycles continue when
the process can start no more threads.
"""

import os
import queue
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from functools import cache, partial
from typing import Generic, TypeVar

_MOST_HELD_BACK = 256

T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)


class Call(Generic[R_co]):
    """A call begins at once, in a thread of `pool`. The default is the pool of the calling thread."""

    def __init__(self, work: Callable[[], R_co], name: str, pool: "Pool | None" = None) -> None:
        """Raises RuntimeError if no thread is idle and none can be started."""
        self.ended = threading.Event()
        self.name = name
        self._work = work
        self._result: R_co
        self._error: BaseException | None = None
        (pool or _own.pool).take(self)

    def result(self) -> R_co:
        """Returns what the work has returned, or raises its error. Call it after `ended`."""
        if self._error is not None:
            raise self._error
        return self._result

    def run(self) -> None:
        """Does the work, in the pool's thread."""
        try:
            self._result = self._work()
        except BaseException as error:  # noqa: BLE001 - `result` raises it in the caller's thread
            self._error = error
        del self._work


_Inbox = queue.SimpleQueue[Call[object] | None]


class Pool:
    """A pool keeps up to `spare` idle threads, and lets the others end. The calls that its calls make use it too."""

    def __init__(self, spare: int) -> None:
        self._spare = spare
        self._idle: list[_Inbox] = []

    def fill(self) -> None:
        """Starts the spare threads, so that they are there when no more can be started. Raises RuntimeError."""
        while len(self._idle) < self._spare:
            self._idle.append(self._start_thread())

    def reserve(self) -> None:
        """Makes this the pool of the calling thread."""
        _own.pool = self

    def take(self, call: Call[object]) -> None:
        """Hands the call to a thread. Raises RuntimeError."""
        try:
            inbox = self._idle.pop()
        except IndexError:
            inbox = self._start_thread()
        inbox.put(call)

    def close(self) -> None:
        """Lets the idle threads end, and each of the others after its call."""
        self._spare = 0
        with suppress(IndexError):
            while True:
                self._idle.pop().put(None)

    def _start_thread(self) -> _Inbox:
        inbox = _Inbox()
        threading.Thread(target=self._serve, args=(inbox,), daemon=True).start()
        return inbox

    def _serve(self, inbox: _Inbox) -> None:
        self.reserve()
        is_kept = True
        while is_kept and (call := inbox.get()):
            threading.current_thread().name = call.name
            call.run()
            is_kept = len(self._idle) < self._spare
            if is_kept:
                self._idle.append(inbox)  # before the call ends, so that the caller's next call finds this thread
            call.ended.set()
            del call  # an idle thread keeps no result alive


def as_completed(work: Callable[[T], R_co], items: Iterable[T], name: str, *, max_parallel: int) -> Iterator[R_co]:
    """Does the work for each item, `max_parallel` at once, and yields the results. The work must have a deadline.

    Results are held back while more work can begin, so that the caller uses them while slow work waits. Each item gets a new
    thread, whose start waits its turn with the others. So a busy processor slows the pace, and does not use up deadlines.
    """
    unclaimed: dict[int, Call[R_co]] = {}
    ended: queue.SimpleQueue[int] = queue.SimpleQueue()
    for_inner_calls = Pool(spare=max_parallel)

    def run(number: int, item: T) -> R_co:
        for_inner_calls.reserve()
        try:
            return work(item)
        finally:
            ended.put(number)

    def next_result() -> R_co:
        call = unclaimed.pop(ended.get())
        call.ended.wait()
        return call.result()

    with closing(for_inner_calls):
        for number, item in enumerate(items):
            unclaimed[number] = Call(partial(run, number, item), name, Pool(spare=0))
            while len(unclaimed) - ended.qsize() >= max_parallel or ended.qsize() > _MOST_HELD_BACK:
                yield next_result()
        while unclaimed:
            yield next_result()


def once(make: Callable[[], T]) -> Callable[[], T]:
    """Returns a function that caches the result of `make`. Threads that ask at the same time wait for one call of it."""
    cached = cache(make)
    lock = threading.Lock()

    def get() -> T:
        with lock:
            return cached()

    return get


class _Own(threading.local):
    pool = Pool(spare=4)
    """It serves all threads that have reserved no pool, as those of the command line."""


_own = _Own()
os.register_at_fork(after_in_child=lambda: setattr(_Own, "pool", Pool(spare=4)))  # threads do not survive a fork
