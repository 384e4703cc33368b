"""Acts as process 1 of a container: reaps orphans, forwards signals to the agent, and exits with the agent's status.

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
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED_SIGNALS)
    agent_pid = os.fork()
    if agent_pid == 0:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
        return agent()
    while True:
        signal_number = signal.sigwait(_AWAITED_SIGNALS)
        if signal_number != signal.SIGCHLD:
            os.kill(agent_pid, signal_number)
            continue
        exit_code = _reap_children(agent_pid)
        if exit_code is not None:
            return exit_code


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
            exit_code = code if code >= 0 else 128 - code  # a negative code is the signal that killed the child
