"""The fence of one simulated host. The agent's `Fence` and the process's `ServerStopper` are the real ones.

What is simulated is their file, and the processes that they look for and signal. The fence process goes on when its agent
does not.
"""

from contextlib import suppress
from copy import copy
from typing import Any

from greenlet import getcurrent

from pgctl.agent.fencing import guard, signals
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.record import FenceRecord, is_mark_recent
from pgctl.agent.shared.disk_record import SECOND
from tests.sim.record import GuardsReleased
from tests.sim.record_agents import ServerKilled
from tests.sim.scheduler import Event, Process, sleep

POSTMASTER, AGENT = 10**8, 10**8 + 1
"""Process ids that no real process can have."""


class FenceProcess:
    """`record` is the content of the file. `late`, the most seconds by which each check comes too late, is a fault."""

    def __init__(self, node: Any) -> None:
        self._node = node
        self.record = FenceRecord()
        self.late = 0.0
        self.mark = 0
        self.woken = Event()
        self.process = Process(node.world, node.name)
        self.process.alive = False

    def start(self) -> None:
        self.process = Process(self._node.world, self._node.name)
        self.mark = now_ns()
        self.process.spawn("fence", self._guard)

    def lose(self) -> None:
        """The host is gone. After a boot the record is another boot's, and counts for nothing."""
        self.process.alive = False
        self.record = FenceRecord()

    def _guard(self) -> None:
        node, stopper = self._node, guard.ServerStopper("")
        while True:
            self.woken.clear()
            self.mark = now_ns()
            if not node.mutation.no_fence:
                stopper.act(copy(self.record), self.mark)
            if node.mark.exists() and not node.alive and guard.may_close_watchdog(self.record, now_ns(), stopper.processes):
                with suppress(OSError):
                    node.device.close()
                    node.mark.unlink()
            records = (self.record, stopper.effective_record(self.record))
            self.woken.wait(min(guard.next_check_in(each, now_ns()) for each in records) / SECOND)
            if self.late:
                sleep(node.world.random.uniform(0, self.late))


class HostFence(Fence):
    """The real one, with the methods replaced that touch a file or start a process."""

    def __init__(self, node: Any) -> None:
        super().__init__("", "")
        self._node = node
        self._fence = node.fence

    def adopt(self) -> None:
        self._continue_record(copy(self._fence.record), self._fence.mark)
        self._record.agent_pid = AGENT
        self._record.agent_started = start_ticks(AGENT)
        self._tick()

    def alive(self) -> bool:
        return self._is_lock_held() and is_mark_recent(now_ns(), self._fence.mark, self._armed_at, armed=self._record.armed)

    def arm(self, deadline: float, margin: float) -> None:
        super().arm(deadline, margin)
        node = self._node
        if node.agent.services.lease.read().held:
            node.world.note(GuardsReleased(node.world.now, node.name, False))

    def wake(self) -> None:
        self._fence.woken.set()

    def _tick(self) -> None:
        self._record.ticked_at = now_ns()
        self._fence.record = self._record

    def _is_lock_held(self) -> bool:
        return self._fence.process.alive

    def _kill_stuck_fence(self) -> None:
        self._fence.process.alive = False

    def _spawn(self) -> None:
        self._fence.start()


# --- in the place of `fencing.signals`, on the host of the calling thread ------------------------------------------------


def _host() -> Any:
    process = getcurrent().process
    return process.world.nodes[process.name]


def now_ns() -> int:
    return int(_host().clock.now() * SECOND)


def start_ticks(pid: int) -> int:
    node = _host()
    if pid == AGENT:
        return node.lives if node.alive else 0
    return node.server.born if pid == POSTMASTER and node.server.running else 0


def start_ns(pid: int) -> int:
    return int(_host().postmaster_began * SECOND)


def postmaster_pid(data_dir: str) -> int:
    _host().touch_files()
    return POSTMASTER if _host().server.running else 0


def executable_path(pid: int) -> str:
    return "postgres"


def child_pids(data_dir: str, postmaster: int, executable: str) -> list[int]:
    return [POSTMASTER] if _host().server.running and not postmaster else []


class DiskTask:
    """Work that would hang is not begun."""

    def run(self, work: Any, timeout_ns: int) -> bool:
        if _host().server.files_hang:
            sleep(timeout_ns / SECOND)
            return False
        work()
        return True


def send(pid: int, number: int, start: int = 0) -> bool:
    node = _host()
    node.world.catch_up()
    if pid != AGENT and node.server.running:
        node.world.note(ServerKilled(node.world.now, node.name))
    if pid == AGENT:
        node.end_frozen_agent()
    elif number == signals.SIGINT:
        node.stop_server("fence")
    elif number == signals.SIGKILL or (number == signals.SIGQUIT and not node.server.still):
        node.crash_server("fence")
    return True


def wait_for_exit(pid: int, longest: int) -> bool:
    node = _host()
    return not node.server.running or node.postmaster_exit.wait(longest / SECOND)


def write_log(text: str) -> None:
    node = _host()
    node.world.tell(f"{node.name}: fence: {text}")


SIGNALS = (start_ticks, start_ns, postmaster_pid, executable_path, child_pids, DiskTask, send, wait_for_exit, write_log)
