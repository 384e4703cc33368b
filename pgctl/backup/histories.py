"""Chooses the timeline history to restore when the cluster is lost and only its repository can be asked.

Several clusters may have archived into one repository. The *service* is the one that the applications wrote to. The cluster
that owns the repository leaves a *record* of each of its timelines there (see `ownership`), so the last recorded timeline is
the service's. A later, unrecorded timeline may come from a failover just before the loss, or from a server that was promoted
by mistake. It is followed only if no archived WAL is lost by that. Otherwise the operator must choose.

The operator must also choose if a former owner has archived WAL after it was replaced. A rebuild takes the repository over
in the belief that the former owner is lost, and such WAL disproves that.

A *history* is a timeline with its ancestors. A *rebuild* is the restore of a lost cluster on new hosts. A *rival* is another
history that may be the service's, and has archived WAL which the newest history lacks.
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
    """Answers questions about the timelines of one archive. It reads files lazily, so each method may raise ServerError."""

    def __init__(self, ask: AskPgBackRest, archive: Archive, inventory: Inventory) -> None:
        self._archive = archive
        self._records = ownership.parse_records(inventory.top_level_names)
        self._timelines_with_file = timelines_with_history_file(inventory.top_level_names)
        self._last_segments = {int(name[:8], 16): name for name in sorted(inventory.files.ends)}
        """The last archived segment of each timeline, in ascending order of the timelines."""
        self._read_time = inventory.read_time
        self._read_history = cache(partial(contents.read_history, ask, archive))
        self.last_record = self._records[-1] if self._records else None

    def choose(self, to: datetime | None = None) -> TimelineHistory:
        """Returns the history that leads to the service's data at the time `to`, or to its latest.

        Raises AmbiguousHistory.
        """
        history = self._service_history()
        if to is not None:
            history = self._history_serving_at(history, to.timestamp())
        self._require_history_file(history.timeline)
        archived = self.archived_part(history)
        # If the service's last timeline has no archived WAL, recovery stays on its parent, and replays WAL that the service
        # has abandoned. That does no harm if the target lies before the last timeline began.
        ends_before_last_timeline = to is not None and to.timestamp() < self._began_at(history)
        if self.needs_first_segment(history) and not ends_before_last_timeline:
            raise AmbiguousHistory(
                f"the service continued on timeline {history.timeline}, of which no WAL was archived",
                detail=f"{self.describe(archived)}, which goes beyond the point where the service left it",
                hint=f"Restore that with --timeline {archived.timeline}, if need be with --to.",
            )
        return archived

    def _require_history_file(self, timeline: int) -> None:
        """Raises AmbiguousHistory if only that file could connect the timeline to a backup, and it is missing.

        A segment can arrive before the file, as uploads run in parallel, and a stop archives the last segment on its own.
        """
        backup_timelines = {stored.backup.timeline for stored in self._archive.stored_backups}
        if backup_timelines and timeline > max(backup_timelines) and timeline not in self._timelines_with_file:
            raise AmbiguousHistory(
                f"the repository lacks {continuity.history_name(timeline)}, so timeline {timeline} cannot be restored",
                detail="; ".join(self.describe_after(0)),
                hint="If its cluster still exists, start it, and it archives that file. Otherwise choose an earlier "
                "timeline with --timeline.",
            )

    def history(self, timeline: int) -> TimelineHistory:
        """Returns the history of a timeline. Without a history file it has no ancestors."""
        if timeline not in self._timelines_with_file:
            return TimelineHistory(timeline)
        return self._read_history(continuity.history_name(timeline))

    def has_wal(self, timeline: int) -> bool:
        return timeline in self._last_segments

    def archived_part(self, history: TimelineHistory) -> TimelineHistory:
        """Returns the history without its last timelines, as far as those have no WAL in the archive yet."""
        return next(
            (ancestor for ancestor in reversed(timelines.lineage(history)) if self.has_wal(ancestor.timeline)), history
        )

    def loses_wal(self, other: TimelineHistory, history: TimelineHistory) -> bool:
        """Returns whether following `history` would lose WAL that the last timeline of `other` has archived."""
        last_segment = self._last_segments.get(other.timeline)
        if last_segment is None:
            return False
        wal = Wal(timelines.with_ordered_switches(history), self._archive.segment_size)
        is_replayed_along_history = bool(wal.numbers([last_segment]))
        return not is_replayed_along_history

    def needs_first_segment(self, history: TimelineHistory) -> bool:
        """Returns whether the last timeline has no archived WAL yet, so that recovery would replay abandoned WAL instead."""
        archived = self.archived_part(history)
        return archived != history and self.loses_wal(archived, history)

    def describe(self, history: TimelineHistory) -> str:
        """Returns a text such as `timeline 3 (recorded by prod, left timeline 2 at 0/5000000) has WAL until ...`."""
        recorded = [f"recorded by {record.cluster}" for record in self._records if record.timeline == history.timeline]
        forks = [f"left timeline {switch.timeline} at {lsns.show(switch.lsn)}" for switch in history.switches]
        origin = ", ".join((*recorded[-1:], *forks[-1:]))
        origin_note = f" ({origin})" if origin else ""
        wal = f"WAL until {show_time(self._last_archived_at(history))}" if self.has_wal(history.timeline) else "no WAL"
        return f"timeline {history.timeline}{origin_note} has {wal}"

    def describe_after(self, timeline: int) -> tuple[str, ...]:
        """Describes each timeline with WAL and a higher number."""
        return tuple(self.describe(self.history(number)) for number in self._last_segments if number > timeline)

    def describe_others(self, history: TimelineHistory) -> tuple[str, ...]:
        """Describes the timelines that somebody might expect instead: those of former owners, and higher ones."""
        last_timeline_by_owner = {record.owner: record.timeline for record in self._records}
        descriptions = []
        for timeline in sorted(set(last_timeline_by_owner.values())):
            if timeline < history.timeline and self.loses_wal(self.history(timeline), history):
                descriptions.append(self.describe(self.history(timeline)))
        return (*descriptions, *self.describe_after(history.timeline))

    def require_rebuild_follows(self, history: TimelineHistory) -> None:
        """Raises ServerError unless a rebuild would get all that a cluster with this history has archived."""
        chosen = self.choose()
        if chosen.timeline != self.archived_part(history).timeline or not timelines.agree(chosen, history):
            raise ServerError(
                f"a rebuild would not restore this cluster's timeline {history.timeline}, but another history",
                detail=self.describe(chosen),
            )

    def _service_history(self) -> TimelineHistory:
        """Returns the newest history, unless another one may be the service's as well. Raises AmbiguousHistory then."""
        record = self.last_record
        # `record.highest` was the archive's highest timeline when the record was written, so any above it began later.
        unrecorded = [self.history(number) for number in self._last_segments if record is None or number > record.highest]
        recorded = [self.history(record.timeline)] if record is not None else []
        oldest_first = recorded + unrecorded
        newest = oldest_first[-1] if oldest_first else TimelineHistory(1)
        # A rival has archived WAL that `newest` would lose. It is a former owner's, the recorded, or an unrecorded history.
        rivals = [other for other in self._surviving_former_owners() if self.loses_wal(other, newest)]
        rivals += [other for other in recorded if other != newest and not self._continues_without_loss(other, newest)]
        rivals += [other for other in unrecorded[:-1] if self._is_rival(other, newest)]
        if rivals:
            candidates = (*rivals, newest)
            choices = " or ".join(f"--timeline {candidate.timeline}" for candidate in candidates)
            raise AmbiguousHistory(
                "the repository has more than one history that may be the service's",
                detail="; ".join(map(self.describe, candidates)),
                hint=f"Choose the one that your applications wrote to, with {choices}. If its cluster runs, "
                "`pgctl backup enable REPOSITORY --take-over` there records that choice.",
            )
        return newest

    def _surviving_former_owners(self) -> list[TimelineHistory]:
        """Returns the histories of former owners that archived WAL after the present owner took the repository over.

        The owner's own partner in a pair does not count, because between those two the higher term decides.
        """
        # The first record of the present owner marks its take-over.
        take_over = next((record for record in self._records if record.owner == self._records[-1].owner), None)
        if take_over is None:
            return []
        last_records = {record.owner: record for record in self._records}.values()
        timelines_outside_pair = {
            record.timeline for record in last_records if not take_over.pair or record.pair != take_over.pair
        }
        former_histories = (
            self.history(timeline)
            for timeline in self._last_segments
            if timeline in timelines_outside_pair and timeline < take_over.timeline
        )
        return [
            history for history in former_histories if self._last_archived_at(history) >= self._read_time(take_over.name)
        ]

    def _continues_without_loss(self, earlier: TimelineHistory, history: TimelineHistory) -> bool:
        """Returns whether `history` descends from `earlier`, and includes all of its archived WAL."""
        return timelines.fork_point(history, earlier.timeline) is not None and not self.loses_wal(earlier, history)

    def _is_rival(self, other: TimelineHistory, history: TimelineHistory) -> bool:
        """Returns whether `other` has restorable WAL that `history` lacks, and did not end when `history` replaced it."""
        has_backup = any(catalog.is_in_history(stored.backup, other) for stored in self._archive.stored_backups)
        if not has_backup or not self.loses_wal(other, history):
            return False
        # The successor is the first timeline of `history` with a higher number than `other`.
        successor = next(ancestor for ancestor in timelines.lineage(history) if ancestor.timeline > other.timeline)
        is_ancestor = timelines.fork_point(history, other.timeline) is not None
        # The two are separate branches, and no point-in-time recovery shows that `other` was abandoned on purpose.
        if not is_ancestor and not _began_by_recovery(successor):
            return True
        # Otherwise `other` was replaced, and is a rival only if it went on archiving afterwards.
        replaced_at = self._began_at(successor)
        other_ended_at = self._last_archived_at(other)
        # Late uploads are tolerated for a short time, but not after the last WAL of `history`.
        tolerated_until = min(replaced_at + _HANDED_OVER_WITHIN, self._last_archived_at(history))
        return other_ended_at > max(replaced_at, tolerated_until)

    def _history_serving_at(self, history: TimelineHistory, moment: float) -> TimelineHistory:
        """Returns the history that served at `moment`: `history`, unless a later point-in-time recovery abandoned it.

        An abandoned history is continued through its later failovers, because recovery needs a commit after its target, and
        that may be on the next timeline.
        """
        lineage = timelines.lineage(history)
        if not any(_began_by_recovery(ancestor) and self._began_at(ancestor) > moment for ancestor in lineage):
            return history
        candidates = self._histories_that_may_have_served(history)
        # The last of them to begin by `moment` was serving then.
        serving = next((other for other in reversed(candidates) if self._began_at(other) <= moment), lineage[0])
        # Follow its failovers after `moment`. Where it has two children, an ancestor of `history` is preferred.
        ancestors_first = sorted(candidates, key=lambda other: other not in lineage)
        for later in ancestors_first:
            parent = later.switches[-1].timeline if later.switches else None
            if parent == serving.timeline and self._began_at(later) > moment and not _began_by_recovery(later):
                serving = later
        return serving

    def _histories_that_may_have_served(self, history: TimelineHistory) -> list[TimelineHistory]:
        """Returns the archived histories that the applications may have written to, in the order in which they began.

        These are the ancestors of `history`, the recorded timelines, and the timelines from before the first record.
        """
        ancestors = {ancestor.timeline for ancestor in timelines.lineage(history)}
        service_timelines = ancestors | {record.timeline for record in self._records}
        first_recorded = self._records[0].timeline if self._records else history.timeline
        candidates = [
            self.history(timeline)
            for timeline in self._last_segments
            if timeline in service_timelines or timeline < first_recorded
        ]
        return sorted(candidates, key=self._began_at)

    def _began_at(self, history: TimelineHistory) -> float:
        """Returns when the history file of the last timeline was archived; 0 without such a file."""
        if history.timeline not in self._timelines_with_file:
            return 0
        return self._read_time(continuity.history_name(history.timeline))

    def _last_archived_at(self, history: TimelineHistory) -> float:
        """Returns when the last segment of the history's last timeline was archived."""
        return self._read_time(self._last_segments[history.timeline])


def _began_by_recovery(history: TimelineHistory) -> bool:
    """Returns whether a point-in-time recovery began its last timeline."""
    return bool(history.switches) and history.switches[-1].reason.startswith(served.RECOVERY_STOP_REASONS)
