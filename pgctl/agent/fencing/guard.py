"""The fence is a small process that outlives its agent and stops the server before the lease runs out.

Invariant: at the lease's deadline no process of the server can commit any more, whatever has happened to the agent.

The *deadline* is the end of the lease, and the *margin* is how long before it the fence begins to act. The agent *ticks* by
writing down the present time for the fence, as its heartbeat.

Other members may become the leader once a lease has ended, so its holder must stop writing before then, by its own clock.
The agent cannot promise that: it may be stuck in a call, frozen, or dead. So a separate process keeps the promise. It has
almost nothing to get stuck in: no network, no growing allocation, and no disk that it depends on. A record in a
file tells it whether it is armed, and until when. The agent writes the record whenever the lease is extended. The fence
reads it again before it acts, and at least once a second. A disarmed fence sleeps longer, and SIGCONT wakes it when it is
armed.

    deadline - margin      the server is asked to stop: SIGINT, "fast": it rolls back, writes a checkpoint.
    deadline - margin / 3  processes that are left are killed: SIGQUIT to the postmaster, then SIGKILL to the whole tree.
    deadline               an agent that did not tick since deadline - margin is killed too: it is frozen or stuck, and
                           must not wake up believing that it is the leader. An agent that ticks knows that its lease is
                           over.

* A stop is completed once it is begun. A renewal that arrives after the SIGINT cannot undo the shutdown, so it does not put
  off the kill either: a shutdown can wait a minute for a lost standby, and the agent can start the server only after it.
* The clock is CLOCK_BOOTTIME, which keeps counting while the machine is suspended. poll() does not, so the fence checks once
  a second, and acts within a second after a resume. Only the kernel's watchdog protects against a frozen machine. An agent
  that dies leaves the watchdog running and its path in the run directory; the fence closes it once the server is gone.
* The fence kills the whole process tree, because a backend outlives a killed postmaster while its statement runs, and could
  commit. It first freezes the postmaster (SIGSTOP), so that no process is forked while the children are listed. It finds the
  orphans of a dead postmaster by their program and their working directory, which is the data directory.
* A disk may hang while the server still commits. So the fence finds the postmaster beforehand, and then needs only /proc.
  Other threads read and write all files, and the fence waits a twelfth of the margin for each at most. Without an answer it
  acts on the last record, and kills a postmaster that it could not find as it kills orphans. It logs after its signals.
* Pids are reused, so a pid alone identifies nothing. The postmaster and the agent are known by their start times too.
  Signals go through a pidfd that was opened before the identity was checked.
* The record is one pwrite of fixed size into an allocated block, so a full disk cannot stop it. A record that is torn or
  from another boot fails its checksum or boot id; the fence then keeps the last good one.
* A server that starts after the fence had to act, when the agent is gone, does not run under this lease. It is left alone.
* A disarmed fence leaves the server alone, as on a standby or in a paused cluster. The fence exits when its agent is gone
  and it is either disarmed or has nothing left to kill. It also exits when its lock file was replaced.
* SIGINT, SIGHUP and SIGTERM are ignored: a closed terminal or a stopped service unit must not end the fence.

Premises:

1. A live fence is armed whenever the server may be writable. `leadership.may_write` enforces that, and the loop replaces a
   fence that has died. It does not hold for a server that somebody starts or promotes by hand, until the agent sees it.
2. The fence gets a processor within a third of the margin. Only the watchdog covers a machine that is frozen.
3. The fence may signal the server and sees it in /proc, because both run as one user in one pid namespace.

`process` is the fence's main program. To stay small, this module imports only `record`, `signals`, `disk_record` and
`linux` of pgctl, and little else. That is why it names signals by number and uses no dataclasses.
"""

import _signal  # type: ignore[import-not-found]  # the signal module costs a megabyte for its enums
import fcntl
import os
import select

from pgctl.agent.fencing.record import (
    LOCK_FILE,
    RECORD_FILE,
    WATCHDOG_FILE,
    FenceRecord,
    lease_covers,
    now_ns,
    read_record,
    write_mark,
)
from pgctl.agent.fencing.signals import (
    SIGCONT,
    SIGHUP,
    SIGINT,
    SIGKILL,
    SIGQUIT,
    SIGSTOP,
    SIGTERM,
    DiskTask,
    child_pids,
    executable_path,
    postmaster_pid,
    send,
    start_ticks,
    wait_for_exit,
    write_log,
)
from pgctl.agent.shared.disk_record import SECOND, boot_id
from pgctl.primitives import linux

