"""Finds, signals and stops the postmaster. The caller chooses the stop mode.

The pid in postmaster.pid is checked against /proc, so a reused pid is not mistaken for the postmaster. Signals and waits use
a pidfd for the same reason. Source: PostgreSQL 15, 19.5 Shutting Down the Server; pidfd_open(2); proc(5).
"""

import logging
import os
import select
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import ControlData, Postmaster
from pgctl.postgresql import run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, os_processes
from pgctl.postgresql.process.os_processes import Process
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError, explained
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds, show_duration

log = logging.getLogger(__name__)

SIGNALS = {StopMode.SMART: signal.SIGTERM, StopMode.FAST: signal.SIGINT, StopMode.IMMEDIATE: signal.SIGQUIT}
_IMMEDIATE_STOP_TIMEOUT_S = 5.0
"""Seconds that an immediate stop is given before SIGKILL. Source: postmaster's own SIGKILL_CHILDREN_AFTER_SECS."""
_KILL_TIMEOUT_S = 5.0
_STUCK_AFTER_S = 1.0
"""A stop that has not acted on its deadline after so many seconds hangs on the disk."""
_LOOK_FOR_RECOVERY_EVERY = Seconds(2.0)
_POLL_INTERVAL_MS = 5
"""Milliseconds between two checks of pg_control and `cancelled` during a stop."""
_EXITS_WITHIN_MS = 1000
"""Milliseconds within which a process that is exiting is gone, unless it hangs."""
_CLOCK_TOLERANCE_S = 3.0
"""Seconds by which the start time in postmaster.pid may differ from the kernel's."""
_LOGIN_WITHIN = 1.0
"""Seconds in which a client connects, finds that the server is read-only, and leaves."""
_CACHE_SERVES_FOR_S = 0.01
_PID_FILE_TIMEOUT_S = 0.5


@dataclass(frozen=True, slots=True)
class PidFile:
    """This is the content of postmaster.pid, or of a socket's lock file. `start_time` is in seconds since 1970."""

    pid: int
    data_dir: str
    start_time: int
    status: str
    """`starting`, `stopping`, `ready`, `standby` (up, but no hot standby), or empty when not yet written."""


def read_pid_file(path: Path, sign: int = 1) -> PidFile | None:
    """Parses postmaster.pid or a lock file. Returns None if it is absent or half written, or its pid has the other sign.

    A single-user server writes a negative pid; pass `sign=-1` to read that. Source: PostgreSQL, pidfile.h.
    """
    try:
        # The lines begin with the pid, the data directory and the start time. The eighth is the status.
        lines = os_processes.read_small_file(path).split("\n")
        pid = sign * int(lines[0])
        start_time = int(lines[2])
    except (OSError, ValueError, IndexError):
        return None
    status = lines[7].strip() if len(lines) > 7 else ""
    return PidFile(pid, data_dir=lines[1], start_time=start_time, status=status) if pid > 0 else None


def has_single_user_server(instance: Instance) -> bool:
    """Returns whether a single-user server, such as pg_rewind's, runs on the data directory."""
    pid_file = read_pid_file(instance.pid_file, sign=-1)
    return pid_file is not None and verify(instance, pid_file) is not None


def find(instance: Instance) -> Postmaster | None:
    """Returns the running postmaster of the data directory, or None."""
    pid_file = read_pid_file(instance.pid_file)
    return verify(instance, pid_file) if pid_file is not None else None


def verify(instance: Instance, pid_file: PidFile) -> Postmaster | None:
    """Returns the process behind the file, if it is a postmaster of this data directory.

    It must be alive, neither this process nor its parent, and work in the data directory if that can be read. It must also
    have the server's name, or have started when the file says (the clock may have been set since).
    """
    if pid_file.pid in (os.getpid(), os.getppid()):
        return None
    process = os_processes.find(pid_file.pid)
    if process is None or works_elsewhere(instance, pid_file.pid):
        return None
    has_server_name = process.name in process_names(instance)
    boot_time = instance.clock.wall() - instance.clock.now()  # `now` counts from the boot, as `process.started` does
    has_other_start_time = abs(boot_time + process.started - pid_file.start_time) > _CLOCK_TOLERANCE_S
    if not has_server_name and has_other_start_time:
        return None
    return Postmaster(pid_file.pid, process.started)


