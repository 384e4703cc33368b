"""Chooses the timeline history to restore when there is only the repository to ask. See `ownership` for its records.

The recorded timeline is the service's. A later one that nobody has recorded may be a failover just before the loss, or a
server that was promoted by mistake. It is followed only if no archived WAL is lost by that. Otherwise the operator chooses.

The operator also chooses if a former owner has archived after it was replaced. A rebuild takes the repository in the belief
that its cluster is lost, and such WAL disproves that.
"""

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import cache, partial

from pgctl.backup import contents, continuity, ownership
from pgctl.backup.contents import Archive
from pgctl.backup.continuity import Wal
from pgctl.backup.inventory import AskPgBackRest, Inventory
from pgctl.backup.rules import catalog, served
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives.errors import ServerError

_HANDED_OVER_WITHIN = 60.0
"""Seconds for which the last WAL of a timeline may still arrive after the next one has begun."""


class AmbiguousHistory(ServerError):
    """The repository does not show which history is the service's."""


def timelines_with_history_file(names: Iterable[str]) -> set[int]:
    """Returns the timelines whose history file is among the names."""
    return {int(name[:8], 16) for name in names if re.fullmatch(r"[0-9A-F]{8}\.history", name)}


def highest_timeline(names: Iterable[str]) -> int:
    """Returns the highest timeline that has a history file or a directory of segments among the names; 0 without any."""
    return max((int(name[:8], 16) for name in names if re.match(r"[0-9A-F]{8}", name)), default=0)


def show_time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).astimezone().isoformat(timespec="seconds")


