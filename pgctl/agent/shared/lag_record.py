"""The lag of the standby here over the last ten minutes, as the cycles saw it.

Lag in seconds is how long the leader's WAL has been ahead of what is replayed here, by this host's clock. So an idle leader
causes no lag, however old its last commit is.
"""

from collections import deque
from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server.observations import Lag
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Instant

SPAN = 600.0
EVERY = 5.0
"""The least seconds between two samples."""


class _Sample(NamedTuple):
    at: Instant
    end: int
    replayed: int | None


class LagRecord:
    """Written by the loop, read by the threads of clients."""

    def __init__(self) -> None:
        self._samples: deque[_Sample] = deque(maxlen=int(SPAN / EVERY) + 1)

    def note(self, view: View) -> None:
        """Takes a sample if one is due. A primary has no lag, and drops its samples."""
        if view.server.phase is Phase.PRIMARY:
            self._samples.clear()
        elif not self._samples or view.now - self._samples[-1].at >= EVERY:
            told = view.cluster.status.optime if view.cluster is not None else 0
            replayed = view.server.replay_lsn if view.server.phase is Phase.STANDBY else None
            self._samples.append(_Sample(view.now, max(told, view.server.upstream_lsn or 0), replayed))

    def leader_position_at(self, moment: Instant) -> int:
        """Returns a position that the leader is known to have reached by `moment`, or 0 if there is no sample that old."""
        return next((sample.end for sample in reversed(tuple(self._samples)) if sample.at <= moment), 0)

    def read(self, now: Instant) -> tuple[Lag, ...]:
        """Oldest first."""
        samples = [sample for sample in tuple(self._samples) if now - sample.at <= SPAN]
        return tuple(_lag(samples, place, now) for place in range(len(samples)))


def _lag(samples: list[_Sample], place: int, now: Instant) -> Lag:
    at, end, replayed = samples[place]
    if replayed is None:
        return Lag(now - at, None, None)
    if end <= replayed:
        return Lag(now - at, 0, 0.0)
    first = next((sample.at for sample in samples[: place + 1] if sample.end > replayed), at)
    return Lag(now - at, end - replayed, at - first)