# These are the longest waits between two checks. The module `record` says when an unresponsive fence counts as dead.
ARMED_CHECK_INTERVAL = SECOND
DISARMED_CHECK_INTERVAL = 10 * SECOND

EXIT_AFTER_KILL_WITHIN = SECOND // 20
SHORTEST_MARGIN = SECOND

# These are the steps of the table above, in the order in which they become due.
NOTHING = 0
FAST_SHUTDOWN = 1
KILL_SERVER = 2
KILL_AGENT = 3


# --- deciding ---------------------------------------------------------------------------------------------------------


def due_step(record: FenceRecord, now: int) -> int:
    """Returns the latest step that is due: NOTHING, FAST_SHUTDOWN, KILL_SERVER or KILL_AGENT."""
    if not record.armed or now < record.deadline - record.margin:
        return NOTHING
    if now < record.deadline - record.margin // 3:
        return FAST_SHUTDOWN
    return KILL_SERVER if now < record.deadline else KILL_AGENT


def next_check_in(record: FenceRecord, now: int) -> int:
    """Returns the nanoseconds until the next check, which is no later than the next step."""
    if not record.armed:
        return DISARMED_CHECK_INTERVAL
    step_times = (record.deadline - record.margin, record.deadline - record.margin // 3, record.deadline)
    return min([ARMED_CHECK_INTERVAL, *(step_time - now for step_time in step_times if step_time > now)])


def disk_timeout(record: FenceRecord) -> int:
    """Returns the nanoseconds for which the fence waits for a file."""
    return max(record.margin, SHORTEST_MARGIN) // 12


def is_agent_frozen(record: FenceRecord) -> bool:
    """Returns whether the agent's last heartbeat is older than the moment at which the fence began to act."""
    return record.ticked_at < record.deadline - record.margin


# --- acting -----------------------------------------------------------------------------------------------------------


def is_process_running(pid: int) -> bool:
    """Returns whether a process has this pid. A pid of 0 stands for no process."""
    return pid != 0 and start_ticks(pid) != 0


class PendingShutdown:
    """The fence has asked this postmaster for a fast shutdown, because the lease in `record` was about to end."""

    def __init__(self, postmaster: int, record: FenceRecord) -> None:
        self.postmaster = postmaster
        self.start_ticks = start_ticks(postmaster)
        self.record = record

    def is_postmaster_running(self) -> bool:
        return start_ticks(self.postmaster) == self.start_ticks


class ServerProcesses:
    """Finds the server's processes. It looks into the data directory only while it knows no running postmaster."""

    def __init__(self, data_dir: str) -> None:
        self.data_dir = data_dir
        self.real_data_dir = data_dir
        """The path without symbolic links, once it is known."""
        self.executable = ""
        """The path of the postmaster's executable, once it is known. The orphans of a dead postmaster have it too."""
        self.identity = (0, 0)
        """The pid and the start time of the last postmaster that was found."""
        self.lookup = DiskTask()

    def find_postmaster(self, timeout_ns: int) -> int:
        """Returns the postmaster's pid, or 0 if none is running or the disk does not tell in time."""
        if not self.known_postmaster():
            self.lookup.run(self.read_pid_file, timeout_ns)
        return self.known_postmaster()

    def known_postmaster(self) -> int:
        """Returns the pid of the last postmaster that was found, or 0 if it has exited."""
        pid, started = self.identity
        return pid if started and start_ticks(pid) == started else 0

    def read_pid_file(self) -> None:
        self.real_data_dir = os.path.realpath(self.data_dir)
        if pid := postmaster_pid(self.data_dir):
            self.executable = executable_path(pid) or self.executable
            self.identity = (pid, start_ticks(pid))

    def children(self, postmaster: int) -> list[int]:
        """Returns all processes of the server but this postmaster."""
        return child_pids(self.real_data_dir, postmaster, self.executable)

    def are_gone(self) -> bool:
        return not self.known_postmaster() and not self.children(postmaster=0)


class ServerStopper:
    """Stops the server and a stuck agent. Takes each step once for each deadline."""

    def __init__(self, data_dir: str) -> None:
        self.data_dir = data_dir
        self.processes = ServerProcesses(data_dir)
        self.unwritten_log: list[str] = []
        self.log_writer = DiskTask()
        self.deadline = 0
        """The deadline to which `last_step` and `is_server_gone` apply."""
        self.last_step = NOTHING
        """The latest step that was already taken for `deadline`."""
        self.is_server_gone = False
        self.shutdown: PendingShutdown | None = None

    def effective_record(self, record: FenceRecord) -> FenceRecord:
        """Returns the record to act on. While a shutdown is under way, an extension of the lease is ignored.

        This also forgets the shutdown once its postmaster has exited or the fence is disarmed.
        """
        if self.shutdown is None:
            return record
        if not record.armed or not self.shutdown.is_postmaster_running():
            self.shutdown = None
            return record
        was_lease_extended = record.deadline > self.shutdown.record.deadline
        return self.shutdown.record if was_lease_extended else record

    def act(self, latest_record: FenceRecord, now: int) -> None:
        """Takes the step that is due, and then logs it."""
        self.take_step(latest_record, now)
        if self.unwritten_log:
            self.log_writer.run(self.flush_log, disk_timeout(latest_record))

    def log(self, text: str) -> None:
        self.unwritten_log.append(text)

    def flush_log(self) -> None:
        while self.unwritten_log:
            write_log(self.unwritten_log.pop(0))

    def take_step(self, latest_record: FenceRecord, now: int) -> None:
        """Takes the step that is due. Nothing here waits longer than a sixth of the margin.

        `latest_record` is what the agent wrote last. If the lease was extended after a shutdown had begun, the steps follow
        the older record until the server is stopped. The agent is not killed then, since it has just renewed the lease.
        """
        record = self.effective_record(latest_record)
        if record.deadline != self.deadline or not record.armed:  # the steps start again for each new deadline
            self.deadline = record.deadline
            self.last_step = NOTHING
            self.is_server_gone = False
        postmaster = self.processes.find_postmaster(disk_timeout(record))
        step = due_step(record, now)
        if step == NOTHING:
            return

        if postmaster and not lease_covers(record, postmaster):
            # Somebody else has started this server, so it is left alone. The lease's server is gone, because PostgreSQL
            # does not start while any process of a former server is left.
            self.is_server_gone = True
            return
        if step == FAST_SHUTDOWN and self.last_step < FAST_SHUTDOWN and postmaster:
            self.request_fast_shutdown(postmaster, record, now)
        # The kill is repeated at each check until no process is left. Backends may outlive their postmaster.
        if step >= KILL_SERVER and (postmaster or not self.is_server_gone):
            self.kill_server(postmaster, record, now)
        was_lease_extended = record is not latest_record
        if was_lease_extended:
            if step >= KILL_SERVER:
                self.shutdown = None  # the shutdown is complete, so the extended lease counts from now on
        elif step == KILL_AGENT and self.last_step < KILL_AGENT:
            self.kill_frozen_agent(record)
        self.last_step = max(self.last_step, step)

    def request_fast_shutdown(self, postmaster: int, record: FenceRecord, now: int) -> None:
        self.log(
            f"the lease ends in {(record.deadline - now) / SECOND:.1f} s and was not renewed: stopping PostgreSQL "
            f"(fast), process {postmaster}"
        )
        self.shutdown = PendingShutdown(postmaster, record)
        send(postmaster, SIGINT)

    def kill_server(self, postmaster: int, record: FenceRecord, now: int) -> None:
        """Kills the whole process tree. Before the deadline the postmaster first gets a moment for an immediate shutdown.

        The postmaster is frozen so that it forks no more, then its children are killed, and then the postmaster itself.
        `postmaster` is 0 if only orphans may be left. This sets `is_server_gone`.
        """
        # The grace is a small part of the time that is left, so that the kill still comes well before the deadline.
        grace = min(record.deadline - now, record.margin) // 6
        if postmaster and grace > 0 and self.last_step < KILL_SERVER:
            self.log(
                f"the lease ends in {(record.deadline - now) / SECOND:.1f} s and PostgreSQL still runs: stopping it "
                f"(immediate), process {postmaster}"
            )
            send(postmaster, SIGQUIT)
            wait_for_exit(postmaster, grace)
        if is_process_running(postmaster):
            send(postmaster, SIGSTOP)
        killed = self.kill_children(postmaster)
        if is_process_running(postmaster):
            if send(postmaster, SIGKILL):
                killed += 1
            wait_for_exit(postmaster, EXIT_AFTER_KILL_WITHIN)
        self.is_server_gone = self.processes.are_gone()
        if killed:
            self.log(
                f"killed PostgreSQL: {killed} processes of {self.data_dir}, before another member may become the leader"
            )

    def kill_children(self, postmaster: int) -> int:
        """Kills all processes of the server but the postmaster, and returns how many kills were sent."""
        killed = 0
        for _ in range(10):  # the list is read again until it is empty, but a process that hangs must not hold the fence
            children = self.processes.children(postmaster)
            if not children:
                break
            killed += sum(send(pid, SIGKILL) for pid in children)
            wait_for_exit(children[-1], EXIT_AFTER_KILL_WITHIN)
        return killed

    def kill_frozen_agent(self, record: FenceRecord) -> None:
        """Kills the agent if it has stopped ticking, unless another process has its pid by now."""
        if is_agent_frozen(record) and record.agent_pid and start_ticks(record.agent_pid) == record.agent_started:
            self.log(f"the lease has expired and the agent does not respond: killing it, process {record.agent_pid}")
            send(record.agent_pid, SIGKILL, record.agent_started)


class AgentWatch:
    """Watches the agent that a record names. Keeps its pidfd until it ends or another agent replaces it."""

    def __init__(self, wakeup_pipe: int) -> None:
        """`wakeup_pipe` becomes readable when the agent asks for a check at once."""
        self.identity = (0, 0)
        """The pid and the start time of the agent to which `pidfd` belongs."""
        self.pidfd = -1
        """This descriptor becomes readable when the agent exits. It is -1 while no running agent is known."""
        self.wakeup_pipe = wakeup_pipe
        self.poller = select.poll()
        self.poller.register(wakeup_pipe, select.POLLIN)

    def is_running(self, record: FenceRecord) -> bool:
        """Returns whether the agent that the record names is running, and begins to watch it if it is new."""
        identity = (record.agent_pid, record.agent_started)
        if self.pidfd >= 0 and identity != self.identity:
            self.close_pidfd()
        if self.pidfd < 0 and record.agent_pid:
            try:
                self.pidfd = linux.pidfd_open(record.agent_pid)
            except OSError:
                return False
            self.identity = identity
            self.poller.register(self.pidfd, select.POLLIN)
            if start_ticks(record.agent_pid) != record.agent_started:  # another process has reused the pid
                self.close_pidfd()
        return self.pidfd >= 0

    def wait(self, timeout_ns: int) -> None:
        """Waits until the agent exits or wakes the fence, or the timeout has passed."""
        for file, _ in self.poller.poll(timeout_ns / 10**6):
            if file == self.wakeup_pipe:
                os.read(file, 512)
            else:  # the agent has exited
                self.close_pidfd()

    def close_pidfd(self) -> None:
        self.poller.unregister(self.pidfd)
        os.close(self.pidfd)
        self.pidfd = -1


def may_close_watchdog(record: FenceRecord, now: int, processes: ServerProcesses) -> bool:
    """Returns whether a dead agent's watchdog may be closed: the fence is disarmed, or it is acting and no server runs."""
    if not record.armed:
        return True
    return due_step(record, now) != NOTHING and processes.are_gone()


def close_watchdog(run_dir: str) -> None:
    """Closes the watchdog of a dead agent: its server is stopped, so the kernel need not reset the machine."""
    watchdog_file = f"{run_dir}/{WATCHDOG_FILE}"
    try:
        with open(watchdog_file, "rb") as file:
            device = file.read().decode().strip()
        handle = os.open(device, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        os.write(handle, b"V")  # the magic character, without which the timer would keep running
        os.close(handle)
        os.unlink(watchdog_file)
        write_log(f"closed the watchdog {device} of an agent that is gone")
    except OSError as error:
        write_log(f"could not close the watchdog: {error.strerror}")


def may_exit(record: FenceRecord, now: int, stopper: ServerStopper) -> bool:
    """Returns whether a fence without an agent may exit: it is disarmed, or the lease has ended and the server is gone."""
    return not record.armed or (due_step(record, now) == KILL_AGENT and stopper.is_server_gone)


class RunFiles:
    """Holds what the files of the run directory said last. That directory may be on the server's disk."""

    def __init__(self, run_dir: str, data_dir: str, lock: int, record_file: int) -> None:
        self.run_dir = run_dir
        self.data_dir = data_dir
        self.lock = lock
        self.record_file = record_file
        self.boot = boot_id()
        self.record = read_record(record_file, self.boot) or FenceRecord()
        self.is_lock_replaced = False
        """The file on which this fence holds its lock was replaced by another one."""
        self.is_watchdog_running = False
        self.task = DiskTask()

    def refresh(self) -> bool:
        """Reads the files, and writes the *mark* that shows the agent that the fence is alive. Returns False if it hangs."""
        return self.task.run(self.read_and_mark, disk_timeout(self.record))

    def read_and_mark(self) -> None:
        self.record = read_record(self.record_file, self.boot) or self.record
        self.is_watchdog_running = os.path.exists(f"{self.run_dir}/{WATCHDOG_FILE}")
        try:
            self.is_lock_replaced = os.stat(f"{self.run_dir}/{LOCK_FILE}").st_ino != os.fstat(self.lock).st_ino
        except OSError:
            self.is_lock_replaced = False
        if not self.is_lock_replaced:
            try:  # noqa: SIM105 - `contextlib` would cost memory
                write_mark(self.record_file, now_ns(), self.data_dir)
            except OSError:  # the fence must outlive a disk that has become read-only
                pass


def open_signal_pipe(signal_number: int) -> int:
    """Returns a pipe that becomes readable when this signal arrives."""
    read_end, write_end = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    _signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
    _signal.signal(signal_number, lambda *_: None)
    return read_end


def guard_server(run_dir: str, data_dir: str, lock: int, record_file: int) -> None:
    """Repeats the fence's check until nothing is left to guard.

    Each check reads the record, writes the mark, and takes the step that is due. If the agent is gone, the fence also closes
    its watchdog and exits, each as soon as that is safe.
    """
    files = RunFiles(run_dir, data_dir, lock, record_file)
    stopper = ServerStopper(data_dir)
    agent = AgentWatch(open_signal_pipe(SIGCONT))
    while True:
        is_current = files.refresh()
        if files.is_lock_replaced:
            return
        latest = files.record
        checked_at = now_ns()
        stopper.act(latest, checked_at)
        if not agent.is_running(latest) and is_current and files.refresh():
            if files.record.sequence != latest.sequence:
                continue  # the agent may have armed the fence between our read and its death
            if files.is_watchdog_running and may_close_watchdog(latest, now_ns(), stopper.processes):
                close_watchdog(run_dir)
            if may_exit(latest, now_ns(), stopper):
                return
        # A shutdown that is under way keeps its older deadline, so the next step may be due by either record.
        effective = stopper.effective_record(latest)
        check_in = min(next_check_in(latest, checked_at), next_check_in(effective, checked_at))
        if not is_current:  # the record may be a new one in a moment
            check_in = min(check_in, disk_timeout(latest))
        agent.wait(max(0, checked_at + check_in - now_ns()))  # a step may have become due during this check


def main(arguments: list[str]) -> int:
    """Takes the lock, reports on standard output that it is ready, and guards. Returns 3 if another fence has the lock."""
    run_dir, data_dir = arguments
    os.chdir("/")
    if os.getpgrp() != os.getpid():  # leaves the agent's session; not every Python's posix_spawn can do that
        os.setsid()
    for signal_number in (SIGHUP, SIGINT, SIGTERM):
        _signal.signal(signal_number, _signal.SIG_IGN)
    lock = os.open(f"{run_dir}/{LOCK_FILE}", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return 3
    record_file = os.open(f"{run_dir}/{RECORD_FILE}", os.O_RDWR | os.O_CLOEXEC)
    write_mark(record_file, now_ns(), data_dir)
    os.write(1, b".")  # the agent waits for this byte on standard output
    os.close(1)
    guard_server(run_dir, data_dir, lock, record_file)
    return 0
