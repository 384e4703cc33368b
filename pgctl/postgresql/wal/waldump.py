"""Runs pg_waldump on the local WAL, to measure what only this server has and to find its end. Needs no session.

Segments are recycled, so after the last record a file continues with pages of an older position. The last page whose address
matches its offset is therefore near the end. pg_waldump prints every complete record from there on. Source: PostgreSQL 15,
pg_waldump.c; xlog_internal.h, XLogLongPageHeaderData.
"""

import os
import re
import struct
import sys
from bisect import bisect_left
from contextlib import suppress
from typing import NamedTuple

from pgctl.model.event_history.events import LostWal
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Stretch
from pgctl.postgresql import run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_COMMITS = re.compile(r"\s*Transaction/COMMIT\S*\s+(\d+)\s")
_TOTAL = re.compile(r"\s*Total\s+\d+\s+.*?(\d+)\s+\[100%\]\s*\Z")
_RECORD = re.compile(r"rmgr: .* len \(rec/tot\): *\d+/ *(\d+), .* lsn: ([0-9A-F]+/[0-9A-F]+),")
_ALIGNMENT = 8
_SEGMENT_HEADER = struct.Struct("=HHIQI4xQII")
"""A segment's first header: magic, flags, timeline, address, rest of a record, system identifier, segment and page size."""
_PAGE_HEADER = 24
"""Bytes of the header of each other page."""
_RECORD_HEADER = struct.Struct("=I4xQ")
"""The beginning of a record: its length, and the position of the record before. Source: xlogrecord.h, XLogRecord."""
_SHORTEST_RECORD = 24
_PAGE_ADDRESS_OFFSET = 8
"""Where a page's header has its address."""
_PAGES_BEFORE = 16
"""Pages before the end from which pg_waldump starts: the last record may begin some pages earlier."""


def dump(
    instance: Instance,
    timeline: int,
    begin: Lsn,
    deadline: Instant,
    *options: str,
    until: Lsn | None = None,
    on_line: run.Progress = run.ignore,
) -> run.Finished:
    """Prints the records from `begin` up to `until`, or to the first missing segment, for which pg_waldump would wait.

    Raises ServerError, also if the first file is missing.
    """
    end = segments.end_of_files(instance, timeline, begin)
    end = end if until is None else min(end, until)
    if end <= begin:
        raise ServerError(f"there is no WAL from {lsns.show(begin)} on", detail=f"timeline {timeline}")
    command = [instance.program("pg_waldump"), f"--path={instance.wal_dir}", f"--timeline={timeline}"]
    return instance.run(
        [*command, f"--start={lsns.show(begin)}", f"--end={lsns.show(end)}", *options], deadline, on_line=on_line
    )


def measure_own_branch(instance: Instance, stretch: Stretch, deadline: Instant) -> LostWal:
    """Counts a stretch of WAL which only this server has. Raises ServerError.

    It is counted before anything repairs or replaces the data. A position is not enough: that of a crashed server is
    unknown, and WAL also grows without commits.
    """
    done = dump(instance, stretch.timeline, stretch.begin, deadline, "--stats=record", until=stretch.end)
    found = _parse_statistics(done.lines)
    if found is None:
        raise ServerError("could not count the WAL that only this server has", detail=done.quote)
    return found


def _parse_statistics(lines: tuple[str, ...]) -> LostWal | None:
    """The sums in the statistics. pg_waldump ends with an error where the WAL ends, after it has printed them."""
    commits = sum(int(match[1]) for line in lines if (match := _COMMITS.match(line)))
    total = next((match for line in lines if (match := _TOTAL.match(line))), None)
    return LostWal(int(total[1]), commits) if total else None