class Histories:
    """The timelines of one archive. Files are read when they are needed, so each method may raise ServerError."""

    def __init__(self, ask: AskPgBackRest, archive: Archive, inventory: Inventory) -> None:
        self._archive = archive
        self._records = ownership.parse_records(inventory.top_level_names)
        self._with_file = timelines_with_history_file(inventory.top_level_names)
        self._last = {int(name[:8], 16): name for name in sorted(inventory.files.ends)}
        self._read_time = inventory.read_time
        self._read_history = cache(partial(contents.read_history, ask, archive))
        self.record = self._records[-1] if self._records else None

    def choose(self, to: datetime | None = None) -> TimelineHistory:
        """Returns the history that leads to the service's data at that time, or to its last. Raises Undecided."""
        line = self._of_service()
        if to is not None:
            line = self._before_recoveries(line, to.timestamp())
        archived = self.archived_part(line)
        is_reached_earlier = to is not None and to.timestamp() < self._began(line)
        if self.needs_first_segment(line) and not is_reached_earlier:
            raise AmbiguousHistory(
                f"the service continued on timeline {line.timeline}, of which no WAL was archived",
                detail=f"{self.describe(archived)}, which goes beyond the point where the service left it",
                hint=f"Restore that with --timeline {archived.timeline}, if need be with --to.",
            )
        return archived

    def history(self, timeline: int) -> TimelineHistory:
        if timeline not in self._with_file:
            return TimelineHistory(timeline)
        return self._read_history(continuity.history_name(timeline))

    def has_wal(self, timeline: int) -> bool:
        return timeline in self._last

    def archived_part(self, line: TimelineHistory) -> TimelineHistory:
        """Returns the history without its last timelines, as far as those have no WAL in the archive yet."""
        return next((each for each in reversed(timelines.lineage(line)) if self.has_wal(each.timeline)), line)

    def loses_wal(self, rival: TimelineHistory, line: TimelineHistory) -> bool:
        """Returns whether the last timeline of `rival` has archived segments that are no part of `line`."""
        last = self._last.get(rival.timeline)
        return last is not None and not Wal(timelines.with_ordered_switches(line), self._archive.segment_size).numbers(
            [last]
        )

    def needs_first_segment(self, line: TimelineHistory) -> bool:
        """Returns whether its last timeline has no WAL yet, so that recovery would take abandoned WAL in its place."""
        archived = self.archived_part(line)
        return archived != line and self.loses_wal(archived, line)

    def describe(self, line: TimelineHistory) -> str:
        recorded = [f"recorded by {each.cluster}" for each in self._records if each.timeline == line.timeline]
        forks = [f"left timeline {each.timeline} at {lsns.show(each.lsn)}" for each in line.switches]
        about = ", ".join((*recorded[-1:], *forks[-1:]))
        wal = f"WAL until {show_time(self._ended(line))}" if self.has_wal(line.timeline) else "no WAL"
        return f"timeline {line.timeline} ({about}) has {wal}" if about else f"timeline {line.timeline} has {wal}"

    def describe_after(self, timeline: int) -> tuple[str, ...]:
        """Describes each timeline with WAL and a higher number."""
        return tuple(self.describe(self.history(number)) for number in self._last if number > timeline)

    def describe_others(self, line: TimelineHistory) -> tuple[str, ...]:
        """Describes the timelines that somebody might expect instead: those of former owners, and higher ones."""
        last_of_owner = {each.owner: each.timeline for each in self._records}
        former = (self.history(number) for number in sorted(set(last_of_owner.values())) if number < line.timeline)
        return (*(self.describe(each) for each in former if self.loses_wal(each, line)), *self.describe_after(line.timeline))

    def require(self, line: TimelineHistory) -> None:
        """Raises ServerError unless a rebuild would get all that a cluster with this history has archived."""
        chosen = self.choose()
        if chosen.timeline != self.archived_part(line).timeline or not timelines.agree(chosen, line):
            raise ServerError(
                f"a rebuild would not restore this cluster's timeline {line.timeline}, but another history",
                detail=self.describe(chosen),
            )

    def _of_service(self) -> TimelineHistory:
        record = self.record
        unrecorded = [self.history(number) for number in self._last if record is None or number > record.highest]
        recorded = [self.history(record.timeline)] if record is not None else []
        newest = (unrecorded or recorded or [TimelineHistory(1)])[-1]
        survivors = [each for each in self._outliving_their_replacement() if self.loses_wal(each, newest)]
        rivals = survivors + [each for each in recorded if each != newest and not self._leads_to(each, newest)]
        rivals += [each for each in unrecorded[:-1] if self._is_rival(each, newest)]
        if rivals:
            possible = (*rivals, newest)
            choices = " or ".join(f"--timeline {each.timeline}" for each in possible)
            raise AmbiguousHistory(
                "the repository has more than one history that may be the service's",
                detail="; ".join(map(self.describe, possible)),
                hint=f"Choose the one that your applications wrote to, with {choices}. If its cluster runs, "
                "`pgctl backup enable REPOSITORY --take-over` there records that choice.",
            )
        return newest

    def _outliving_their_replacement(self) -> list[TimelineHistory]:
        """Returns the timelines of former owners that got WAL after the last take-over. In a pair the term decides."""
        claim = next((each for each in self._records if each.owner == self._records[-1].owner), None)
        if claim is None:
            return []
        last_of_owner = {each.owner: each for each in self._records}
        unpaired = {each.timeline for each in last_of_owner.values() if not claim.pair or each.pair != claim.pair}
        former = (self.history(number) for number in self._last if number in unpaired and number < claim.timeline)
        return [each for each in former if self._ended(each) >= self._read_time(claim.name)]

    def _leads_to(self, earlier: TimelineHistory, line: TimelineHistory) -> bool:
        return timelines.fork_point(line, earlier.timeline) is not None and not self.loses_wal(earlier, line)

    def _is_rival(self, other: TimelineHistory, line: TimelineHistory) -> bool:
        """Returns whether `other` has WAL of its own to restore, and did not end when `line` took its place."""
        has_backup = any(catalog.is_in_history(each.backup, other) for each in self._archive.stored_backups)
        if not has_backup or not self.loses_wal(other, line):
            return False
        successor = next(each for each in timelines.lineage(line) if each.timeline > other.timeline)
        if timelines.fork_point(line, other.timeline) is None and not _is_recovery(successor):
            return True
        began = self._began(successor)
        return self._ended(other) > max(began, min(began + _HANDED_OVER_WITHIN, self._ended(line)))

    def _before_recoveries(self, line: TimelineHistory, moment: float) -> TimelineHistory:
        """Returns the history that served at that moment, which a point-in-time recovery since then has abandoned.

        It is continued through failovers: recovery needs a commit after its target, which may be on the next timeline.
        """
        own = timelines.lineage(line)
        if not any(_is_recovery(each) and self._began(each) > moment for each in own):
            return line
        known = {each.timeline for each in own} | {each.timeline for each in self._records}
        first_recorded = self._records[0].timeline if self._records else line.timeline
        lines = [self.history(number) for number in self._last if number in known or number < first_recorded]
        lines.sort(key=self._began)
        serving = next((each for each in reversed(lines) if self._began(each) <= moment), own[0])
        for later in sorted(lines, key=lambda each: each not in own):
            parent = later.switches[-1].timeline if later.switches else None
            if parent == serving.timeline and self._began(later) > moment and not _is_recovery(later):
                serving = later
        return serving

    def _began(self, line: TimelineHistory) -> float:
        return self._read_time(continuity.history_name(line.timeline)) if line.timeline in self._with_file else 0

    def _ended(self, line: TimelineHistory) -> float:
        return self._read_time(self._last[line.timeline])


def _is_recovery(line: TimelineHistory) -> bool:
    """Returns whether a point-in-time recovery began its last timeline."""
    return bool(line.switches) and line.switches[-1].reason.startswith(served.RECOVERY_STOP_REASONS)
