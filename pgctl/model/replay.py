"""Estimates how long a standby must replay its WAL before it can accept writes. Pure.

Promotion waits for the end of replay. That is fast where pages are in memory, and slow where they are read from the disk.
"""

from pgctl.model.lsn import Lsn, lag
from pgctl.primitives.units import show_seconds

STEP = 64 * 1024**2
"""Bytes. Of two members with the same WAL, the one with fewer such steps to replay can accept writes sooner."""
FAR_BEHIND = 2 * STEP
"""A standby with this many bytes of WAL to replay is reported."""
FAST, SLOW = 100e6, 10e6
"""The range of PostgreSQL's replay speed on ordinary hosts, in bytes a second."""


def left(reached: Lsn | None, replayed: Lsn | None) -> int:
    """Bytes that a standby with WAL up to `reached` has yet to replay; 0 where that is not known."""
    return 0 if reached is None or replayed is None else lag(reached, replayed)


def steps(reached: Lsn | None, replayed: Lsn | None) -> int:
    return left(reached, replayed) // STEP


def forecast(size: int) -> str:
    """The time to replay `size` bytes, in words."""
    return f"{show_seconds(size / FAST)} to {show_seconds(size / SLOW)}"
