"""The fence: a small process that outlives its agent and stops the server before the lease runs out.

Invariant: at the lease's deadline no process of the server can commit any more, whatever has happened to the agent.

Other members may become the leader once a lease has ended, so its holder must stop writing before then, by its own clock.
The agent cannot promise that: it may be stuck in a call, frozen, or dead. So a separate process keeps the promise. It has
almost nothing to get stuck in: no thread, no network, no growing allocation, no disk write that it waits for. A record in a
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
  that dies leaves the watchdog running and its mark in the run directory; the fence closes it once the server is gone.
* The fence kills the whole process tree, because a backend outlives a killed postmaster while its statement runs, and could
  commit. It first freezes the postmaster (SIGSTOP), so that no process is forked while the children are listed. It finds the
  orphans of a dead postmaster by their program and their working directory, which is the data directory.
* Pids are reused, so a pid alone identifies nothing. The postmaster is known by its working directory, and the agent by the
  start time in the record. Signals go through a pidfd that was opened before the identity was checked.
* The record is one pwrite of fixed size into an allocated block, so a full disk cannot stop it. A record that is torn or
  from another boot fails its checksum or boot id; the fence then keeps the last good one.
* A server that starts after the fence had to act, when the agent is gone, does not run under this lease. It is left alone.
* A disarmed fence leaves the server alone, as on a standby or in a paused cluster. The fence exits when its agent is gone
  and it is either disarmed or has nothing left to kill. It also exits when its lock file was replaced.
* SIGINT, SIGHUP and SIGTERM are ignored: a closed terminal or a stopped service unit must not end the fence. A fence of an
  older version, which does not expect SIGCONT, ignores that too.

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
    SIGINT,
    SIGKILL,
    SIGQUIT,
    SIGSTOP,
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

ARMED_CHECK_INTERVAL, DISARMED_CHECK_INTERVAL = SECOND, 10 * SECOND
"""The longest wait between two checks, armed and disarmed. `record` says when an unresponsive fence counts as dead."""
NOTHING, FAST_SHUTDOWN, KILL_SERVER, KILL_AGENT = range(4)


# --- deciding ---------------------------------------------------------------------------------------------------------


def due_step(record: FenceRecord, now: int) -> int:
    """Which step the record asks for: NOTHING, ASK, KILL or END."""
    if not record.armed or now < record.deadline - record.margin:
        return NOTHING
    if now < record.deadline - record.margin // 3:
        return FAST_SHUTDOWN
    return KILL_SERVER if now < record.deadline else KILL_AGENT


def next_check_in(record: FenceRecord, now: int) -> int:
    """Nanoseconds until the next check, which is no later than the next step."""
    if not record.armed:
        return DISARMED_CHECK_INTERVAL
    steps = (record.deadline - record.margin, record.deadline - record.margin // 3, record.deadline)
    return min([ARMED_CHECK_INTERVAL, *(step - now for step in steps if step > now)])


def is_agent_frozen(record: FenceRecord) -> bool:
    """Whether the agent's last tick is older than the moment at which the fence began to act."""
    return record.alive < record.deadline - record.margin


# --- acting -----------------------------------------------------------------------------------------------------------


