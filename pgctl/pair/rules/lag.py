"""How many seconds the standby cluster is behind, from the positions that the primary has had. Pure.

All times are by the primary's monotonic clock, so the clocks of the two sites need not agree.
"""

from typing import NamedTuple

from pgctl.model.reports.partner import Lag, Report
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

_MOST_SAMPLES = 500


class Sample(NamedTuple):
    """The primary's WAL ended at `lsn` at that moment."""

    at: Instant
    lsn: Lsn


def with_sample(samples: tuple[Sample, ...], sample: Sample, replayed: Lsn) -> tuple[Sample, ...]:
    """Adds a sample, and drops those before the last that the standby cluster has replayed. Too many are thinned out."""
    passed = sum(each.lsn <= replayed for each in samples)
    kept = samples[max(0, passed - 1) :]
    return (*(kept[::2] if len(kept) > _MOST_SAMPLES else kept), sample)


def measure(samples: tuple[Sample, ...], standby: Report) -> Lag | None:
    """Returns the lag at the time of the last sample, or None if the standby cluster has reported no position."""
    if not samples or not standby.received:
        return None
    end = samples[-1].lsn
    return Lag(
        _seconds_behind(samples, standby.replayed),
        lsns.lag(end, standby.replayed),
        _seconds_behind(samples, standby.received),
        lsns.lag(end, standby.received),
    )


def _seconds_behind(samples: tuple[Sample, ...], position: Lsn) -> float:
    """Returns how long ago the primary passed that position. Between two samples it is taken to have written evenly."""
    before = None
    for sample in samples:
        if sample.lsn > position:
            passed_at: float = sample.at
            if before is not None:
                passed_at = before.at + (sample.at - before.at) * (position - before.lsn) / (sample.lsn - before.lsn)
            return round(samples[-1].at - passed_at, 1)
        before = sample
    return 0.0
