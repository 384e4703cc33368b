"""Detects whether the local WAL differs from another server's WAL on a timeline of the same number.

Two servers that are promoted independently begin the same timeline. Then the switch points in their histories differ. If
both had the same WAL, the first records after the switch differ, as they contain the time. So one record of the last local
timeline is compared with the record at the same position on the other server. Its header is enough, as that has a checksum
of the content.

A primary that was restored to stale data may also continue its timeline. A standby that has replayed more of that
timeline than the primary has written then has WAL that the primary lost.

Source: PostgreSQL 15, xlogrecord.h, pg_rewind.c (findCommonAncestorTimeline).
"""

import os
import re
from contextlib import suppress

from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import ControlData, WalEnd
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Parting, TimelineHistory
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import segments, timeline_history, waldump
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_COMPARED_BYTES = 64
"""Enough bytes for a record's header and checksum, even if a page or segment header interrupts it."""
_SMALLEST_PAGE = 1024
"""The smallest size that a page of WAL can have."""
_PAGE_HEADER = 40
"""The longest header that can precede a page's first record."""
_READ_SEGMENT_RANGE = """SELECT encode(coalesce(pg_read_binary_file(%s, %s::bigint, %s::bigint, true),
                                  pg_read_binary_file(%s || '.partial', %s::bigint, %s::bigint, true)), 'hex')"""
"""Reads a range of a segment, or of its `.partial`: a server that archives renames the segment in which it is promoted."""
_FLUSHED = """SELECT pg_walfile_name(pg_current_wal_flush_lsn()), pg_current_wal_flush_lsn()::text
WHERE NOT pg_is_in_recovery()"""
_RECORD = re.compile(r"rmgr: .* lsn: ([0-9A-F]+/[0-9A-F]+),")
"""Matches a line of pg_waldump, and captures the record's LSN."""


def find_divergence(
    instance: Instance,
    upstream: Upstream,
    upstream_history: TimelineHistory,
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
    3. The standby has replayed more of the timeline than the primary has written.
    4. A record that both servers should have differs.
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
    with suppress(ServerError):  # the rewind role may lack privileges; a rewind reports that
        if (
            replayed is not None
            and is_same_timeline
            and _is_ahead_of_primary(instance, upstream, timeline, replayed, deadline)
        ):
            return Parting.UNSEEN
        record = _record_to_compare(instance, control, timeline, local_history, deadline)
        if record is None or not _should_have_record(upstream_history, timeline, record):
            return None
        if _record_differs(instance, upstream, timeline, record, deadline):
            return Parting.UNSEEN
    return None


def _record_to_compare(
    instance: Instance, control: ControlData, timeline: int, local_history: TimelineHistory, deadline: Instant
) -> Lsn | None:
    """Returns the position of any local record on this timeline, or None if there is none. Raises ServerError."""
    if control.checkpoint_timeline == timeline and control.checkpoint_lsn:
        return control.checkpoint_lsn  # this position is known without pg_waldump
    timeline_start = local_history.switches[-1].lsn if local_history.switches else Lsn(0)
    return _first_record(instance, timeline, timeline_start, deadline)


def _should_have_record(upstream_history: TimelineHistory, timeline: int, record: Lsn) -> bool:
    """Returns whether the upstream is still on this timeline, or has left it only after the record."""
    fork_point = timelines.fork_point(upstream_history, timeline)
    return timeline == upstream_history.timeline or (fork_point is not None and record < fork_point)


def _passed_switch_point(instance: Instance, local_history: TimelineHistory, replayed: Lsn, deadline: Instant) -> bool:
    """Returns whether a standby has replayed an earlier timeline beyond its switch point, and so cannot continue.

    `replayed` is then the end of a record of the earlier timeline. In the WAL of the latest timeline, that position usually
    lies inside a record, so the next record begins later. That is the first test. But a record of the latest timeline may
    happen to end there too. So the second test is whether the local WAL of an earlier timeline ends exactly at `replayed`.
    """
    with suppress(ServerError):
        next_record = _first_record(instance, local_history.timeline, replayed, deadline)
        # At what may be the start of a page, the next record rightly begins a page header later.
        header_bytes = _PAGE_HEADER if replayed % _SMALLEST_PAGE == 0 else 0
        if next_record is not None and next_record > replayed + header_bytes:
            return True
    size = segments.size(instance)
    # Only a timeline that has a file for the segment of the last replayed byte can end at `replayed`.
    timelines_of_segment = segments.timelines_with(instance, segments.suffix(Lsn(replayed - 1), size)) if size else []
    return any(
        waldump.read_end(instance, deadline, switch.timeline) == WalEnd(switch.timeline, replayed)
        for switch in local_history.switches
        if switch.lsn < replayed and switch.timeline in timelines_of_segment
    )


def _is_ahead_of_primary(instance: Instance, upstream: Upstream, timeline: int, replayed: Lsn, deadline: Instant) -> bool:
    """Returns whether `upstream` is a primary on this timeline whose WAL ends before `replayed`. Raises ServerError."""
    rows = connection.query_remote(instance, upstream, _FLUSHED, None, deadline)
    # A standby returns no row. The first 8 digits of a segment's name are its timeline.
    return any(int(segment[:8], 16) == timeline and lsns.parse(flushed) < replayed for segment, flushed in rows)


def _record_differs(instance: Instance, upstream: Upstream, timeline: int, record: Lsn, deadline: Instant) -> bool:
    """Returns whether `upstream` has other bytes at `record`; False if either lacks the segment. Raises ServerError."""
    if not (size := segments.size(instance)):
        return False
    name = segments.name_of(timeline, record, size)
    offset = record % size
    local_bytes = b""
    with suppress(OSError), (instance.wal_dir / name).open("rb") as file:
        local_bytes = os.pread(file.fileno(), _COMPARED_BYTES, offset)
    if not local_bytes:
        return False
    file_range = [f"pg_wal/{name}", offset, len(local_bytes)]  # the query takes it twice, also for the `.partial`
    ((remote_hex,),) = connection.query_remote(instance, upstream, _READ_SEGMENT_RANGE, file_range * 2, deadline)
    return bool(remote_hex) and remote_hex != local_bytes.hex()


def _first_record(instance: Instance, timeline: int, begin: Lsn, deadline: Instant) -> Lsn | None:
    """Returns the position of the first complete record from `begin` on. Raises ServerError.

    There may be none, because a segment can exist before its WAL.
    """
    result = waldump.dump(instance, timeline, begin, deadline, "--limit=1")
    return next((lsns.parse(match[1]) for line in result.lines if (match := _RECORD.match(line))), None)
