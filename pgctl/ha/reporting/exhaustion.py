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
MIN_SAMPLES = 11
"""A forecast needs this many samples."""
LOW_FREE_SHARE = 0.05
LOW_FREE_BYTES = 1024**3
"""A file system with less free space than both limits is nearly full."""


class FreeSpace(NamedTuple):
    """Remembers samples of the free disk space, oldest first.

    pg_wal grows to max_wal_size and no further. That growth is no trend, so up to max_wal_size of the WAL that was written
    since `lsn` counts as free.
    """

    samples: tuple[tuple[Instant, DiskSpace], ...] = ()
    lsn: int | None = None


def observe(view: View) -> FreeSpace:
    last = view.recall(FreeSpace)
    disk = view.server.disk
    if disk is None:
        return FreeSpace()
    if last.samples and view.since(last.samples[-1][0]) < SAMPLE_INTERVAL:
        return last
    first_lsn = last.lsn or view.server.lsn
    expected_wal_growth = min(max(0, (view.server.lsn or 0) - (first_lsn or 0)), _max_wal_size(view))
    wal_shares_disk = disk.total == disk.wal_total
    sample = disk._replace(
        free=disk.free + (expected_wal_growth if wal_shares_disk else 0), wal_free=disk.wal_free + expected_wal_growth
    )
    return FreeSpace((*last.samples, (view.now, sample))[-MAX_SAMPLES:], first_lsn)


def _max_wal_size(view: View) -> int:
    """Returns max_wal_size in bytes, from the cluster's settings, or else PostgreSQL's default."""
    text = str(json_values.fields(view.settings.postgresql.get("parameters")).get("max_wal_size", "1GB"))
    try:
        return parse_bytes(f"{text}MB" if text.isdigit() else text)
    except ValueError:
        return 1024**3


def seconds_until_full(view: View, *, wal: bool) -> float | None:
    """Returns when the file system of the data, or with `wal` that of pg_wal, will be full; None if it is not filling.

    The slower half of the samples gives the rate, so that one large file is no trend, nor WAL between two checkpoints.
    """
    samples = view.recall(FreeSpace).samples
    disk = view.server.disk
    if disk is None or len(samples) < MIN_SAMPLES:
        return None

    def free(space: DiskSpace) -> int:
        return space.wal_free if wal else space.free

    first = samples[0]
    middle = samples[len(samples) // 2]
    last = samples[-1]
    rate = min((free(old) - free(new)) / (end - begin) for (begin, old), (end, new) in ((first, middle), (middle, last)))
    return free(disk) / rate if rate > 0 else None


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
    places = (("its data", disk.free, disk.total), ("pg_wal", disk.wal_free, disk.wal_total)) if disk else ()
    full = next((name for name, free, total in places if free < min(LOW_FREE_BYTES, LOW_FREE_SHARE * total)), None)
    return full and f"the disk for {full} is nearly full; `pgctl doctor` shows what to do"
