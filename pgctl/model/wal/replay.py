"""Estimates how long a standby must replay its WAL before it can accept writes. Pure.

Promotion waits for the end of replay. That is fast where pages are in memory, and slow where they are read from the disk.
A standby's *backlog* is the WAL that it has received and not replayed yet.
"""

from typing import NamedTuple

from pgctl.model.wal.lsns import Lsn, lag
from pgctl.primitives.units import show_duration

BACKLOG_STEP = 64 * 1024**2
"""Bytes. Of two members with the same WAL, the one with fewer such steps to replay can accept writes sooner."""
FAR_BEHIND = 2 * BACKLOG_STEP
"""A standby with this many bytes of WAL to replay is reported."""
FAST_REPLAY = 100e6
SLOW_REPLAY = 10e6
"""The range of PostgreSQL's replay speed on ordinary hosts, in bytes a second."""
STALLED_AFTER_S = 10.0
"""Seconds. A standby whose backlog has not become smaller for so long does not catch up."""
_NEGLIGIBLE_REPLAY_S = 0.3
"""Seconds of replay that are not worth waiting for."""
_PART_OF_A_RECORD = 64 * 1024
"""A smaller backlog may be just one record of which only a part has arrived, and which cannot be replayed yet."""


def backlog(received: Lsn | None, replayed: Lsn | None) -> int:
    """Returns the bytes of WAL that a standby has received and not replayed yet, or 0 if that is not known."""
    return 0 if received is None or replayed is None else lag(received, replayed)


def backlog_steps(received: Lsn | None, replayed: Lsn | None) -> int:
    """Returns the backlog in whole `BACKLOG_STEP`s, so that a small difference does not decide an election."""
    return backlog(received, replayed) // BACKLOG_STEP


def forecast(size: int) -> str:
    """Returns the time to replay `size` bytes, in words."""
    return f"{show_duration(size / FAST_REPLAY)} to {show_duration(size / SLOW_REPLAY)}"


class Sample(NamedTuple):
    """The positions up to which a standby had received and replayed WAL at the time `at`."""

    at: float
    received: Lsn
    replayed: Lsn

    @property
    def backlog(self) -> int:
        return lag(self.received, self.replayed)


class CatchUp(NamedTuple):
    """The progress of a standby's replay, as three samples: the last two, and the one with the smallest backlog."""

    best: Sample
    previous: Sample
    latest: Sample

    def after(self, sample: Sample) -> "CatchUp":
        """Returns the progress with this new sample."""
        best = sample if sample.backlog < self.best.backlog else self.best
        return CatchUp(best=best, previous=self.latest, latest=sample)

    @property
    def is_done(self) -> bool:
        """Whether the standby has replayed all that it had received at the previous sample, but for a partial record.

        A small backlog alone would prove little, because a few bytes of WAL may need many reads from the disk.
        """
        best, previous, latest = self
        stands_still = latest.replayed == best.replayed and latest.at - best.at > _NEGLIGIBLE_REPLAY_S
        waits_for_rest_of_record = stands_still and latest.backlog < _PART_OF_A_RECORD
        return latest.replayed >= previous.received or waits_for_rest_of_record

    @property
    def is_stalled(self) -> bool:
        """Whether the backlog has stopped shrinking, so that more waiting would not help."""
        return self.latest.at - self.best.at >= STALLED_AFTER_S

    @property
    def seconds_left(self) -> float:
        """The seconds that a promotion would spend on replay, at the speed since the `best` sample, or else at a low one."""
        replayed = lag(self.latest.replayed, self.best.replayed)
        speed = replayed / (self.latest.at - self.best.at) if replayed else SLOW_REPLAY
        return self.latest.backlog / speed
