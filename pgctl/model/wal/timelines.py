"""Timelines: histories, fork points, ancestry, and the need of a rewind.

A timeline number alone says nothing about ancestry: two servers that are promoted separately both reach timeline 2. So
numbers alone are compared only where PostgreSQL does so: a higher local timeline cannot be an ancestor.

A history is a list of (timeline, switch point). The WAL of that timeline is shared up to the switch point, and not beyond. A
server on timeline t whose last record ends at p can follow a primary whose history holds (t, s) if and only if p <= s.
Source: PostgreSQL 15, 26.3.5 Timelines.
"""

from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn


class Switch(NamedTuple):
    """The end of a timeline: `lsn` is its switch point, `reason` PostgreSQL's words."""

    timeline: int
    lsn: Lsn
    reason: str = ""


class TimelineHistory(NamedTuple):
    """The ancestors of `timeline`, oldest first."""

    timeline: int
    switches: tuple[Switch, ...] = ()
    parted: "Parting | None" = None
    """How the data here diverged from another server's, although the numbers show the same timeline."""


class Parting(StrEnum):
    """How two servers differ although they have the same timeline number."""

    SEEN_BY_REWIND = "seen by pg_rewind"  # pg_rewind compares the switch points
    UNSEEN = "not seen by pg_rewind"  # pg_rewind treats timelines with equal numbers or switch points as the same
    HALF_REWOUND = "half rewound with another server"  # the data matches neither server, and must be cloned
    WAL_RESET = "by pg_resetwal"  # the other server may have lost commits that the data here have


@lru_cache(maxsize=4)  # each reading of the server asks, and the file grows with each promotion
def parse(timeline: int, text: str) -> TimelineHistory:
    """Parses `<timeline>.history`. Skips comments, as PostgreSQL does, and any other line that is not a switch."""
    switches = []
    for line in text.splitlines():
        words = line.strip().split(maxsplit=2)
        if len(words) < 2 or words[0].startswith("#") or not words[0].isdigit():
            continue
        reason = words[2] if len(words) > 2 else ""
        try:
            switches.append(Switch(timeline=int(words[0]), lsn=lsns.parse(words[1]), reason=reason))
        except ValueError:
            continue
    return TimelineHistory(timeline, tuple(switches))


def show(history: TimelineHistory) -> str:
    """Returns the text of its history file."""
    return "".join(f"{switch.timeline}\t{lsns.show(switch.lsn)}\t{switch.reason}\n" for switch in history.switches)


def with_ordered_switches(history: TimelineHistory) -> TimelineHistory:
    """Returns the history with each switch point lowered, if need be, so that none lies after a later timeline's.

    A recovery may stop before the point at which its target timeline began. The history of the new timeline still lists the
    target timeline as its parent, so the last switch point then lies before an earlier one.
    """
    newest_first: list[Switch] = []
    for switch in reversed(history.switches):
        lsn = min(switch.lsn, newest_first[-1].lsn) if newest_first else switch.lsn
        newest_first.append(switch._replace(lsn=lsn))
    return history._replace(switches=tuple(reversed(newest_first)))


def lineage(history: TimelineHistory) -> list[TimelineHistory]:
    """Returns the history of each ancestor, oldest first, and then this one."""
    ancestors = [TimelineHistory(switch.timeline, history.switches[:index]) for index, switch in enumerate(history.switches)]
    return [*ancestors, history]


def fork_point(history: TimelineHistory, timeline: int) -> Lsn | None:
    """Returns the LSN at which this history left `timeline`; None if that is not an ancestor."""
    for switch in with_ordered_switches(history).switches:
        if switch.timeline == timeline:
            return switch.lsn
    return None


def agree(one: TimelineHistory, other: TimelineHistory) -> bool:
    """Returns whether both histories have the same switch point for each timeline that both list.

    Two servers that were promoted separately can have opened the same timeline number.
    """
    other_switch_points = {switch.timeline: switch.lsn for switch in other.switches}
    return all(other_switch_points.get(switch.timeline, switch.lsn) == switch.lsn for switch in one.switches)


class WalRange(NamedTuple):
    """The WAL of one timeline from `begin` to `end`, or to wherever it ends."""

    timeline: int
    begin: Lsn
    end: Lsn | None = None


def diverged_ranges(local: TimelineHistory, other: TimelineHistory) -> tuple[WalRange, ...]:
    """Returns the WAL of the local history that the other one lacks, whichever timeline is the newer one."""
    local_ends = _timeline_ends(with_ordered_switches(local))
    other_ends = _timeline_ends(with_ordered_switches(other))
    local_first_timeline, _ = local_ends[0]
    other_first_timeline, _ = other_ends[0]
    if local_first_timeline != other_first_timeline:
        # The local history file is missing, so only the other history can tell where it left the local timeline.
        fork = fork_point(other, local.timeline)
        return () if fork is None else (WalRange(local.timeline, fork),)
    # Each local timeline that reaches beyond the shared WAL gives one range, which begins where the previous range ends.
    range_begin = _end_of_shared_wal(local_ends, other_ends)
    ranges = []
    for timeline, end in local_ends:
        if range_begin is not None and (end is None or end > range_begin):
            ranges.append(WalRange(timeline, range_begin, end))
            range_begin = end
    return tuple(ranges)


def misleads_rewind(local: TimelineHistory, other: TimelineHistory) -> bool:
    """Returns whether pg_rewind would go back too little, as it believes a switch point that `other` never reached."""
    local_ends = _timeline_ends(local)
    stated_fork = _end_of_shared_wal(local_ends, _timeline_ends(other))
    return stated_fork != _end_of_shared_wal(local_ends, _timeline_ends(with_ordered_switches(other)))


def _timeline_ends(history: TimelineHistory) -> list[tuple[int, Lsn | None]]:
    """Returns each timeline with its end, oldest first. The newest one has no end yet."""
    return [*((switch.timeline, switch.lsn) for switch in history.switches), (history.timeline, None)]


def _end_of_shared_wal(local_ends: list[tuple[int, Lsn | None]], other_ends: list[tuple[int, Lsn | None]]) -> Lsn | None:
    """Returns the position up to which two histories have the same WAL, or None if the histories are the same."""
    shared_until: Lsn | None = None
    for (timeline, end), (other_timeline, other_end) in zip(local_ends, other_ends, strict=False):
        if timeline != other_timeline:
            break
        # Both have this timeline, and share its WAL until the first of them leaves it. An end of None is still open.
        shared_until = min((lsn for lsn in (end, other_end) if lsn is not None), default=None)
        if end != other_end:
            break
    return shared_until


def can_follow(history: TimelineHistory, timeline: int, end: Lsn) -> bool:
    """Returns whether a server on `timeline` whose last WAL record ends at `end` may stream from a primary with `history`.

    `end` is the replayed position of a standby, or the end of the last checkpoint record of a stopped primary.
    """
    if timeline == history.timeline:
        return True
    if timeline > history.timeline:
        return False
    fork = fork_point(history, timeline)
    return fork is not None and end <= fork
