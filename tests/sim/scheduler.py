"""Simulated processes and their threads. Each thread is a greenlet, which runs until it waits, and takes no virtual time.

A thread that is woken runs after a short delay that the seed draws, so the seed also decides the order of threads. The
classes below have the interfaces of `threading`, as far as the agent uses them; `substitutes` puts them in its place.
"""

import traceback
from collections.abc import Callable
from functools import partial
from typing import Any

from greenlet import GreenletExit, getcurrent, greenlet

from tests.sim.record_agents import UnexpectedError

LATENCY = 0.0005
"""The most seconds from a wakeup until the thread runs."""
LOOKS_EVERY = 1.0
"""Seconds between two checks whether a thread that is held may run again."""


class Process:
    """The threads of one process. None of them runs again once `alive` is false, as after SIGKILL."""

    def __init__(self, world: Any, name: str) -> None:
        self.world = world
        self.name = name
        self.alive = True
        self.frozen_until = 0.0
        """Until then no thread runs, as after SIGSTOP."""
        self.held_until: dict[str, float] = {}
        """The same for single threads, by name."""
        self.idle: list[Fiber] = []
        self._fibers: list[Fiber] = []
        world.processes.append(self)

    def spawn(self, name: str, work: Callable[[], object]) -> None:
        """Starts a thread. Greenlets are used again, because a new one is expensive."""
        if not self.idle:
            self._fibers.append(Fiber(self))
            self.idle.append(self._fibers[-1])
        fiber = self.idle.pop()
        fiber.name = name
        fiber.work = work
        fiber.wake(fiber.turn)

    def resume(self, fiber: "Fiber") -> None:
        """Runs one of its threads until that waits again."""
        fiber.switch()

    def discard(self) -> None:
        """Unwinds all threads after the history, because the garbage collector never frees a suspended greenlet."""
        self.alive = False
        for fiber in self._fibers:
            fiber.throw()


class Fiber(greenlet):
    """One thread. `turn` numbers its waits, so that a wakeup for an earlier wait is ignored."""

    def __init__(self, process: Process) -> None:
        super().__init__(parent=process.world.main)
        self.process = process
        self.name = ""
        self.work: Callable[[], object]
        self.turn = 0

    def run(self) -> None:
        while True:
            try:
                self.work()
            except Exception:  # noqa: BLE001 - an invariant reports it
                world = self.process.world
                world.note(UnexpectedError(world.now, self.process.name, traceback.format_exc()))
            self.process.idle.append(self)
            self.wait(None)

    def wait(self, seconds: float | None) -> None:
        """Suspends this thread until `wake`, or for so many seconds."""
        if self.process.world.over:
            raise GreenletExit
        if seconds is not None:
            self.wake(self.turn, seconds)
        self.parent.switch()

    def wake(self, turn: int, delay: float = 0.0) -> None:
        world = self.process.world
        world.in_thread(max(0.0, delay) + world.random.random() * LATENCY, partial(self._resume, turn))

    def _resume(self, turn: int) -> None:
        process = self.process
        if turn != self.turn or not process.alive:
            return
        held_for = max(process.frozen_until, process.held_until.get(self.name, 0.0)) - process.world.clock.time
        if held_for > 0:
            self.wake(turn, min(held_for, LOOKS_EVERY))
        else:
            self.turn += 1
            process.resume(self)


def sleep(seconds: float) -> None:
    if seconds > 0:
        getcurrent().wait(seconds)


class Event:
    """The world may set it too."""

    def __init__(self) -> None:
        self._is_set = False
        self._waiting: dict[Fiber, int] = {}

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        while self._waiting:
            fiber, turn = self._waiting.popitem()
            fiber.wake(turn)

    def clear(self) -> None:
        self._is_set = False

    def wait(self, seconds: float | None = None, other: "Event | None" = None) -> bool:
        """With `other` it waits for either event, as the agent's `Wakeup` does."""
        if self._is_set or (other is not None and other._is_set):
            return True
        fiber = getcurrent()
        self._waiting[fiber] = fiber.turn
        if other is not None:
            other._waiting[fiber] = fiber.turn
        fiber.wait(seconds)
        return self._is_set or (other is not None and other._is_set)


class Lock:
    def __init__(self) -> None:
        self._taken = False
        self._released = Event()

    def __enter__(self) -> None:
        while self._taken:
            self._released.clear()
            self._released.wait()
        self._taken = True

    def __exit__(self, *_: object) -> None:
        self._taken = False
        self._released.set()


class Condition:
    """It needs no lock, as the agent waits for nothing else while it holds one."""

    def __init__(self) -> None:
        self._changed = Event()

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        pass

    def notify_all(self) -> None:
        self._changed.set()

    notify = notify_all

    def wait_for(self, holds: Callable[[], object], seconds: float | None = None) -> bool:
        world = getcurrent().process.world
        until = None if seconds is None else world.now + seconds
        while not holds() and (until is None or world.now < until):
            self._changed.clear()
            self._changed.wait(None if until is None else until - world.now)
        return bool(holds())


class SimpleQueue:
    def __init__(self) -> None:
        self._items: list[object] = []
        self._grown = Event()

    def put(self, item: object) -> None:
        self._items.append(item)
        self._grown.set()

    def get(self) -> object:
        while not self._items:
            self._grown.clear()
            self._grown.wait()
        return self._items.pop(0)

    def qsize(self) -> int:
        return len(self._items)


class Thread:
    def __init__(self, target: Callable[..., object], args: tuple = (), name: str = "", daemon: bool = True) -> None:
        self.name = name
        self.run = partial(target, *args)

    def start(self) -> None:
        self._ended = Event()

        def work() -> None:
            try:
                self.run()
            finally:
                self._ended.set()

        getcurrent().process.spawn(self.name, work)

    def join(self, seconds: float | None = None) -> None:
        self._ended.wait(seconds)

    def is_alive(self) -> bool:
        return not self._ended.is_set()


def take(_pool: object, call: Any) -> None:
    """Takes the place of `Pool.take`, and gives the call a simulated thread."""

    def work() -> None:
        call.run()
        call.ended.set()

    getcurrent().process.spawn(call.name, work)
