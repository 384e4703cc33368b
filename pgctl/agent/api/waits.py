"""Lets a request wait without a thread: its code is a generator that yields a `Wait`, and the server resumes it.

Work that may block goes to a *lane*, a named queue that a helper thread serves. So more clients need no more threads.

`delivery` waits for a value from another thread, `Turns` for a share of a limited resource, and `Lanes` for blocking work.
"""

import threading
from collections import Counter
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Generic, NamedTuple, TypeVar

from pgctl.agent.shared.command_queue import Refused
from pgctl.primitives.threads import Call, Pool
from pgctl.primitives.units import Instant

T = TypeVar("T")
Resume = Callable[[], None]


class Wait(NamedTuple):
    """A generator yields this to say when the server should resume it."""

    until: Instant
    """At this time, TimeoutError is raised in the generator."""
    events: int = 0
    """It is resumed when epoll reports one of these events on the client's socket."""
    begin: Callable[[Resume], None] | None = None
    """The server calls this with a `Resume` function. The generator is resumed when any thread calls that function."""


Steps = Generator[Wait, None, T]
"""This is a generator that may wait, and finally returns a T. It is closed if its client disconnects."""


def delivery(subscribe: Callable[[Callable[[T], None]], None], until: Instant) -> Steps[T]:
    """Calls `subscribe` with a callback, and returns the first value that any thread passes to it. Raises TimeoutError.

    The generator yields a `Wait`, and the server then calls `begin`, which subscribes. Later another thread calls the
    callback, which stores its value and has the server resume the generator.
    """
    values: list[T] = []

    def deliver(resume: Resume, value: T) -> None:
        values.append(value)
        resume()

    def begin(resume: Resume) -> None:
        subscribe(partial(deliver, resume))

    yield Wait(until, begin=begin)
    return values[0]


class Turns:
    """A semaphore for generators. Only the server's thread uses it."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: dict[object, Resume] = {}

    def take(self, until: Instant, refusal: str) -> Steps[None]:
        """Waits for a free turn and takes it. Raises Refused, with the text `refusal`, if there is none by `until`."""
        key = object()

        def join_queue(resume: Resume) -> None:
            self._waiting[key] = resume

        try:
            while not self._free:
                yield Wait(until, begin=join_queue)
        except TimeoutError:
            raise Refused(503, refusal) from None
        finally:
            self._waiting.pop(key, None)
        self._free -= 1

    def release(self) -> None:
        """Frees a turn, and resumes all waiting generators. The first takes the turn, and the others wait again."""
        self._free += 1
        for resume in self._waiting.values():
            resume()


class Lane(Enum):
    """Each kind of slow work has its own lane, so that it cannot delay the other kinds."""

    VALIDATION = auto()
    """Validates commands, and makes the access checks that may ask a name server."""
    PROMISES = auto()
    """Answers a leader in failsafe mode."""
    DOCUMENTS = auto()
    """Renders the larger answers, such as `/cluster` and `/metrics`."""
    DCS_READING = auto()
    """Reads the DCS, to verify a client's token."""
    DCS_POLL = auto()
    """Asks the servers of the DCS for their health."""
    WAL_POSITIONS = auto()
    CATALOGS = auto()
    TRIALS = auto()
    """Tests in each database what a change of primary needs."""
    OTHER_MEMBERS = auto()
    """Asks the other members for their status."""
    FORWARDING = auto()
    """Sends a command on to the member that it names."""


@dataclass(frozen=True, slots=True)
class _Success(Generic[T]):
    """This is the result of work that has raised no exception."""

    result: T


class Lanes:
    """Runs blocking work in helper threads. Each lane does one kind of work, in order, and has no thread when idle.

    Work whose client has gone is not begun. A lane's *width* is how many pieces of work it runs at once. That is 1 for a
    lane that is not in `widths`.
    """

    def __init__(self, widths: Mapping[Lane, int]) -> None:
        self.pool = Pool(spare=3)
        self._widths = widths
        self._waiting: dict[object, tuple[Lane, Callable[[], None]]] = {}
        """This has the lane and the function of all work that has not begun, oldest first."""
        self._running: Counter[Lane] = Counter()
        """This counts the pieces of work that are running, by lane."""
        self._thread_count = 0
        self._lock = threading.Lock()

    def run(self, lane: Lane, work: Callable[[], T], until: Instant) -> Steps[T]:
        """Returns the result of `work`, or raises its error. Raises Refused at `until`."""
        key = object()

        def enqueue(deliver: Callable[[_Success[T] | Exception], None]) -> None:
            """Queues the work, and starts a thread for it if the present threads are not enough."""

            def run_and_deliver() -> None:
                deliver(_outcome(work))

            # RuntimeError means that no thread can be started. Another lane's thread then takes the work, once it is free.
            with self._lock, suppress(RuntimeError):
                self._waiting[key] = (lane, run_and_deliver)
                if self._thread_count < self._threads_needed():
                    Call(self._serve, "rest lane", self.pool)  # this starts `_serve` in a thread of the pool
                    self._thread_count += 1

        try:
            outcome = yield from delivery(enqueue, until)
        except TimeoutError:
            raise Refused(503, "no answer in time: the member is busy or stuck") from None
        finally:
            with self._lock:
                self._waiting.pop(key, None)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome.result

    def _threads_needed(self) -> int:
        """Returns how many pieces of work, running or waiting, the lanes' widths allow to run at once."""
        work_by_lane = self._running + Counter(lane for lane, _ in self._waiting.values())
        return sum(min(count, self._widths.get(lane, 1)) for lane, count in work_by_lane.items())

    def _serve(self) -> None:
        """Runs in a helper thread, and does the waiting work of any lane until there is none that may begin."""
        while next_work := self._take_next_work():
            lane, work = next_work
            work()
            with self._lock:
                self._running[lane] -= 1

    def _take_next_work(self) -> tuple[Lane, Callable[[], None]] | None:
        """Takes the oldest work whose lane is not full. If there is none, it counts the calling thread as ended."""
        with self._lock:
            for key, (lane, _) in self._waiting.items():
                if self._running[lane] < self._widths.get(lane, 1):
                    self._running[lane] += 1
                    return self._waiting.pop(key)
            self._thread_count -= 1
            return None


def _outcome(work: Callable[[], T]) -> _Success[T] | Exception:
    """Runs `work`, and returns its result or the exception that it raises."""
    try:
        return _Success(work())
    except Exception as error:  # noqa: BLE001 - `Lanes.run` raises it
        return error
