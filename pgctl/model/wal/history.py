"""Past leaders by timeline: the cluster's `/history`, oldest first."""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory


class HistoryLine(NamedTuple):
    """The end of `timeline` at `lsn`. `leader` was promoted then. `fields` is the number of fields in the stored line."""

    timeline: int
    lsn: Lsn
    reason: str
    timestamp: str = ""
    leader: str = ""
    fields: int = 5


class History(NamedTuple):
    """`known` is False when the key is absent or unreadable: then the cluster's timeline is not known."""

    lines: tuple[HistoryLine, ...] = ()
    known: bool = False

    @property
    def timeline(self) -> int:
        """The cluster's timeline; 0 when unknown (no constraint)."""
        if not self.known:
            return 0
        return self.lines[-1].timeline + 1 if self.lines else 1

    @property
    def timeline_history(self) -> TimelineHistory:
        """The ancestors of the cluster's timeline, as a server's history file lists them.

        Skipped numbers, which end where they begin, are left out.
        """
        pairs = zip((None, *self.lines), self.lines, strict=False)
        real = (line for before, line in pairs if before is None or line.lsn != before.lsn)
        return TimelineHistory(self.timeline, tuple(Switch(line.timeline, line.lsn, line.reason) for line in real))

    @property
    def promotions(self) -> tuple[tuple[HistoryLine, int], ...]:
        """Each timeline that really ended, with the number of the one that followed. Skipped numbers are left out."""
        real: list[tuple[HistoryLine, int]] = []
        for line in self.lines:
            if line.reason == SKIPPED_REASON and real:
                ended, _ = real.pop()
                real.append((ended._replace(timestamp=line.timestamp, leader=line.leader), line.timeline + 1))
            else:
                real.append((line, line.timeline + 1))
        return tuple(real)


class TimelineClaim(NamedTuple):
    """The highest timeline that a member was about to open. `/history` shows whether it did.

    Stored in the key `promotion`, which Patroni ignores.
    """

    timeline: int = 0
    member: str = ""


SKIPPED_REASON = "claimed by a promotion that did not come to its end"


def updated_history(
    stored: History, server_history: TimelineHistory, leader: str, timestamp: str, limit: int = 0
) -> History:
    """`/history` as the leader writes it from its server's own history; `limit` 0 keeps all lines.

    A stored line keeps its time and leader if its timeline and LSN match. A new last line gets `leader` and `timestamp`, the
    time of the promotion.
    """
    known = {(line.timeline, line.lsn): line for line in stored.lines}
    found = [known.get((timeline, lsn)) or HistoryLine(timeline, lsn, why) for timeline, lsn, why in server_history.switches]
    lines = _without_gaps(found, server_history.timeline, known)
    if lines and not lines[-1].leader:
        lines[-1] = lines[-1]._replace(timestamp=lines[-1].timestamp or timestamp, leader=leader, fields=5)
    return History(tuple(lines[-limit:] if limit > 0 else lines), True)


def _without_gaps(
    lines: list[HistoryLine], timeline: int, known: Mapping[tuple[int, Lsn], HistoryLine]
) -> list[HistoryLine]:
    """Adds a line for each skipped number, because Patroni takes the last line's timeline plus one as the cluster's."""
    complete: list[HistoryLine] = []
    next_timelines = [*(line.timeline for line in lines[1:]), timeline]
    for line, next_timeline in zip(lines, next_timelines, strict=False):
        complete.append(line)
        skipped = ((number, line.lsn) for number in range(line.timeline + 1, next_timeline))
        complete += [known.get(switch) or HistoryLine(*switch, SKIPPED_REASON) for switch in skipped]
    return complete
