"""This is the agent's side of the fence. It keeps the fence process running and tells it when the lease ends.

Invariant: nothing may make the server writable unless a live fence is armed for the lease that allows it (`alive`, `arm`).

The *fence* is a separate process (`guard`). While it is *armed*, it stops the server a *margin* before the lease's deadline.
This module only writes the *record*, a small file from which the fence reads those three values. Two threads write it, so
each write is one pwrite under one lock: the cycle calls `arm` and `disarm`, the lease renewal calls `move` and `tick`.
`move` never arms the fence, because the reply to a renewal may arrive after the fence was disarmed.

A restarted agent finds the previous agent's fence, armed for the old lease, and adopts it: the record keeps its deadline and
gets the new agent's pid. The agent extends the fence only once the DCS or all members have answered. So a restart does not
interrupt the server, and an agent that fails earlier changes nothing. An expired lease applies only to the server that ran
under it; a server that was started in another way is left alone.

Having been started does not prove that the fence is alive. At each check it writes a *mark* beside the record: the time, its
pid and a checksum of its data directory's path. A fence that stops writing its mark is killed and replaced.
"""

import fcntl
import logging
import os
import select
import sys
import threading

from pgctl.agent.fencing import process, signals
from pgctl.agent.fencing import record as fence_record
from pgctl.agent.fencing.record import FILE_SIZE, LOCK_FILE, RECORD_FILE, FenceRecord
from pgctl.agent.shared.disk_record import SECOND, boot_id
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError, explained
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_READY_WITHIN = 10.0


