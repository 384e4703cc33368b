"""Detects whether the local WAL differs from another server's WAL on a timeline of the same number.

Two servers that are promoted independently begin the same timeline. Then the switch points in their histories differ. If
both had the same WAL, the first records after the switch differ, as they contain the time. So the last record that both
servers should have is compared. Its header is enough, as that has a checksum of the content. An earlier record, such as the
last checkpoint, would say nothing about the WAL after it.

A primary that was restored to stale data may also continue its timeline. A standby that has more of that timeline than the
primary has written then has WAL that the primary lost.

The other server's history may also be false, if pgctl did not promote it (`model.server.history_files`). That server then
has no segment of the local timeline, so a missing segment does not show that the two agree.

Source: PostgreSQL 15, xlogrecord.h, pg_rewind.c (findCommonAncestorTimeline).
"""

import os
from collections.abc import Sequence
from contextlib import suppress

from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import UNKNOWN_END, ControlData, WalEnd
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Parting, TimelineHistory, WalRange
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments, timeline_history, upstream_queries, waldump
from pgctl.postgresql.wal.upstream_queries import Refused
from pgctl.postgresql.wal.waldump import Record
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_COMPARED_BYTES = 64
"""Enough bytes for a record's header and checksum, even if a page or segment header interrupts it."""
_SEARCHED_BYTES = 65536
"""The last record before a position is looked for in so many bytes."""
_SMALLEST_PAGE = 1024
"""The smallest size that a page of WAL can have."""
_PAGE_HEADER = 40
"""The longest header that can precede a page's first record."""
_READ_SEGMENT_RANGES = """SELECT encode(pg_read_binary_file('pg_wal/' || name, %s::bigint, %s::bigint, true), 'hex')
FROM unnest(string_to_array(%s, ',')) WITH ORDINALITY AS files (name, place) ORDER BY place"""
"""Reads the same range of several files. The result is NULL for a file that does not exist."""
_FLUSHED = """SELECT pg_walfile_name(pg_current_wal_flush_lsn()), pg_current_wal_flush_lsn()::text
WHERE NOT pg_is_in_recovery()"""


def find_divergence(
    instance: Instance,
    upstream: Upstream,
    upstream_history: TimelineHistory,
    upstream_end: Lsn,
    control: ControlData | None,
    replayed: Lsn | None,
    deadline: Instant,
) -> Parting | None:
    """Returns how the local WAL has diverged from that of `upstream`, or None if no divergence is visible.

    The result says whether pg_rewind would see the divergence too (SEEN_BY_REWIND), or would find nothing to do (UNSEEN).
    `replayed` is the replay position of a standby that receives nothing, and None for any other server. There are four signs
    of a divergence, which are tried in turn:

    1. The standby has replayed a timeline beyond its *switch point*, the LSN at which the next timeline branched off.
    2. The two histories contradict each other. pg_rewind misses that if both servers are on the same timeline number.
    3. This server has more of the timeline than the primary has written.
    4. The upstream has other WAL where both should have the same.

    Raises ServerError, because what was not compared must not pass for the same.
    """
    if control is None:
        return None
    timeline = max(control.last_timeline, segments.newest_timeline(instance) or 0)
    local_history = timeline_history.local(instance, timeline) or TimelineHistory(timeline)
    if replayed is not None and _passed_switch_point(instance, local_history, replayed, deadline):
        return Parting.SEEN_BY_REWIND
    is_same_timeline = timeline == upstream_history.timeline
    if not timelines.agree(local_history, upstream_history):
        return Parting.UNSEEN if is_same_timeline else Parting.SEEN_BY_REWIND
    upstream_has_until = upstream_end if is_same_timeline else timelines.fork_point(upstream_history, timeline)
    if upstream_has_until is None:
        return None  # the histories show that the upstream never was on this timeline
    local_end = replayed or _end_on_disk(instance, timeline, deadline)
    begin = local_history.switches[-1].lsn if local_history.switches else Lsn(0)
    shared = WalRange(timeline, begin, min(local_end, upstream_has_until))
    try:
        is_ahead = is_same_timeline and local_end > upstream_end
        if is_ahead and _is_ahead_of_primary(instance, upstream, timeline, local_end, deadline):
            return Parting.UNSEEN
        return Parting.UNSEEN if _has_other_wal(instance, upstream, upstream_history, shared, control, deadline) else None
    except Refused:  # a rewind reports that
        return None


def _end_on_disk(instance: Instance, timeline: int, deadline: Instant) -> Lsn:
    """Returns where the local WAL of this timeline ends, or 0 if there is none. Raises ServerError at the deadline."""
    end = waldump.read_end(instance, deadline, timeline)
    if end == UNKNOWN_END:
        raise ServerError("could not find the end of the local WAL in time")
    return Lsn(0) if end is None else end.lsn


def _has_other_wal(
    instance: Instance,
    upstream: Upstream,
    upstream_history: TimelineHistory,
    shared: WalRange,
    control: ControlData,
    deadline: Instant,
) -> bool:
    """Returns whether the upstream's WAL is seen to differ from the local one in the `shared` range. Raises ServerError."""
    if not (size := segments.size(instance)):
        return False
    record = _record_to_compare(instance, shared, control, size, deadline)
    if record is not None:
        offset = record.lsn % size
        local_bytes = b""
        with suppress(OSError), (instance.wal_dir / segments.name_of(shared.timeline, record.lsn, size)).open("rb") as file:
            local_bytes = os.pread(file.fileno(), min(record.length, _COMPARED_BYTES), offset)
        names = _files_with(upstream_history, shared.timeline, record.lsn, size)
        if local_bytes and (remote_bytes := _read_remote(instance, upstream, names, offset, len(local_bytes), deadline)):
            return remote_bytes != local_bytes
    return _left_from_earlier_timeline(instance, upstream, upstream_history, shared, size, deadline)


