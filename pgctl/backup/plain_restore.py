"""Makes sure that a plain `pgbackrest restore`, run without pgctl, gets this cluster's data, or says what it needs. Pure.

By default pgBackRest takes the newest backup. PostgreSQL then asks for the history files of the following timelines until
one is missing, and follows the last that it got. So a skipped number hides all later WAL, and a higher timeline of another
cluster leads to that cluster's data. Source: PostgreSQL 15, timeline.c (findNewestTimeLine).
"""

from collections.abc import Collection

from pgctl.backup.contents import Archive
from pgctl.backup.rules import catalog
from pgctl.model.features.backups import RepositoryState
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory

_PLACEHOLDER = "# this timeline is no part of the cluster's history\n"
"""The text of a history file that only fills a skipped number."""


def missing_histories(archive: Archive, history: TimelineHistory, present: Collection[int]) -> dict[int, str]:
    """Returns timeline → text of the history files that are missing between the oldest backup and the last timeline.

    The highest comes first, so that no restore meanwhile takes a skipped timeline for the last one.
    """
    oldest = min((stored.backup.timeline for stored in archive.stored_backups), default=history.timeline)
    texts = {ancestor.timeline: timelines.show(ancestor) for ancestor in timelines.lineage(history)}
    missing = (timeline for timeline in range(history.timeline, oldest, -1) if timeline not in present)
    return {timeline: texts.get(timeline) or _PLACEHOLDER for timeline in missing}


def with_restore_options(state: RepositoryState, archive: Archive, history: TimelineHistory) -> RepositoryState:
    """Returns the state with the backup and the timeline to name where pgBackRest's defaults leave `history`."""
    in_history = [stored for stored in archive.stored_backups if catalog.is_in_history(stored.backup, history)]
    newest_is_foreign = bool(in_history) and in_history[-1] != archive.stored_backups[-1]
    return state._replace(
        restore_set=in_history[-1].backup.label if newest_is_foreign else "",
        restore_timeline=history.timeline if state.highest_timeline > history.timeline else 0,
    )
