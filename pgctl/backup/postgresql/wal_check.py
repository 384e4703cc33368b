"""Reads the archived WAL that a recovery needs, and finds the record at which the recovery is to stop.

With a time as its target, PostgreSQL replays all that precedes the first later commit. That includes changes of that later
transaction which no rollback undoes: DROP DATABASE removes its files before it commits. So pgctl uses an LSN as the target
instead, that of the last transaction which ended by the requested time. pg_waldump verifies each record on the way. Source:
PostgreSQL 15, xlogrecovery.c (recoveryStopsBefore), dbcommands.c.
"""

import re
import struct
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from pgctl.backup import continuity
from pgctl.backup.continuity import Wal
from pgctl.backup.postgresql.archives.wal import Fetcher
from pgctl.backup.rules.catalog import Backup
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.wal import waldump
from pgctl.primitives.errors import ServerError

_SEGMENTS_AT_ONCE = 4
"""Segments for each run of pg_waldump. It also gets the one before, in which a record may begin."""
_SEGMENTS_BACKWARDS = 32
"""So many segments are searched for the last transaction before the WAL ends."""
_WAL_PAGE_SIZE = 8192
_READ_WITHIN = 600.0
_SYSTEM_IDENTIFIER = struct.Struct("=24xQ")
"""Reads the system identifier from the header of a segment."""
_TRANSACTION_END = re.compile(
    r"rmgr: Transaction .*?/ *(\d+), .*? lsn: (\w+/\w+), .*?desc: (COMMIT|ABORT|PREPARE)"
    r".*? (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6}) "
)
"""Matches pg_waldump's line for the end of a transaction. The groups are its length, LSN, kind and time."""
_LSN_PATTERN = r"\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b"
"""Matches an LSN, such as 0/3000028."""
_NO_RECORD_ERROR = "could not find a valid record"


class CheckedWal(NamedTuple):
    """This is where a recovery has to stop, according to the archived WAL."""

    stop: Lsn | None
    """The LSN at which the last record to replay begins; None if the backup has all until the target."""
    timeline: int
    """The timeline of the last segment to replay. With a later one as its target, recovery would name a wrong parent."""
    segments: int
    """How many segments are replayed."""


class TargetSearch:
    """Reads pg_waldump's lines up to the target time. It compares times as text, as there may be millions of lines."""

    def __init__(self, to: datetime) -> None:
        self._to = to.astimezone(UTC).replace(tzinfo=None).isoformat(sep=" ", timespec="microseconds")
        self.last_lsn = ""
        """The LSN of the last transaction that ended, or was prepared, by the target time."""
        self.last_time = ""
        self.last_length = 0
        self.first_later_lsn = ""
        """The LSN of the first commit or abort after the target time."""

    def read(self, line: str) -> None:
        if not self.first_later_lsn and (match := _TRANSACTION_END.match(line)):
            length, position, kind, time = match.groups()
            if time <= self._to:
                self.last_lsn = position
                self.last_time = time
                self.last_length = int(length)
            elif kind != "PREPARE":
                # Only a commit or an abort ends the search, as it does in PostgreSQL's own recovery.
                self.first_later_lsn = position

    @property
    def has_reached_target(self) -> bool:
        """Whether the WAL read so far is known to have every transaction up to the target time."""
        return bool(self.first_later_lsn) or self.last_time == self._to


def check(
    fetcher: Fetcher,
    wal: Wal,
    backup: Backup,
    to: datetime,
    identifier: str,
    archive_newest: Callable[[], object],
    last_segment: int | None = None,
) -> CheckedWal:
    """Reads the WAL from the backup up to the target `to`, and returns where the recovery has to stop.

    Raises ServerError if a segment is missing or damaged, or if the WAL ends before `to`. `archive_newest` is called once,
    when a segment is missing. `last_segment` is the number of the last one of a backup that ended after `to`, if there is
    one. The WAL may end with it, as that of a quiet cluster does, without a later transaction.

    It fetches and scans a few segments at a time, until it has seen a transaction that ended after `to`, and has all the
    segments that make the backup consistent. `archive_newest` has the leader archive its newest WAL.
    """
    search = TargetSearch(to)
    needed = wal.needed_by(backup)  # the backup is consistent only after these segments
    has_asked_leader = False
    first_on_disk = needed[0]
    next_segment = needed[0]
    while not search.first_later_lsn or next_segment < needed.stop:
        batch_start = next_segment
        next_segment, problem = _fetch_batch(fetcher, wal, batch_start, identifier)
        if next_segment > batch_start:
            _scan_segments(fetcher, wal, range(first_on_disk, next_segment), search, needed)
            for number in range(first_on_disk, next_segment - 1):  # the last one stays: a record may begin in it
                _segment_path(fetcher, wal, number).unlink()
            first_on_disk = next_segment - 1
        is_consistent = next_segment >= needed.stop
        has_all_needed_wal = bool(search.first_later_lsn) and is_consistent
        if not problem or has_all_needed_wal:  # a missing or bad segment matters only if it is still needed
            continue
        has_last_segment = last_segment is not None and next_segment > last_segment
        if not has_asked_leader:
            archive_newest()
            has_asked_leader = True
        elif is_consistent and (search.has_reached_target or has_last_segment):
            # No later transaction is archived. But the last one ended exactly at the target, or a backup after it.
            break
        else:
            raise _target_unreachable(problem, search, consistent=is_consistent)
    return _stopping_point(search, wal, backup)