class Fence:
    """Each run directory has one fence. Call `start` first; after that any thread may call any method."""

    def __init__(self, run_dir: str, data_dir: str) -> None:
        self._run_dir = run_dir
        self._data_dir = data_dir
        self._data_dir_checksum = fence_record.checksum(data_dir)
        self._lock = threading.Lock()
        self._boot_id = boot_id()
        self._child_pid = 0
        """The pid of a fence that this agent has started and not yet reaped, or 0."""
        self._file = -1
        """The descriptor of the record's file, or -1 before `adopt`."""
        self._record = FenceRecord()
        self._armed_at = 0
        """When the fence was last armed and woken."""
        self.missed_deadline: Instant | None = None
        """The last deadline for which the fence had to act: it was postponed too late, or its agent had ended."""

    def adopt(self) -> None:
        """Opens the record, keeps its contents, and writes this agent's pid into it. Raises ServerError.

        An armed record is disarmed if nothing is left for it to guard.
        """
        path = f"{self._run_dir}/{RECORD_FILE}"
        hint = "The run directory must be writable and have disk space for one block."
        with self._lock, explained(f"could not prepare the fence's record {path}", hint=hint):
            if self._file < 0:
                self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
                os.posix_fallocate(self._file, 0, FILE_SIZE)
            file_versions.check_record(path, os.pread(self._file, FILE_SIZE, 0), fence_record.MAGIC)
            marked_at, _pid, _data_dir_checksum = fence_record.read_mark(self._file)
            previous = fence_record.read_record(self._file, self._boot_id)
            self._continue_record(previous or FenceRecord(), marked_at)
            self._record.agent_pid = os.getpid()
            self._record.agent_started = signals.start_ticks(os.getpid())
            fence_record.sign(self._file, self._record)
            self._tick()

    def _continue_record(self, record: FenceRecord, marked_at: int) -> None:
        """Takes over the previous agent's record. The fence's last mark shows whether it lived to act on that."""
        self._record = record
        if record.armed and marked_at >= record.deadline - record.margin:
            self.missed_deadline = self.deadline
        record.armed = record.armed and not self._is_obsolete(record)

    def _is_obsolete(self, record: FenceRecord) -> bool:
        """Returns whether the previous agent and its lease have ended, and no server process of that lease is left."""
        if fence_record.now_ns() < record.deadline - record.margin or fence_record.is_agent_running(record):
            return False  # the fence has not had to act yet, or the previous agent still runs
        postmaster = signals.postmaster_pid(self._data_dir)
        if postmaster:
            return not fence_record.lease_covers(record, postmaster)
        # Backends may have outlived their postmaster, and could still commit.
        return not signals.child_pids(os.path.realpath(self._data_dir), postmaster=0, executable="")

    def start(self) -> None:
        """Adopts the running fence, or starts one. Raises ServerError if that fails."""
        self.adopt()
        if self._is_lock_held() and not self.alive():
            self._kill_stuck_fence()
        if not self._is_lock_held():
            self._spawn()

    def alive(self) -> bool:
        """Returns whether a fence for this data directory is running and writes its mark on time."""
        self._reap()
        if self._file < 0:
            return False
        marked_at, pid, data_dir_checksum = fence_record.read_mark(self._file)
        now = fence_record.now_ns()
        armed = self._record.armed
        is_recent = fence_record.is_mark_recent(now, marked_at, self._armed_at, armed=armed)
        # `start_ticks` is 0 if no process has that pid.
        return is_recent and data_dir_checksum == self._data_dir_checksum and signals.start_ticks(pid) != 0

    @property
    def armed(self) -> bool:
        return self._record.armed

    @property
    def deadline(self) -> Instant:
        return Instant(self._record.deadline / SECOND)

    def arm(self, deadline: Instant, margin: Seconds) -> None:
        """Makes the fence stop the server `margin` before `deadline`, unless `move` postpones the deadline in time."""
        with self._lock:
            was_disarmed = not self._record.armed
            if was_disarmed:  # set before `armed`, because other threads may call `alive` in between
                self._armed_at = fence_record.now_ns()
            self._set_deadline(deadline, margin)
            self._record.armed = True
            self._tick()
        if was_disarmed:  # a disarmed fence sleeps for longer between its checks
            self.wake()

    def wake(self) -> None:
        """Makes the fence check now, and then once a second."""
        pid = self._pid_in_mark()
        if pid and _is_fence(pid, self._run_dir):
            signals.send(pid, signals.SIGCONT)

    def move(self, deadline: Instant, margin: Seconds) -> None:
        """Moves the deadline after the lease was extended. Does not arm a disarmed fence."""
        with self._lock:
            is_too_late = self._record.armed and self._set_deadline(deadline, margin)
            self._tick()
        if is_too_late:
            log.warning("the lease was renewed too late: the fence stops the server, if it still runs")

    def _set_deadline(self, deadline: Instant, margin: Seconds) -> bool:
        """Changes the record. Returns whether that postpones a deadline for which the fence already had to act."""
        record = self._record
        is_due = record.armed and fence_record.now_ns() >= record.deadline - record.margin
        is_too_late = is_due and _nanoseconds(deadline) > record.deadline
        if is_too_late:
            self.missed_deadline = self.deadline
        record.deadline = _nanoseconds(deadline)
        record.margin = _nanoseconds(margin)
        return is_too_late

    def disarm(self) -> None:
        """Makes the fence leave the server alone."""
        with self._lock:
            self._record.armed = False
            self._tick()

    def tick(self) -> None:
        """Notifies an armed fence that the agent is alive."""
        if self._record.armed:
            with self._lock:
                self._tick()

    def _tick(self) -> None:
        """Writes the record, with the current time as the agent's sign of life."""
        self._record.ticked_at = fence_record.now_ns()
        self._record.sequence += 1
        os.pwrite(self._file, self._record.pack(self._boot_id), 0)

    def _pid_in_mark(self) -> int:
        """Returns the pid of the fence that wrote the last mark. That process may have ended since."""
        _marked_at, pid, _data_dir_checksum = fence_record.read_mark(self._file)
        return pid

    def _is_lock_held(self) -> bool:
        """Returns whether some fence process holds the lock file of this run directory."""
        try:
            file = os.open(f"{self._run_dir}/{LOCK_FILE}", os.O_RDWR | os.O_CLOEXEC)
        except OSError:
            return False
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return False
        except OSError:
            return True
        finally:
            os.close(file)

    def _kill_stuck_fence(self) -> None:
        """Kills a fence that holds the lock but is stuck, or guards another data directory."""
        pid = self._pid_in_mark()
        start_ticks = signals.start_ticks(pid)
        is_stuck = start_ticks != 0 and _is_fence(pid, self._run_dir)
        if is_stuck:
            signals.send(pid, signals.SIGKILL, start_ticks)
        if is_stuck or not start_ticks:  # a fence that has just died holds the lock until its last thread has ended
            signals.wait_for_exit(pid, 2 * SECOND)
        self._reap()

    def _spawn(self) -> None:
        """Starts a fence process, and waits until it reports on its standard output that it is ready. Raises ServerError."""
        command = [sys.executable, "-I", "-S", process.__file__, self._run_dir, self._data_dir]
        log_path = f"{self._run_dir}/fence.log"
        ready_pipe, child_stdout = os.pipe()
        file_actions = [
            (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
            (os.POSIX_SPAWN_DUP2, child_stdout, 1),
            (os.POSIX_SPAWN_OPEN, 2, log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600),
        ]
        try:
            self._child_pid = os.posix_spawn(sys.executable, command, {}, file_actions=file_actions)
        except OSError as error:
            raise ServerError("could not start the fence process", detail=str(error)) from error
        finally:
            os.close(child_stdout)
            is_ready = self._child_pid > 0 and _wait_until_ready(ready_pipe)
            os.close(ready_pipe)
        if not is_ready:
            raise ServerError(
                "the fence process did not come up",
                detail=f"see {log_path}",
                hint="Without it this member must not be the leader. Its log says why.",
            )

    def _reap(self) -> None:
        """Collects the exit status of a fence that this process started."""
        with self._lock:
            if not self._child_pid:
                return
            exited_pid, _status = os.waitpid(self._child_pid, os.WNOHANG)
            if exited_pid:
                self._child_pid = 0


def _wait_until_ready(pipe: int) -> bool:
    """Returns whether a new fence writes in time the dot by which it says that it is ready."""
    poller = select.poll()
    poller.register(pipe, select.POLLIN)
    return bool(poller.poll(_READY_WITHIN * 1000)) and os.read(pipe, 1) == b"."


def _is_fence(pid: int, run_dir: str) -> bool:
    """Returns whether the process's command line is that of a fence for this run directory."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            words = file.read().split(b"\0")
    except OSError:
        return False
    return process.__file__.encode() in words and run_dir.encode() in words


def _nanoseconds(seconds: float) -> int:
    return int(seconds * SECOND)
