"""Chooses the archived WAL that a standby can replay after the end of its own WAL, and says what it cannot use. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.backup.continuity import Wal
from pgctl.backup.wal_files import WalFiles
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory


class Continuation(NamedTuple):
    """This is the archived WAL that continues a standby's WAL along the timeline history of `wal`."""

    wal: Wal
    files: tuple[str, ...] = ()
    """The files to replay, in order."""
    omissions: tuple[str, ...] = ()
    """A sentence for each part of the archived WAL that cannot be replayed."""


def find(standby_wal: Wal, end: Lsn, later_histories: Sequence[TimelineHistory], archived: WalFiles) -> Continuation:
    """Returns the continuation of a standby whose WAL ends at `end`.

    It tries the standby's own history, and each later one that branches off at or after `end`. The one whose last file has
    the highest name wins, which prefers the highest timeline.
    """
    timeline = standby_wal.history.timeline
    descendants = [
        history
        for history in later_histories
        if timelines.fork_point(history, timeline) and timelines.agree(history, standby_wal.history)
    ]
    reachable = [
        timelines.with_ordered_switches(history) for history in descendants if timelines.can_follow(history, timeline, end)
    ]
    candidates = [
        _follow_history(Wal(history, standby_wal.segment_size), end, archived)
        for history in (standby_wal.history, *reachable)
    ]
    best = max(candidates, key=lambda candidate: (candidate.files[-1:], candidate.wal.history.timeline))
    missed_forks = (
        f"Timeline {history.timeline} was left, because it branches off before {lsns.show(end)}, "
        "which this server had passed."
        for history in descendants
        if history.timeline > best.wal.history.timeline and not timelines.can_follow(history, timeline, end)
    )
    return best._replace(omissions=(*best.omissions, *missed_forks))


def _follow_history(wal: Wal, end: Lsn, archived: WalFiles) -> Continuation:
    """Returns the archived segments of one timeline history, from the LSN `end` up to the first missing one."""
    first = end // wal.segment_size
    present = {number for run in wal.runs(archived) for number in range(max(first, run.start), run.stop)}
    first_missing = first
    while first_missing in present:
        first_missing += 1
    names = [wal.name(number) for number in range(first, first_missing)]
    # A promotion archives the end of the former timeline at once, and the first segment of its own only when that is full.
    # So if a timeline ends within the missing segment, the file of that timeline has the WAL up to the switch.
    covered_until = max(end, first_missing * wal.segment_size)
    for switch in wal.history.switches:
        if switch.lsn > covered_until and switch.lsn // wal.segment_size == first_missing:
            former_wal = Wal(TimelineHistory(switch.timeline), wal.segment_size)
            is_complete = any(first_missing in run for run in former_wal.runs(archived))
            names.append(former_wal.name(first_missing) + ("" if is_complete else ".partial"))
            break
    # If the archive has no segment after the first missing one, its WAL simply ends there, and nothing is omitted.
    if max(present, default=0) <= first_missing:
        return Continuation(wal, tuple(names))
    omission = f"The WAL up to {wal.name(max(present))} was left, because no repository has {wal.name(first_missing)}."
    return Continuation(wal, tuple(names), (omission,))