class ServerStopper:
    """Stops the server and a stuck agent. Takes each step once for each deadline."""

    def __init__(self, data_dir: str) -> None:
        self.data_dir = data_dir
        self.program = ""
        self.pid_file = (0, 0)
        self.deadline = 0
        self.stage = NOTHING
        self.clean = False
        self.stopping: tuple[int, int, FenceRecord] | None = None
        """The postmaster that was asked to stop, its start time, and the record that called for it."""

    def effective_record(self, record: FenceRecord) -> FenceRecord:
        """Returns the record to act on: that of a stop which is under way, if the lease was extended since."""
        if self.stopping is not None and (not record.armed or start_ticks(self.stopping[0]) != self.stopping[1]):
            self.stopping = None
        return record if self.stopping is None or record.deadline <= self.stopping[2].deadline else self.stopping[2]

    def act(self, latest: FenceRecord, now: int) -> None:
        """Does what is due. Nothing here waits longer than a sixth of the margin."""
        record = self.effective_record(latest)
        if record.deadline != self.deadline or not record.armed:
            self.deadline, self.stage, self.clean = record.deadline, NOTHING, False
        self.remember_program()
        stage = due_step(record, now)
        if stage == NOTHING:
            return
        server = postmaster_pid(self.data_dir)
        if server and not lease_covers(record, server):
            self.clean = True  # PostgreSQL does not start while anything of the former server is left
            return
        if stage == FAST_SHUTDOWN and self.stage < FAST_SHUTDOWN and server:
            write_log(
                f"the lease ends in {(record.deadline - now) / SECOND:.1f} s and was not renewed: stopping PostgreSQL "
                f"(fast), process {server}"
            )
            self.stopping = (server, start_ticks(server), record)
            send(server, SIGINT)
        if stage >= KILL_SERVER and (server or not self.clean):
            self.kill(server, record, now)
        if record is not latest:
            self.stopping = None if stage >= KILL_SERVER else self.stopping
        elif stage == KILL_AGENT and self.stage < KILL_AGENT:
            self.end_agent(record)
        self.stage = max(self.stage, stage)

    def remember_program(self) -> None:
        """Notes the postmaster's program once for each start. The orphans of a dead postmaster are recognized by it."""
        try:
            status = os.stat(f"{self.data_dir}/postmaster.pid")
        except OSError:
            return
        pid_file = (status.st_ino, status.st_mtime_ns)
        if pid_file != self.pid_file and (program := executable_path(postmaster_pid(self.data_dir))):
            self.program, self.pid_file = program, pid_file

    def kill(self, server: int, record: FenceRecord, now: int) -> None:
        """Kills the whole process tree. Before the deadline the postmaster first gets a moment for an immediate shutdown."""
        grace = min(record.deadline - now, record.margin) // 6
        if server and grace > 0 and self.stage < KILL_SERVER:
            write_log(
                f"the lease ends in {(record.deadline - now) / SECOND:.1f} s and PostgreSQL still runs: stopping it "
                f"(immediate), process {server}"
            )
            send(server, SIGQUIT)
            wait_for_exit(server, grace)
        if server and start_ticks(server):
            send(server, SIGSTOP)
        killed = 0
        for _ in range(10):
            others = child_pids(self.data_dir, server, self.program)
            if not others:
                break
            killed += sum(send(pid, SIGKILL) for pid in others)
            wait_for_exit(others[-1], SECOND // 20)
        if server and start_ticks(server):
            killed += send(server, SIGKILL)
            wait_for_exit(server, SECOND // 20)
        left = postmaster_pid(self.data_dir) or child_pids(self.data_dir, server, self.program)
        self.clean = not left
        if killed:
            write_log(
                f"killed PostgreSQL: {killed} processes of {self.data_dir}, before another member may become the leader"
            )

    def end_agent(self, record: FenceRecord) -> None:
        if is_agent_frozen(record) and record.agent_pid and start_ticks(record.agent_pid) == record.agent_started:
            write_log(f"the lease has expired and the agent does not respond: killing it, process {record.agent_pid}")
            send(record.agent_pid, SIGKILL, record.agent_started)


class AgentWatch:
    """Watches the agent that a record names. Keeps its pidfd until it ends or another agent replaces it."""

    def __init__(self, woken: int) -> None:
        """`woken` becomes readable when the agent asks for a check at once."""
        self.named = (0, 0)
        self.handle = -1
        self.woken = woken
        self.waiter = select.poll()
        self.waiter.register(woken, select.POLLIN)

    def lives(self, record: FenceRecord) -> bool:
        named = (record.agent_pid, record.agent_started)
        if self.handle >= 0 and named != self.named:
            self.let_go()
        if self.handle < 0 and record.agent_pid:
            try:
                self.handle, self.named = linux.pidfd_open(record.agent_pid), named
            except OSError:
                return False
            self.waiter.register(self.handle, select.POLLIN)
            if start_ticks(record.agent_pid) != record.agent_started:
                self.let_go()
        return self.handle >= 0

    def wait(self, longest: int) -> None:
        """Waits for the agent's end or its signal, at most so many nanoseconds."""
        for file, _ in self.waiter.poll(longest / 10**6):
            if file == self.woken:
                os.read(file, 512)
            else:
                self.let_go()

    def let_go(self) -> None:
        self.waiter.unregister(self.handle)
        os.close(self.handle)
        self.handle = -1


def may_close_watchdog(record: FenceRecord, now: int, data_dir: str, program: str) -> bool:
    """With the agent gone: whether the watchdog may be closed, because the fence is disarmed or the server is stopped."""
    return not record.armed or (
        due_step(record, now) > NOTHING and not postmaster_pid(data_dir) and not child_pids(data_dir, 0, program)
    )


def close_watchdog(run_dir: str) -> None:
    """Closes the watchdog of a dead agent: its server is stopped, so the kernel need not reset the machine."""
    mark = f"{run_dir}/{WATCHDOG_FILE}"
    try:
        with open(mark, "rb") as file:
            device = file.read().decode().strip()
        handle = os.open(device, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        os.write(handle, b"V")
        os.close(handle)
        os.unlink(mark)
        write_log(f"closed the watchdog {device} of an agent that is gone")
    except OSError as error:
        write_log(f"could not close the watchdog: {error.strerror}")


def may_exit(record: FenceRecord, now: int, fence: ServerStopper) -> bool:
    """With the agent gone: whether the fence may exit, because it is disarmed or the server is gone too."""
    return not record.armed or (due_step(record, now) == KILL_AGENT and fence.clean)


def is_lock_replaced(run_dir: str, lock: int) -> bool:
    """Whether our lock file was replaced by another one."""
    try:
        return os.stat(f"{run_dir}/{LOCK_FILE}").st_ino != os.fstat(lock).st_ino
    except OSError:
        return False


def open_signal_pipe(number: int) -> int:
    """A file that becomes readable when this signal arrives."""
    woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    _signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    _signal.signal(number, lambda *_: None)
    return woken


def guard_server(run_dir: str, data_dir: str, lock: int, file: int) -> None:
    """Checks, acts and waits until nothing is left to guard."""
    boot = boot_id()
    record = read_record(file, boot) or FenceRecord()
    fence = ServerStopper(data_dir)
    agent = AgentWatch(open_signal_pipe(SIGCONT))
    while not is_lock_replaced(run_dir, lock):
        record = read_record(file, boot) or record
        now = now_ns()
        write_mark(file, now, data_dir)
        fence.act(record, now)
        latest = record if due_step(record, now) == NOTHING else read_record(file, boot) or record
        if not agent.lives(latest):
            if (read_record(file, boot) or latest).sequence != latest.sequence:
                continue  # the agent may have armed the fence between our read and its death
            if os.path.exists(f"{run_dir}/{WATCHDOG_FILE}") and may_close_watchdog(
                latest, now_ns(), data_dir, fence.program
            ):
                close_watchdog(run_dir)
            if may_exit(latest, now_ns(), fence):
                return
        agent.wait(min(next_check_in(each, now_ns()) for each in (latest, fence.effective_record(latest))))


def main(arguments: list[str]) -> int:
    """Takes the lock, reports on standard output that it is ready, and guards. Returns 3 if another fence has the lock."""
    run_dir, data_dir = arguments
    os.chdir("/")
    if os.getpgrp() != os.getpid():  # leaves the agent's session; not every Python's posix_spawn can do that
        os.setsid()
    for number in (1, SIGINT, 15):
        _signal.signal(number, _signal.SIG_IGN)
    lock = os.open(f"{run_dir}/{LOCK_FILE}", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return 3
    file = os.open(f"{run_dir}/{RECORD_FILE}", os.O_RDWR | os.O_CLOEXEC)
    write_mark(file, now_ns(), data_dir)
    os.write(1, b".")
    os.close(1)
    guard_server(run_dir, data_dir, lock, file)
    return 0
