"""Turns SIGTERM and SIGHUP into an interruption like Ctrl-C, so that a command still says what it has done."""

import signal
import sys

_SERVICE = ["proxy", "follow"]
"""systemd runs this command. It takes an end by SIGTERM for a clean stop, and the exit status 1 for a failure."""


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


def _interrupt(number: int, _frame: object) -> None:
    if _Signals.are_ignored:
        return
    if number == signal.SIGINT:
        raise KeyboardInterrupt
    ignore_further_signals()  # timeout(1) and a closing terminal each send their signal twice
    raise Terminated(signal.Signals(number).name)
