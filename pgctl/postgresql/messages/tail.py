"""Reads what is new in the server's log. While nothing is logged, a reading costs a `stat` of each file.

The server writes to `Instance.start_log` until its logging collector takes over, which names its files in
`current_logfiles`. A busy server logs more than Python can parse. So the newest records are all parsed, but older ones only
if they contain one of `complaints.KEYWORDS`, or are the output of a program.

A *record* is a message with its further lines, such as DETAIL, and a *boundary* is the newline in front of a record. A
file's *kind* is its format: stderr, csvlog or jsonlog. Source: PostgreSQL 15, 20.8.1 Where to Log.
"""

import io
import os
import re
import shutil
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.messages import complaints, language
from pgctl.postgresql.messages.entries import DEFAULT_PREFIX, LONGEST_PREFIX, Entry, Parser
from pgctl.primitives.errors import ServerError

LARGEST = 16 * 1024**2
"""The size at which `Instance.start_log` is truncated."""
_ALWAYS_PARSED_BYTES = 64 * 1024
"""The records in this many bytes at the end of a file are parsed even without a keyword."""
_BLOCK = 1024**2
"""A file is read in blocks of this many bytes."""
_MAX_SEARCHED_BYTES = 512 * 1024**2
"""If a file has grown by more than this since the last reading, the older part is skipped."""
_MAX_BYTES_PER_KEYWORD = 1024**2
"""Bytes that are parsed for one keyword in a reading, so that a flood of one message hides no other."""
_WITHOUT_LABEL = rb"\n(?![\t\n]|(?:[^:\n]*+:)+?  )."
"""Matches the start of a line that is not indented and has no label such as `LOG:  `, which is a program's output."""
_SERVER_START = r"PostgreSQL \d+.*, \d\d-bit"
"""The server's version, which it logs at each start in any language."""


class Tail:
    """Remembers how far each file has been read. The first reading searches their last `first_searched` bytes."""

    def __init__(self, first_searched: int = LARGEST) -> None:
        self._first_searched = first_searched
        self._files: dict[Path, str] = {}
        """The format of each file that was current at the last reading."""
        self._positions: dict[Path, tuple[int, int]] = {}
        """The inode of each file, and the offset after its last complete line."""

    def read(self, instance: Instance) -> list[Entry]:
        """Returns the new entries. A file that cannot be read has none."""
        current = files(instance)
        entries = []
        skipped = dict(_skipped_by_rotation(self._files, current))
        # The files of the last reading come first, as they may have grown before the collector moved on.
        for path, kind in (self._files | skipped | current).items():
            with suppress(OSError, ServerError):
                entries += self._read_file(instance, path, kind)
        self._files = current
        self._positions = {path: position for path, position in self._positions.items() if path in current}
        return entries

    def read_and_truncate(self, instance: Instance) -> list[Entry]:
        """Returns the new entries, and truncates `start_log` if it has grown large.

        The end of that file is kept as `<name>.old`. Lines that are written during the truncation are lost.
        """
        log = instance.start_log
        entries = self.read(instance)
        with suppress(OSError, ServerError):
            if log.stat().st_size >= LARGEST:
                with suppress(OSError):  # a full disk gets its space back all the same
                    _copy_end(log, log.with_name(f"{log.name}.old"))
                # What was logged since the reading above is fetched just before the truncation, and parsed afterwards.
                with log.open("r+b") as file:
                    _, offset = self._positions.pop(log, (0, LARGEST))
                    file.seek(offset)
                    unread = file.read(LARGEST)
                    file.truncate(0)
                entries += _parse_range(io.BytesIO(unread), 0, len(unread), _parser(instance, "stderr"))
        return entries

    def _read_file(self, instance: Instance, path: Path, kind: str) -> list[Entry]:
        status = os.stat(path)
        inode, offset = self._positions.get(path, (0, 0))
        is_known = inode == status.st_ino and offset <= status.st_size  # otherwise it has been replaced, or truncated
        is_first_reading = not self._files
        max_searched_bytes = self._first_searched if is_first_reading else _MAX_SEARCHED_BYTES
        begin = max(offset if is_known else 0, status.st_size - max_searched_bytes)
        self._positions[path] = status.st_ino, begin
        if begin == status.st_size:
            return []
        with path.open("rb") as file:
            entries = list(_parse_range(file, begin, status.st_size, _parser(instance, kind)))
            self._positions[path] = status.st_ino, file.tell()
        if is_known:
            return entries
        starts = [index for index, entry in enumerate(entries) if re.search(_SERVER_START, entry.message[:500])]
        return entries[max(starts, default=0) :]  # in a new file, what precedes the server's last start is outdated


