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

_AT_ONCE = 4
"""Segments for each run of pg_waldump. It also gets the one before, in which a record may begin."""
_PAGE = 8192
_READ_WITHIN = 600.0
_IDENTIFIER = struct.Struct("=24xQ")
"""In the header of a segment."""
_ENDED = re.compile(
    r"rmgr: Transaction .*?/ *(\d+), .*? lsn: (\w+/\w+), .*?desc: (COMMIT|ABORT|PREPARE)"
    r".*? (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6}) "
)
_NO_RECORD = "could not find a valid record"


class Checked(NamedTuple):
    """`stop` is where the last record to replay begins; None if the backup has all until the target."""

    stop: Lsn | None
    timeline: int
    """That of the last segment to replay. With a later one as its target, recovery would name a wrong parent."""
    segments: int


class Search:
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
        if not self.later and (found := _ENDED.match(line)):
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
) -> Checked:
    """Raises ServerError if a segment is missing or damaged, or if the WAL ends before `to`.

    `archive_newest` is called once, when a segment is missing.
    """
    search = Search(to)
    needed = wal.needed_by(backup)
    asked = False
    begin = needed[0]
    end = begin
    while not search.later or end < needed.stop:
        start = end
        fault = ""
        while end < start + _AT_ONCE and not (fault := _fetch(fetcher, wal, end, identifier)):
            end += 1
        if end > start:
            _read(fetcher, wal, range(begin, end), search, needed)
            for number in range(begin, end - 1):
                _file(fetcher, wal, number).unlink()
            begin = end - 1
        if not fault or (search.later and end >= needed.stop):
            continue
        if asked and search.reached and end >= needed.stop:
            break
        if asked:
            raise _short(fault, search, consistent=end >= needed.stop)
        archive_newest()
        asked = True
    stop = lsns.parse(search.last or "0/0")
    last = max(needed[-1], (waldump.end_of_record(stop, search.last_length, wal.size, _PAGE) - 1) // wal.size)
    return Checked(stop if stop >= backup.end_lsn else None, wal.timeline(last), last + 1 - needed[0])


def _file(fetcher: Fetcher, wal: Wal, number: int) -> Path:
    """All get the name of the first timeline, as pg_waldump reads only one."""
    return fetcher.place / Wal(TimelineHistory(1), wal.size).name(number)


def _fetch(fetcher: Fetcher, wal: Wal, number: int, identifier: str) -> str:
    """Fetches a segment. Returns what is wrong with it, or an empty text. Raises ServerError, OSError."""
    name = wal.name(number)
    fetcher.instance.progress(f"checking the WAL: {name}")
    path = fetcher.fetch(name)
    if path is None:
        return f"the archive lacks the WAL segment {name}, or restore_command fails"
    if path.stat().st_size != wal.size:
        return f"the WAL segment {name} in the archive is incomplete"
    with path.open("rb") as file:
        (found,) = _IDENTIFIER.unpack(file.read(_IDENTIFIER.size))
    if identifier not in ("", str(found)):
        return f"the WAL segment {name} in the archive is not of this cluster's data"
    path.rename(_file(fetcher, wal, number))
    return ""


def _read(fetcher: Fetcher, wal: Wal, numbers: range, search: Search, needed: range) -> None:
    """Raises ServerError for a damaged record, unless recovery stops before it."""
    instance = fetcher.instance
    start, end = (lsns.show(number * wal.size) for number in (numbers.start, numbers.stop))
    words = ["pg_waldump", f"--path={fetcher.place}", "--rmgr=Transaction", f"--start={start}", f"--end={end}"]
    until = instance.after(_READ_WITHIN)
    done = instance.run(words, until, variables={"TZ": "UTC"}, on_line=search.read, cancelled=instance.cancelled)
    errors = "; ".join(line for line in done.lines if line.startswith("pg_waldump"))
    within_one_record = _NO_RECORD in errors and numbers.start > needed.start
    if done.ok or within_one_record:
        return
    places = re.findall(r"\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b", errors)
    at = lsns.parse(places[-1]) // wal.size if places else numbers.start
    if not search.later or at < needed.stop:
        raise _short(
            f"the WAL in the archive is damaged, in or after {wal.name(at)}", search, consistent=False, detail=errors
        )


def _short(fault: str, search: Search, *, consistent: bool, detail: str = "") -> ServerError:
    if consistent and search.last_time:
        detail = f"the WAL before it ends with a transaction of {search.last_time}+00, the latest possible target there"
    return ServerError(
        fault, detail=detail, hint="Choose an earlier target, or one after a later backup, or put the file back."
    )
