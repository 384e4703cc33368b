"""This module caches values that are derived from a view, as most of what an agent sees stays the same between cycles."""

from collections.abc import Callable
from functools import wraps
from typing import TypeVar

Argument = TypeVar("Argument")
Result = TypeVar("Result")

_CACHE_SIZE = 4


def derived(compute: Callable[[Argument], Result]) -> Callable[[Argument], Result]:
    """Caches the results of the decorated function for its last few arguments.

    Arguments are compared by identity, as comparing their contents would cost as much as the work. So callers must change
    neither an argument nor a result.
    """
    cache: tuple[tuple[Argument, Result], ...] = ()

    @wraps(compute)
    def compute_once(argument: Argument) -> Result:
        nonlocal cache
        for cached_argument, result in cache:
            if cached_argument is argument:
                return result
        result = compute(argument)
        cache = ((argument, result), *cache[: _CACHE_SIZE - 1])
        return result

    return compute_once
