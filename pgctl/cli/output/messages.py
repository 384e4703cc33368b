"""Writes to stdout and stderr: results, errors, warnings, and the status line on a terminal."""

import os
import re
import shutil
import sys
import textwrap
from typing import TextIO

from pgctl.config import load
from pgctl.primitives.escapes import escape_lines

_TABLE_OR_DIFF_MARKS = "|+-"
_COMMAND = r"`[^`]*`"
_UNBREAKABLE_SPACE = "\0"
"""This character replaces the blanks of a command in backquotes while a line is wrapped."""


def terminal_size() -> os.terminal_size:
    """Returns the size from COLUMNS and LINES, else from the terminal, else 0."""
    return shutil.get_terminal_size((0, 0))


def can_redraw() -> bool:
    """Whether the terminal can overwrite a line."""
    return load.environment().get("TERM", "dumb") != "dumb"


class _Status:
    """The last line of the terminal, while a command waits."""

    shown = ""


def write(stream: TextIO, text: str) -> None:
    """Writes and flushes, so that a reader sees lines at once. Characters that the stream cannot encode become `?`."""
    if text:
        show_status("")
        encoding = stream.encoding or "utf-8"
        print(text.encode(encoding, "replace").decode(encoding), end="", file=stream, flush=True)


def show_status(text: str) -> None:
    """Shows a status line if stderr is a terminal. The next output replaces it."""
    if text == _Status.shown or not (sys.stderr and sys.stderr.isatty() and can_redraw()):
        return
    _Status.shown = text
    line = escape_lines(text)[: max(0, (terminal_size().columns or 80) - 1)]
    print(f"\r{line}\x1b[K", end="", file=sys.stderr, flush=True)


def end_line() -> None:
    """Ends the line on which the terminal has echoed ^C."""
    write(sys.stderr, "\n" if sys.stderr.isatty() and not _Status.shown else "")
    show_status("")


def write_lines(stream: TextIO, text: str, end: str = "\n") -> None:
    """Writes prose, and on a terminal wraps it between words."""
    text = escape_lines(text)
    width = terminal_size().columns if stream.isatty() else 0
    write(stream, ("\n".join(wrap_line(line, width) for line in text.split("\n")) if width else text) + end)


def print_error(message: str, *, detail: str = "", hint: str = "") -> None:
    """Prints an error and its hint on stderr."""
    write_lines(sys.stderr, f"error: {message}" + (f": {detail}" if detail else ""))
    if hint:
        write_lines(sys.stderr, f"hint: {hint}")


def wrap_line(line: str, width: int) -> str:
    """Wraps a long line between words, and indents the continuation. Lines of tables and diffs stay unchanged.

    A command in backquotes stays on one line if it fits, so that it can be copied.
    """
    if len(line) <= width or line[0] in _TABLE_OR_DIFF_MARKS:
        return line
    indent = " " * (len(line) - len(line.lstrip()) + 4)
    room = width - len(indent) - 1
    protected = re.sub(
        _COMMAND, lambda found: found[0].replace(" ", _UNBREAKABLE_SPACE) if len(found[0]) <= room else found[0], line
    )
    lines = textwrap.wrap(protected, width, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False)
    return "\n".join(lines).replace(_UNBREAKABLE_SPACE, " ")
