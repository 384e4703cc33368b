"""Decides which timeline history files a standby has in pg_wal, when it starts and when it is promoted. Pure.

Invariant. The history that a promotion writes lists only timelines that the server's WAL went through.

The danger. A standby takes the newest history file in pg_wal as its *target* timeline. Where it lacks a segment of the
target, it reads that of an ancestor, also beyond the switch point. And a promotion names the target as the parent of the new
timeline, whether or not the replay has reached it. Other members would then follow, or be rewound, by a false history.

So the end of the WAL decides, and never a checkpoint, which may lie long before it:

1. A standby starts with no history file that its WAL has passed the switch point of (`for_start`).
2. A standby whose target is out of reach is started again without that target before it is promoted (`for_promotion`).

A *placeholder* is a history file without switches. It stands for a number that is no ancestor of the target, because
PostgreSQL looks for one number after the other.

The premises are these:

* The agent starts and promotes the server. A promotion by hand skips step 2, and may take a number that the cluster uses
  too, so histories are compared by their switch points and never by their numbers alone (`timelines.agree`).
* No history file arrives later that the WAL has passed. An upstream sends only those of its own ancestry, and the archive's
  are not fetched (`cluster_timelines.guarded`), except in a standby cluster.

Source: PostgreSQL 15, xlogrecovery.c (XLogFileReadAnyTLI), xlog.c (StartupXLOG), timeline.c (findNewestTimeLine).
"""

from collections.abc import Callable, Mapping

from pgctl.model.server.server_config import KnownTimelines
from pgctl.model.server.server_state import WalEnd
from pgctl.model.wal import timelines
from pgctl.model.wal.timelines import TimelineHistory

HistoryFiles = Mapping[int, TimelineHistory]
"""The history files in pg_wal, by their timelines."""


def for_start(files: HistoryFiles, end: WalEnd, known: KnownTimelines | None) -> HistoryFiles:
    """Returns the files that a standby should have, if its WAL ends at `end`. `known` is what the DCS says, if anything.

    Data that can follow the cluster's history get its files. Of other later timelines they keep only those that a leader
    may have just begun, as an upstream sends the real ones again.
    """
    own = _own_history(files, end)
    later = {number: history for number, history in files.items() if _continues(history, own, end)}
    if known is not None and timelines.agree(own, known.history) and timelines.can_follow(known.history, *end):
        may_be_real = {
            number: history
            for number, history in later.items()
            if number <= known.newest and timelines.agree(history, known.history)
        }
        later = _files_of_cluster(own, known.history) | may_be_real
    target = max(later, default=end.timeline)
    placeholders = {number: TimelineHistory(number) for number in files if end.timeline < number < target}
    return placeholders | later | {number: history for number, history in files.items() if _is_passed(history, end)}


def for_promotion(
    files: HistoryFiles, end: WalEnd, is_archived: Callable[[TimelineHistory], bool]
) -> TimelineHistory | None:
    """Returns the history with which a standby must start again before its promotion, or None if it need not.

    The promotion first replays what the archive has. `is_archived` says whether that has the beginning of a timeline.
    """
    own = _own_history(files, end)
    later = [history for number, history in sorted(files.items()) if number > end.timeline and history.switches]
    if not later:
        return None
    target = later[-1]
    ancestors = (history for history in reversed(timelines.lineage(target)) if _continues(history, own, end))
    reached = next((history for history in ancestors if is_archived(history)), own)
    return None if reached == target else reached


def _own_history(files: HistoryFiles, end: WalEnd) -> TimelineHistory:
    return files.get(end.timeline, TimelineHistory(end.timeline))


def _continues(history: TimelineHistory, own: TimelineHistory, end: WalEnd) -> bool:
    """Returns whether this is a later timeline that has all of the local WAL."""
    return history.timeline > end.timeline and timelines.agree(history, own) and timelines.can_follow(history, *end)


def _is_passed(history: TimelineHistory, end: WalEnd) -> bool:
    """Returns whether the file is of the data's own timeline or an earlier one. An empty one of its own does not count."""
    return history.timeline < end.timeline or (history.timeline == end.timeline and bool(history.switches))


def _files_of_cluster(own: TimelineHistory, cluster: TimelineHistory) -> dict[int, TimelineHistory]:
    """Returns a file for each number from the data's timeline up to the cluster's. Timeline 1 has none."""
    # With max_timelines_history the DCS lacks the oldest switches, which the data's own history has.
    switches = {switch.timeline: switch for switch in (*cluster.switches, *own.switches)}
    complete = TimelineHistory(cluster.timeline, tuple(switches[number] for number in sorted(switches)))
    placeholders = {number: TimelineHistory(number) for number in range(own.timeline + 1, cluster.timeline)}
    ancestors = (history for history in timelines.lineage(complete) if history.timeline >= own.timeline)
    return placeholders | {history.timeline: history for history in ancestors if history.switches}
