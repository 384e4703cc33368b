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
_PAGE, _PAGE_HEADER = 1024, 40
"""The smallest page of WAL, and the longest header before its first record."""
_READ = """SELECT encode(coalesce(pg_read_binary_file(%s, %s::bigint, %s::bigint, true),
                                  pg_read_binary_file(%s || '.partial', %s::bigint, %s::bigint, true)), 'hex')"""
"""A server that archives renames the segment in which it is promoted."""
_FLUSHED = """SELECT pg_walfile_name(pg_current_wal_flush_lsn()), pg_current_wal_flush_lsn()::text
WHERE NOT pg_is_in_recovery()"""
_RECORD = re.compile(r"rmgr: .* lsn: ([0-9A-F]+/[0-9A-F]+),")


def find_divergence(
    instance: Instance,
    upstream: Upstream,
    theirs: TimelineHistory,
    control: ControlData | None,
    replayed: Lsn | None,
    deadline: Instant,
) -> Parting | None:
    """How the local WAL diverged from that of `upstream`; None if no divergence is visible.

    `replayed` is the replay position of a standby that receives nothing.
    """
    if control is None:
        return None
    timeline = max(control.last_timeline, segments.newest_timeline(instance) or 0)
    own = timeline_history.local(instance, timeline) or TimelineHistory(timeline)
    if replayed is not None and _passed_switch_point(instance, own, replayed, deadline):
        return Parting.SEEN_BY_REWIND
    if not timelines.agree(own, theirs):
        return Parting.UNSEEN if timeline == theirs.timeline else Parting.SEEN_BY_REWIND
    begin = own.switches[-1].lsn if own.switches else Lsn(0)
    known = control.checkpoint_lsn if control.checkpoint_timeline == timeline else None
    with suppress(ServerError):  # the rewind role may lack privileges; a rewind reports that
        if (
            replayed is not None
            and timeline == theirs.timeline
            and _is_ahead_of_primary(instance, upstream, timeline, replayed, deadline)
        ):
            return Parting.UNSEEN
        record = known or _first_record(instance, timeline, begin, deadline)
        left = timelines.fork_point(theirs, timeline)
        shared = record is not None and (timeline == theirs.timeline or (left is not None and record < left))
        if record is not None and shared and _record_differs(instance, upstream, timeline, record, deadline):
            return Parting.UNSEEN
    return None


def _passed_switch_point(instance: Instance, own: TimelineHistory, replayed: Lsn, deadline: Instant) -> bool:
    """Whether a standby has replayed an earlier timeline beyond its switch point, so that no record follows its last one.

    Its position is then inside a record of this timeline. If a record happens to end there, only the end of the earlier
    timeline's local WAL shows it.
    """
    with suppress(ServerError):
        following = _first_record(instance, own.timeline, replayed, deadline)
        if following is not None and following > replayed + (0 if replayed % _PAGE else _PAGE_HEADER):
            return True
    size = segments.size(instance)
    present = segments.timelines_with(instance, segments.suffix(Lsn(replayed - 1), size)) if size else []
    return any(
        waldump.read_end(instance, deadline, switch.timeline) == WalEnd(switch.timeline, replayed)
        for switch in own.switches
        if switch.lsn < replayed and switch.timeline in present
    )


def _is_ahead_of_primary(instance: Instance, upstream: Upstream, timeline: int, replayed: Lsn, deadline: Instant) -> bool:
    """Whether `upstream` is a primary on this timeline, and its WAL ends before `replayed`. Raises ServerError."""
    rows = connection.ask(instance, upstream, _FLUSHED, None, deadline)
    return any(int(segment[:8], 16) == timeline and lsns.parse(flushed) < replayed for segment, flushed in rows)


def _record_differs(instance: Instance, upstream: Upstream, timeline: int, record: Lsn, deadline: Instant) -> bool:
    """Whether `upstream` has another record there; False where either has removed the segment. Raises ServerError."""
    if not (size := segments.size(instance)):
        return False
    name, offset, mine = segments.name_of(timeline, record, size), record % size, b""
    with suppress(OSError), (instance.wal_dir / name).open("rb") as file:
        mine = os.pread(file.fileno(), _COMPARED_BYTES, offset)
    if not mine:
        return False
    place = [f"pg_wal/{name}", offset, len(mine)]
    ((found,),) = connection.ask(instance, upstream, _READ, place * 2, deadline)
    return bool(found) and found != mine.hex()


def _first_record(instance: Instance, timeline: int, begin: Lsn, deadline: Instant) -> Lsn | None:
    """The position of the first complete record from `begin` on. A segment may exist before its WAL. Raises ServerError."""
    done = waldump.dump(instance, timeline, begin, deadline, "--limit=1")
    return next((lsns.parse(match[1]) for line in done.lines if (match := _RECORD.match(line))), None)
