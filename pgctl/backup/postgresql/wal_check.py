"""Reads the archived WAL that a recovery needs, and finds the record at which it is to stop.

With a time as its target PostgreSQL replays all that precedes the first later commit. That includes what this transaction
did and no rollback undoes: DROP DATABASE removes its files before it commits. So the target is the last commit until then.
pg_waldump verifies each record on the way. Source: PostgreSQL 15, xlogrecovery.c (recoveryStopsBefore), dbcommands.c.
"""

import re
import struct
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from pgctl.backup.continuity import Wal
from pgctl.backup.postgresql.archives.wal import Fetcher
from pgctl.backup.rules.catalog import Backup
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql.wal import waldump
from pgctl.primitives.errors import ServerError

_SEGMENTS_AT_ONCE = 4
"""Segments for each run of pg_waldump. It also gets the one before, in which a record may begin."""
_PAGE = 8192
_READ_WITHIN = 600.0
_IDENTIFIER = struct.Struct("=24xQ")
"""In the header of a segment."""
_TRANSACTION_END = re.compile(
    r"rmgr: Transaction .*?/ *(\d+), .*? lsn: (\w+/\w+), .*?desc: (COMMIT|ABORT|PREPARE)"
    r".*? (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6}) "
)
_NO_RECORD = "could not find a valid record"


class CheckedWal(NamedTuple):
    """`stop` is where the last record to replay begins; None if the backup has all until the target."""

    stop: Lsn | None
    timeline: int
    """That of the last segment to replay. With a later one as its target, recovery would name a wrong parent."""
    segments: int


class TargetSearch:
    """Follows pg_waldump's lines up to the target. Times are compared as text, as there may be millions."""

    def __init__(self, to: datetime) -> None:
        self._to = to.astimezone(UTC).replace(tzinfo=None).isoformat(sep=" ", timespec="microseconds")
        self.last = ""
        """The position of the last transaction that ended, or was prepared, until the target."""
        self.last_time = ""
        self.last_length = 0
        self.later = ""
        """The position of the first one after the target."""

    def read(self, line: str) -> None:
        if not self.later and (found := _TRANSACTION_END.match(line)):
            length, position, kind, time = found.groups()
            if time <= self._to:
                self.last = position
                self.last_time = time
                self.last_length = int(length)
            elif kind != "PREPARE":
                self.later = position

    @property
    def reached(self) -> bool:
        """Whether the WAL so far is known to have all until the target."""
        return bool(self.later) or self.last_time == self._to


def check(
    fetcher: Fetcher, wal: Wal, backup: Backup, to: datetime, identifier: str, archive_newest: Callable[[], object]
) -> CheckedWal:
    """Reads the WAL from the backup up to the target `to`, and returns where the recovery has to stop.

    Raises ServerError if a segment is missing or damaged, or if the WAL ends before `to`. `archive_newest` is called once,
    when a segment is missing.
    """
    search = TargetSearch(to)
    needed = wal.needed_by(backup)
    has_asked_leader = False
    first_kept = needed[0]
    end = first_kept
    while not search.later or end < needed.stop:
        batch_start = end
        problem = ""
        while end < batch_start + _SEGMENTS_AT_ONCE and not (problem := _fetch(fetcher, wal, end, identifier)):
            end += 1
        if end > batch_start:
            _scan_segments(fetcher, wal, range(first_kept, end), search, needed)
            for number in range(first_kept, end - 1):
                _segment_path(fetcher, wal, number).unlink()
            first_kept = end - 1
        if not problem or (search.later and end >= needed.stop):
            continue
        if has_asked_leader and search.reached and end >= needed.stop:
            break
        if has_asked_leader:
            raise _target_unreachable(problem, search, consistent=end >= needed.stop)
        archive_newest()
        has_asked_leader = True
    stop = lsns.parse(search.last or "0/0")
    last = max(
        needed[-1], (waldump.end_of_record(stop, search.last_length, wal.segment_size, _PAGE) - 1) // wal.segment_size
    )
    return CheckedWal(stop if stop >= backup.end_lsn else None, wal.timeline(last), last + 1 - needed[0])


def _segment_path(fetcher: Fetcher, wal: Wal, number: int) -> Path:
    """Returns where a fetched segment is kept. All are named as of the first timeline, because pg_waldump reads only one."""
    return fetcher.directory / Wal(TimelineHistory(1), wal.segment_size).name(number)


def _fetch(fetcher: Fetcher, wal: Wal, number: int, identifier: str) -> str:
    """Fetches a segment. Returns what is wrong with it, or an empty text. Raises ServerError, OSError."""
    name = wal.name(number)
    fetcher.instance.progress(f"checking the WAL: {name}")
    path = fetcher.fetch(name)
    if path is None:
        return f"the archive lacks the WAL segment {name}, or restore_command fails"
    if path.stat().st_size != wal.segment_size:
        return f"the WAL segment {name} in the archive is incomplete"
    with path.open("rb") as file:
        (segment_identifier,) = _IDENTIFIER.unpack(file.read(_IDENTIFIER.size))
    if identifier not in ("", str(segment_identifier)):
        return f"the WAL segment {name} in the archive is not of this cluster's data"
    path.rename(_segment_path(fetcher, wal, number))
    return ""


def _scan_segments(fetcher: Fetcher, wal: Wal, numbers: range, search: TargetSearch, needed: range) -> None:
    """Feeds the segments' transactions to `search`. Raises ServerError for a damaged record, unless recovery stops before
    it.
    """
    instance = fetcher.instance
    start, end = (lsns.show(number * wal.segment_size) for number in (numbers.start, numbers.stop))
    command = ["pg_waldump", f"--path={fetcher.directory}", "--rmgr=Transaction", f"--start={start}", f"--end={end}"]
    until = instance.after(_READ_WITHIN)
    done = instance.run(command, until, variables={"TZ": "UTC"}, on_line=search.read, cancelled=instance.cancelled)
    errors = "; ".join(line for line in done.lines if line.startswith("pg_waldump"))
    within_one_record = _NO_RECORD in errors and numbers.start > needed.start
    if done.ok or within_one_record:
        return
    positions = re.findall(r"\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b", errors)
    damaged_segment = lsns.parse(positions[-1]) // wal.segment_size if positions else numbers.start
    if not search.later or damaged_segment < needed.stop:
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
    return ServerError(
        problem, detail=detail, hint="Choose an earlier target, or one after a later backup, or put the file back."
    )
