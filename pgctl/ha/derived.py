"""This module caches values that are derived from a view, as most of what an agent sees stays the same between cycles."""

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
    cache: tuple[tuple[T, R], ...] = ()

    @wraps(work_out)
    def find(value: T) -> R:
        nonlocal cache
        for known, result in cache:
            if known is value:
                return result
        result = work_out(value)
        cache = ((value, result), *cache[: _REMEMBERED - 1])
        return result

    return find
