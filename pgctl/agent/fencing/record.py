"""Reads and writes the file through which the agent and the fence process communicate.

The file has two parts. The agent writes the *record*, which says whether the fence is armed and when the lease ends. The
fence writes the *mark*, a heartbeat that shows the agent that the fence is still running.

Invariant: each side writes its own part with one pwrite of fixed size into an allocated block, so a full disk cannot stop
it. A part that is torn, blank or from another boot fails its checksum or its boot id, and is ignored.

The fence process imports this module, so it imports little. `guard` describes what the fence guarantees.
"""

import binascii
import os
import struct
import time

from pgctl.agent.fencing import signals
from pgctl.agent.shared import disk_record
from pgctl.agent.shared.disk_record import SECOND, with_checksum

# These three files are in the run directory.
RECORD_FILE = "fence"
LOCK_FILE = "fence.lock"
"""The fence process holds a lock on this file for as long as it runs."""
WATCHDOG_FILE = "watchdog"
"""This file holds the path of the watchdog device while an agent has the device's timer running."""

_SIGNATURE_OFFSET = 256
MARK_OFFSET = 512
FILE_SIZE = 1024

# A fence that writes no mark for this long is stuck. Each limit is over twice the interval of its checks (see `guard`).
_ARMED_STUCK_AFTER = 5 * SECOND
_DISARMED_STUCK_AFTER = 25 * SECOND

MAGIC = b"pgfence1"
"""Both parts begin with these bytes, which name the format."""

_RECORD_LAYOUT = struct.Struct("<8s16sQ?qqqqQ")
"""The record is MAGIC, the boot id, and the fields of `FenceRecord` in the order of its parameters."""
_MARK_LAYOUT = struct.Struct("<8sqQI")
"""The mark is MAGIC, the time, the fence's pid, and the checksum of the data directory's path."""


class FenceRecord:
    """This is what the agent tells the fence. Instants and durations are nanoseconds of CLOCK_BOOTTIME.

    An `armed` fence begins to stop the server `margin` before the lease's `deadline`. Each write raises `sequence`, and sets
    `ticked_at` to the present time, as the agent's heartbeat. `agent_pid` and `agent_started`, which is in kernel ticks,
    identify the agent's process.
    """

    __slots__ = ("agent_pid", "agent_started", "armed", "deadline", "margin", "sequence", "ticked_at")

    def __init__(
        self,
        sequence: int = 0,
        armed: bool = False,
        deadline: int = 0,
        margin: int = 0,
        ticked_at: int = 0,
        agent_pid: int = 0,
        agent_started: int = 0,
    ) -> None:
        self.sequence = sequence
        self.armed = armed
        self.deadline = deadline
        self.margin = margin
        self.ticked_at = ticked_at
        self.agent_pid = agent_pid
        self.agent_started = agent_started

    def pack(self, boot: bytes) -> bytes:
        lease = (self.armed, self.deadline, self.margin)
        agent = (self.ticked_at, self.agent_pid, self.agent_started)
        return with_checksum(_RECORD_LAYOUT.pack(MAGIC, boot, self.sequence, *lease, *agent))


def read_record(file: int, boot: bytes) -> FenceRecord | None:
    """Returns the record in an open file, or None if it is torn, blank, or from another boot than the id `boot`."""
    packed = disk_record.read(file, _RECORD_LAYOUT.size)
    if not packed.startswith(MAGIC + boot):
        return None
    _magic, _boot, *fields = _RECORD_LAYOUT.unpack(packed)
    return FenceRecord(*fields)


def sign(file: int, record: FenceRecord) -> None:
    """Names the record's agent a second time, without which an agent of the last release discards the leader record."""
    os.pwrite(file, struct.pack("<qQ", record.agent_pid, record.agent_started), _SIGNATURE_OFFSET)


def is_agent_running(record: FenceRecord) -> bool:
    """Returns whether the agent that the record names is still running."""
    start_ticks = signals.start_ticks(record.agent_pid)
    return start_ticks != 0 and start_ticks == record.agent_started


def lease_covers(record: FenceRecord, postmaster: int) -> bool:
    """Returns whether this postmaster runs under the lease in the record, so that the fence is responsible for it.

    If the agent is gone, a postmaster that started after the fence had to act was started by somebody else.
    """
    fence_acts_at = record.deadline - record.margin
    return is_agent_running(record) or signals.start_ns(postmaster) < fence_acts_at


def write_mark(file: int, now: int, data_dir: str) -> None:
    """Writes the fence's heartbeat into its part of the file."""
    mark = _MARK_LAYOUT.pack(MAGIC, now, os.getpid(), checksum(data_dir))
    os.pwrite(file, with_checksum(mark), MARK_OFFSET)


def read_mark(file: int) -> tuple[int, int, int]:
    """Returns the time of the fence's last heartbeat, its pid, and its data directory's `checksum`; zeros without a mark."""
    mark = disk_record.read(file, _MARK_LAYOUT.size, MARK_OFFSET)
    if not mark:
        return 0, 0, 0
    _, marked_at, pid, data_dir_checksum = _MARK_LAYOUT.unpack(mark)
    return marked_at, pid, data_dir_checksum


def is_mark_recent(now: int, marked_at: int, armed_at: int, *, armed: bool) -> bool:
    """Returns whether the fence's last heartbeat is recent enough for the fence to count as alive.

    An armed fence must write its mark more often than a disarmed one. Its last mark may be from before it was armed, so its
    shorter limit counts from `armed_at` at the earliest.
    """
    if armed:
        return now < max(marked_at, armed_at) + _ARMED_STUCK_AFTER
    return now < marked_at + _DISARMED_STUCK_AFTER


def now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def checksum(data_dir: str) -> int:
    """Returns the checksum of the data directory's path, by which the mark says which directory the fence guards."""
    return binascii.crc32(data_dir.encode())
