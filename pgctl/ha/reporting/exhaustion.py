"""This module reports that the server is running out of transaction IDs or disk space, where no failover helps."""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server import serving
from pgctl.model.server.server_state import DiskSpace, Phase
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, parse_bytes

SAMPLE_INTERVAL = 60.0
"""The free disk space is sampled once in this many seconds."""
MAX_SAMPLES = 31
"""This many samples are kept, which span half an hour."""
MIN_SAMPLES = 11
"""A forecast needs this many samples."""
_DEFAULT_MAX_WAL_BYTES = 1024**3
LOW_FREE_SHARE = 0.05
LOW_FREE_BYTES = 1024**3
"""A file system with less free space than both limits is nearly full."""


class FreeSpace(NamedTuple):
    """Remembers samples of the free disk space, oldest first.

    pg_wal grows to max_wal_size and no further, so that growth must not look like a disk that is filling. Each sample
    therefore counts the WAL that was written since `first_lsn` as free space, up to max_wal_size.
    """

    samples: tuple[tuple[Instant, DiskSpace], ...] = ()
    first_lsn: int | None = None
    """The server's WAL position when the sampling began."""


def observe(view: View) -> FreeSpace:
    """Returns the samples of the free disk space, with a new one if SAMPLE_INTERVAL has passed since the last."""
    previous = view.recall(FreeSpace)
    disk = view.server.disk
    if disk is None:
        return FreeSpace()
    if previous.samples:
        last_sampled_at, _ = previous.samples[-1]
        if view.since(last_sampled_at) < SAMPLE_INTERVAL:
            return previous
    first_lsn = previous.first_lsn or view.server.lsn
    wal_written = max(0, (view.server.lsn or 0) - (first_lsn or 0))
    expected_wal_growth = min(wal_written, _max_wal_size(view))
    wal_shares_disk = disk.total == disk.wal_total  # equal sizes are taken to mean one file system
    sample = disk._replace(
        free=disk.free + (expected_wal_growth if wal_shares_disk else 0), wal_free=disk.wal_free + expected_wal_growth
    )
    samples = (*previous.samples, (view.now, sample))
    return FreeSpace(samples[-MAX_SAMPLES:], first_lsn)


def _max_wal_size(view: View) -> int:
    """Returns max_wal_size in bytes, from the cluster's settings, or else PostgreSQL's default."""
    text = str(json_values.fields(view.settings.postgresql.get("parameters")).get("max_wal_size", "1GB"))
    try:
        return parse_bytes(f"{text}MB" if text.isdigit() else text)  # a number without a unit means megabytes
    except ValueError:
        return _DEFAULT_MAX_WAL_BYTES


def seconds_until_full(view: View, *, wal: bool) -> float | None:
    """Returns when the file system of the data, or with `wal` that of pg_wal, will be full; None if it is not filling.

    The rate is measured over the older and over the newer half of the samples, and the lower one counts. So neither one
    large file nor the WAL between two checkpoints is taken for a trend.
    """
    samples = view.recall(FreeSpace).samples
    disk = view.server.disk
    if disk is None or len(samples) < MIN_SAMPLES:
        return None

    def free_bytes(space: DiskSpace) -> int:
        return space.wal_free if wal else space.free

    def bytes_per_second(earlier: tuple[Instant, DiskSpace], later: tuple[Instant, DiskSpace]) -> float:
        earlier_at, earlier_space = earlier
        later_at, later_space = later
        return (free_bytes(earlier_space) - free_bytes(later_space)) / (later_at - earlier_at)

    middle = samples[len(samples) // 2]
    rate = min(bytes_per_second(samples[0], middle), bytes_per_second(middle, samples[-1]))
    return free_bytes(disk) / rate if rate > 0 else None


def wraparound_problem(view: View) -> str | None:
    """Returns the problem of a primary that is close to wraparound. Standbys have the same ages, and cannot change them.

    Neither this text nor that of `disk_problem` has a figure, because each change is a write of the member key.
    """
    wraparound = view.server.wraparound
    if wraparound is None or wraparound.age < serving.CRITICAL_AGE or view.server.phase is not Phase.PRIMARY:
        return None
    consequence = "it refuses writes to prevent" if wraparound.stopped else "it will refuse writes soon, to prevent"
    return f"{consequence} {wraparound.ids} wraparound: {wraparound.cause}; `pgctl doctor` shows the fix"


def disk_problem(view: View) -> str | None:
    """Returns a problem if the file system of the data or of pg_wal is nearly full."""
    disk = view.server.disk
    if not disk:
        return None
    for contents, free, total in (("its data", disk.free, disk.total), ("pg_wal", disk.wal_free, disk.wal_total)):
        if free < min(LOW_FREE_BYTES, LOW_FREE_SHARE * total):
            return f"the disk for {contents} is nearly full; `pgctl doctor` shows what to do"
    return None
