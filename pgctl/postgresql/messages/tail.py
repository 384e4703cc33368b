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
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, NamedTuple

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
_PROGRAM_OUTPUT = rb"""(?x)
    \n
    (?! [\t\n] )                 # the line is neither indented nor empty,
    (?! (?:[^:\n]*+:)+? [ ]{2} ) # and has no colon with two spaces after it, as in the label `LOG:  `
    .
"""
"""Matches the start of a line that a program has written, and not the server."""
_SERVER_START = r"PostgreSQL \d+.*, \d\d-bit"
"""The server's version, which it logs at each start in any language."""


class _Position(NamedTuple):
    """Says how far a file has been read. The inode shows whether the path still names that file."""

    inode: int
    offset: int
    """The offset after the last complete line."""


class _Block(NamedTuple):
    """A part of a file, which begins at `offset`."""

    offset: int
    text: bytes
    """The part, with the byte before it in front, so that a record at its very start has a boundary too."""

    def offset_after(self, newline_index: int) -> int:
        """Returns the file offset of the line that follows the newline at this index of `text`."""
        offset_of_text = self.offset - 1
        return offset_of_text + newline_index + 1


class Tail:
    """Remembers how far each file has been read. The first reading searches only their last `first_search_bytes`."""

    def __init__(self, first_search_bytes: int = LARGEST) -> None:
        self._first_search_bytes = first_search_bytes
        self._files: dict[Path, str] = {}
        """The format of each file that was current at the last reading."""
        self._positions: dict[Path, _Position] = {}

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
                    position = self._positions.pop(log, None)
                    # If the reading above has failed, there is no position, and the first `LARGEST` bytes are given up.
                    file.seek(LARGEST if position is None else position.offset)
                    unread = file.read(LARGEST)
                    file.truncate(0)
                entries += _parse_range(io.BytesIO(unread), 0, len(unread), _parser(instance, "stderr"))
        return entries

    def _read_file(self, instance: Instance, path: Path, kind: str) -> list[Entry]:
        status = os.stat(path)
        inode, offset = self._positions.get(path, _Position(inode=0, offset=0))
        is_same_file = inode == status.st_ino and offset <= status.st_size  # otherwise it has been replaced, or truncated
        is_first_reading = not self._files
        max_searched_bytes = self._first_search_bytes if is_first_reading else _MAX_SEARCHED_BYTES
        begin = max(offset if is_same_file else 0, status.st_size - max_searched_bytes)
        self._positions[path] = _Position(status.st_ino, begin)
        if begin == status.st_size:
            return []
        with path.open("rb") as file:
            entries = list(_parse_range(file, begin, status.st_size, _parser(instance, kind)))
            self._positions[path] = _Position(status.st_ino, file.tell())
        if is_same_file:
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

    The newest records, at the end of the last block, are all parsed. Older ones are parsed only if a search finds them.
    """
    parsed_bytes: Counter[bytes] = Counter()
    while end - offset > _BLOCK:
        block = _read_block(file, offset, _BLOCK)
        cut = _start_of_last_record(block.text, parser)
        if cut > 0:  # the last record may continue beyond this block, so the next block begins with it
            yield from _search_entries(block.text[:cut], parser, parsed_bytes)
            offset = block.offset_after(cut)
        else:  # a record that fills a whole block is skipped
            offset += _BLOCK

    last_block = _read_block(file, offset, end - offset)
    last_newline = max(0, last_block.text.rfind(b"\n"))  # the server may still be writing the line after it
    newest_start = _start_of_newest_records(last_block.text, last_newline, parser)
    yield from _search_entries(last_block.text[:newest_start], parser, parsed_bytes)
    yield from parser.entries(last_block.text[newest_start:last_newline])
    file.seek(last_block.offset_after(last_newline))


def _read_block(file: BinaryIO, offset: int, size: int) -> _Block:
    """Reads `size` bytes from `offset` on. The start of the file counts as following a newline."""
    file.seek(max(0, offset - 1))
    preceding_byte = file.read(1) if offset else b"\n"
    return _Block(offset, preceding_byte + file.read(size))


def _start_of_last_record(text: bytes, parser: Parser) -> int:
    """Returns the index of the last certain boundary, or -1.

    Only a line's label shows whether the line begins a record. Near the end of the text, the label may be cut off.
    """
    return _record_start(text, len(text) - LONGEST_PREFIX, parser)


def _start_of_newest_records(text: bytes, end: int, parser: Parser) -> int:
    """Returns the index of the first boundary in the `_ALWAYS_PARSED_BYTES` before the index `end`, or else `end`."""
    boundary = parser.boundary.search(text, max(0, end - _ALWAYS_PARSED_BYTES), end)
    return boundary.start() if boundary else end


def _search_entries(text: bytes, parser: Parser, parsed_bytes: Counter[bytes]) -> Iterator[Entry]:
    """Yields the entries of the records that contain a keyword or the output of a program, in the order of the log.

    `parsed_bytes` counts how much each search has found in this reading. A search ends when its count reaches the limit.
    """
    record_ranges: set[tuple[int, int]] = set()  # a set, because several searches may find the same record

    def collect_records(search_name: bytes, find_from: Callable[[int], int]) -> None:
        stop = 0
        while parsed_bytes[search_name] < _MAX_BYTES_PER_KEYWORD and (position := find_from(stop)) >= 0:
            start = _record_start(text, position, parser)
            next_boundary = parser.boundary.search(text, position)
            stop = next_boundary.start() if next_boundary else len(text)
            parsed_bytes[search_name] += stop - start
            if start >= 0:  # otherwise the record began before this text
                record_ranges.add((start, stop))

    for keyword in language.spellings(parser.language, complaints.KEYWORDS):
        collect_records(keyword, partial(text.find, keyword))
    if parser.kind == "stderr":  # programs write to no other kind of file
        collect_records(b"program output", partial(_find_program_output, text))
    for start, stop in sorted(record_ranges):
        yield from parser.entries(text[start:stop])


def _find_program_output(text: bytes, start: int) -> int:
    """Returns the index of the next line that a program has written, or -1."""
    match = re.compile(_PROGRAM_OUTPUT).search(text, start)
    return match.start() + 1 if match else -1  # the match begins with the newline before the line


def _record_start(text: bytes, position: int, parser: Parser) -> int:
    """Returns the index of the last boundary before that position, or -1."""
    position = text.rfind(b"\n", 0, position)
    while position >= 0 and not parser.boundary.match(text, position):
        position = text.rfind(b"\n", 0, position)
    return position


def _copy_end(log: Path, old: Path) -> None:
    old.unlink(missing_ok=True)
    with log.open("rb") as source, old.open("xb") as target:
        os.fchmod(target.fileno(), 0o600)
        source.seek(-LARGEST, os.SEEK_END)
        shutil.copyfileobj(source, target)
