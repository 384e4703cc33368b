"""Process 1 of a container: reaps the orphans that are left to it, passes signals on, and ends as the agent does.

The kernel makes process 1 the parent of every orphan. An orphan that is not reaped stays a zombie, so a dead postmaster
would look alive. Therefore the agent runs as a child, and this process only reaps and forwards signals. It has no threads
and no state. A signal that it cannot forward reaches no process. Source: pid_namespaces(7), waitpid(2).
"""

import os
import signal
from collections.abc import Callable

FORWARDED_SIGNALS = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2})
_AWAITED_SIGNALS = FORWARDED_SIGNALS | {signal.SIGCHLD}


def is_process_one() -> bool:
    return os.getpid() == 1


def run(agent: Callable[[], int]) -> int:
    """Runs `agent` in a child. Returns its exit code, or 128 plus the signal that killed it, as a shell does."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED_SIGNALS)
    child = os.fork()
    if child == 0:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        return agent()
    while True:
        heard = signal.sigwait(_AWAITED_SIGNALS)
        if heard != signal.SIGCHLD:
            os.kill(child, heard)
            continue
        code = _reap_children(child)
        if code is not None:
            return code


def _reap_children(child: int) -> int | None:
    """Reaps all processes that have ended. Returns the exit code of `child` if it is one of them."""
    exit_code = None
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return exit_code
        if pid == 0:
            return exit_code
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            exit_code = code if code >= 0 else 128 - code
