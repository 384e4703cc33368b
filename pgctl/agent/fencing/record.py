"""The file that agent and fence share: first the agent's record, then the fence's mark.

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
from pgctl.agent.shared.disk_record import SECOND, sealed

RECORD_FILE, LOCK_FILE, WATCHDOG_FILE = "fence", "fence.lock", "watchdog"
MARK_OFFSET, FILE_SIZE = 512, 1024

_ARMED_STUCK_AFTER, _DISARMED_STUCK_AFTER = 5 * SECOND, 25 * SECOND
"""A fence that is unresponsive for this long is stuck, armed and disarmed. Each is over twice its longest wait (`guard`)."""
MAGIC = b"pgfence1"
_RECORD_LAYOUT = struct.Struct("<8s16sQ?qqqqQ")
_MARK_LAYOUT = struct.Struct("<8sqQI")


class FenceRecord:
    """The agent's record. Instants and durations are nanoseconds of CLOCK_BOOTTIME; `agent_started` is in kernel ticks."""

    __slots__ = ("agent_pid", "agent_started", "alive", "armed", "deadline", "margin", "sequence")

    def __init__(
        self,
        sequence: int = 0,
        armed: bool = False,
        deadline: int = 0,
        margin: int = 0,
        alive: int = 0,
        agent_pid: int = 0,
        agent_started: int = 0,
    ) -> None:
        self.sequence = sequence
        self.armed = armed
        self.deadline = deadline
        self.margin = margin
        self.alive = alive
        self.agent_pid = agent_pid
        self.agent_started = agent_started

    def pack(self, boot: bytes) -> bytes:
        lease = (self.armed, self.deadline, self.margin)
        agent = (self.alive, self.agent_pid, self.agent_started)
        return sealed(_RECORD_LAYOUT.pack(MAGIC, boot, self.sequence, *lease, *agent))


def read_record(file: int, boot: bytes) -> FenceRecord | None:
    """The record in an open file; None when it is torn, blank, or of another boot."""
    record = disk_record.read(file, _RECORD_LAYOUT.size)
    return FenceRecord(*_RECORD_LAYOUT.unpack(record)[2:]) if record.startswith(MAGIC + boot) else None


def is_agent_running(record: FenceRecord) -> bool:
    """Whether the agent that the record names still runs."""
    return signals.start_ticks(record.agent_pid) == record.agent_started != 0


def lease_covers(record: FenceRecord, server: int) -> bool:
    """Whether the lease in the record let this postmaster write.

    If the agent is gone, a postmaster that started after the fence had to act is not this agent's.
    """
    return is_agent_running(record) or signals.start_ns(server) < record.deadline - record.margin


def write_mark(file: int, now: int, data_dir: str) -> None:
    """Writes the fence's sign of life beside the record."""
    os.pwrite(file, sealed(_MARK_LAYOUT.pack(MAGIC, now, os.getpid(), checksum(data_dir))), MARK_OFFSET)


def read_mark(file: int) -> tuple[int, int, int]:
    """(instant, pid, checksum of the data directory's name) of the fence's last sign of life; zeros without one."""
    mark = disk_record.read(file, _MARK_LAYOUT.size, MARK_OFFSET)
    _, instant, pid, directory = _MARK_LAYOUT.unpack(mark) if mark else (b"", 0, 0, 0)
    return instant, pid, directory


def is_mark_recent(now: int, mark: int, called: int, *, armed: bool) -> bool:
    """Whether a fence counts as alive. `mark` is its last sign of life, `called` when it was last armed."""
    return now < (max(mark, called) + _ARMED_STUCK_AFTER if armed else mark + _DISARMED_STUCK_AFTER)


def now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def checksum(data_dir: str) -> int:
    """Identifies the data directory in the mark."""
    return binascii.crc32(data_dir.encode())
