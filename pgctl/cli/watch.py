"""Repeats a command's output on every change in the DCS, and after the given interval at the latest."""

import io
import sys
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout, suppress

from pgctl.cli.context import CommandContext
from pgctl.cli.output import messages
from pgctl.cli.output.formats import Format
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, StoreUnreachable, TimeIsUp

_PAUSE_AFTER_CHANGE = 0.2
"""Seconds to wait after a change, so that keys that change together are drawn together."""
_SHORTEST_READING = 0.5
"""With fewer seconds until --timeout, a further output would call sound servers silent."""

_CLEAR_SCREEN = "\x1b[2J"
_CURSOR_HOME = "\x1b[H"
_CLEAR_REST_OF_LINE = "\x1b[K"
_CLEAR_REST_OF_SCREEN = "\x1b[J"

Draw = Callable[[], tuple[ExitCode, Cluster | None]]
"""Prints the output once. Returns the exit code, and the cluster if it was read."""


class _TerminalBuffer(io.StringIO):
    """A buffer that claims to be a terminal, so that output is formatted for one."""

    def isatty(self) -> bool:
        return True


def is_on_terminal(context: CommandContext) -> bool:
    """Whether each output replaces the previous one on the screen."""
    return context.output_format is Format.PRETTY and sys.stdout.isatty()


def is_for_people(context: CommandContext) -> bool:
    """Whether a person reads the output, so that tables need not keep the wording that scripts expect."""
    return not context.is_patronictl and is_on_terminal(context)


def lines_left() -> int:
    """Returns how many more lines fit on the screen.

    It is for a `Draw` function, whose output so far is in the buffers that `_Screen` has put in place of stdout and stderr.
    """
    used_lines = sum(
        stream.getvalue().count("\n") for stream in (sys.stdout, sys.stderr) if isinstance(stream, _TerminalBuffer)
    )
    return _screen_height() - 2 - used_lines  # the time and the cursor take a line each


def _screen_height() -> int:
    """Returns the terminal's number of lines, or 24 if that is unknown."""
    return messages.terminal_size().lines or 24


def repeat(context: CommandContext, draw: Draw, interval: float | None) -> ExitCode:
    """Draws once, or with an `interval` until Ctrl-C or --timeout, which then counts as success."""
    if interval is None:
        exit_code, _ = draw()
        return exit_code
    redraw = _Screen().redraw if is_on_terminal(context) else _draw_or_warn
    with suppress(KeyboardInterrupt):
        try:
            cluster = redraw(context, draw)
        except TimeIsUp:
            context.warn("--timeout has expired before the first output")
            return ExitCode.DONE
        context.require_whole_readings()  # half a reading is better than no output, but must not replace a whole one
        with suppress(TimeIsUp):
            while _await_next_output(context, cluster, interval):
                cluster = redraw(context, draw)
    return ExitCode.DONE


def _await_next_output(context: CommandContext, cluster: Cluster | None, interval: float) -> bool:
    """Waits for a change in the cluster, if there is a single one, or for `interval`. Returns whether time is left."""
    if cluster is None:
        context.clock.sleep(context.budget(interval))
    elif context.wait_for_change(cluster, context.budget(interval)):
        context.clock.sleep(context.budget(min(_PAUSE_AFTER_CHANGE, interval)))
    return context.seconds_until_timeout() > _SHORTEST_READING


def _draw_or_warn(context: CommandContext, draw: Draw) -> Cluster | None:
    """Draws once, and returns the cluster if it was read. An unreachable DCS is only a warning, so the watch continues."""
    try:
        _, cluster = draw()
    except StoreUnreachable as error:
        context.warn(str(error))
        return None
    return cluster


class _Screen:
    """Keeps the last output on the screen until the next one is complete, also while the DCS does not answer."""

    def __init__(self) -> None:
        self._last_output = ""
        self._last_output_time = ""
        messages.write(sys.stdout, _CLEAR_SCREEN)

    def redraw(self, context: CommandContext, draw: Draw) -> Cluster | None:
        """Captures what `draw` prints, and overwrites the screen with the time, the warnings and the last output."""
        output = _TerminalBuffer()
        warnings = _TerminalBuffer()
        with redirect_stdout(output), redirect_stderr(warnings):
            cluster = _draw_or_warn(context, draw)
        now = f"{context.local_time():%H:%M:%S %Z}"
        if output.getvalue():
            self._last_output = output.getvalue()
            self._last_output_time = now
        is_outdated = self._last_output_time not in ("", now)
        age = f", the members as of {self._last_output_time}" if is_outdated else ""
        lines = [f"{now}{age}", *warnings.getvalue().splitlines(), *self._last_output.splitlines()]
        visible_lines = lines[: max(1, _screen_height() - 1)]  # the cursor takes the last line
        text = "".join(f"{line}{_CLEAR_REST_OF_LINE}\n" for line in visible_lines)
        messages.write(sys.stdout, _CURSOR_HOME + text + _CLEAR_REST_OF_SCREEN)
        return cluster
