"""Signals to processes that a test started.

A process that was told to stop runs on for a moment, on a busy host long enough to answer a request. What a test calls
frozen has to be frozen, so whoever sends SIGSTOP waits here until the last thread stands.
"""

import os
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress

STANDS = 10.0
"""Seconds until a process must have stopped; the kernel needs one turn of each of its threads."""


def send(process: "subprocess.Popen[bytes]", number: signal.Signals) -> None:
    """Sends the signal, unless the process has ended. After SIGSTOP it returns once the process has stopped."""
    process.send_signal(number)
    if number is signal.SIGSTOP and process.returncode is None:
        _wait_stopped(process.pid)


def send_all(pids: Iterable[int], number: signal.Signals) -> None:
    """`number` to the processes of a server, some of which, such as autovacuum's, end by themselves."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _wait_stopped(pid: int) -> None:
    """Waits until each thread has stopped or ended."""
    began = time.monotonic()
    while not all(state in "TtZX" for state in _thread_states(pid)):
        assert time.monotonic() - began < STANDS, f"process {pid} has not stopped within {STANDS} s"
        time.sleep(0.001)


def _thread_states(pid: int) -> Iterator[str]:
    """Yields the state of each thread, as a letter of proc(5)."""
    with suppress(FileNotFoundError, ProcessLookupError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/task/{thread}/stat", "rb") as file:
                yield file.read().rpartition(b")")[2].split()[0].decode()
