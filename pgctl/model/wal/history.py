"""The DCS key `/history`, which has a line for each timeline that has ended, oldest first. Pure.

Before a promotion a member *claims* the number of its new timeline in the DCS. If that promotion never ends, the next one
takes a higher number, and the claimed one is *skipped*. A skipped number gets a line too, because Patroni expects no gaps.
If timeline 3 ends at 0/50 and 4 is skipped, the lines are (3, 0/50) and (4, 0/50), and the cluster is on timeline 5.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory

SKIPPED_REASON = "claimed by a promotion that did not come to its end"
"""The `reason` in the line of a skipped number."""
UPGRADED_REASON = "upgraded to PostgreSQL"
"""How the `reason` begins where a major upgrade has reset the WAL, after a clean shutdown."""
_ALL_FIELDS = 5
"""The number of fields in a complete line: timeline, LSN, reason, time and leader."""


class HistoryLine(NamedTuple):
    """The end of `timeline` at `lsn`, where `leader` was promoted."""

    timeline: int
    lsn: Lsn
    reason: str
    timestamp: str = ""
    leader: str = ""
    fields: int = _ALL_FIELDS
    """How many of the fields above the stored line has. It may lack the last ones."""


class History(NamedTuple):
    """The lines of `/history`. `known` is False when the key is absent or unreadable."""

    lines: tuple[HistoryLine, ...] = ()
    known: bool = False

    @property
    def timeline(self) -> int:
        """The cluster's timeline, which follows the last one that has ended. It is 0 if the history is unknown."""
        if not self.known:
            return 0
        return self.lines[-1].timeline + 1 if self.lines else 1

    @property
    def timeline_history(self) -> TimelineHistory:
        """The ancestors of the cluster's timeline, as a server's history file lists them.

        Skipped numbers are left out. The line of such a number has the same LSN as the line before it.
        """
        switches = []
        previous_lsn = None
        for line in self.lines:
            if line.lsn != previous_lsn:
                switches.append(Switch(line.timeline, line.lsn, line.reason))
            previous_lsn = line.lsn
        return TimelineHistory(self.timeline, tuple(switches))

    @property
    def skipped(self) -> frozenset[int]:
        """The numbers that are no ancestors of the cluster's timeline: they were never opened, or were given up."""
        return frozenset(line.timeline for line in self.lines if line.reason == SKIPPED_REASON)

    @property
    def promotions(self) -> tuple[tuple[HistoryLine, int], ...]:
        """Each timeline that really ended, with the number of the one that followed. Skipped numbers are left out."""
        promotions: list[tuple[HistoryLine, int]] = []
        for line in self.lines:
            if line.reason == SKIPPED_REASON and promotions:
                # The previous promotion jumped over this number. Its time and leader are on the last of its lines.
                ended_line, _next_timeline = promotions.pop()
                promotions.append((ended_line._replace(timestamp=line.timestamp, leader=line.leader), line.timeline + 1))
            else:
                promotions.append((line, line.timeline + 1))
        return tuple(promotions)


class TimelineClaim(NamedTuple):
    """The highest timeline that a member was about to open. `/history` shows whether it did.

    Stored in the key `promotion`, which Patroni ignores.
    """

    timeline: int = 0
    member: str = ""
    without_lock: bool = False
    """A standby has claimed it for data that it recovers beside the leader. So the claim does not show that it has led."""


def updated_history(
    stored: History, server_history: TimelineHistory, leader: str, timestamp: str, limit: int = 0
) -> History:
    """Returns `/history` as the leader writes it from its server's own history. A `limit` of 0 keeps all lines.

    A stored line keeps its time and leader if its timeline and LSN match. A new last line gets `leader` and `timestamp`, the
    time of the promotion.
    """
    stored_lines = {(line.timeline, line.lsn): line for line in stored.lines}
    server_lines = [
        stored_lines.get((timeline, lsn)) or HistoryLine(timeline, lsn, reason)
        for timeline, lsn, reason in server_history.switches
    ]
    lines = _without_gaps(server_lines, server_history.timeline, stored_lines)
    if lines and not lines[-1].leader:
        lines[-1] = lines[-1]._replace(timestamp=lines[-1].timestamp or timestamp, leader=leader, fields=_ALL_FIELDS)
    return History(tuple(lines[-limit:] if limit > 0 else lines), known=True)


def _without_gaps(
    lines: list[HistoryLine], timeline: int, stored_lines: Mapping[tuple[int, Lsn], HistoryLine]
) -> list[HistoryLine]:
    """Adds a line for each skipped number, because Patroni takes the last line's timeline plus one as the cluster's."""
    complete: list[HistoryLine] = []
    next_timelines = [*(line.timeline for line in lines[1:]), timeline]
    for line, next_timeline in zip(lines, next_timelines, strict=False):
        complete.append(line)
        for skipped_number in range(line.timeline + 1, next_timeline):
            stored_line = stored_lines.get((skipped_number, line.lsn))
            complete.append(stored_line or HistoryLine(skipped_number, line.lsn, SKIPPED_REASON))
    return complete
