"""Reads the operator's own postgresql.conf and the files that it includes, line by line. Changes nothing.

Source: PostgreSQL 15, 20.1.5 Managing Configuration File Contents; guc-file.l.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from pgctl.model.members.member import RejectedParameter
from pgctl.postgresql import files
from pgctl.postgresql.config import config_text, rejections
from pgctl.primitives.errors import ServerError, explained

_ASSIGNMENT = re.compile(r"\s*([A-Za-z_][\w$.]*)(?:\s*=\s*|\s+)('(?:[^'\\]|\\.|'')*'|[^\s'#]+)\s*(?:#.*)?\Z")
"""This matches a line such as `work_mem = '4MB'  # comment`. The equals sign and the quotes are optional."""
_ERROR_LOCATION = re.compile(r'in file ".*" line (\d+)')
"""This takes the number from a message such as `syntax error in file "postgresql.conf" line 7`."""
_ESCAPE_SEQUENCE = re.compile(r"\\([0-7]{1,3})|[\\'](.)")
"""This matches an octal escape, or a character after a backslash or after a quote, as in a doubled quote."""
_MAX_INCLUDE_DEPTH = 10
_CHARACTER_BY_ESCAPE = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}


class Line(NamedTuple):
    """This is one line of a configuration. `path` and `number` are left at their defaults if it comes from no file.

    `name` and `value` are empty if the line sets no parameter. `fault` says why an include directive could not be followed.
    """

    text: str
    path: Path = Path()
    number: int = 0
    name: str = ""
    value: str = ""
    fault: str = ""

    def rejected(self, reason: str, used: str = "", *, unknown: bool = False) -> RejectedParameter:
        """Returns the line as a rejected parameter, with `used` as the value that replaces it.

        A line that cannot be parsed is named by its first word.
        """
        first_word, _, other_words = self.text.strip().partition(" ")
        location = f', in "{self.path}" line {self.number}' if self.number else ""
        value = self.value if self.name else other_words.strip()
        return RejectedParameter(self.name or first_word, value, f"{reason}{location}", used, unknown)


def lines(path: Path, depth: int = 0) -> Iterator[Line]:
    """Yields a file's lines, with each include expanded. Raises ServerError if the file itself cannot be read."""
    text = files.read_text(path)
    if text is None:
        raise ServerError(f'there is no file "{path}"')
    for line in _read_lines(text, path):
        if line.name in rejections.INCLUDES:
            yield from _included_lines(line, depth + 1)
        else:
            yield line


@lru_cache(maxsize=4)  # a start reads the same 800 lines several times, while writes may wait
def _read_lines(text: str, path: Path) -> tuple[Line, ...]:
    return tuple(read_line(line_text, path, number) for number, line_text in enumerate(text.split("\n"), 1))


def read_line(line_text: str, path: Path, number: int) -> Line:
    """Parses one line. `name` is empty if it holds no setting."""
    match = _ASSIGNMENT.match(line_text)
    if match is None:
        return Line(line_text, path, number)
    return Line(line_text, path, number, match[1].lower(), _unquoted(match[2]))


def values(path: Path) -> dict[str, str]:
    """Returns the parameters that the file sets, or none if it cannot be read."""
    with suppress(ServerError):
        return {line.name: line.value for line in lines(path) if line.name}
    return {}


def _included_lines(line: Line, depth: int) -> Iterator[Line]:
    target = line.path.parent / line.value
    try:
        if depth > _MAX_INCLUDE_DEPTH:
            raise ServerError("files include each other too deeply")
        if line.name == "include_if_exists" and not target.exists():
            return
        included_files = _conf_files_in(target) if line.name == "include_dir" else [target]
        for path in included_files:
            yield from lines(path, depth)
    except ServerError as error:
        yield line._replace(fault=str(error))


def _conf_files_in(directory: Path) -> list[Path]:
    with explained(f'could not read "{directory}"'):
        names = sorted(os.listdir(directory), key=os.fsencode)
    return [directory / name for name in names if name.endswith(".conf") and not name.startswith(".")]


def _unquoted(value: str) -> str:
    if not value.startswith("'"):
        return value
    return _ESCAPE_SEQUENCE.sub(_unescaped, value[1:-1])


def _unescaped(match: re.Match[str]) -> str:
    """Returns the character for an octal number, a backslash sequence or a doubled quote."""
    octal, character = match.groups()
    if octal:
        return os.fsdecode(bytes([int(octal, 8) % 256]))
    return _CHARACTER_BY_ESCAPE.get(character, character)


def replacement(rejected: RejectedParameter) -> str:
    """Returns the line to write instead of a rejected one. It is empty if the line is to be left out."""
    return config_text.assignments({rejected.name: rejected.used}).strip() if rejected.used else ""


def text(file_lines: Sequence[Line], replacements: Mapping[int, str]) -> str:
    """Returns the lines joined into one file. A line whose index is in `replacements` is replaced."""
    return "".join(f"{replacements.get(index, line.text)}\n" for index, line in enumerate(file_lines))


def rejected_lines(
    output: Sequence[str], file_lines: Sequence[Line], remaining_indexes: Sequence[int]
) -> dict[int, RejectedParameter]:
    """Returns the lines that the server's `output` complains about, by their index in `file_lines`.

    The server was given all of `file_lines` joined into one file (see `text`), so a line number in its output is an index
    plus one. `remaining_indexes` are the lines that were not left out of that file.
    """
    rejected = _rejected_by_line_number(output, file_lines, remaining_indexes)
    return rejected or _rejected_by_name(output, file_lines, remaining_indexes)


def _rejected_by_line_number(
    output: Sequence[str], file_lines: Sequence[Line], remaining_indexes: Sequence[int]
) -> dict[int, RejectedParameter]:
    """Returns the lines whose numbers the server's messages give: syntax errors and unknown parameters."""
    rejected = {}
    for message in output:
        location = _ERROR_LOCATION.search(message)
        if location is None:
            continue
        index = int(location[1]) - 1
        if index in remaining_indexes:
            is_unknown = rejections.UNRECOGNIZED in message
            reason = rejections.UNKNOWN if is_unknown else "syntax error"
            rejected[index] = file_lines[index].rejected(reason, unknown=is_unknown)
    return rejected


def _rejected_by_name(
    output: Sequence[str], file_lines: Sequence[Line], remaining_indexes: Sequence[int]
) -> dict[int, RejectedParameter]:
    """Returns the lines whose parameters the server's messages name. Of several lines that set one, the last counts."""
    rejected = {}
    effective_lines = {file_lines[index].name: index for index in remaining_indexes if file_lines[index].name}
    effective_values = {name: file_lines[index].value for name, index in effective_lines.items()}
    for parameter in rejections.parse_messages(output, effective_values):
        index = effective_lines[parameter.name]
        rejected[index] = file_lines[index].rejected(parameter.reason, parameter.used, unknown=parameter.unknown)
    return rejected
