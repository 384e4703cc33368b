"""Keeps the agent's address space small, for hosts that limit it (`LimitAS`, `ulimit -v`)."""

import ctypes

_M_ARENA_MAX = -8


def use_one_arena() -> None:
    """Call before the first thread starts.

    glibc reserves 64 MB for the allocations of each thread, up to eight times for each processor. Python's threads run one
    at a time and gain nothing by that. Other C libraries have neither the arenas nor the call. Source: mallopt(3).
    """
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(_M_ARENA_MAX, 1)