def _record_to_compare(
    instance: Instance, shared: WalRange, control: ControlData, size: int, deadline: Instant
) -> Record | None:
    """Returns the last local record of this range, or else an earlier one. It is None if none is found."""
    end = shared.end or Lsn(0)
    last_segment_start = (end - 1) // size * size
    tail = shared._replace(begin=Lsn(max(shared.begin, last_segment_start, end - _SEARCHED_BYTES)))
    with suppress(ServerError):
        if last_records := waldump.records(instance, tail, deadline):
            return last_records[-1]
    # The range ends with a long record, or with the unused rest of a segment.
    if control.checkpoint_timeline == shared.timeline and shared.begin <= control.checkpoint_lsn < end:
        return Record(control.checkpoint_lsn, _COMPARED_BYTES)
    with suppress(ServerError):
        return next(iter(waldump.records(instance, shared, deadline, "--limit=1")), None)
    return None


def _left_from_earlier_timeline(
    instance: Instance, upstream: Upstream, upstream_history: TimelineHistory, shared: WalRange, size: int, deadline: Instant
) -> bool:
    """Returns whether the upstream was still on an earlier timeline where its history says that it left the shared one.

    The first page of that segment shows it, unless the shared timeline began only after that page. Raises ServerError.
    """
    fork = timelines.fork_point(upstream_history, shared.timeline)
    if fork is None or (segment_start := fork - fork % size) <= shared.begin:
        return False
    names = _files_with(upstream_history, shared.timeline, fork, size)
    page = waldump.parse_first_page(_read_remote(instance, upstream, names, 0, waldump.FIRST_HEADER_SIZE, deadline))
    return page is not None and page.address == segment_start and page.timeline < shared.timeline


def _files_with(history: TimelineHistory, timeline: int, lsn: Lsn, size: int) -> list[str]:
    """Returns the files in which a server with this history may have that position of a timeline, the newest first.

    A promotion copies the segment in which it happens. A server that archives then renames the former one to `.partial`.
    """
    suffix = segments.suffix(lsn, size)
    later = (ancestor for ancestor in reversed(timelines.lineage(history)) if ancestor.timeline > timeline)
    copies = [ancestor.timeline for ancestor in later if segments.suffix(ancestor.switches[-1].lsn, size) == suffix]
    return [segments.name_of(number, lsn, size) + ending for number in (*copies, timeline) for ending in ("", ".partial")]


def _read_remote(
    instance: Instance, upstream: Upstream, names: Sequence[str], offset: int, length: int, deadline: Instant
) -> bytes:
    """Returns a range of the first of these files that `upstream` has, or nothing if it has none. Raises ServerError."""
    rows = upstream_queries.rows(instance, upstream, _READ_SEGMENT_RANGES, [offset, length, ",".join(names)], deadline)
    return next((bytes.fromhex(content) for (content,) in rows if content), b"")


def _passed_switch_point(instance: Instance, local_history: TimelineHistory, replayed: Lsn, deadline: Instant) -> bool:
    """Returns whether a standby has replayed an earlier timeline beyond its switch point, and so cannot continue.

    `replayed` is then the end of a record of the earlier timeline. In the WAL of the latest timeline, that position usually
    lies inside a record, so the next record begins later. That is the first test. But a record of the latest timeline may
    happen to end there too. So the second test is whether the local WAL of an earlier timeline ends exactly at `replayed`.
    """
    with suppress(ServerError):
        # There may be no record, because a segment can exist before its WAL.
        next_records = waldump.records(instance, WalRange(local_history.timeline, replayed), deadline, "--limit=1")
        # At what may be the start of a page, the next record rightly begins a page header later.
        header_bytes = _PAGE_HEADER if replayed % _SMALLEST_PAGE == 0 else 0
        if next_records and next_records[0].lsn > replayed + header_bytes:
            return True
    size = segments.size(instance)
    # Only a timeline that has a file for the segment of the last replayed byte can end at `replayed`.
    timelines_of_segment = segments.timelines_with(instance, segments.suffix(Lsn(replayed - 1), size)) if size else []
    return any(
        waldump.read_end(instance, deadline, switch.timeline) == WalEnd(switch.timeline, replayed)
        for switch in local_history.switches
        if switch.lsn < replayed and switch.timeline in timelines_of_segment
    )


def _is_ahead_of_primary(instance: Instance, upstream: Upstream, timeline: int, local_end: Lsn, deadline: Instant) -> bool:
    """Returns whether `upstream` is a primary on this timeline whose WAL ends before `local_end`. Raises ServerError."""
    rows = upstream_queries.rows(instance, upstream, _FLUSHED, None, deadline)
    # A standby returns no row. The first 8 digits of a segment's name are its timeline.
    return any(int(segment[:8], 16) == timeline and lsns.parse(flushed) < local_end for segment, flushed in rows)
