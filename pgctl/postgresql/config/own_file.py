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
_PLACE = re.compile(r'in file ".*" line (\d+)')
_DEEPEST = 10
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
        """The line as a rejected parameter. A line that cannot be parsed is named by its first word."""
        name, _, rest = self.text.strip().partition(" ")
        place = f', in "{self.path}" line {self.number}' if self.number else ""
        value = self.value if self.name else rest.strip()
        return RejectedParameter(self.name or name, value, f"{reason}{place}", used, unknown)


def lines(path: Path, depth: int = 0) -> Iterator[Line]:
    """The lines of a file, with included files in place of the include. Raises ServerError for the file itself."""
    text = files.read_text(path)
    if text is None:
        raise ServerError(f'there is no file "{path}"')
    for number, written in enumerate(text.split("\n"), 1):
        line = read_line(written, path, number)
        if line.name in rejections.INCLUDES:
            yield from _included(line, depth + 1)
        else:
            yield line


def read_line(written: str, path: Path, number: int) -> Line:
    """Parses one line. `name` is empty if it holds no setting."""
    match = _ASSIGNMENT.match(written)
    name, value = (match[1].lower(), _unquoted(match[2])) if match else ("", "")
    return Line(written, path, number, name, value)


def values(path: Path) -> dict[str, str]:
    """The parameters in the file; none if it cannot be read."""
    with suppress(ServerError):
        return {line.name: line.value for line in lines(path) if line.name}
    return {}


def _included(line: Line, depth: int) -> Iterator[Line]:
    place = line.path.parent / line.value
    try:
        if depth > _DEEPEST:
            raise ServerError("files include each other too deeply")
        if line.name == "include_if_exists" and not place.exists():
            return
        for path in _directory(place) if line.name == "include_dir" else [place]:
            yield from lines(path, depth)
    except ServerError as error:
        yield line._replace(fault=str(error))


def _directory(place: Path) -> list[Path]:
    with explained(f'could not read "{place}"'):
        names = sorted(os.listdir(place), key=os.fsencode)
    return [place / name for name in names if name.endswith(".conf") and not name.startswith(".")]


def _unquoted(value: str) -> str:
    if not value.startswith("'"):
        return value
    return re.sub(r"\\([0-7]{1,3})|[\\'](.)", _unescaped, value[1:-1])


def _unescaped(match: re.Match[str]) -> str:
    """The character for an octal number, a backslash sequence or a doubled quote."""
    return os.fsdecode(bytes([int(match[1], 8) % 256])) if match[1] else _ESCAPED.get(match[2], match[2])


def replacement(rejected: RejectedParameter) -> str:
    """The line to write instead of a rejected one; empty to leave it out."""
    return config_text.assignments({rejected.name: rejected.used}).strip() if rejected.used else ""


def text(of: Sequence[Line], instead: Mapping[int, str]) -> str:
    """One file of all lines; `instead` replaces some of them, by index."""
    return "".join(f"{instead.get(index, line.text)}\n" for index, line in enumerate(of))


def faults(output: Sequence[str], of: Sequence[Line], left: Sequence[int]) -> dict[int, RejectedParameter]:
    """Matches the server's messages to the lines of `text`, by index. `left` lists the lines that are still in it."""
    found = {}
    for message in output:
        if (place := _PLACE.search(message)) and (index := int(place[1]) - 1) in left:
            unknown = rejections.UNRECOGNIZED in message
            found[index] = of[index].rejected(rejections.UNKNOWN if unknown else "syntax error", unknown=unknown)
    if found:
        return found
    in_force = {of[index].name: index for index in left if of[index].name}
    for each in rejections.read(output, {name: of[index].value for name, index in in_force.items()}):
        found[in_force[each.name]] = of[in_force[each.name]].rejected(each.reason, each.used, unknown=each.unknown)
    return found
