"""Follows the files of the server's log. While nothing is logged, that costs a `stat` of each.

The server writes to `Instance.start_log` until its logging collector takes over, which names its files in
`current_logfiles`. Source: PostgreSQL 15, 20.8.1 Where to Log.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.messages.entries import Entry, Parser, is_output

_MOST = 128 * 1024
"""Bytes that are read from a file at a time. Of a log that grows faster, only the end is read."""
_START = r"(?m)^.*PostgreSQL \d+.*, \d\d-bit"
"""The line with the server's version, which it logs at each start in any language."""


class NewText(NamedTuple):
    """What has been logged since the last reading, by format."""

    stderr: str = ""
    csvlog: str = ""
    jsonlog: str = ""

    def entries(self, parser: Parser) -> list[Entry]:
        """Returns the entries. What programs write is in no other format than stderr, and is added to the others."""
        lines = self.stderr.splitlines()
        output = tuple(lines) if all(map(is_output, lines)) else ()
        structured = (*parser.csvlog(self.csvlog), *parser.jsonlog(self.jsonlog))
        return [*parser.stderr(self.stderr), *(entry._replace(output=output) for entry in structured)]


class Tail:
    """Remembers how far each file has been read."""

    def __init__(self) -> None:
        self._positions: dict[Path, tuple[int, int]] = {}
        """The inode of each file, and the offset after its last complete line."""

    def read(self, instance: Instance) -> NewText:
        """Returns what is new. A file that cannot be read has nothing new."""
        paths = files(instance)
        texts = dict.fromkeys(NewText._fields, "")
        self._positions = {path: position for path, position in self._positions.items() if path in paths}
        for path, kind in paths.items():
            with suppress(OSError):
                texts[kind] += self._read_file(path)
        return NewText(**texts)

    def _read_file(self, path: Path) -> str:
        status = os.stat(path)
        inode, offset = self._positions.get(path, (0, 0))
        is_known = inode == status.st_ino
        if is_known and offset == status.st_size:
            return ""
        if not is_known or offset > status.st_size:  # it has been replaced, or truncated
            offset = 0
        begin = max(offset, status.st_size - _MOST)
        with path.open("rb") as file:
            file.seek(begin)
            content = file.read(status.st_size - begin)
        content = content[: content.rfind(b"\n") + 1]
        self._positions[path] = status.st_ino, begin + len(content)
        text = "".join(map(_decode, content.splitlines(keepends=True)[1 if begin > offset else 0 :]))
        starts = [] if is_known else [match.start() for match in re.finditer(_START, text)]
        return text[max(starts, default=0) :]  # what earlier servers have logged is no news


def files(instance: Instance) -> dict[Path, str]:
    """Returns the files to read with their formats. If the collector writes several formats, one is enough."""
    paths = {instance.start_log: "stderr"}
    with suppress(OSError):
        lines = os.fsdecode((instance.data_dir / "current_logfiles").read_bytes()).splitlines()
        named = {kind: instance.data_dir / name for kind, _, name in (line.partition(" ") for line in lines) if name}
        if kind := next((kind for kind in NewText._fields if kind in named), None):
            paths[named[kind]] = kind
            paths.setdefault(named[kind].with_suffix(".log") if kind != "stderr" else named[kind], "stderr")
    return paths


def _decode(line: bytes) -> str:
    """Each process logs in the encoding of its own locale or database."""
    try:
        return line.decode()
    except UnicodeDecodeError:
        return line.decode("latin-1")
