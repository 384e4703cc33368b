"""What the server is running out of, where no failover helps: transaction IDs and disk space. Pure."""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server import serving
from pgctl.model.server.server_state import DiskSpace, Phase
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, parse_bytes

SAMPLE_INTERVAL, MAX_SAMPLES, MIN_SAMPLES = 60.0, 31, 11
"""Seconds between two samples of the free disk space, how many are kept, and how many a forecast needs."""
LOW_FREE_SHARE, LOW_FREE_BYTES = 0.05, 1024**3
"""A file system with less than both is nearly full."""


class FreeSpace(NamedTuple):
    """Samples, oldest first. pg_wal grows to max_wal_size and no further, so the first WAL since `lsn` counts as free."""

    samples: tuple[tuple[Instant, DiskSpace], ...] = ()
    lsn: int | None = None


def observe(view: View) -> FreeSpace:
    last, disk = view.recall(FreeSpace), view.server.disk
    if disk is None:
        return FreeSpace()
    if last.samples and view.since(last.samples[-1][0]) < SAMPLE_INTERVAL:
        return last
    first = last.lsn or view.server.lsn
    grown = min(max(0, (view.server.lsn or 0) - (first or 0)), _max_wal_size(view))
    shared = disk.total == disk.wal_total
    sample = disk._replace(free=disk.free + (grown if shared else 0), wal_free=disk.wal_free + grown)
    return FreeSpace((*last.samples, (view.now, sample))[-MAX_SAMPLES:], first)


def _max_wal_size(view: View) -> int:
    """Bytes, by the cluster's settings; PostgreSQL's default if they do not say."""
    text = str(json_values.fields(view.settings.postgresql.get("parameters")).get("max_wal_size", "1GB"))
    try:
        return parse_bytes(f"{text}MB" if text.isdigit() else text)
    except ValueError:
        return 1024**3


def seconds_until_full(view: View, *, wal: bool) -> float | None:
    """Seconds until the file system of the data, or that of pg_wal, is full; None if it is not filling.

    The slower half of the samples gives the rate, so that one large file is no trend, nor WAL between two checkpoints.
    """
    samples, disk = view.recall(FreeSpace).samples, view.server.disk
    if disk is None or len(samples) < MIN_SAMPLES:
        return None

    def free(space: DiskSpace) -> int:
        return space.wal_free if wal else space.free

    first, middle, last = samples[0], samples[len(samples) // 2], samples[-1]
    rate = min((free(old) - free(new)) / (end - begin) for (begin, old), (end, new) in ((first, middle), (middle, last)))
    return free(disk) / rate if rate > 0 else None


def wraparound_problem(view: View) -> str | None:
    """The primary alone reports it: standbys have the same ages, and cannot change them.

    Neither problem has an amount, as the member key is written for each change.
    """
    found = view.server.wraparound
    if found is None or found.age < serving.CRITICAL or view.server.phase is not Phase.PRIMARY:
        return None
    what = "it refuses writes to prevent" if found.stopped else "it will refuse writes soon, to prevent"
    return f"{what} {found.ids} wraparound: {found.cause}; `pgctl doctor` shows the fix"


def disk_problem(view: View) -> str | None:
    disk = view.server.disk
    places = (("its data", disk.free, disk.total), ("pg_wal", disk.wal_free, disk.wal_total)) if disk else ()
    full = next((name for name, free, total in places if free < min(LOW_FREE_BYTES, LOW_FREE_SHARE * total)), None)
    return full and f"the disk for {full} is nearly full; `pgctl doctor` shows what to do"
