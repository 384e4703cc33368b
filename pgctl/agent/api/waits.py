"""How a request waits without a thread: its code is a generator that yields a `Wait`, and the server resumes it.

Work that may block goes to one of a few `Lanes`. So the number of threads does not grow with that of the clients.
"""

import threading
from collections import Counter
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from pgctl.agent.shared.command_queue import Refused
from pgctl.primitives.threads import Call, Pool
from pgctl.primitives.units import Instant

T = TypeVar("T")
Resume = Callable[[], None]


class Wait(NamedTuple):
    """Waits for `events` of epoll on the client's socket, or until some thread calls what `begin` was given.

    At `until` TimeoutError is raised in the generator.
    """

    until: Instant
    events: int = 0
    begin: Callable[[Resume], None] | None = None


Steps = Generator[Wait, None, T]
"""Code that waits, and returns a T. It is closed if its client goes."""


def delivery(begin: Callable[[Callable[[T], None]], None], until: Instant) -> Steps[T]:
    """The first value that some thread passes to what `begin` was given. Raises TimeoutError."""
    values: list[T] = []

    def deliver(resume: Resume, value: T) -> None:
        values.append(value)
        resume()

    yield Wait(until, begin=lambda resume: begin(partial(deliver, resume)))
    return values[0]


class Turns:
    """A semaphore for generators. Only the server's thread uses it."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: dict[object, Resume] = {}

    def take(self, until: Instant, refusal: str) -> Steps[None]:
        """Raises Refused if there is no turn by `until`."""
        key = object()
        try:
            while not self._free:
                yield Wait(until, begin=partial(self._waiting.__setitem__, key))
        except TimeoutError:
            raise Refused(503, refusal) from None
        finally:
            self._waiting.pop(key, None)
        self._free -= 1

    def release(self) -> None:
        self._free += 1
        for resume in self._waiting.values():
            resume()


class Lanes:
    """Each lane does one kind of work, in order, and has a thread only meanwhile. Work whose client has gone is not begun.

    `widths` names the lanes that do more than one piece of work at a time.
    """

    def __init__(self, widths: Mapping[str, int]) -> None:
        self.pool = Pool(spare=3)
        self._widths = widths
        self._waiting: dict[object, tuple[str, Callable[[], None]]] = {}
        self._running: Counter[str] = Counter()
        self._threads = 0
        self._lock = threading.Lock()

    def run(self, lane: str, work: Callable[[], T], until: Instant) -> Steps[T]:
        """Returns the result of `work`, or raises its error. Raises Refused at `until`."""
        key = object()

        def begin(deliver: Callable[[tuple[T] | Exception], None]) -> None:
            # If no thread can be started, that of another lane takes the work when it is done with its own.
            with self._lock, suppress(RuntimeError):
                self._waiting[key] = lane, lambda: deliver(_outcome(work))
                if self._threads < self._threads_needed():
                    Call(self._serve, "rest lane", self.pool)
                    self._threads += 1

        try:
            outcome = yield from delivery(begin, until)
        except TimeoutError:
            raise Refused(503, "no answer in time: the member is busy or stuck") from None
        finally:
            with self._lock:
                self._waiting.pop(key, None)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome[0]

    def _threads_needed(self) -> int:
        amounts = self._running + Counter(lane for lane, _ in self._waiting.values())
        return sum(min(amount, self._widths.get(lane, 1)) for lane, amount in amounts.items())

    def _serve(self) -> None:
        while taken := self._take():
            lane, work = taken
            work()
            with self._lock:
                self._running[lane] -= 1

    def _take(self) -> tuple[str, Callable[[], None]] | None:
        """Returns the oldest work whose lane has room. If there is none, the calling thread no longer counts."""
        with self._lock:
            for key, (lane, _) in self._waiting.items():
                if self._running[lane] < self._widths.get(lane, 1):
                    self._running[lane] += 1
                    return self._waiting.pop(key)
            self._threads -= 1
            return None


def _outcome(work: Callable[[], T]) -> tuple[T] | Exception:
    try:
        return (work(),)
    except Exception as error:  # noqa: BLE001 - `Lanes.run` raises it
        return error
