"""Which archived WAL continues that of a standby, and which it cannot use. Pure."""

from collections.abc import Sequence
from itertools import count, takewhile
from typing import NamedTuple

from pgctl.backup.continuity import Wal
from pgctl.backup.wal_files import WalFiles
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory


class Continuation(NamedTuple):
    """The `files` to replay, in order, which belong to the history of `wal`. `left` has a sentence for each other part."""

    wal: Wal
    files: tuple[str, ...] = ()
    omissions: tuple[str, ...] = ()


def find(own: Wal, end: Lsn, later: Sequence[TimelineHistory], archived: WalFiles) -> Continuation:
    """Returns the way from `end` on the standby's `own` history to the highest of the `later` timelines that it reaches."""
    timeline = own.history.timeline
    descendants = [line for line in later if timelines.fork_point(line, timeline) and timelines.agree(line, own.history)]
    followed = [timelines.with_ordered_switches(line) for line in descendants if timelines.can_follow(line, timeline, end)]
    ways = [_along(Wal(line, own.segment_size), end, archived) for line in (own.history, *followed)]
    best = max(ways, key=lambda way: (way.files[-1:], way.wal.history.timeline))
    forks = (
        f"Timeline {line.timeline} was left, because it branches off before {lsns.show(end)}, which this server had passed."
        for line in descendants
        if line.timeline > best.wal.history.timeline and not timelines.can_follow(line, timeline, end)
    )
    return best._replace(omissions=(*best.omissions, *forks))


def _along(wal: Wal, end: Lsn, archived: WalFiles) -> Continuation:
    """Follows one history up to its first hole."""
    first = end // wal.segment_size
    present = {number for run in wal.runs(archived) for number in range(max(first, run.start), run.stop)}
    names = [wal.name(number) for number in takewhile(present.__contains__, count(first))]
    missing = first + len(names)
    # A promotion archives the end of the former timeline at once, and the first segment of its own only when that is full.
    ended = (each for each in wal.history.switches if each.lsn > max(end, missing * wal.segment_size))
    if (switch := next((each for each in ended if each.lsn // wal.segment_size == missing), None)) is not None:
        former = Wal(TimelineHistory(switch.timeline), wal.segment_size)
        is_complete = any(missing in run for run in former.runs(archived))
        names.append(former.name(missing) + ("" if is_complete else ".partial"))
    if max(present, default=0) <= missing:
        return Continuation(wal, tuple(names))
    left = f"The WAL up to {wal.name(max(present))} was left, because no repository has {wal.name(missing)}."
    return Continuation(wal, tuple(names), (left,))
