"""Records the replication lag of this member's standby over the last ten minutes, as the cycles saw it.

Lag in seconds is how long the leader's WAL has been ahead of what is replayed here, by this host's clock. So an idle leader
causes no lag, however old its last commit is.
"""

from collections import deque
from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server.observations import Lag
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Instant

_KEPT_FOR_S = 600.0
_MIN_SAMPLE_INTERVAL_S = 5.0
"""A cycle that comes sooner after the last sample takes none."""


class _Sample(NamedTuple):
    at: Instant
    leader_lsn: int
    """The leader's WAL was known to reach this far, from the DCS or from the WAL receiver."""
    replay_lsn: int | None
    """It is None if no standby was running."""


class LagRecord:
    """The loop adds the samples, and the threads of the REST API read them."""

    def __init__(self) -> None:
        self._samples: deque[_Sample] = deque(maxlen=int(_KEPT_FOR_S / _MIN_SAMPLE_INTERVAL_S) + 1)

    def note(self, view: View) -> None:
        """Takes a sample if one is due. A primary has no lag, and drops its samples."""
        if view.server.phase is Phase.PRIMARY:
            self._samples.clear()
        elif not self._samples or view.now - self._samples[-1].at >= _MIN_SAMPLE_INTERVAL_S:
            leader_lsn_in_dcs = view.cluster.status.optime if view.cluster is not None else 0
            replay_lsn = view.server.replay_lsn if view.server.phase is Phase.STANDBY else None
            self._samples.append(_Sample(view.now, max(leader_lsn_in_dcs, view.server.upstream_lsn or 0), replay_lsn))

    def leader_position_at(self, moment: Instant) -> int:
        """Returns a position that the leader is known to have reached by `moment`, or 0 if there is no sample that old."""
        return next((sample.leader_lsn for sample in reversed(tuple(self._samples)) if sample.at <= moment), 0)

    def read(self, now: Instant) -> tuple[Lag, ...]:
        """Returns the lag at each sample of the last ten minutes, oldest first."""
        samples = [sample for sample in tuple(self._samples) if now - sample.at <= _KEPT_FOR_S]
        return tuple(_lag(samples, index, now) for index in range(len(samples)))


def _lag(samples: list[_Sample], index: int, now: Instant) -> Lag:
    """Returns the age of the sample at `index`, and the lag at that time in bytes and in seconds."""
    at, leader_lsn, replay_lsn = samples[index]
    if replay_lsn is None:
        return Lag(now - at, None, None)
    if leader_lsn <= replay_lsn:
        return Lag(now - at, 0, 0.0)
    behind_since = next((sample.at for sample in samples[: index + 1] if sample.leader_lsn > replay_lsn), at)
    return Lag(now - at, leader_lsn - replay_lsn, at - behind_since)
