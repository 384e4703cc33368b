"""Writes to stdout and stderr: results, errors, warnings, and the status line on a terminal."""

import os
import re
import shutil
import sys
import textwrap
from typing import TextIO

from pgctl.config import load
from pgctl.primitives.escapes import escape_lines

_CLEAR_REST_OF_LINE = "\x1b[K"
_TABLE_OR_DIFF_MARKS = "|+-"
_COMMAND_IN_BACKQUOTES = r"`[^`]*`"
_UNBREAKABLE_SPACE = "\0"
"""This character replaces the blanks of a command in backquotes while a line is wrapped."""


def terminal_size() -> os.terminal_size:
    """Returns the size from COLUMNS and LINES, else from the terminal, else 0."""
    return shutil.get_terminal_size((0, 0))


def can_redraw() -> bool:
    """Whether the terminal can overwrite a line."""
    return load.environment().get("TERM", "dumb") != "dumb"


class _StatusLine:
    """This remembers the status line: the terminal's last line, which says what a command waits for."""

    shown = ""
    """The text that the line shows now, or "" if there is none."""


def write(stream: TextIO, text: str) -> None:
    """Writes and flushes, so that a reader sees lines at once. Characters that the stream cannot encode become `?`."""
    if text:
        show_status("")
        encoding = stream.encoding or "utf-8"
        print(text.encode(encoding, "replace").decode(encoding), end="", file=stream, flush=True)


def show_status(text: str) -> None:
    """Shows a status line if stderr is a terminal. The next output replaces it, and an empty text erases it."""
    if text == _StatusLine.shown:
        return
    if not (sys.stderr and sys.stderr.isatty() and can_redraw()):
        return
    _StatusLine.shown = text
    escaped_text = escape_lines(text)
    width = terminal_size().columns or 80
    line = escaped_text[: max(0, width - 1)]  # a line that wrapped could not be overwritten
    print(f"\r{line}{_CLEAR_REST_OF_LINE}", end="", file=sys.stderr, flush=True)


def end_line() -> None:
    """Ends the line on which the terminal has echoed ^C. If that is the status line, it is erased instead."""
    write(sys.stderr, "\n" if sys.stderr.isatty() and not _StatusLine.shown else "")
    show_status("")


def write_lines(stream: TextIO, text: str, end: str = "\n") -> None:
    """Writes prose, and on a terminal wraps it between words."""
    text = escape_lines(text)
    width = terminal_size().columns if stream.isatty() else 0
    if width:
        text = "\n".join(wrap_line(line, width) for line in text.split("\n"))
    write(stream, text + end)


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
    longest_command = width - len(indent) - 1

    def protect_blanks(match: re.Match[str]) -> str:
        command = match[0]
        return command.replace(" ", _UNBREAKABLE_SPACE) if len(command) <= longest_command else command

    protected = re.sub(_COMMAND_IN_BACKQUOTES, protect_blanks, line)
    lines = textwrap.wrap(protected, width, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False)
    return "\n".join(lines).replace(_UNBREAKABLE_SPACE, " ")
