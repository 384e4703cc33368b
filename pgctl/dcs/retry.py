"""Retries with pauses that double from 0.1 s to 1 s, until a budget is spent.

Each pause has random jitter, so that members that failed together do not retry together.
"""

import random
from collections.abc import Callable, Iterator
from itertools import count

from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Backoff, Seconds

_BACKOFF = Backoff(0.1, 1.0)
_JITTER = 0.8
MIN_ATTEMPT_S = 0.1
"""The least time for another attempt. With less it would time out, and hide why the last one failed."""


def attempts(budget: Seconds, clock: Clock, chance: Callable[[], float] = random.random) -> Iterator[Seconds]:
    """Yields the seconds left, first at once and then after each pause; ends when too little would be left.

    At least one attempt is made. `chance` returns a number from 0 to 1.
    """
    deadline = clock.now() + budget
    yield budget
    for failures in count(1):
        pause_s = _BACKOFF.after(failures) * (1 + _JITTER * chance())
        clock.sleep(Seconds(min(pause_s, deadline - clock.now())))
        remaining_s = deadline - clock.now()
        if remaining_s < MIN_ATTEMPT_S:
            return
        yield Seconds(remaining_s)