def process_names(instance: Instance) -> tuple[str, ...]:
    """Returns the names that the kernel may show for the server's processes. The program need not exist any more."""
    program = instance.section.bin_names.get("postgres", "postgres")
    return "postgres", "postmaster", os.path.basename(program)[: os_processes.MAX_NAME_CHARS]


def started_since(postmaster: Postmaster, since: Instant) -> list[int]:
    """Returns the postmaster's children that have started at or after `since`. The kernel rounds a start down to a tick."""
    earliest = since - 1 / os.sysconf("SC_CLK_TCK")
    return [
        pid
        for pid in os_processes.children(postmaster.pid)
        if (process := os_processes.find(pid)) is not None and process.started >= earliest
    ]


def titles(postmaster: Postmaster | None) -> dict[int, str]:
    """Returns the title of each of the server's processes by pid, such as `postgres: prod: checkpointer`."""
    if postmaster is None:
        return {}
    return {pid: os_processes.title(pid) for pid in os_processes.children(postmaster.pid)}


def first_child(postmaster: Postmaster | None, kind: str) -> int | None:
    """Returns the process of a kind that starts before the sessions, such as `checkpointer`, without reading all those."""
    children = os_processes.children(postmaster.pid) if postmaster is not None else ()
    return next((pid for pid in children if f": {kind} " in f"{os_processes.title(pid)} "), None)


def works_elsewhere(instance: Instance, pid: int) -> bool:
    """Returns whether the working directory of this process is known to be another than the data directory."""
    with suppress(OSError):
        return not os.path.samefile(f"/proc/{pid}/cwd", instance.data_dir)
    return False


def is_alive(postmaster: Postmaster) -> bool:
    """Returns whether this process still runs, and its pid has not been reused."""
    process = os_processes.find(postmaster.pid)
    return process is not None and process.started == postmaster.started


def has_died(postmaster: Postmaster) -> bool:
    """Returns whether the postmaster is gone. If it is just exiting, this waits a moment for its end.

    Its children notice its death while the kernel still lists it. It has no memory then, and so no title.
    """
    if not os_processes.title(postmaster.pid) and (pidfd := open_pidfd(postmaster)) is not None:
        os_processes.exited(pidfd, _EXITS_WITHIN_MS)
        os.close(pidfd)
    return not is_alive(postmaster)


def accepts_connections(pid_file: Path, postmaster: Postmaster) -> bool:
    """Returns whether this postmaster still runs and accepts connections, by postmaster.pid. Takes microseconds."""
    content = read_pid_file(pid_file)
    return content is not None and content.pid == postmaster.pid and content.status == "ready" and is_alive(postmaster)


class CachedReadiness:
    """This caches the result of `accepts_connections` for 10 ms, as load balancers may ask a thousand times a second.

    Another thread reads postmaster.pid, so that a disk that hangs does not stop the REST API. While that read hangs, a
    postmaster that is alive counts as serving.
    """

    def __init__(self, pid_file: Path, clock: Clock) -> None:
        self._pid_file = pid_file
        self._clock = clock
        self._last_answer: tuple[Postmaster | None, bool] = (None, False)
        """The postmaster that was last asked about, and whether it accepted connections."""
        self._valid_until = Instant(0)
        self._reading: Call[bool] | None = None

    def __call__(self, postmaster: Postmaster) -> bool:
        last_postmaster, is_serving = self._last_answer
        now = self._clock.now()
        if last_postmaster is not postmaster or now >= self._valid_until:
            self._valid_until = Instant(now + _CACHE_SERVES_FOR_S)  # other threads take the last answer meanwhile
            is_serving = self._read(postmaster)
            self._last_answer = postmaster, is_serving
        return is_serving

    def _read(self, postmaster: Postmaster) -> bool:
        """Reads postmaster.pid in another thread. If that hangs, now or still, it returns whether the process is alive."""
        if self._reading is None or self._reading.ended.is_set():
            with suppress(RuntimeError):  # no thread can be started
                reading = Call(partial(accepts_connections, self._pid_file, postmaster), "postmaster.pid")
                self._reading = reading
                if reading.ended.wait(_PID_FILE_TIMEOUT_S):
                    return reading.result()
        return is_alive(postmaster)


