"""What `pgbackrest restore` needs to get the service's data without pgctl. Pure.

By default it takes the newest backup. PostgreSQL then asks for the history files of the following numbers until one is
missing, and follows the last that it got. So a skipped number hides all later WAL, and a higher timeline of another cluster
leads to that cluster's data. Source: PostgreSQL 15, timeline.c (findNewestTimeLine).
"""

from collections.abc import Collection

from pgctl.backup.contents import Archive
from pgctl.backup.rules import catalog
from pgctl.model.features.backups import RepositoryState
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory

_SKIPPED = "# this timeline is no part of the cluster's history\n"


def missing_histories(archive: Archive, line: TimelineHistory, present: Collection[int]) -> dict[int, str]:
    """Returns timeline → text of the history files that are missing between the oldest backup and the end of `line`.

    The highest comes first, so that no restore meanwhile takes a skipped timeline for the last one.
    """
    oldest = min((each.backup.timeline for each in archive.stored_backups), default=line.timeline)
    texts = {each.timeline: timelines.show(each) for each in timelines.lineage(line)}
    return {number: texts.get(number) or _SKIPPED for number in range(line.timeline, oldest, -1) if number not in present}


def with_restore_options(state: RepositoryState, archive: Archive, line: TimelineHistory) -> RepositoryState:
    """Notes which of pgBackRest's defaults lead away from `line`."""
    own = [each for each in archive.stored_backups if catalog.is_in_history(each.backup, line)]
    return state._replace(
        restore_set=own[-1].backup.label if own and own[-1] != archive.stored_backups[-1] else "",
        restore_timeline=line.timeline if state.highest_timeline > line.timeline else 0,
    )
