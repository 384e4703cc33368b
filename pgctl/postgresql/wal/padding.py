"""Shortens the write downtime of a switchover, by filling the current WAL segment while clients still write.

When a primary that archives shuts down, it *pads* its current segment with zeros, and writes the shutdown checkpoint into
the next one. A standby gets that checkpoint only after the padding, and 16 MB take 7 s at 20 Mbit/s.

So before the shutdown the agent writes *filling* into the segment, in portions that the standby confirms, until little is
left to pad. It leaves room for what clients write until the stop. The filling consists of logical messages that are rolled
back, which replay ignores and no consumer applies.

Source: PostgreSQL 15, xlog.c (ShutdownXLOG, CopyXLogRecordToWAL).
"""

import math

from pgctl.model.failover import holdups
from pgctl.model.stored import sync
from pgctl.model.wal import replay
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Seconds

_SMALLEST_PORTION = 256 * 1024
_LARGEST_PORTION = 16 * 1024**2
_MAX_SEGMENTS_TO_FILL = 3
"""Clients or archive_timeout may begin a new segment meanwhile. The filling is given up after so many segments of WAL."""
_SECONDS_UNTIL_STOP = 1.0
"""Seconds for which clients may still write afterwards, as while the poolers pause."""
_QUERY_TIMEOUT_S = 5.0
_POLL_INTERVAL = Seconds(0.01)
_SETTINGS = "SELECT current_setting('archive_mode') <> 'off', pg_size_bytes(current_setting('wal_segment_size'))"
_POSITION = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint"
_RECEIVED = "SELECT application_name, (write_lsn - '0/0')::bigint FROM pg_stat_replication WHERE write_lsn IS NOT NULL"
_FILL = """
BEGIN; SET LOCAL synchronous_commit = local; SAVEPOINT filling;
SELECT pg_logical_emit_message(true, 'pgctl', repeat(' ', %s)); ROLLBACK TO filling; COMMIT"""
"""The commit flushes the message, so that it is sent at once."""


def send_ahead(instance: Instance, standby: str) -> None:
    """Fills the current segment until a shutdown would have little to send to that standby. Raises ServerError.

    It returns early if the server does not archive, or if the standby does not receive WAL.
    """
    with connection.local(instance, "holdups", instance.after(_QUERY_TIMEOUT_S)) as conn:
        archives, segment_size = conn.row(_SETTINGS, None, instance.after(_QUERY_TIMEOUT_S))
        if not _await_receipt(instance, conn, standby) or not archives:
            return
        began = instance.clock.now()
        start = _read_position(instance, conn)
        filled = 0
        portion = _SMALLEST_PORTION
        while portion:
            conn.rows(_FILL, [portion], instance.after(_QUERY_TIMEOUT_S))
            if not _await_receipt(instance, conn, standby):
                return
            filled += portion
            position = _read_position(instance, conn)
            if position - start >= _MAX_SEGMENTS_TO_FILL * segment_size:
                return
            room_in_segment = -position % segment_size  # the bytes up to the next multiple of the segment size
            portion = next_portion(
                room_in_segment, written=position - start, filled=filled, seconds=instance.clock.now() - began
            )


def next_portion(room_in_segment: int, written: int, filled: int, seconds: float) -> int:
    """Returns how many bytes to fill next, or 0 if it is time to stop the server.

    In the `seconds` since the filling began, `written` bytes of WAL were written. `filled` of those are the filling, and
    the clients wrote the others.

    The aim is that, when the server stops, the room left in the segment can be sent in a *moment* (`BRIEF_ROUND_S`). The
    standby has confirmed the WAL as it was written, so `written / seconds` estimates how fast WAL can be sent.
    """
    sendable_in_a_moment = max(_SMALLEST_PORTION, written / seconds * holdups.BRIEF_ROUND_S)
    client_bytes_per_second = (written - filled) / seconds
    room_left_at_stop = room_in_segment - client_bytes_per_second * _SECONDS_UNTIL_STOP
    if 0 <= room_left_at_stop <= sendable_in_a_moment:
        return 0
    if room_left_at_stop < 0:  # the clients would overflow this segment, so the next one has to be filled
        advance = sendable_in_a_moment
    else:  # aim at the middle of the acceptable range, and advance by no more than a moment's worth
        advance = min(sendable_in_a_moment, room_left_at_stop - sendable_in_a_moment / 2)
    # The clients keep writing, so the filling makes up only its share of the advance.
    return min(math.ceil(advance * filled / written), _LARGEST_PORTION)


def _read_position(instance: Instance, conn: Connection) -> int:
    return int(conn.row(_POSITION, None, instance.after(_QUERY_TIMEOUT_S))[0])


def _await_receipt(instance: Instance, conn: Connection, standby: str) -> bool:
    """Waits until the standby has the WAL that exists now. Returns False if it does not stream, or makes no progress."""
    target_lsn = _read_position(instance, conn)
    received = 0
    deadline = instance.after(replay.STALLED_AFTER_S)
    while instance.clock.now() < deadline and not instance.cancelled():
        rows = conn.rows(_RECEIVED, None, instance.after(_QUERY_TIMEOUT_S))
        latest = max((position for name, position in rows if sync.is_shown_as(standby, name)), default=None)
        if latest is None:
            return False
        if latest >= target_lsn:
            return True
        if latest > received:
            received = latest
            deadline = instance.after(replay.STALLED_AFTER_S)
        instance.clock.sleep(_POLL_INTERVAL)
    return False