def last_transaction_time(fetcher: Fetcher, wal: Wal, numbers: range) -> float | None:
    """Returns when the last transaction in these segments ended, in seconds since 1970. Raises ServerError.

    It returns None if the last few of them have none.
    """
    search = TargetSearch(datetime.max.replace(tzinfo=UTC))
    for number in reversed(numbers[-_SEGMENTS_BACKWARDS:]):
        if problem := _fetch_segment(fetcher, wal, number, identifier=""):
            raise ServerError(problem)
        _scan_segments(fetcher, wal, range(number, number + 1), search, needed=range(0))
        _segment_path(fetcher, wal, number).unlink()
        if search.last_time:
            return datetime.fromisoformat(search.last_time).replace(tzinfo=UTC).timestamp()
    return None


def _stopping_point(search: TargetSearch, wal: Wal, backup: Backup) -> CheckedWal:
    """Returns where a recovery from the backup stops: after the last transaction that the finished search has accepted."""
    needed = wal.needed_by(backup)
    stop_lsn = lsns.parse(search.last_lsn or "0/0")
    end_of_last_record = waldump.end_of_record(stop_lsn, search.last_length, wal.segment_size, _WAL_PAGE_SIZE)
    last_segment = max(needed[-1], (end_of_last_record - 1) // wal.segment_size)
    return CheckedWal(
        stop=stop_lsn if stop_lsn >= backup.end_lsn else None,
        timeline=wal.timeline(last_segment),
        segments=last_segment + 1 - needed[0],
    )


def prepare_recovery(checked: CheckedWal, history: TimelineHistory, data_dir: Path) -> dict[str, str]:
    """Returns the settings that stop a recovery there, and writes the history that it follows. Raises ServerError."""
    timeline = checked.timeline
    followed = TimelineHistory(timeline, tuple(switch for switch in history.switches if switch.timeline < timeline))
    if followed.switches:  # PostgreSQL reads it here if the archive lacks it
        files.write(data_dir / "pg_wal" / continuity.history_name(timeline), timelines.show(followed))
    target = {"recovery_target_lsn": lsns.show(checked.stop)} if checked.stop else {"recovery_target": "immediate"}
    return target | {"recovery_target_inclusive": "on", "recovery_target_timeline": str(timeline)}


def _fetch_batch(fetcher: Fetcher, wal: Wal, first: int, identifier: str) -> tuple[int, str]:
    """Fetches a few segments from `first` on. Returns the first that it did not get, and what is wrong with it, if any."""
    for number in range(first, first + _SEGMENTS_AT_ONCE):
        if problem := _fetch_segment(fetcher, wal, number, identifier):
            return number, problem
    return first + _SEGMENTS_AT_ONCE, ""


def _segment_path(fetcher: Fetcher, wal: Wal, number: int) -> Path:
    """Returns where a fetched segment is kept. All are named as of the first timeline, because pg_waldump reads only one."""
    return fetcher.directory / Wal(TimelineHistory(1), wal.segment_size).name(number)


def _fetch_segment(fetcher: Fetcher, wal: Wal, number: int, identifier: str) -> str:
    """Fetches a segment. Returns what is wrong with it, or an empty text. Raises ServerError, OSError."""
    name = wal.name(number)
    fetcher.instance.progress(f"checking the WAL: {name}")
    path = fetcher.fetch(name)
    if path is None:
        return f"the archive lacks the WAL segment {name}, or restore_command fails"
    if path.stat().st_size != wal.segment_size:
        return f"the WAL segment {name} in the archive is incomplete"
    with path.open("rb") as file:
        (segment_identifier,) = _SYSTEM_IDENTIFIER.unpack(file.read(_SYSTEM_IDENTIFIER.size))
    if identifier not in ("", str(segment_identifier)):
        return f"the WAL segment {name} in the archive is not of this cluster's data"
    path.rename(_segment_path(fetcher, wal, number))
    return ""


def _scan_segments(fetcher: Fetcher, wal: Wal, numbers: range, search: TargetSearch, needed: range) -> None:
    """Runs pg_waldump on these segments, and feeds its lines to `search`.

    Raises ServerError for a damaged record, unless the recovery stops before it.
    """
    instance = fetcher.instance
    start, end = (lsns.show(number * wal.segment_size) for number in (numbers.start, numbers.stop))
    command = ["pg_waldump", f"--path={fetcher.directory}", "--rmgr=Transaction", f"--start={start}", f"--end={end}"]
    deadline = instance.after(_READ_WITHIN)
    result = instance.run(command, deadline, variables={"TZ": "UTC"}, on_line=search.read, cancelled=instance.cancelled)
    errors = "; ".join(line for line in result.lines if line.startswith("pg_waldump"))
    # A huge record can span all these segments, so that none begins in them.
    within_one_record = _NO_RECORD_ERROR in errors and numbers.start > needed.start
    if result.ok or within_one_record:
        return
    positions = re.findall(_LSN_PATTERN, errors)
    damaged_segment = lsns.parse(positions[-1]) // wal.segment_size if positions else numbers.start
    # Damage is harmless only after the target has been passed, and after the WAL that makes the backup consistent.
    if not search.first_later_lsn or damaged_segment < needed.stop:
        raise _target_unreachable(
            f"the WAL in the archive is damaged, in or after {wal.name(damaged_segment)}",
            search,
            consistent=False,
            detail=errors,
        )


def _target_unreachable(problem: str, search: TargetSearch, *, consistent: bool, detail: str = "") -> ServerError:
    """Returns the error for WAL that ends too early. If the backup is `consistent` by then, it names the latest target."""
    if consistent and search.last_time:
        detail = f"the WAL before it ends with a transaction of {search.last_time}+00, the latest possible target there"
    hint = (
        "Choose an earlier target, or one after a later backup, or put the file back. "
        "Without --to, a new cluster gets all that can be replayed."
    )
    return ServerError(problem, detail=detail, hint=hint)
