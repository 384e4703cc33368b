"""Identifies processes, signals them safely, and writes the fence's log.

Invariant: a signal reaches the intended process or none. Pids are reused, so it goes through a pidfd, and a known start time
is compared after the pidfd was opened.

Only `postmaster_pid` and `write_log` can wait for a disk. All else is read from /proc.

The fence process imports this module, so it imports little.
"""

import _thread  # the module `threading` would cost the fence more memory
import os
import select
import time
from _collections_abc import Callable  # `os` has loaded this already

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


class DiskTask:
    """Runs work that may hang on a disk in another thread. While it hangs, no further work of this task begins."""

    def __init__(self) -> None:
        self._busy = _thread.allocate_lock()

    def run(self, work: Callable[[], None], timeout_ns: int) -> bool:
        """Returns whether the work was done within the timeout. It does not wait for earlier work."""
        if not self._busy.acquire(blocking=False):
            return False
        try:
            _thread.start_new_thread(self._finish, (work,))
        except RuntimeError:  # no thread can be started
            self._finish(work)
        is_done = self._busy.acquire(timeout=timeout_ns / 10**9)
        if is_done:
            self._busy.release()
        return is_done

    def _finish(self, work: Callable[[], None]) -> None:
        try:
            work()
        finally:
            self._busy.release()


def _read_first_block(path: str) -> bytes:
    """Returns the first 4 kB of a file. The read is unbuffered, because the fence reads some at every check."""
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


def _has_working_directory(pid: int, real_path: str) -> bool:
    """Returns whether a path without symbolic links is the process's working directory, even if that was deleted.

    The same path may be another directory in another container. A comparison of inodes could hang on the disk, so this
    compares the places that the mount tables give.
    """
    try:
        working_directory = os.readlink(f"/proc/{pid}/cwd").removesuffix(" (deleted)")
        return _place(pid, working_directory) == _place(os.getpid(), real_path)
    except OSError:
        return False


def _place(pid: int, path: str) -> tuple[str, str]:
    """Returns the device behind a process's path, and the path within that device. See proc_pid_mountinfo(5)."""
    with open(f"/proc/{pid}/mountinfo", "rb") as file:
        mounts = [os.fsdecode(line).split(" ") for line in file]
    escaped_path = "".join(f"\\{ord(char):03o}" if char in " \t\n\\" else char for char in f"{path}/")
    place = "", escaped_path
    longest_match = 0
    for _id, _parent, device, root, mount_point, *_ in mounts:
        prefix = mount_point.rstrip("/")
        if escaped_path.startswith(f"{prefix}/") and len(prefix) >= longest_match:  # a later mount hides an earlier one
            place = device, root.rstrip("/") + escaped_path.removeprefix(prefix)
            longest_match = len(prefix)
    return place


def postmaster_pid(data_dir: str) -> int:
    """Returns the pid in `postmaster.pid` if that process is running in the data directory, and 0 otherwise."""
    try:
        first_line, _, _ = _read_first_block(f"{data_dir}/postmaster.pid").partition(b"\n")
        pid = abs(int(first_line))  # a server in single-user mode writes its pid as a negative number
        return pid if pid > 1 and start_ticks(pid) and os.path.samefile(f"/proc/{pid}/cwd", data_dir) else 0
    except (OSError, ValueError):
        return 0


def child_pids(data_dir: str, postmaster: int, executable: str) -> list[int]:
    """Returns all processes of the server but the postmaster: its children, and the orphans of a dead postmaster.

    An orphan is recognized by its `executable` and its working directory, so `data_dir` must have no symbolic links.
    `postmaster` is 0 if none is known. One that runs all the same is then among the orphans.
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
    """Returns whether `path` is the server's known executable, or has one of PostgreSQL's usual file names."""
    return (path != "" and path == known_executable) or os.path.basename(path) in ("postgres", "postmaster")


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
