"""Timelines: histories, fork points, ancestry, and the need of a rewind.

A timeline number alone says nothing about ancestry: two servers that are promoted separately both reach timeline 2. So
numbers alone are compared only where PostgreSQL does so: a higher local timeline cannot be an ancestor.

A history is a list of (timeline, switch point). The WAL of that timeline is shared up to the switch point, and not beyond. A
server on timeline t whose last record ends at p can follow a primary whose history holds (t, s) if and only if p <= s.
Source: PostgreSQL 15, 26.3.5 Timelines.
"""

from enum import StrEnum
from functools import lru_cache
from itertools import accumulate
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

    SEEN_BY_REWIND = "seen by pg_rewind"  # it compares the switch points
    UNSEEN = "not seen by pg_rewind"  # it treats timelines with equal numbers or switch points as the same
    HALF_REWOUND = "half rewound with another server"  # the data matches neither server, and must be cloned
    WAL_RESET = "by pg_resetwal"  # the other server may have lost commits that the data here have


@lru_cache(maxsize=4)  # each reading of the server asks, and the file grows with each promotion
def parse(timeline: int, text: str) -> TimelineHistory:
    """Parses `<timeline>.history`. Skips comments, as PostgreSQL does, and any other line that is not a switch."""
    switches = []
    for line in text.splitlines():
        words = line.strip().split(None, 2)
        if len(words) < 2 or words[0].startswith("#") or not words[0].isdigit():
            continue
        try:
            switches.append(Switch(int(words[0]), lsns.parse(words[1]), words[2] if len(words) > 2 else ""))
        except ValueError:
            continue
    return TimelineHistory(timeline, tuple(switches))


def show(history: TimelineHistory) -> str:
    """Returns the text of its history file."""
    return "".join(f"{each.timeline}\t{lsns.show(each.lsn)}\t{each.reason}\n" for each in history.switches)


def with_ordered_switches(history: TimelineHistory) -> TimelineHistory:
    """Returns the history with each switch point lowered, if need be, so that none lies after a later timeline's.

    A recovery that stops before its target timeline began still lists that as the parent of its own.
    """
    ends = reversed([*accumulate((switch.lsn for switch in reversed(history.switches)), min)])
    return history._replace(switches=tuple(each._replace(lsn=end) for each, end in zip(history.switches, ends, strict=True)))


def lineage(history: TimelineHistory) -> list[TimelineHistory]:
    """Returns the history of each ancestor, oldest first, and then this one."""
    return [*(TimelineHistory(each.timeline, history.switches[:at]) for at, each in enumerate(history.switches)), history]


def fork_point(history: TimelineHistory, timeline: int) -> Lsn | None:
    """Returns the LSN at which this history left `timeline`; None if that is not an ancestor."""
    for switch in history.switches:
        if switch.timeline == timeline:
            return switch.lsn
    return None


def agree(one: TimelineHistory, other: TimelineHistory) -> bool:
    """Returns whether both histories have the same switch point for each timeline that both list.

    Two servers that were promoted separately can have opened the same timeline number.
    """
    others = {switch.timeline: switch.lsn for switch in other.switches}
    return all(others.get(switch.timeline, switch.lsn) == switch.lsn for switch in one.switches)


class WalRange(NamedTuple):
    """The WAL of one timeline from `begin` to `end`, or to wherever it ends."""

    timeline: int
    begin: Lsn
    end: Lsn | None = None


def diverged_ranges(own: TimelineHistory, other: TimelineHistory) -> tuple[WalRange, ...]:
    """Returns the WAL of the own history that the other one lacks, whichever timeline is the newer one."""
    # Each timeline is paired with its end. The newest one has no end yet.
    ours = [*((switch.timeline, switch.lsn) for switch in own.switches), (own.timeline, None)]
    theirs = [*((switch.timeline, switch.lsn) for switch in other.switches), (other.timeline, None)]
    if ours[0][0] != theirs[0][0]:  # the own history file is missing
        fork = fork_point(other, own.timeline)
        return () if fork is None else (WalRange(own.timeline, fork),)
    diverged_at: Lsn | None = None
    for (timeline, end), (their_timeline, their_end) in zip(ours, theirs, strict=False):
        if timeline != their_timeline:
            break
        ends = [each for each in (end, their_end) if each is not None]
        diverged_at = min(ends, default=None)
        if end != their_end:
            break
    ranges = []
    for timeline, end in ours:
        if diverged_at is not None and (end is None or end > diverged_at):
            ranges.append(WalRange(timeline, diverged_at, end))
            diverged_at = end
    return tuple(ranges)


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
