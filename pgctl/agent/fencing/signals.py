"""Identifies processes, signals them safely, and writes the fence's log.

Invariant: a signal reaches the intended process or none. Pids are reused, so it goes through a pidfd, and a known start time
is compared after the pidfd was opened.

The fence process imports this module, so it imports little.
"""

import os
import select
import time

from pgctl.primitives import linux

# The signals are given by number, because the module `signal` would cost the fence a megabyte of memory.
SIGHUP = 1
SIGINT = 2
SIGQUIT = 3
SIGKILL = 9
SIGTERM = 15
SIGCONT = 18
SIGSTOP = 19

# These are indexes into the result of `_stat_fields`.
_STATE = 0
_PARENT_PID = 1
_START_TIME = 19

_DEAD_STATES = (b"Z", b"X")


def _read_first_block(path: str) -> bytes:
    """Returns the first 4 kB of a file. The read is unbuffered, because the fence reads three files at every check."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(file, 4096)
    finally:
        os.close(file)


def _stat_fields(pid: int) -> list[bytes]:
    """Returns the fields of /proc/PID/stat from the state on, or [] if the process is gone. See proc_pid_stat(5)."""
    try:
        # The state follows the program's name, which is in parentheses and may itself contain spaces and parentheses.
        return _read_first_block(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    except OSError:
        return []


def start_ticks(pid: int) -> int:
    """Returns when a process started, in kernel ticks since boot, or 0 if no such process is running."""
    fields = _stat_fields(pid)
    return int(fields[_START_TIME]) if fields and fields[_STATE] not in _DEAD_STATES else 0


def start_ns(pid: int) -> int:
    """Returns when a process started, in nanoseconds of CLOCK_BOOTTIME."""
    return start_ticks(pid) * 10**9 // os.sysconf("SC_CLK_TCK")


def executable_path(pid: int) -> str:
    """Returns the path of a process's executable, even if the file was deleted, or "" if the path cannot be read."""
    try:
        return os.readlink(f"/proc/{pid}/exe").removesuffix(" (deleted)")
    except OSError:
        return ""


def _has_working_directory(pid: int, directory: str) -> bool:
    """Returns whether `directory` is the process's working directory.

    This compares inodes, because the same path may be another directory in another container. If the directory was deleted,
    it compares the paths, and requires that the process has the same mount namespace as we.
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
    """Returns the pid in `postmaster.pid` if that process is running in the data directory, and 0 otherwise."""
    try:
        first_line, _, _ = _read_first_block(f"{data_dir}/postmaster.pid").partition(b"\n")
        pid = abs(int(first_line))  # a server in single-user mode writes its pid as a negative number
    except (OSError, ValueError):
        return 0
    return pid if pid > 1 and start_ticks(pid) and _has_working_directory(pid, data_dir) else 0


def child_pids(data_dir: str, postmaster: int, executable: str) -> list[int]:
    """Returns all processes of the server but the postmaster: its children, and the orphans of a dead postmaster.

    An orphan is recognized by its `executable` and its working directory. `postmaster` is 0 if none is running.
    """
    pids = []
    for name in os.listdir("/proc"):
        pid = int(name) if name.isdigit() else 0
        if pid in (0, postmaster, os.getpid()) or not start_ticks(pid):
            continue
        is_child = postmaster != 0 and _parent_pid(pid) == postmaster
        if is_child or _runs_server_in(pid, data_dir, executable):
            pids.append(pid)
    return pids


def _runs_server_in(pid: int, data_dir: str, executable: str) -> bool:
    """Returns whether the process runs the server's executable, with the data directory as its working directory."""
    return _is_server_executable(executable_path(pid), executable) and _has_working_directory(pid, data_dir)


def _parent_pid(pid: int) -> int:
    """Returns the pid of a process's parent, or 0 if the process is gone."""
    fields = _stat_fields(pid)
    return int(fields[_PARENT_PID]) if len(fields) > _PARENT_PID else 0


def _is_server_executable(path: str, known_executable: str) -> bool:
    """Returns whether `path` is the server's executable. If that is not known, PostgreSQL's usual file names count."""
    if known_executable:
        return path == known_executable
    return os.path.basename(path) in ("postgres", "postmaster")


def send(pid: int, signal_number: int, expected_start_ticks: int = 0) -> bool:
    """Sends a signal to a process. Returns False if the process is gone or may not be signalled.

    With `expected_start_ticks`, a process that started at another time counts as gone: its pid has been reused.
    """
    try:
        pidfd = linux.pidfd_open(pid)
    except OSError:
        return False
    try:
        if expected_start_ticks and start_ticks(pid) != expected_start_ticks:
            return False
        linux.pidfd_send_signal(pidfd, signal_number)
        return True
    except OSError as error:
        write_log(f"could not send signal {signal_number} to process {pid}: {error.strerror}")
        return False
    finally:
        os.close(pidfd)


def wait_for_exit(pid: int, timeout_ns: int) -> bool:
    """Waits until a process has exited or the timeout has passed. Returns whether it has exited."""
    try:
        pidfd = linux.pidfd_open(pid)
    except OSError:
        return True
    poller = select.poll()
    poller.register(pidfd, select.POLLIN)
    has_exited = bool(poller.poll(max(0, timeout_ns) // 10**6))
    os.close(pidfd)
    return has_exited


def write_log(text: str) -> None:
    """Writes one line to standard error, which is the log. Ignores errors, such as a full disk."""
    try:
        stamp = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime())
        os.write(2, f"{stamp} UTC fence[{os.getpid()}] {text}\n".encode())
    except OSError:
        pass
