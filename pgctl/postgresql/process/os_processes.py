"""Reads this host's processes from /proc, and signals and awaits them. It knows nothing about PostgreSQL.

A *pidfd* is a descriptor that refers to one process, even after its pid has been reused. It becomes readable when the
process exits. Source: proc(5), pidfd_open(2).
"""

import os
import select
import signal
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.primitives import linux

MAX_NAME_CHARS = 15
"""The kernel cuts a process's name to this length."""


class Process(NamedTuple):
    """This is what /proc/<pid>/stat says about a living process."""

    pid: int
    name: str
    state: str
    parent: int
    started: float
    """This is in seconds since the host booted."""


def read_small_file(path: str | Path) -> str:
    """Reads a small file with only three system calls. A health check reads two files, and each call releases the GIL."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(file, 4096).decode("utf-8", "replace")
    finally:
        os.close(file)


def find(pid: int) -> Process | None:
    """Returns the process, or None if it is gone, is a zombie, or cannot be read."""
    with suppress(OSError):
        return _read_process(pid)
    return None


def _read_process(pid: int) -> Process | None:
    """Returns the process, or None if it is gone, hidden or a zombie. Raises OSError, as when no descriptor is free."""
    try:
        text = read_small_file(f"/proc/{pid}/stat")
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    # The text is `pid (name) state parent ...`, and the name may itself contain parentheses and blanks. The start time, in
    # clock ticks, is the 20th field after the name.
    name, _, after_name = text.partition("(")[2].rpartition(")")
    fields = after_name.split()
    if len(fields) < 20 or fields[0] in "ZX":  # the states "zombie" and "dead"
        return None
    started = int(fields[19]) / os.sysconf("SC_CLK_TCK")
    return Process(pid, name, state=fields[0], parent=int(fields[1]), started=started)


def all_living() -> Iterator[Process]:
    """Yields all living processes. Raises OSError rather than leave one out."""
    for entry in os.listdir("/proc"):
        if entry.isdigit() and (process := _read_process(int(entry))) is not None:
            yield process


def children(pid: int) -> Iterator[int]:
    """Yields the children of `pid` as they are found, so that a search for an early one need not read all processes.

    The kernel assigns pids in a circle, so the oldest usually come first. Raises OSError.
    """
    pids = sorted(int(entry) for entry in os.listdir("/proc") if entry.isdigit())
    after_parent = bisect_right(pids, pid)
    for candidate in (*pids[after_parent:], *pids[:after_parent]):
        if (process := _read_process(candidate)) is not None and process.parent == pid:
            yield candidate


def is_runnable(pid: int) -> bool:
    """Returns whether a process runs, or waits only for a processor."""
    process = find(pid)
    return process is not None and process.state == "R"


def title(pid: int) -> str:
    """Returns the title of a process, as `ps` shows it; empty if it is gone."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode("utf-8", "replace").strip()
    return ""


def works_in(pid: int, directory: Path, *, or_below: bool = False) -> bool:
    """Returns whether the process's working directory is this one, or with `or_below` lies below it. It compares inodes."""
    path = f"/proc/{pid}/cwd"
    with suppress(OSError):
        while not os.path.samefile(path, directory):
            if not or_below or os.path.samefile(path, f"{path}/.."):  # only the root is its own parent
                return False
            path += "/.."
        return True
    return False


def open_pidfd(pid: int) -> int | None:
    """Returns a pidfd of the process, or None if it is gone or no descriptor is free. The caller closes it."""
    with suppress(OSError):
        return linux.pidfd_open(pid)
    return None


@contextmanager
def pidfd_of(process: Process) -> Iterator[int | None]:
    """Yields a pidfd of this very process, or None if it is gone. Raises OSError if that is not known."""
    try:
        fd = linux.pidfd_open(process.pid)
    except ProcessLookupError:
        yield None
        return
    try:
        current = _read_process(process.pid)  # read after the opening, so the pidfd cannot be that of a reused pid
        yield fd if current is not None and current.started == process.started else None
    finally:
        os.close(fd)


def signal_pidfd(fd: int, number: signal.Signals) -> None:
    """Sends the signal to the process behind a pidfd, unless it is gone."""
    with suppress(ProcessLookupError):
        linux.pidfd_send_signal(fd, number)


def exited(fd: int, milliseconds: float) -> bool:
    """Waits for the process behind a pidfd, and returns whether it has exited."""
    poller = select.poll()
    poller.register(fd, select.POLLIN)
    return bool(poller.poll(max(0.0, milliseconds)))
