"""How a request waits without a thread: its code is a generator that yields a `Wait`, and the server resumes it.

Work that may block goes to a `Lane`, which has a fixed number of threads. So no client makes the REST server start one.
"""

import threading
from collections.abc import Callable, Generator
from functools import partial
from typing import NamedTuple, TypeVar

from pgctl.agent.api.validation.request import Refused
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


class Lane:
    """Threads for one kind of work, which is done in order. Work whose client has gone is not begun."""

    def __init__(self, name: str, threads: int = 1) -> None:
        self._threads = [threading.Thread(target=self._serve, name=f"rest {name}", daemon=True) for _ in range(threads)]
        self._waiting: dict[object, Callable[[], None]] = {}
        self._changed = threading.Condition()
        self._stopped = False

    def start(self) -> None:
        for each in self._threads:
            each.start()

    def stop(self) -> None:
        """The threads end after their current work."""
        with self._changed:
            self._stopped = True
            self._changed.notify_all()

    def run(self, work: Callable[[], T], until: Instant) -> Steps[T]:
        """Returns the result of `work`, or raises its error. Raises Refused at `until`."""
        key = object()

        def begin(deliver: Callable[[tuple[T] | Exception], None]) -> None:
            with self._changed:
                self._waiting[key] = lambda: deliver(_outcome(work))
                self._changed.notify()

        try:
            outcome = yield from delivery(begin, until)
        except TimeoutError:
            raise Refused(503, "no answer in time: the member is busy or stuck") from None
        finally:
            with self._changed:
                self._waiting.pop(key, None)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome[0]

    def _serve(self) -> None:
        while work := self._next():
            work()
            del work  # it may hold a large document

    def _next(self) -> Callable[[], None] | None:
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._stopped)
            return None if self._stopped else self._waiting.pop(next(iter(self._waiting)))


def _outcome(work: Callable[[], T]) -> tuple[T] | Exception:
    try:
        return (work(),)
    except Exception as error:  # noqa: BLE001 - `Lane.run` raises it
        return error
