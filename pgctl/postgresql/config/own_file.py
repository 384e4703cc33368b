"""Reads the operator's own postgresql.conf and the files that it includes, line by line. Changes nothing.

Source: PostgreSQL 15, 20.1.5 Managing Configuration File Contents; guc-file.l.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.model.members.member import RejectedParameter
from pgctl.postgresql import files
from pgctl.postgresql.config import config_text, rejections
from pgctl.primitives.errors import ServerError, explained

_ASSIGNMENT = re.compile(r"\s*([A-Za-z_][\w$.]*)(?:\s*=\s*|\s+)('(?:[^'\\]|\\.|'')*'|[^\s'#]+)\s*(?:#.*)?\Z")
_ERROR_LOCATION = re.compile(r'in file ".*" line (\d+)')
_MAX_INCLUDE_DEPTH = 10
_ESCAPED = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}


class Line(NamedTuple):
    """One line of a configuration, with its file and number if it has them. `fault` says why an include failed."""

    text: str
    path: Path = Path()
    number: int = 0
    name: str = ""
    value: str = ""
    fault: str = ""

    def rejected(self, reason: str, used: str = "", *, unknown: bool = False) -> RejectedParameter:
        """Returns the line as a rejected parameter. A line that cannot be parsed is named by its first word."""
        name, _, rest = self.text.strip().partition(" ")
        place = f', in "{self.path}" line {self.number}' if self.number else ""
        value = self.value if self.name else rest.strip()
        return RejectedParameter(self.name or name, value, f"{reason}{place}", used, unknown)


def lines(path: Path, depth: int = 0) -> Iterator[Line]:
    """Yields a file's lines, with each include expanded. Raises ServerError if the file itself cannot be read."""
    text = files.read_text(path)
    if text is None:
        raise ServerError(f'there is no file "{path}"')
    for number, written in enumerate(text.split("\n"), 1):
        line = read_line(written, path, number)
        if line.name in rejections.INCLUDES:
            yield from _included_lines(line, depth + 1)
        else:
            yield line


def read_line(written: str, path: Path, number: int) -> Line:
    """Parses one line. `name` is empty if it holds no setting."""
    match = _ASSIGNMENT.match(written)
    if match is None:
        return Line(written, path, number)
    return Line(written, path, number, match[1].lower(), _unquoted(match[2]))


def values(path: Path) -> dict[str, str]:
    """Returns the parameters that the file sets, or none if it cannot be read."""
    with suppress(ServerError):
        return {line.name: line.value for line in lines(path) if line.name}
    return {}


def _included_lines(line: Line, depth: int) -> Iterator[Line]:
    place = line.path.parent / line.value
    try:
        if depth > _MAX_INCLUDE_DEPTH:
            raise ServerError("files include each other too deeply")
        if line.name == "include_if_exists" and not place.exists():
            return
        for path in _conf_files_in(place) if line.name == "include_dir" else [place]:
            yield from lines(path, depth)
    except ServerError as error:
        yield line._replace(fault=str(error))


def _conf_files_in(place: Path) -> list[Path]:
    with explained(f'could not read "{place}"'):
        names = sorted(os.listdir(place), key=os.fsencode)
    return [place / name for name in names if name.endswith(".conf") and not name.startswith(".")]


def _unquoted(value: str) -> str:
    if not value.startswith("'"):
        return value
    return re.sub(r"\\([0-7]{1,3})|[\\'](.)", _unescaped, value[1:-1])


def _unescaped(match: re.Match[str]) -> str:
    """Returns the character for an octal number, a backslash sequence or a doubled quote."""
    return os.fsdecode(bytes([int(match[1], 8) % 256])) if match[1] else _ESCAPED.get(match[2], match[2])


def replacement(rejected: RejectedParameter) -> str:
    """Returns the line to write instead of a rejected one. It is empty if the line is to be left out."""
    return config_text.assignments({rejected.name: rejected.used}).strip() if rejected.used else ""


def text(of: Sequence[Line], instead: Mapping[int, str]) -> str:
    """Returns the lines joined into one file. `instead` has replacements for some of them, by their index."""
    return "".join(f"{instead.get(index, line.text)}\n" for index, line in enumerate(of))


def faults(output: Sequence[str], of: Sequence[Line], left: Sequence[int]) -> dict[int, RejectedParameter]:
    """Matches the server's messages to the lines of `text`, by index. `left` lists the lines that are still in it."""
    found = {}
    for message in output:
        if (place := _ERROR_LOCATION.search(message)) and (index := int(place[1]) - 1) in left:
            unknown = rejections.UNRECOGNIZED in message
            found[index] = of[index].rejected(rejections.UNKNOWN if unknown else "syntax error", unknown=unknown)
    if found:
        return found
    # Other messages name only a parameter. Of several lines that set it, the last one is in effect.
    effective_lines = {of[index].name: index for index in left if of[index].name}
    for each in rejections.read(output, {name: of[index].value for name, index in effective_lines.items()}):
        index = effective_lines[each.name]
        found[index] = of[index].rejected(each.reason, each.used, unknown=each.unknown)
    return found