def find_end(instance: Instance, timeline: int, since: Lsn, deadline: Instant) -> Lsn:
    """The end of the last record after `since`, or `since`; no more than was found by the deadline."""
    found, size = since, segments.size(instance)
    with suppress(ServerError, OSError):
        first = _first_page(instance, segments.name_of(timeline, since, size)) if size else None

        def note(line: str) -> None:
            nonlocal found
            if first and (record := _RECORD.match(line)):
                found = end_of_record(lsns.parse(record[2]), int(record[1]), first.size, first.page)
                if line.rstrip().endswith("desc: SWITCH"):  # the rest of its segment is empty
                    found = Lsn(-(-found // first.size) * first.size)

        dump(instance, timeline, since, deadline, on_line=note)
    return max(found, since)


def end_of_record(begin: Lsn, length: int, segment: int, page: int) -> Lsn:
    """The position after a record, counting the page headers that interrupt it."""
    at, left = begin, -(-length // _ALIGNMENT) * _ALIGNMENT
    while left > (room := page - at % page):
        at, left = Lsn(at + room), left - room
        at = Lsn(at + (_SEGMENT_HEADER.size if at % segment == 0 else _PAGE_HEADER))
    return Lsn(at + left)


def next_record_end(instance: Instance, end: WalEnd) -> Lsn | None:
    """Where the record after `end` would end, if it reaches into another page; None if no such record has begun on disk.

    What follows the last record may be left over in a recycled segment. Such bytes do not point back into the WAL before.
    A header that is not all there stands for the shortest record.
    """
    size = segments.size(instance)
    try:
        name = segments.name_of(end.timeline, end.lsn, size) if size else ""
        first = _first_page(instance, name) if name else None
        if first is None or first.address != segments.start_of(name, size):
            return None
        page = first.page
        begin = end.lsn + (0 if end.lsn % page else _PAGE_HEADER if end.lsn % size else _SEGMENT_HEADER.size)
        with open(instance.wal_dir / name, "rb", buffering=0) as file:
            header = os.pread(file.fileno(), min(_RECORD_HEADER.size, page - begin % page), begin % size)
    except OSError:
        return None
    length, previous = _RECORD_HEADER.unpack(header) if len(header) == _RECORD_HEADER.size else (0, 0)
    genuine = end.lsn - size < previous < end.lsn
    found = end_of_record(Lsn(begin), max(length if genuine else 0, _SHORTEST_RECORD), size, page)
    return found if found > begin - begin % page + page else None


class _FirstPage(NamedTuple):
    """The header of a segment's first page."""

    address: int
    size: int
    page: int


def _first_page(instance: Instance, name: str) -> _FirstPage | None:
    """None if the file has no valid header. Raises OSError."""
    with open(instance.wal_dir / name, "rb", buffering=0) as file:
        content = file.read(_SEGMENT_HEADER.size)
    if len(content) < _SEGMENT_HEADER.size:
        return None
    *_, address, _, _, size, page = _SEGMENT_HEADER.unpack(content)
    return _FirstPage(address, size, page) if size and page else None


_cached_end: list[tuple[bytes, WalEnd]] = []
"""The last page that was read, and the end that it showed."""


def read_end(instance: Instance, deadline: Instant, timeline: int | None = None) -> WalEnd | None:
    """The end of the local WAL on a timeline, by default the latest.

    None if no file shows it, UNKNOWN_END if the deadline passes.
    """
    try:
        segment = _last_segment(instance, timeline)
        if segment is None:
            return None
        name, (begin, size, page) = segment
        with open(instance.wal_dir / name, "rb", buffering=0) as file:

            def is_old(at: int) -> bool:
                """Whether the page has the address of another position, as all pages after the end do."""
                address = os.pread(file.fileno(), 8, at * page + _PAGE_ADDRESS_OFFSET)
                return int.from_bytes(address, sys.byteorder) != begin + at * page

            fits = bisect_left(range(size // page), True, key=is_old)
            content = os.pread(file.fileno(), page, (fits - 1) * page)
    except OSError:
        return None
    since, timeline = Lsn(begin + max(0, fits - _PAGES_BEFORE) * page), int(name[:8], 16)
    for last, end in _cached_end:
        if last == content and end.timeline == timeline:
            return end
    end = WalEnd(timeline, find_end(instance, timeline, since, deadline))
    if instance.clock.now() >= deadline:
        return UNKNOWN_END
    _cached_end[:] = [(content, end)]
    return end


def _last_segment(instance: Instance, timeline: int | None) -> tuple[str, _FirstPage] | None:
    """The last segment in use, whose first page has the address that matches its name."""
    names = segments.names(instance)
    names = [name for name in names if int(name[:8], 16) == (timeline or int(names[-1][:8], 16))]

    def is_recycled(name: str) -> bool:
        first = _first_page(instance, name)
        return first is None or segments.start_of(name, first.size) != first.address

    count = bisect_left(names, True, key=is_recycled)  # there may be thousands, and those in use come first
    first = _first_page(instance, names[count - 1]) if count else None
    return None if first is None else (names[count - 1], first)
