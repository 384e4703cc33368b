"""Detects that pg_resetwal has been run on another server's data since the data here were last a copy of them.

pg_resetwal discards all WAL, and with it the changes that had not reached the data files. The server then continues in a new
segment, with the same system identifier and timeline. So it looks like a primary that is merely ahead, although a standby
may have commits that it has lost.

The new segment can be recognized: it begins with a checkpoint that points to no earlier record. The *position of the reset*
is the LSN at which that segment begins. No standby can replay up to that position, so data are from before the reset exactly
if the redo position of their last checkpoint is lower.

Unless a standby's slot retains that segment, it is soon recycled. So the agent records the position in a file in the data
directory (`agent_files.WAL_RESET`). Every clone, rewind and backup takes that file along, so every later leader has it.

`was_reset_only_here` uses the same evidence for the opposite case, in which the local data were reset.

Source: PostgreSQL 15, pg_resetwal.c (FindEndOfXLOG, WriteEmptyXLOG).
"""

import struct
from contextlib import suppress

from pgctl.model.server import agent_files
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import ControlData
from pgctl.model.values import json_values
from pgctl.model.wal.history import UPGRADED_REASON
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments, timeline_history, upstream_queries
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_FIRST_RECORD_OFFSET = 40
"""The first record of a segment begins after a page header of this many bytes."""
_SEGMENT_HEAD_FORMAT = struct.Struct("=8xQI12xI4xI4xQ")
"""This unpacks five numbers from the beginning of a segment.

From the page header come the segment's LSN (xlp_pageaddr), the remaining length of a record that continues from the previous
segment (xlp_rem_len), and the segment size. From the first record come its length, and the LSN of its predecessor (xl_prev).
"""
_READ_RECORD_FILE_AND_SEGMENT_HEAD = f"""SELECT
    encode(pg_read_binary_file('{agent_files.WAL_RESET.name}', 0, 1024, true), 'escape'),
    encode(pg_read_binary_file('pg_wal/' || min(name COLLATE "C"), 0, {_SEGMENT_HEAD_FORMAT.size}, true), 'hex')
FROM pg_ls_dir('pg_wal', true, false) AS name WHERE name ~ '^[0-9A-F]{{24}}$'"""


def record_position(instance: Instance) -> None:
    """Records the position of a reset, if the oldest segment here shows one. A failure is only logged."""
    with kept_files.writing(agent_files.WAL_RESET):
        if (position := _local_reset_position(instance)) is not None:
            kept_files.write(instance.data_dir, agent_files.WAL_RESET, {"lsn": position})


def upstream_was_reset(instance: Instance, upstream: Upstream, control: ControlData | None, deadline: Instant) -> bool:
    """Returns whether a reset lies between the data here and those of `upstream`. Raises ServerError if that is unknown.

    The reset of a major upgrade does not count: it follows a clean shutdown, and so loses nothing.
    """
    if control is None or control.redo_lsn is None:
        raise ServerError("the position of the last checkpoint here is not known")
    position = _remote_reset_position(instance, upstream, deadline)
    if position is None or control.redo_lsn >= position:
        return False
    history = timeline_history.remote(instance, upstream, control.system_identifier, deadline)
    later_switches = [switch for switch in history.switches if switch.timeline >= control.last_timeline]
    was_upgraded = any(switch.reason.startswith(UPGRADED_REASON) for switch in later_switches)
    return not was_upgraded


def was_reset_only_here(instance: Instance, upstream: Upstream, control: ControlData | None, deadline: Instant) -> bool:
    """Returns whether the last checkpoint here is that of a reset which `upstream` does not have. Raises ServerError.

    Such data cannot become a standby of `upstream`. If a later checkpoint has followed the reset, the result is False, and
    `same_log` compares the WAL records of the two servers as usual.
    """
    position = _local_reset_position(instance)
    if position is None or control is None or control.checkpoint_lsn != position + _FIRST_RECORD_OFFSET:
        return False
    return _remote_reset_position(instance, upstream, deadline) != position


def _local_reset_position(instance: Instance) -> Lsn | None:
    """Returns the position of a reset, if the oldest local segment shows one."""
    segment_names = segments.names(instance)
    if not segment_names:
        return None
    with suppress(OSError), (instance.wal_dir / segment_names[0]).open("rb") as segment:
        return _reset_position(segment.read(_SEGMENT_HEAD_FORMAT.size))
    return None


def _remote_reset_position(instance: Instance, upstream: Upstream, deadline: Instant) -> int | None:
    """Returns the position of another server's last reset, from its oldest segment or else from its record.

    Raises ServerError.
    """
    ((record_text, head_in_hex),) = upstream_queries.rows(
        instance, upstream, _READ_RECORD_FILE_AND_SEGMENT_HEAD, None, deadline
    )
    recorded_position = json_values.position(json_values.fields(json_values.load(record_text or "")).get("lsn"))
    return _reset_position(bytes.fromhex(head_in_hex or "")) or recorded_position


def _reset_position(head: bytes) -> Lsn | None:
    """Returns the position of a segment with this beginning if pg_resetwal has written it, or else None."""
    if len(head) < _SEGMENT_HEAD_FORMAT.size:
        return None
    address, rest_of_record, segment_size, record_length, predecessor = _SEGMENT_HEAD_FORMAT.unpack(head)
    has_no_earlier_record = record_length > 0 and not rest_of_record and not predecessor
    is_of_initdb = address == segment_size  # a new cluster's WAL begins in segment 1, also without an earlier record
    return Lsn(address) if has_no_earlier_record and not is_of_initdb else None
