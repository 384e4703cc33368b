"""Runs pg_waldump on the local WAL, to measure what only this server has and to find its end. Needs no session.

The header of each WAL page holds its *address*, the LSN at which the page begins. Segments are recycled, so after the last
record a file continues with pages of an older address. The last page whose address matches its place in the file is
therefore near the end. pg_waldump prints every complete record from there on.

Source: PostgreSQL 15, pg_waldump.c; xlog_internal.h, XLogLongPageHeaderData.
"""

import os
import re
import struct
import sys
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from pgctl.model.event_history.events import LostWal
from pgctl.model.server.server_state import UNKNOWN_END, WalEnd
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import WalRange
from pgctl.postgresql import run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_COMMITS = re.compile(r"\s*Transaction/COMMIT\S*\s+(\d+)\s")
"""Matches a line of `pg_waldump --stats=record` that counts commits, and captures their number."""
_TOTAL = re.compile(r"\s*Total\s+\d+\s+.*?(\d+)\s+\[100%\]\s*\Z")
"""Matches the last line of `pg_waldump --stats`, and captures the combined size of all records."""
_RECORD = re.compile(r"rmgr: .* len \(rec/tot\): *\d+/ *(\d+), .* lsn: ([0-9A-F]+/[0-9A-F]+),")
"""Matches a line of pg_waldump, and captures the record's total length and its LSN."""
_ALIGNMENT = 8
"""Each record begins at a multiple of this many bytes."""
_SEGMENT_HEADER = struct.Struct("=HHIQI4xQII")
"""A segment's first header: magic, flags, timeline, address, rest of a record, system identifier, segment and page size."""
FIRST_HEADER_SIZE = _SEGMENT_HEADER.size
_PAGE_HEADER = 24
"""The size in bytes of the header of every page but a segment's first."""
_RECORD_HEADER = struct.Struct("=I4xQ")
"""The beginning of a record: its length, and the position of the record before. Source: xlogrecord.h, XLogRecord."""
_SHORTEST_RECORD = 24
"""The size in bytes of a record that has only its header."""
_PAGE_ADDRESS_OFFSET = 8
"""A page's address is the 8 bytes at this offset."""
_LONGEST_CHECKPOINT = 256
"""A checkpoint record takes fewer bytes than this, even if a segment's header interrupts it."""
_PAGES_BEFORE = 16
"""pg_waldump starts this many pages before the end, because the last record may span several pages."""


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


def measure_own_branch(
    instance: Instance, wal_range: WalRange, later_timelines: Sequence[int], deadline: Instant
) -> LostWal:
    """Counts the bytes and commits in a range of WAL that only this server has. Raises ServerError.

    The caller counts them before anything repairs or replaces the data. Comparing LSNs would not be enough: the last LSN of
    a crashed server is unknown, and WAL also grows without commits. `later_timelines` followed that of the range here.
    """
    timeline = _timeline_of_files(instance, wal_range, later_timelines)
    result = dump(instance, timeline, wal_range.begin, deadline, "--stats=record", until=wal_range.end)
    lost_wal = _parse_statistics(result.lines)
    if lost_wal is None:
        raise ServerError("could not count the WAL that only this server has", detail=result.quote)
    return lost_wal


def _timeline_of_files(instance: Instance, wal_range: WalRange, later_timelines: Sequence[int]) -> int:
    """Returns a timeline whose segments have the whole range. Raises ServerError, as a part would give too low a count.

    A promotion copies its segment to the new timeline, and a server that archives renames the former one.
    """
    for timeline in (wal_range.timeline, *later_timelines):
        if wal_range.end is None or segments.end_of_files(instance, timeline, wal_range.begin) >= wal_range.end:
            return timeline
    raise ServerError(f"a segment of timeline {wal_range.timeline} is missing")


def _parse_statistics(lines: tuple[str, ...]) -> LostWal | None:
    """Returns the totals of `pg_waldump --stats`, which prints them even though it fails where the WAL ends."""
    commits = sum(int(match[1]) for line in lines if (match := _COMMITS.match(line)))
    total = next((match for line in lines if (match := _TOTAL.match(line))), None)
    return LostWal(int(total[1]), commits) if total else None