def files(instance: Instance) -> dict[Path, str]:
    """Returns the files to read with their formats. If the collector writes several formats, one is enough."""
    paths = {instance.start_log: "stderr"}
    with suppress(OSError):
        lines = os.fsdecode((instance.data_dir / "current_logfiles").read_bytes()).splitlines()
        collector_files = {}
        for line in lines:  # such as `csvlog log/postgresql.csv`
            kind, _, name = line.partition(" ")
            if name:
                collector_files[kind] = instance.data_dir / name
        for kind in ("stderr", "csvlog", "jsonlog"):
            if kind in collector_files:
                if kind != "stderr":
                    paths[collector_files[kind].with_suffix(".log")] = "stderr"  # programs write there
                paths[collector_files[kind]] = kind
                break
    return paths


def _skipped_by_rotation(previous: dict[Path, str], current: dict[Path, str]) -> Iterator[tuple[Path, str]]:
    """Yields the files that the collector has begun and ended between two readings, as it does every 10 MB by default."""
    # Both dictionaries list their files in the same order, so each pair is a file and its successor.
    for old, new in zip(previous, current, strict=False):
        if old == new:
            continue
        with suppress(OSError):
            for path in sorted(new.parent.glob(f"*{new.suffix}")):
                # By default the names contain the time. The mtime excludes older files, if names are reused.
                if old < path < new and path.stat().st_mtime >= old.stat().st_mtime:
                    yield path, current[new]


def _parser(instance: Instance, kind: str) -> Parser:
    parameters = config_files.read_parameters(instance)
    server_language = language.of_server(instance, str(parameters.get("lc_messages", "")))
    return Parser(kind, str(parameters.get("log_line_prefix", DEFAULT_PREFIX)), server_language)


def _parse_range(file: BinaryIO, offset: int, end: int, parser: Parser) -> Iterator[Entry]:
    """Yields the entries between two offsets that are worth parsing. It leaves the file after its last complete line.

    The range is read block by block. In each block, `length` bytes are dealt with now, and the rest is read again later. The
    records before `newest_start` are parsed only if they have a keyword. Those from there on, which only the last block has,
    are all parsed.
    """
    parsed_bytes: Counter[bytes] = Counter()
    is_last = False
    while not is_last:
        is_last = end - offset <= _BLOCK
        file.seek(max(0, offset - 1))
        # A block begins with the byte before `offset`, because a record is recognized by the newline in front of it.
        block = file.read(1) if offset else b"\n"
        block += file.read(min(_BLOCK, end - offset))
        if is_last:
            length = max(0, block.rfind(b"\n"))  # the server may still be writing the line after that
            offset += length
            first_of_newest = parser.boundary.search(block, max(0, length - _ALWAYS_PARSED_BYTES), length)
            newest_start = first_of_newest.start() if first_of_newest else length
        else:
            # The last record with a whole prefix may continue in the next block. One that fills a block is skipped.
            length = max(0, _record_start(block, len(block) - LONGEST_PREFIX, parser))
            offset += length or _BLOCK
            newest_start = length
        # This is a set, because one record may have several keywords.
        ranges = {*_records_with_keywords(block[:newest_start], parser, parsed_bytes), (newest_start, length)}
        for start, stop in sorted(ranges):
            yield from parser.entries(block[start:stop])
    file.seek(offset)


def _records_with_keywords(block: bytes, parser: Parser, parsed_bytes: Counter[bytes]) -> Iterator[tuple[int, int]]:
    """Yields where each record with a keyword starts and stops. A line of a program's output counts as a keyword too.

    It adds each record's length to the keyword's count in `parsed_bytes`, and skips a keyword whose count is at the limit.
    """

    def find(keyword: bytes, start: int) -> int:
        """Returns the index of the next occurrence, or -1. `_WITHOUT_LABEL` is a pattern, and all others are literal."""
        if keyword != _WITHOUT_LABEL:
            return block.find(keyword, start)
        match = re.compile(keyword).search(block, start) if parser.kind == "stderr" else None
        return match.start() + 1 if match else -1  # the match begins with the newline before the line

    for keyword in (*language.spellings(parser.language, complaints.KEYWORDS), _WITHOUT_LABEL):
        stop = 0
        while parsed_bytes[keyword] < _MAX_BYTES_PER_KEYWORD and (position := find(keyword, stop)) >= 0:
            start = _record_start(block, position, parser)
            next_boundary = parser.boundary.search(block, position)
            stop = next_boundary.start() if next_boundary else len(block)
            parsed_bytes[keyword] += stop - start
            if start >= 0:  # otherwise the record began before this block
                yield start, stop


def _record_start(block: bytes, position: int, parser: Parser) -> int:
    """Returns the index of the last boundary before that position, or -1."""
    position = block.rfind(b"\n", 0, position)
    while position >= 0 and not parser.boundary.match(block, position):
        position = block.rfind(b"\n", 0, position)
    return position


def _copy_end(log: Path, old: Path) -> None:
    old.unlink(missing_ok=True)
    with log.open("rb") as source, old.open("xb") as target:
        os.fchmod(target.fileno(), 0o600)
        source.seek(-LARGEST, os.SEEK_END)
        shutil.copyfileobj(source, target)