def open_pidfd(postmaster: Postmaster | None) -> int | None:
    """Returns a pidfd of this very process, readable when it exits; None when it is gone. The caller closes it."""
    if postmaster is None:
        return None
    if (pidfd := os_processes.open_pidfd(postmaster.pid)) is not None:
        if is_alive(postmaster):  # checked after the opening, so the pidfd cannot be that of a reused pid
            return pidfd
        os.close(pidfd)
    return None


class ExitWatch:
    """This offers one descriptor, which becomes readable once the postmaster or the given child has exited.

    The postmaster survives the crash of a backend, but it ends all its other children. So watching any one child shows a
    crash.
    """

    def __init__(self, postmaster: Postmaster | None, child: int | None) -> None:
        self.watched = postmaster, child
        self._epoll = select.epoll()
        self._pidfds: list[int] = []
        if (postmaster_fd := open_pidfd(postmaster)) is not None:
            self._pidfds.append(postmaster_fd)
            if child is not None and (child_fd := os_processes.open_pidfd(child)) is not None:
                self._pidfds.append(child_fd)
        for pidfd in self._pidfds:
            if not os_processes.exited(pidfd, 0):
                self._epoll.register(pidfd, select.EPOLLIN)

    def fileno(self) -> int | None:
        """Returns None if the postmaster was gone already."""
        return self._epoll.fileno() if self._pidfds else None

    def has_fired(self) -> bool:
        return bool(self._epoll.poll(0))

    def close(self) -> None:
        self._epoll.close()
        for pidfd in self._pidfds:
            os.close(pidfd)


def send_signal(postmaster: Postmaster | None, number: signal.Signals) -> None:
    """Signals the postmaster, if there is one."""
    if (pidfd := open_pidfd(postmaster)) is not None:
        os_processes.signal_pidfd(pidfd, number)
        os.close(pidfd)


def stop(
    instance: Instance,
    mode: StopMode = StopMode.FAST,
    deadline: Instant | None = None,
    on_safe: Callable[[ControlData], None] | None = None,
    postmaster: Postmaster | None = None,
    meanwhile: Callable[[], None] = run.ignore,
    on_closed: Callable[[], None] = run.ignore,
    has_stalled: Callable[[], bool] = run.never,
    has_lost_data: Callable[[], bool] = run.never,
) -> None:
    """Stops the given postmaster, or that of the data directory, and calls `meanwhile` until it is gone. Raises ServerError.

    `on_closed` is called once, when the postmaster has acted on the signal or is gone. The signal alone is not enough,
    because the sessions of a postmaster that hangs still commit. `on_safe` is called once the shutdown checkpoint is
    written.

    At the deadline, or once `has_stalled` holds, an immediate stop follows, and then SIGKILL. The immediate stop follows at
    once if the server has nothing to finish, because it recovers from a crash or `has_lost_data`.

    The disk may hang while sessions still commit. So a given postmaster gets its signal before any file is read, and is
    killed after the deadline even if this call hangs.
    """
    postmaster = postmaster or find(instance)
    if postmaster is None or (pidfd := open_pidfd(postmaster)) is None:
        on_closed()
        return
    has_called_on_closed = False
    look_again_at = instance.after(_LOOK_FOR_RECOVERY_EVERY)

    def while_waiting() -> None:
        nonlocal has_called_on_closed, look_again_at
        if not has_called_on_closed and not accepts_connections(instance.pid_file, postmaster):
            has_called_on_closed = True
            on_closed()
        meanwhile()
        # The first look can miss a crash recovery. The signal ends its startup process, but pg_control shows it.
        if mode is not StopMode.IMMEDIATE and instance.clock.now() >= look_again_at:
            look_again_at = instance.after(_LOOK_FOR_RECOVERY_EVERY)
            if _control_state(instance) == "in crash recovery":
                stop_immediately("the stop has interrupted a crash recovery, and would not end")

    def stop_immediately(reason: str) -> None:
        nonlocal mode
        if mode is not StopMode.IMMEDIATE:
            mode = StopMode.IMMEDIATE
            os_processes.signal_pidfd(pidfd, SIGNALS[mode])
            log.info("%s: an immediate stop follows", reason)

    def is_overdue() -> bool:
        return has_stalled() or (deadline is not None and instance.clock.now() >= deadline)

    try:
        with _killed_if_stuck(instance, postmaster, deadline):
            was_replaying = mode is not StopMode.IMMEDIATE and _has_startup_process(postmaster)
            os_processes.signal_pidfd(pidfd, SIGNALS[mode])
            # A fast stop may never end during the recovery from a child's crash: since version 15 the postmaster waits for a
            # checkpointer that it has not told to stop.
            if was_replaying and _control_state(instance) in ("in production", "in crash recovery"):
                stop_immediately("the server recovers from a crash, and has nothing to finish")
            if has_lost_data():
                stop_immediately("the server has lost its data directory")
            has_exited = _wait_for_exit(instance, pidfd, is_overdue, on_safe, while_waiting)
        if not has_exited:
            _force_stop(instance, postmaster, pidfd)
    finally:
        os.close(pidfd)
        if not has_called_on_closed:
            on_closed()


