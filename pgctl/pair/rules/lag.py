"""This module measures how many seconds the standby cluster lags, from samples of the primary's LSN. It does no I/O.

All times are by the primary's monotonic clock, so the clocks of the two sites need not agree.
"""

from typing import NamedTuple

from pgctl.model.reports.partner import Lag, Report
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

_MAX_SAMPLES = 500


class Sample(NamedTuple):
    """The primary's WAL ended at `lsn` at that moment."""

    at: Instant
    lsn: Lsn


def with_sample(samples: tuple[Sample, ...], sample: Sample, replayed: Lsn) -> tuple[Sample, ...]:
    """Returns the samples with a new one at the end.

    Of the samples that the standby cluster has replayed, only the last is kept, for the interpolation. If too many samples
    remain, every second one is dropped.
    """
    replayed_count = sum(old_sample.lsn <= replayed for old_sample in samples)
    remaining = samples[max(0, replayed_count - 1) :]
    if len(remaining) > _MAX_SAMPLES:
        remaining = remaining[::2]
    return (*remaining, sample)


def measure(samples: tuple[Sample, ...], standby: Report) -> Lag | None:
    """Returns the lag at the time of the last sample, or None if the standby cluster has reported no position."""
    if not samples or not standby.received:
        return None
    primary_lsn = samples[-1].lsn
    return Lag(
        seconds=_seconds_behind(samples, standby.replayed),
        size=lsns.lag(primary_lsn, standby.replayed),
        missing_seconds=_seconds_behind(samples, standby.received),
        missing_size=lsns.lag(primary_lsn, standby.received),
    )


def _seconds_behind(samples: tuple[Sample, ...], position: Lsn) -> float:
    """Returns how long ago the primary passed that position. Between two samples it is taken to have written evenly."""
    previous = None
    for sample in samples:
        if sample.lsn > position:
            passed_at: float = sample.at
            if previous is not None:
                passed_at = previous.at + (sample.at - previous.at) * (position - previous.lsn) / (sample.lsn - previous.lsn)
            return round(samples[-1].at - passed_at, 1)
        previous = sample
    return 0.0
