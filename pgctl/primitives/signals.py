"""Turns SIGINT, SIGTERM and SIGHUP into a KeyboardInterrupt, so that a command cleans up and says what it has done.

Python raises it at an arbitrary line. There it may be lost, be hidden by another error, or leave a lock held. Nothing here
depends on that line, because the signal is also noted until the command's ending has `consume`d it:

- The outbox sends nothing while a signal is noted, and the ending names the signal by that note.
- The exception is raised again at intervals. That ends a command that has lost it, and a wait for a lock that was left held.

A handler that only wakes the waits would need the help of every call that can block, also of those in libraries.
"""

import atexit
import math
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from pgctl.primitives.clock import SystemClock

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_CLEANUP_TIMEOUT = 15.0
_SAME_SIGNAL_WITHIN = 1.0
"""timeout(1) and a closing terminal each send their signal twice. The second one must not cut the cleanup short."""


@dataclass
class State:
    received: signal.Signals | None = None
    raised_at: float = -math.inf
    is_ending: bool = False


state = State()


def install_handlers() -> None:
    """Handles the three signals, except one that the caller has chosen to ignore, as nohup does."""
    vars(state).update(vars(State()))
    sys.unraisablehook = _repeat_lost_interrupt
    for number in _SIGNALS:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _interrupt)
            atexit.register(signal.signal, number, signal.SIG_IGN)  # or a late signal would replace the exit status


@contextmanager
def deferred() -> Iterator[None]:
    """Encloses imports that the ending needs too, because an interrupted one cannot be repeated. No thread may run yet."""
    former_mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, former_mask)


def ignore_further_signals() -> None:
    """Keeps a signal from cutting the command's last words off."""
    state.is_ending = True


def consume() -> None:
    """Forgets the signal, which has had its effect."""
    if state.received is not None:
        signal.setitimer(signal.ITIMER_REAL, 0)
        state.received = None


def _interrupt(number: int, _frame: object) -> None:
    now = SystemClock().now()
    if not state.is_ending and now - state.raised_at >= _SAME_SIGNAL_WITHIN:
        state.raised_at = now
        state.received = signal.Signals(number)
        _raise_again_in(_CLEANUP_TIMEOUT)
        raise KeyboardInterrupt


def _raise_again_in(seconds: float) -> None:
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.setitimer(signal.ITIMER_REAL, seconds, _CLEANUP_TIMEOUT)


def _repeat_lost_interrupt(unraisable: "sys.UnraisableHookArgs") -> None:
    """Python cannot raise an exception from a finalizer, and would print its traceback.

    An interrupted `Thread.start` can also break the lock by which the new thread reports. Nobody waits for that thread.
    """
    may_follow_from_signal = state.raised_at > -math.inf and issubclass(unraisable.exc_type, RuntimeError)
    if issubclass(unraisable.exc_type, KeyboardInterrupt):
        _raise_again_in(0.01)
    elif not may_follow_from_signal:
        sys.__unraisablehook__(unraisable)
