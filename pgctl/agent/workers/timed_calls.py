"""Runs calls that may take longer than their caller can wait, each in a helper thread (`threads`).

A *lane* is a named group of related calls, which must keep their order. Work that has timed out is *late*.

Invariant: `call` returns in time, even if a disk hangs, a name does not resolve or a program does not end. Late work keeps
running, and nothing else starts in its lane until it ends. A caller that then asks for the same work gets its result.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from pgctl.primitives.clock import Clock
from pgctl.primitives.threads import Call, Latch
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
    work_key: object
    asked_at: Instant
    """This is when a caller last waited for it."""


class TimedCalls:
    """Runs the calls, and remembers the late work of each lane. Each lane has one caller at a time.

    A lane's name is the subject of the timeout's message. `wait` waits for an event, with a timeout in seconds.
    """

    def __init__(
        self, clock: Clock, wait: Callable[[Latch, float], bool] = lambda event, seconds: event.wait(seconds)
    ) -> None:
        self._clock = clock
        self._wait = wait
        self._late_by_lane: dict[str, _LateWork] = {}

    def call(self, lane: str, work: Callable[[], R], within: Seconds, work_key: object = None) -> R:
        """Returns the result of `work`, or raises its error. Raises StillRunning after `within`.

        If the lane's late work has an equal `work_key`, its result is returned, and `work` does not run.
        """
        if late := self._late_by_lane.get(lane):
            within = Seconds(within / 2)  # half for the late work, half for the new
            if not self._wait(late.call.ended, within):
                late.asked_at = self._clock.now()
                raise StillRunning(lane)
            del self._late_by_lane[lane]
            if work_key is not None and late.work_key == work_key:
                return late.call.result()  # type: ignore[return-value]
        new_call = Call(work, lane)
        if not self._wait(new_call.ended, within):
            self._late_by_lane[lane] = _LateWork(new_call, work_key, self._clock.now())
            raise StillRunning(lane)
        return new_call.result()

    def busy(self, lane: str) -> bool:
        """Whether work that timed out still runs in this lane."""
        return lane in self._late_by_lane and not self._late_by_lane[lane].call.ended.is_set()

    def forget(self, lane: str, *, unasked_for: float = 0.0) -> None:
        """Drops the result of the lane's late work, if nobody has asked for it in `unasked_for` seconds.

        The next call then repeats the work.
        """
        late = self._late_by_lane.get(lane)
        if late is not None and self._clock.now() - late.asked_at >= unasked_for:
            late.work_key = None
