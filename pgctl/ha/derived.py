"""A small cache for derived values: most of what an agent sees stays the same from one cycle to the next."""

from collections.abc import Callable
from functools import wraps
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")

_REMEMBERED = 4


def derived(work_out: Callable[[T], R]) -> Callable[[T], R]:
    """Caches the results of `work_out` for its last few arguments.

    Arguments are compared by identity, as comparing their contents would cost as much as the work. So callers must change
    neither an argument nor a result.
    """
    last: tuple[tuple[T, R], ...] = ()

    @wraps(work_out)
    def find(value: T) -> R:
        nonlocal last
        for known, result in last:
            if known is value:
                return result
        result = work_out(value)
        last = ((value, result), *last[: _REMEMBERED - 1])
        return result

    return find
