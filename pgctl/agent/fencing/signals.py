"""Identifies processes, signals them safely, and writes the fence's log.

Invariant: a signal reaches the intended process or none. Pids are reused, so it goes through a pidfd, and a known start time
is compared after the pidfd was opened.

The fence process imports this module, so it imports little.
"""

import os
import select
import time

from pgctl.primitives import linux

SIGINT, SIGQUIT, SIGKILL, SIGCONT, SIGSTOP = 2, 3, 9, 18, 19


def _read_first_block(path: str) -> bytes:
    """The first 4 kB of a file. Unbuffered, because the fence reads three files at every check."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(file, 4096)
    finally:
        os.close(file)


def _stat_fields(pid: int) -> list[bytes]:
    """The fields of /proc/PID/stat from the state on; empty if there is no such process. See proc_pid_stat(5)."""
    try:
        return _read_first_block(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    except OSError:
        return []


def start_ticks(pid: int) -> int:
    """When a process started, in kernel ticks since boot; 0 when there is none."""
    fields = _stat_fields(pid)
    return int(fields[19]) if fields and fields[0] not in (b"Z", b"X") else 0


def start_ns(pid: int) -> int:
    """When a process started, in nanoseconds of CLOCK_BOOTTIME."""
    return start_ticks(pid) * 10**9 // os.sysconf("SC_CLK_TCK")


def executable_path(pid: int) -> str:
    """The path of a process's program, even if the file was deleted; empty if it cannot be read."""
    try:
        return os.readlink(f"/proc/{pid}/exe").removesuffix(" (deleted)")
    except OSError:
        return ""


def _has_working_directory(pid: int, directory: str) -> bool:
    """Whether this is the process's working directory.

    Compares inodes, because the same path may be another directory in another container. Compares paths if the directory was
    deleted.
    """
    process = f"/proc/{pid}"
    path = os.path.realpath(directory)
    try:
        if os.readlink(f"{process}/cwd") == f"{path} (deleted)":
            return os.path.samefile(f"{process}/ns/mnt", "/proc/self/ns/mnt")
        return os.path.samefile(f"{process}/cwd", path)
    except OSError:
        return False


def postmaster_pid(data_dir: str) -> int:
    """The pid in `postmaster.pid`, if it is alive and works in that directory; else 0."""
    try:
        pid = abs(int(_read_first_block(f"{data_dir}/postmaster.pid").partition(b"\n")[0]))
    except (OSError, ValueError):
        return 0
    return pid if pid > 1 and start_ticks(pid) and _has_working_directory(pid, data_dir) else 0


def child_pids(data_dir: str, parent: int, program: str) -> list[int]:
    """All processes of the server but the postmaster: its children, and orphans that work in the data directory."""
    pids = []
    for name in os.listdir("/proc"):
        pid = int(name) if name.isdigit() else 0
        if pid in (0, parent, os.getpid()) or not start_ticks(pid):
            continue
        own = parent and _stat_fields(pid)[1:2] == [b"%d" % parent]
        if own or (_is_server_executable(executable_path(pid), program) and _has_working_directory(pid, data_dir)):
            pids.append(pid)
    return pids


def _is_server_executable(exe: str, program: str) -> bool:
    return exe == program if program else os.path.basename(exe) in ("postgres", "postmaster")


def send(pid: int, number: int, start: int = 0) -> bool:
    """Signals a process; with `start` only if it started then. False when it is gone or may not be signalled."""
    try:
        handle = linux.pidfd_open(pid)
    except OSError:
        return False
    try:
        if start and start_ticks(pid) != start:
            return False
        linux.pidfd_send_signal(handle, number)
        return True
    except OSError as error:
        write_log(f"could not send signal {number} to process {pid}: {error.strerror}")
        return False
    finally:
        os.close(handle)


def wait_for_exit(pid: int, longest: int) -> bool:
    """Waits until a process has ended, at most `longest` nanoseconds."""
    try:
        handle = linux.pidfd_open(pid)
    except OSError:
        return True
    waiter = select.poll()
    waiter.register(handle, select.POLLIN)
    ended = bool(waiter.poll(max(0, longest) // 10**6))
    os.close(handle)
    return ended


def write_log(text: str) -> None:
    """Writes one line to standard error, which is the log. Ignores errors, such as a full disk."""
    try:
        stamp = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime())
        os.write(2, f"{stamp} UTC fence[{os.getpid()}] {text}\n".encode())
    except OSError:
        pass
