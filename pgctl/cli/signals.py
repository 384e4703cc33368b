"""Turns SIGTERM and SIGHUP into an interruption like Ctrl-C, so that a command still says what it has done."""

import signal
import sys
from types import FrameType

from pgctl.primitives import threads

_SERVICE = ["proxy", "follow"]
"""systemd runs this command. It takes an end by SIGTERM for a clean stop, and the exit status 1 for a failure."""
_POSTPONEMENT_S = 0.001


class Terminated(KeyboardInterrupt):
    """SIGTERM or SIGHUP has arrived. The argument is the signal's name."""


class _Signals:
    are_ignored = False


def install_handlers() -> None:
    """Handles SIGINT, SIGTERM and SIGHUP, except one that the caller has chosen to ignore, as nohup does."""
    if sys.argv[1:3] == _SERVICE:
        return
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _interrupt)
    _Signals.are_ignored = False


def ignore_further_signals() -> None:
    """Keeps a signal from cutting the command's last words off."""
    _Signals.are_ignored = True


def _interrupt(number: int, frame: FrameType | None) -> None:
    """Raises the interruption, or has it raised a moment later if the ending could otherwise block on a lock."""
    if _Signals.are_ignored:
        return
    if frame is not None and threads.would_leave_lock_held(frame):
        signal.signal(signal.SIGALRM, lambda _alarm, later_frame: _interrupt(number, later_frame))
        signal.setitimer(signal.ITIMER_REAL, _POSTPONEMENT_S)
        return
    if number == signal.SIGINT:
        raise KeyboardInterrupt
    ignore_further_signals()  # timeout(1) and a closing terminal each send their signal twice
    raise Terminated(signal.Signals(number).name)
