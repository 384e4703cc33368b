"""Keeps the agent's memory small, and its address space too, for hosts that limit it (`LimitAS`, `ulimit -v`)."""

import ctypes
import gc

_M_ARENA_MAX = -8
"""This is glibc's number for the option of mallopt that limits the number of arenas."""


def use_one_arena() -> None:
    """Makes all threads allocate from one arena of malloc. Call this before the first thread starts.

    glibc reserves 64 MB for the allocations of each thread, up to eight times for each processor. Python's threads run one
    at a time and gain nothing by that. Other C libraries have neither the arenas nor the call. Source: mallopt(3).
    """
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(_M_ARENA_MAX, 1)


def release_unused() -> None:
    """Returns freed memory to the system. By itself glibc does so only at the end of its heap. Source: malloc_trim(3)."""
    gc.collect()  # quick, because all that the imports have made is frozen
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(0)