@contextmanager
def _killed_if_stuck(instance: Instance, postmaster: Postmaster, deadline: Instant | None) -> Iterator[None]:
    """Has another thread kill the server if the block has not ended shortly after the deadline."""
    has_ended = threading.Event()

    def kill_after(seconds: float) -> None:
        if not has_ended.wait(seconds + _STUCK_AFTER_S):
            kill_at_once(postmaster)
            log.error("the stop hangs past its deadline, probably on the disk: the server was killed")

    if deadline is not None:
        with suppress(RuntimeError):  # no thread can be started
            Call(partial(kill_after, max(0.0, deadline - instance.clock.now())), "end of stop")
    try:
        yield
    finally:
        has_ended.set()


def _force_stop(instance: Instance, postmaster: Postmaster, pidfd: int) -> None:
    """Ends an overdue stop by an immediate stop, and by SIGKILL if that takes too long as well. Raises ServerError."""
    os_processes.signal_pidfd(pidfd, signal.SIGQUIT)
    log.warning("the server did not stop before the deadline: an immediate stop follows")
    if os_processes.exited(pidfd, _IMMEDIATE_STOP_TIMEOUT_S * 1000):
        return
    log.error("the server did not end %s after the immediate stop: killing it", show_duration(_IMMEDIATE_STOP_TIMEOUT_S))
    kill_tree(instance, postmaster)


def drain(instance: Instance) -> None:
    """Begins a smart shutdown, and gives the clients that are just connecting a moment to leave.

    libpq tries the next host of its list if a server refuses it, but fails if the server ends the connection in the middle
    of the login. So the stop of a standby would be an error for a client that only looks for the primary.
    """
    if (postmaster := find(instance)) is None or (pidfd := open_pidfd(postmaster)) is None:
        return
    began_at = instance.clock.now()
    until = instance.after(_LOGIN_WITHIN)
    try:
        os_processes.signal_pidfd(pidfd, SIGNALS[StopMode.SMART])
        while instance.clock.now() < until and not os_processes.exited(pidfd, _POLL_INTERVAL_MS):
            refuses_logins = not accepts_connections(instance.pid_file, postmaster)
            if refuses_logins and not started_since(postmaster, Instant(began_at - _LOGIN_WITHIN)):
                return  # no new login can begin, and no session is young enough to be in one
    finally:
        os.close(pidfd)


def _has_startup_process(postmaster: Postmaster) -> bool:
    """Returns whether the server replays WAL, as a standby or after a crash."""
    return any(title.endswith(": startup") or ": startup recovering " in title for title in titles(postmaster).values())


