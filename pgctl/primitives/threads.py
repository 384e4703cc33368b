"""Runs a call in another thread, so that its caller can do something else, or stop waiting for it.

The threads come from pools. A call never waits for another one: if no thread of the pool is idle, a new one is started.

A thread may reserve a pool for its own calls, and all other threads share a default pool. Nothing else can take the threads
of a reserved pool. So the lease renewal and the cycles continue when the process can start no more threads.
"""

import os
import queue
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from functools import cache, partial
from typing import Generic, TypeVar

_MAX_WAITING_RESULTS = 256
"""If more results than this wait for its caller, `as_completed` yields some before it starts more work."""

T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)


class Latch:
    """Works like a `threading.Event` that is set once, and may be waited for by a thread that a signal interrupts.

    An interrupted `Event.wait` can release the lock that `set` holds, or keep it forever. Here each waiter has its own.
    """

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: list[threading.Lock] = []

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True  # first, so that a waiter that is not listed yet sees it
        for waiter in tuple(self._waiters):
            waiter.release()

    def wait(self, timeout: float | None = None) -> bool:
        """Returns whether the latch was set within `timeout` seconds."""
        waiter = threading.Lock()
        waiter.acquire()
        self._waiters.append(waiter)
        if not self._is_set:
            waiter.acquire(timeout=-1 if timeout is None else max(0.0, timeout))
        self._waiters.remove(waiter)
        return self._is_set


class Call(Generic[R_co]):
    """A function call that runs in another thread. It begins at once, in a thread of `pool`, or of the caller's own pool."""

    def __init__(self, work: Callable[[], R_co], name: str, pool: "Pool | None" = None) -> None:
        """Raises RuntimeError if no thread is idle and none can be started."""
        self.ended = Latch()
        self.name = name
        self._work = work
        self._result: R_co
        self._error: BaseException | None = None
        (pool or _this_thread.pool).take(self)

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
"""The queue from which one thread of a pool takes its calls. None tells the thread to end."""


class Pool:
    """A pool keeps up to `spare` idle threads, and lets the others end.

    If the work in one of its threads makes a `Call` itself, that nested call uses the same pool.
    """

    def __init__(self, spare: int) -> None:
        self._spare = spare
        self._idle_inboxes: list[_Inbox] = []

    def fill(self) -> None:
        """Starts the spare threads, so that they are there when no more can be started. Raises RuntimeError."""
        while len(self._idle_inboxes) < self._spare:
            self._idle_inboxes.append(self._start_thread())

    def reserve(self) -> None:
        """Makes every later `Call` of the calling thread use this pool instead of the default one."""
        _this_thread.pool = self

    def take(self, call: Call[object]) -> None:
        """Runs the call in an idle thread, or else in a new one. Raises RuntimeError if none can be started."""
        try:
            inbox = self._idle_inboxes.pop()
        except IndexError:
            inbox = self._start_thread()
        inbox.put(call)

    def close(self) -> None:
        """Lets the idle threads end, and each of the others after its call."""
        self._spare = 0
        with suppress(IndexError):  # ends the loop; a test for emptiness could race with `take`
            while True:
                self._idle_inboxes.pop().put(None)

    def _start_thread(self) -> _Inbox:
        inbox = _Inbox()
        threading.Thread(target=self._serve, args=(inbox,), daemon=True).start()
        return inbox

    def _serve(self, inbox: _Inbox) -> None:
        """Runs the calls that arrive in the inbox, until the pool has enough idle threads without this one, or is closed."""
        self.reserve()
        stays_in_pool = True
        while stays_in_pool and (call := inbox.get()):
            threading.current_thread().name = call.name
            call.run()
            stays_in_pool = len(self._idle_inboxes) < self._spare
            if stays_in_pool:
                self._idle_inboxes.append(inbox)  # before the call ends, so that the caller's next call finds this thread
            call.ended.set()
            del call  # an idle thread keeps no result alive


def as_completed(work: Callable[[T], R_co], items: Iterable[T], name: str, *, max_parallel: int) -> Iterator[R_co]:
    """Runs `work` for each item, `max_parallel` at once, and yields the results. The work must have a deadline.

    The results come in the order in which the work ends. Starting more work takes priority over yielding a result. So the
    caller processes results while the work waits for the network, and does not hold that work up.

    Each item gets a new thread on purpose. Starting a thread competes for the processor with the running threads. So on a
    busy processor an item's work begins later, instead of beginning at once and missing its deadline.
    """
    calls_by_number: dict[int, Call[R_co]] = {}  # the calls whose results have not been yielded yet
    ended_numbers: queue.SimpleQueue[int] = queue.SimpleQueue()  # those of them whose work has ended
    nested_pool = Pool(spare=max_parallel)  # for the calls that `work` makes itself, such as HTTP requests

    def run(number: int, item: T) -> R_co:
        nested_pool.reserve()
        try:
            return work(item)
        finally:
            ended_numbers.put(number)

    def count_running() -> int:
        return len(calls_by_number) - ended_numbers.qsize()

    def next_result() -> R_co:
        call = calls_by_number.pop(ended_numbers.get())
        call.ended.wait()  # the number is queued just before the result is stored
        return call.result()

    with closing(nested_pool):
        for number, item in enumerate(items):
            calls_by_number[number] = Call(partial(run, number, item), name, Pool(spare=0))  # in a new thread
            while count_running() >= max_parallel or ended_numbers.qsize() > _MAX_WAITING_RESULTS:
                yield next_result()
        while calls_by_number:
            yield next_result()


def once(make: Callable[[], T]) -> Callable[[], T]:
    """Returns a function that caches the result of `make`. Threads that ask at the same time wait for one call of it."""
    cached = cache(make)
    lock = threading.Lock()

    def get() -> T:
        with lock:
            return cached()

    return get


class _ThreadState(threading.local):
    pool = Pool(spare=4)
    """All threads that have reserved no pool share this one, as those of the command line do."""


_this_thread = _ThreadState()
os.register_at_fork(after_in_child=lambda: setattr(_ThreadState, "pool", Pool(spare=4)))  # threads do not survive a fork
