"""Repeats a command's output on every change in the DCS, and after the given interval at the latest."""

import io
import sys
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout

from pgctl.cli.context import CommandContext
from pgctl.cli.output import messages
from pgctl.cli.output.formats import Format
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, StoreUnreachable
from pgctl.primitives.units import Seconds

_PAUSE = 0.2
"""Seconds to wait after a change, so that keys that change together are drawn together."""

Draw = Callable[[], tuple[ExitCode, Cluster | None]]
"""Prints the output once. Returns the exit code, and the cluster if it was read."""


class _Picture(io.StringIO):
    """A buffer that claims to be a terminal, so that output is formatted for one."""

    def isatty(self) -> bool:
        return True


def is_on_terminal(context: CommandContext) -> bool:
    """Whether each output replaces the previous one on the screen."""
    return context.output_format is Format.PRETTY and sys.stdout.isatty()


def is_for_people(context: CommandContext) -> bool:
    """Whether tables may have pgctl's own words, as no script reads them."""
    return not context.is_patronictl and is_on_terminal(context)


def lines_left() -> int:
    """While a screen is drawn: how many more lines fit on it, below the time and above the cursor."""
    used = sum(each.getvalue().count("\n") for each in (sys.stdout, sys.stderr) if isinstance(each, _Picture))
    return (messages.terminal_size().lines or 24) - 2 - used


def repeat(context: CommandContext, draw: Draw, interval: float | None) -> ExitCode:
    """Draws once, or with an `interval` until Ctrl-C, which then counts as success."""
    if interval is None:
        return draw()[0]
    redraw = _Screen().draw if is_on_terminal(context) else _print
    try:
        while True:
            cluster = redraw(context, draw)
            if cluster is None:
                context.clock.sleep(Seconds(interval))
            elif context.wait_for_change(cluster, interval):
                context.clock.sleep(Seconds(min(_PAUSE, interval)))
    except KeyboardInterrupt:
        return ExitCode.DONE


def _print(context: CommandContext, draw: Draw) -> Cluster | None:
    try:
        return draw()[1]
    except StoreUnreachable as error:
        context.warn(str(error))
        return None


class _Screen:
    """Keeps the last output on the screen until the next one is complete, also while the DCS does not answer."""

    def __init__(self) -> None:
        self._last = ""
        self._last_at = ""
        messages.write(sys.stdout, "\x1b[2J")

    def draw(self, context: CommandContext, draw: Draw) -> Cluster | None:
        picture = _Picture()
        warnings = _Picture()
        with redirect_stdout(picture), redirect_stderr(warnings):
            cluster = _print(context, draw)
        now = f"{context.local_time():%H:%M:%S %Z}"
        if picture.getvalue():
            self._last, self._last_at = picture.getvalue(), now
        age = "" if now == self._last_at else f", the members as of {self._last_at}" if self._last_at else ""
        lines = [f"{now}{age}", *warnings.getvalue().splitlines(), *self._last.splitlines()]
        shown = lines[: max(1, (messages.terminal_size().lines or 24) - 1)]
        messages.write(sys.stdout, "\x1b[H" + "".join(f"{line}\x1b[K\n" for line in shown) + "\x1b[J")
        return cluster