def _control_state(instance: Instance) -> str | None:
    control = controldata.read_if_possible(instance)
    return None if control is None else control.state


def _wait_for_exit(
    instance: Instance,
    pidfd: int,
    is_overdue: Callable[[], bool],
    on_safe: Callable[[ControlData], None] | None,
    meanwhile: Callable[[], None],
) -> bool:
    """Waits for the exit, and returns False if it is overdue.

    Calls `on_safe` at most once, when pg_control shows a clean shutdown. Raises ServerError if cancelled.
    """
    while not os_processes.exited(pidfd, _POLL_INTERVAL_MS):
        if instance.cancelled():
            raise ServerError("the stop was cancelled", detail="the server is still stopping")
        if is_overdue():
            return False
        meanwhile()
        if on_safe is not None and controldata.is_shut_down(instance):
            control = controldata.read_if_possible(instance)
            if control is not None and control.cleanly_stopped:
                on_safe(control)
                on_safe = None
    return True


def kill_tree(instance: Instance, postmaster: Postmaster | None) -> None:
    """Sends SIGKILL to the postmaster, if there is one, and to its children. Raises ServerError.

    SIGSTOP comes first, so that the postmaster starts no more children.
    """
    if postmaster is not None and is_alive(postmaster):
        send_signal(postmaster, signal.SIGSTOP)
        kill_all(instance, lambda process: postmaster.pid in (process.pid, process.parent))


def kill_at_once(postmaster: Postmaster) -> None:
    """Sends SIGKILL to the postmaster and its children, and does not wait for them. Raises ServerError.

    A process that hangs on its disk ends much later, but does nothing more until then. The children need no pidfds, as their
    pids are not reused while their parent is stopped.
    """
    with explained("could not kill the server", hint="Stop it by hand."), suppress(ProcessLookupError):
        os.listdir("/proc/self")  # raises without a free descriptor, where `is_alive` would say no
        if is_alive(postmaster):
            os.kill(postmaster.pid, signal.SIGSTOP)
            for _ in range(2):  # the postmaster may have been forking another child
                for child in os_processes.children(postmaster.pid):
                    with suppress(ProcessLookupError):
                        os.kill(child, signal.SIGKILL)
            os.kill(postmaster.pid, signal.SIGKILL)


def kill_all(instance: Instance, is_wanted: Callable[[Process], bool], *, must_end: bool = True) -> int:
    """Sends SIGKILL to all wanted processes, also to those that start meanwhile, waits for them, and returns their number.

    It has only one pidfd open at a time, because a server may have more processes than the agent has descriptors. Raises
    ServerError if one may have been missed, or with `must_end` if one does not end.
    """
    killed: dict[tuple[int, float], Process] = {}

    def is_left(process: Process) -> bool:
        return (process.pid, process.started) not in killed and is_wanted(process)

    with explained("could not kill the server's processes", hint="Stop them by hand."):
        while remaining := [process for process in os_processes.all_living() if is_left(process)]:
            for process in remaining:
                with os_processes.pidfd_of(process) as pidfd:
                    if pidfd is not None:
                        os_processes.signal_pidfd(pidfd, signal.SIGKILL)
                killed[process.pid, process.started] = process
        until = instance.clock.now() + (_KILL_TIMEOUT_S if must_end else _EXITS_WITHIN_MS / 1000)
        have_ended = all(_has_ended(process, until - instance.clock.now()) for process in killed.values())
    if must_end and not have_ended:
        raise ServerError(
            "the server cannot be killed",
            detail="one of its processes did not end after SIGKILL",
            hint="It hangs in the kernel, mostly on a disk: read the kernel log, and restart this host.",
        )
    return len(killed)


def _has_ended(process: Process, within_s: float) -> bool:
    """Waits for the end of the process, and returns whether it came in time. Raises OSError."""
    with os_processes.pidfd_of(process) as pidfd:
        return pidfd is None or os_processes.exited(pidfd, within_s * 1000)