def find_end(instance: Instance, timeline: int, since: Lsn, deadline: Instant) -> Lsn:
    """Returns the end of the last record after `since` that is found by the deadline, or `since` if there is none."""
    end = since
    size = segments.size(instance)
    with suppress(ServerError, OSError):
        first_page = _first_page(instance, segments.name_of(timeline, since, size)) if size else None

        def note_record(line: str) -> None:
            """Moves `end` to the end of the record that this line of pg_waldump describes."""
            nonlocal end
            if first_page and (record := _RECORD.match(line)):
                end = end_of_record(lsns.parse(record[2]), int(record[1]), first_page.segment_size, first_page.page_size)
                if line.rstrip().endswith("desc: SWITCH"):  # the rest of its segment is empty
                    end = Lsn(_round_up(end, first_page.segment_size))

        dump(instance, timeline, since, deadline, on_line=note_record)
    return max(end, since)


def ends_with_shutdown(instance: Instance, lsn: Lsn, deadline: Instant) -> bool:
    """Returns whether the last record of the WAL, which reaches at least to `lsn`, is known to be a shutdown checkpoint."""
    size = segments.size(instance)
    timeline = segments.timeline_at(instance, Lsn(lsn - 1))
    if not size or not timeline:
        return False
    # The record is usually the first of its segment, after a switch. It may also begin in the segment before.
    earliest = lsn - _LONGEST_CHECKPOINT
    for begin in dict.fromkeys((max(earliest, (lsn - 1) // size * size), earliest)):
        lines: list[str] = []
        with suppress(ServerError, OSError):
            dump(instance, timeline, Lsn(begin), deadline, on_line=lines.append)
        if last_record := next(filter(_RECORD.match, reversed(lines)), None):
            return "desc: CHECKPOINT_SHUTDOWN" in last_record and instance.clock.now() < deadline
    return False


class Record(NamedTuple):
    """A record of the WAL: where it begins, and its length in bytes without the page headers that interrupt it."""

    lsn: Lsn
    length: int


def records(instance: Instance, wal_range: WalRange, deadline: Instant, *options: str) -> list[Record]:
    """Returns the complete records of a short range. Raises ServerError, also if its first segment is missing."""
    found = []

    def note_record(line: str) -> None:
        if match := _RECORD.match(line):
            found.append(Record(lsns.parse(match[2]), int(match[1])))

    dump(instance, wal_range.timeline, wal_range.begin, deadline, *options, until=wal_range.end, on_line=note_record)
    return found


def _round_up(value: int, unit: int) -> int:
    return (value + unit - 1) // unit * unit


def end_of_record(begin: Lsn, length: int, segment_size: int, page_size: int) -> Lsn:
    """Returns the position after a record, counting the page headers that interrupt it. All sizes are in bytes."""
    position = begin
    remaining = _round_up(length, _ALIGNMENT)
    while remaining > (bytes_left_in_page := page_size - position % page_size):
        remaining -= bytes_left_in_page
        next_page = position + bytes_left_in_page
        position = Lsn(next_page + _header_size(next_page, segment_size))
    return Lsn(position + remaining)


def _header_size(page_address: int, segment_size: int) -> int:
    """Returns the size of a page's header, which is longer for the first page of a segment."""
    return _SEGMENT_HEADER.size if page_address % segment_size == 0 else _PAGE_HEADER


def next_record_end(instance: Instance, end: WalEnd) -> Lsn | None:
    """Returns where the record after `end` would end, if it reaches into another page; else None.

    Such a record may be on disk only in part, so its length is read from its header. But the bytes after `end` may also be
    left over in a recycled segment. They count as a header only if their pointer to the previous record is plausible.
    Otherwise, and if the header is split by a page boundary, the shortest possible record is assumed.
    """
    segment_size = segments.size(instance)
    try:
        name = segments.name_of(end.timeline, end.lsn, segment_size) if segment_size else ""
        first_page = _first_page(instance, name) if name else None
        if first_page is None or first_page.address != segments.start_of(name, segment_size):
            return None  # nothing has been written to this segment yet
        page_size = first_page.page_size
        begin: int = end.lsn
        if begin % page_size == 0:  # the record begins after the page's header
            begin += _header_size(begin, segment_size)
        bytes_left_in_page = page_size - begin % page_size
        with open(instance.wal_dir / name, "rb", buffering=0) as file:
            header = os.pread(file.fileno(), min(_RECORD_HEADER.size, bytes_left_in_page), begin % segment_size)
    except OSError:
        return None
    record_length = _plausible_record_length(header, end.lsn, segment_size)
    record_end = end_of_record(Lsn(begin), record_length, segment_size, page_size)
    next_page = begin - begin % page_size + page_size
    return record_end if record_end > next_page else None


def _plausible_record_length(header: bytes, wal_end: Lsn, segment_size: int) -> int:
    """Returns the length that a record's header states, or the shortest length if the header is incomplete or stale."""
    if len(header) != _RECORD_HEADER.size:
        return _SHORTEST_RECORD
    length, previous_record_lsn = _RECORD_HEADER.unpack(header)
    points_back_into_wal = wal_end - segment_size < previous_record_lsn < wal_end
    return max(int(length), _SHORTEST_RECORD) if points_back_into_wal else _SHORTEST_RECORD


class FirstPage(NamedTuple):
    """The header of a segment's first page."""

    timeline: int
    """The timeline that the page was begun on. A promotion copies the segment, so its name may have a later one."""
    address: int
    segment_size: int
    page_size: int


def _first_page(instance: Instance, name: str) -> FirstPage | None:
    """Reads the header of a segment's first page. Returns None if it is not valid. Raises OSError."""
    with open(instance.wal_dir / name, "rb", buffering=0) as file:
        return parse_first_page(file.read(FIRST_HEADER_SIZE))


def parse_first_page(content: bytes) -> FirstPage | None:
    """Returns the header in the first FIRST_HEADER_SIZE bytes of a segment, or None if it is not valid."""
    if len(content) != FIRST_HEADER_SIZE:
        return None
    _, _, timeline, address, _, _, segment_size, page_size = _SEGMENT_HEADER.unpack(content)
    return FirstPage(timeline, address, segment_size, page_size) if segment_size and page_size else None


_cached_end: list[tuple[bytes, WalEnd]] = []
"""Holds at most one pair: the last page of WAL that `read_end` has read, and the end that it found in that page."""


def read_end(instance: Instance, deadline: Instant, timeline: int | None = None) -> WalEnd | None:
    """Returns the end of the local WAL on a timeline, by default the latest.

    It is None if no file shows it, and UNKNOWN_END if the deadline passes. Binary searches find the last segment in use and
    its last page, and pg_waldump then reads the records of the last few pages. While that last page is unchanged, the
    earlier result is returned without running pg_waldump.
    """
    try:
        segment = _last_segment(instance, timeline)
        if segment is None:
            return None
        name, first_page = segment
        pages_in_use, last_page = _read_last_page(instance, name, first_page)
    except OSError:
        return None
    since = Lsn(first_page.address + max(0, pages_in_use - _PAGES_BEFORE) * first_page.page_size)
    timeline = int(name[:8], 16)
    for cached_page, end in _cached_end:
        if cached_page == last_page and end.timeline == timeline:
            return end
    end = WalEnd(timeline, find_end(instance, timeline, since, deadline))
    if instance.clock.now() >= deadline:
        return UNKNOWN_END
    _cached_end[:] = [(last_page, end)]
    return end


def _read_last_page(instance: Instance, name: str, first_page: FirstPage) -> tuple[int, bytes]:
    """Returns how many pages of a segment are in use, and the content of the last of them. Raises OSError."""
    page_size = first_page.page_size
    with open(instance.wal_dir / name, "rb", buffering=0) as file:

        def is_stale(page_number: int) -> bool:
            """Returns whether the page has the address of another position, as all pages after the end do."""
            address = os.pread(file.fileno(), 8, page_number * page_size + _PAGE_ADDRESS_OFFSET)
            return int.from_bytes(address, sys.byteorder) != first_page.address + page_number * page_size

        page_numbers = range(first_page.segment_size // page_size)
        pages_in_use = bisect_left(page_numbers, True, key=is_stale)  # finds the first stale page
        return pages_in_use, os.pread(file.fileno(), page_size, (pages_in_use - 1) * page_size)


def _last_segment(instance: Instance, timeline: int | None) -> tuple[str, FirstPage] | None:
    """Returns the name and header of the last segment in use. A recycled one has an address that does not match its name."""
    names = segments.names(instance)
    if not names:
        return None
    names = segments.of_timeline(names, timeline or int(names[-1][:8], 16))

    def is_recycled(name: str) -> bool:
        first_page = _first_page(instance, name)
        return first_page is None or segments.start_of(name, first_page.segment_size) != first_page.address

    count_in_use = bisect_left(names, True, key=is_recycled)  # there may be thousands, and those in use come first
    first_page = _first_page(instance, names[count_in_use - 1]) if count_in_use else None
    return None if first_page is None else (names[count_in_use - 1], first_page)
