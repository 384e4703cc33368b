"""Asks the user for a confirmation, a password or another answer.

On a terminal only --timeout limits the time. Otherwise the answer must be there already, as in `yes | pgctl ...`.
"""

import fcntl
import getpass
import io
import math
import os
import select
import stat
import sys
import termios
from contextlib import suppress

import click

from pgctl.cli.output import messages
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import PgctlError, TimeIsUp, UsageError
from pgctl.primitives.escapes import escape
from pgctl.primitives.units import Seconds

YES = "pgctl.yes"
"""The key under which click's context notes `--yes`."""
_PIPED_ANSWER_TIMEOUT = 0.2
"""Seconds that the other end of a pipe has to write an answer."""
_STDOUT_POLL_INTERVAL = Seconds(0.1)
_MAX_STDOUT_POLLS = 20
"""If stdout is a pipe, a question checks at most so many times whether the earlier output has been read."""


class Declined(PgctlError):
    """The answer was no."""


def assumes_yes() -> bool:
    """Whether the running command was given `--yes`."""
    click_context = click.get_current_context(silent=True)
    return click_context is not None and YES in click_context.meta


def confirm(question: str, hint: str = "") -> None:
    """Returns on yes. Raises Declined on no and on anything else, and UsageError when there is no answer to read."""
    if assumes_yes():
        return
    hint = hint or _how_to_skip_the_question()
    answer = ask(f"{question} [y/N]: ", hint).strip()
    if answer.lower() in ("", "n", "no"):
        raise Declined("cancelled: nothing was changed")
    if answer.lower() not in ("y", "yes"):
        raise Declined(f'nothing was changed: "{answer}" is neither yes nor no', hint=hint)


def _how_to_skip_the_question() -> str:
    click_context = click.get_current_context(silent=True)
    if click_context is not None and "force" not in click_context.params:
        return "Use --yes to skip the question."
    return "Use --force or --yes to go ahead without confirmation."


def is_interactive() -> bool:
    """Whether stdin is a terminal."""
    return sys.stdin is not None and not sys.stdin.closed and sys.stdin.isatty()


def ask(question: str, hint: str, *, wraps: bool = True) -> str:
    """Asks a question, and returns the answer without its newline. Raises UsageError when there is no answer to read."""
    if sys.stderr.isatty():
        _await_reader_of_stdout()
    if wraps:
        messages.write_lines(sys.stderr, escape(question.rstrip()), end=" ")
    else:  # a program such as expect looks for the exact text
        messages.write(sys.stderr, escape(question))
    if not _can_read():
        messages.write(sys.stderr, "\n")
        raise UsageError("an answer is needed, and stdin is not a terminal", hint=hint)
    _await_answer()
    line = _read_line()
    if not line:
        messages.write(sys.stderr, "\n")
        raise UsageError("an answer is needed, and stdin is at its end", hint=hint)
    return line.rstrip("\n")


def ask_password() -> str:
    """Asks for a password without echo. Raises UsageError when there is none to read."""
    question = "Password: "
    hint = "Use PGPASSFILE or PGPASSWORD instead."
    if not is_interactive():
        return ask(question, hint)
    try:
        return getpass.getpass(question, stream=sys.stderr)
    except EOFError:
        messages.write(sys.stderr, "\n")
        raise UsageError("a password is needed, and none was typed", hint=hint) from None


def _await_reader_of_stdout() -> None:
    """Waits until a program such as `tee` has read stdout, so that the question appears after the earlier output.

    Linux has no event for a pipe that has become empty, so this polls. The last sleep gives the reader time to write.
    """
    with suppress(OSError, ValueError):
        if not stat.S_ISFIFO(os.fstat(sys.stdout.fileno()).st_mode):
            return
        for _ in range(_MAX_STDOUT_POLLS):
            # FIONREAD returns the number of bytes in the pipe, as a C integer.
            unread_bytes = int.from_bytes(fcntl.ioctl(sys.stdout, termios.FIONREAD, bytes(4)), sys.byteorder)
            SystemClock().sleep(_STDOUT_POLL_INTERVAL)
            if not unread_bytes:
                return


def _can_read() -> bool:
    """Whether an answer can be read: stdin is a terminal, or it has data or ends within a moment."""
    if sys.stdin is None or sys.stdin.closed:
        return False
    try:
        return sys.stdin.isatty() or bool(select.select([sys.stdin.fileno()], [], [], _PIPED_ANSWER_TIMEOUT)[0])
    except (OSError, ValueError, io.UnsupportedOperation):
        return True  # a stream in memory: reading it cannot block


def _await_answer() -> None:
    """Waits until there is something to read. Raises TimeIsUp if --timeout expires first."""
    click_context = click.get_current_context(silent=True)
    seconds = click_context.obj.seconds_until_timeout() if click_context is not None else math.inf
    if seconds == math.inf:
        return
    with suppress(OSError, ValueError):  # a stream in memory
        if not select.select([sys.stdin.fileno()], [], [], max(0.0, seconds))[0]:
            messages.write(sys.stderr, "\n")
            raise TimeIsUp("--timeout has expired before the answer")


def _read_line() -> str:
    """Reads one line unbuffered. A buffer could swallow the next answer, and `_can_read` would not see it."""
    try:
        with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as unbuffered:
            return unbuffered.readline().decode(errors="replace")
    except (OSError, ValueError):  # a stream in memory
        return sys.stdin.readline()
