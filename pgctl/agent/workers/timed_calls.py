"""Runs calls that may take longer than their caller can wait, each in a helper thread (`threads`).

Invariant: `call` returns in time, even if a disk hangs, a name does not resolve or a program does not end. Work that timed
out keeps running. Nothing else starts in its lane until it ends, so related calls keep their order. A caller that then asks
for the same work gets its result.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from pgctl.primitives.clock import Clock
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds

R = TypeVar("R")


class StillRunning(Exception):
    """The work did not end in time."""

    def __init__(self, lane: str) -> None:
        super().__init__(f"{lane} takes too long, and is still running")


@dataclass(slots=True)
class _LateWork:
    """This work continues after its caller has stopped waiting."""

    call: Call[object]
    same: object
    asked_at: Instant
    """This is when a caller last waited for it."""


class TimedCalls:
    """Each lane has one caller at a time. A lane's name is the subject of the timeout's message.

    `wait` waits for an event, with a timeout in seconds.
    """

    def __init__(
        self, clock: Clock, wait: Callable[[threading.Event, float], bool] = lambda event, seconds: event.wait(seconds)
    ) -> None:
        self._clock = clock
        self._wait = wait
        self._late: dict[str, _LateWork] = {}

    def call(self, lane: str, work: Callable[[], R], within: Seconds, same: object = None) -> R:
        """Returns the result of `work`, or raises its error. Raises StillRunning after `within`.

        If work that timed out earlier had an equal `same`, its result is returned and `work` does not run.
        """
        if late := self._late.get(lane):
            within = Seconds(within / 2)  # half for the late work, half for the new
            if not self._wait(late.call.ended, within):
                late.asked_at = self._clock.now()
                raise StillRunning(lane)
            del self._late[lane]
            if same is not None and late.same == same:
                return late.call.result()  # type: ignore[return-value]
        begun = Call(work, lane)
        if not self._wait(begun.ended, within):
            self._late[lane] = _LateWork(begun, same, self._clock.now())
            raise StillRunning(lane)
        return begun.result()

    def busy(self, lane: str) -> bool:
        """Whether work that timed out still runs in this lane."""
        return lane in self._late and not self._late[lane].call.ended.is_set()

    def forget(self, lane: str, *, unasked_for: float = 0.0) -> None:
        """Drops the result of late work that nobody has asked for in so many seconds. The next call does it again."""
        late = self._late.get(lane)
        if late is not None and self._clock.now() - late.asked_at >= unasked_for:
            late.same = None
