"""The fence against stand-ins for a server: real processes that obey, ignore or outlive their signals."""

import os
import resource
import shutil
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from pgctl.agent.fencing import guard, signals
from pgctl.agent.fencing import process as fence_process
from pgctl.agent.fencing import record as fence_record
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.guard import FAST_SHUTDOWN, KILL_AGENT, KILL_SERVER, NOTHING
from pgctl.agent.fencing.record import FenceRecord
from pgctl.agent.shared.disk_record import SECOND, boot_id, with_checksum
from pgctl.primitives.units import Instant, Seconds
from tests.unit.agent.fakes import PATIENCE, eventually

POSTMASTER = """
import os, signal, sys, time
mode = sys.argv[1]
# A handler would miss a signal that arrives just before a sleep begins, until that ends.
stops = (signal.SIGINT, signal.SIGQUIT)
signal.pthread_sigmask(signal.SIG_BLOCK, stops)
child = os.fork()
if child == 0:
    os.setsid()
    while True:
        time.sleep(60)
open("postmaster.pid.new", "w").write(f"{os.getpid()}\\n{os.getcwd()}\\n")
open("child", "w").write(str(child))
os.rename("postmaster.pid.new", "postmaster.pid")
while True:
    number = signal.sigwait(stops)
    open("got", "a").write(f"{number:d} ")
    if mode == "obedient" or (mode == "slow" and number == signal.SIGQUIT):
        os.kill(child, signal.SIGKILL)
        os._exit(0)
"""


LONG = Seconds(3600.0)
"""No test waits that long: it changes the record instead, as if the time had passed."""


def soon(seconds: float) -> Instant:
    return Instant(time.clock_gettime(time.CLOCK_BOOTTIME) + seconds)


class FencedServer:
    """A data directory with a stand-in server, and a run directory."""

    def __init__(self, root: Path) -> None:
        self.data = root / "data"
        self.run = root / "run"
        self.data.mkdir()
        self.run.mkdir()
        self.started: list[subprocess.Popen] = []

    def server(self, mode: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen([sys.executable, "-S", "-c", POSTMASTER, mode], cwd=self.data)
        self.started.append(process)
        assert eventually((self.data / "postmaster.pid").exists)
        return process

    @property
    def child(self) -> int:
        return int((self.data / "child").read_text())

    @property
    def got(self) -> str:
        path = self.data / "got"
        return path.read_text() if path.exists() else ""

    def log(self) -> str:
        return (self.run / "fence.log").read_text()

    def fence(self) -> Fence:
        """This process becomes the agent."""
        fence = Fence(str(self.run), str(self.data))
        fence.start()
        return fence

    def mark(self) -> tuple[int, int, int]:
        with open(self.run / "fence", "rb") as file:
            marks = []  # one that is being written reads as process 0, and a signal to that would reach this group
            assert eventually(lambda: marks.append(fence_record.read_mark(file.fileno())) or marks[-1][1])
            return marks[-1]

    def fence_pid(self) -> int:
        return self.mark()[1]

    def fence_state(self) -> str:
        """S while it waits for its next check, T when it is stopped."""
        return Path(f"/proc/{self.fence_pid()}/stat").read_text().rpartition(") ")[2][0]

    def look(self) -> None:
        """Returns after the fence has made a whole check. Each check reads the record, writes the mark, and acts."""
        for _ in range(3):
            last = self.mark()
            assert eventually(lambda last=last: os.kill(last[1], signal.SIGCONT) or self.mark() != last)

    def freeze(self) -> None:
        """Stops the fence process."""
        os.kill(self.fence_pid(), signal.SIGSTOP)
        assert eventually(lambda: self.fence_state() == "T")

    def last_seen(self, seconds: float) -> None:
        """Writes the mark as the fence would have left it so long ago."""
        _, pid, directory = self.mark()
        body = struct.pack("<8sqQI", b"pgfence1", fence_record.now_ns() - int(seconds * SECOND), pid, directory)
        with open(self.run / "fence", "r+b") as file:
            os.pwrite(file.fileno(), with_checksum(body), fence_record.MARK_OFFSET)

    def lease_ends_in(self, seconds: float) -> None:
        """Changes the record behind the agent's back: the margin begins now, unless it has begun before."""
        with open(self.run / "fence", "r+b") as file:
            record, now = fence_record.read_record(file.fileno(), boot_id()), fence_record.now_ns()
            begins = min(record.deadline - record.margin, now)
            record.deadline = now + int(seconds * SECOND)
            record.margin = record.deadline - begins
            os.pwrite(file.fileno(), record.pack(boot_id()), 0)
        signals.send(self.fence_pid(), signal.SIGCONT)


@pytest.fixture
def fenced(tmp_path: Path) -> Iterator[FencedServer]:
    fenced = FencedServer(tmp_path)
    yield fenced
    for process in fenced.started:
        with process:  # which closes its pipes: a leak would fail a later test, with a ResourceWarning
            process.kill()
    if (fenced.data / "child").exists() and signals.start_ticks(fenced.child):
        os.kill(fenced.child, signal.SIGKILL)
    if (fenced.run / "fence").exists() and signals.start_ticks(fenced.fence_pid()):
        os.kill(fenced.fence_pid(), signal.SIGKILL)
    while (fenced.run / "fence").exists() and eventually(lambda: signals.start_ticks(fenced.fence_pid()) == 0) and reaped():
        pass


def reaped() -> bool:
    """Whether there was a fence of this process left to take note of."""
    try:
        return os.waitpid(-1, os.WNOHANG)[0] > 0
    except ChildProcessError:
        return False


STEPS = [
    (5.1, NOTHING),
    (5.0, FAST_SHUTDOWN),
    (1.7, FAST_SHUTDOWN),
    (1.6, KILL_SERVER),
    (0.1, KILL_SERVER),
    (0, KILL_AGENT),
    (-9, KILL_AGENT),
]


@pytest.mark.parametrize(("left", "step"), STEPS)
def test_steps_follow_the_deadline(left: float, step: int) -> None:
    record = FenceRecord(armed=True, deadline=100 * SECOND, margin=5 * SECOND)
    now = int((100 - left) * SECOND)
    assert guard.due_step(record, now) == step
    assert 0 < guard.next_check_in(record, now) <= SECOND
    record.armed = False
    assert guard.due_step(record, now) == NOTHING
    assert guard.next_check_in(record, now) == guard.DISARMED_CHECK_INTERVAL


def test_a_record_survives_packing_and_a_torn_or_foreign_one_is_refused(tmp_path: Path) -> None:
    boot, path = bytes(range(16)), tmp_path / "fence"
    packed = FenceRecord(7, True, 12, 3, 9, 42, 99).pack(boot)

    def read(data: bytes, booted: bytes = boot) -> FenceRecord | None:
        path.write_bytes(data)
        with open(path, "rb") as file:
            return fence_record.read_record(file.fileno(), booted)

    again = read(packed)
    assert again is not None and again.pack(boot) == packed
    for place in range(len(packed)):
        torn = bytearray(packed)
        torn[place] ^= 1
        assert read(bytes(torn)) is None
    assert read(b"") is None and read(packed[:-1]) is None
    assert read(packed, bytes(16)) is None


def test_an_agent_counts_as_frozen_when_it_did_not_tick_since_the_fence_began_to_act() -> None:
    assert guard.is_agent_frozen(FenceRecord(deadline=100, margin=10, ticked_at=89))
    assert not guard.is_agent_frozen(FenceRecord(deadline=100, margin=10, ticked_at=90))


@pytest.mark.parametrize("verb", ["move", "arm"])
def test_a_deadline_is_missed_if_it_is_postponed_within_its_margin(tmp_path: Path, verb: str) -> None:
    fence = Fence(str(tmp_path), str(tmp_path / "data"))
    fence.adopt()
    postpone = getattr(fence, verb)
    fence.arm(soon(LONG), Seconds(1.0))
    postpone(soon(2 * LONG), Seconds(3 * LONG))  # in time, and the new margin has begun
    overdue = fence.deadline
    assert fence.missed_deadline is None
    postpone(soon(4 * LONG), Seconds(1.0))
    postpone(soon(5 * LONG), Seconds(6 * LONG))
    assert fence.missed_deadline == overdue
    fence.disarm()
    postpone(soon(7 * LONG), Seconds(1.0))
    assert fence.missed_deadline == overdue


def test_an_obedient_server_is_stopped_fast_before_the_deadline_and_the_ticking_agent_lives(fenced: FencedServer) -> None:
    server, agent = fenced.server("obedient"), Agent(fenced)
    agent.tell("arm")
    fenced.look()
    assert server.poll() is None
    fenced.lease_ends_in(LONG)
    assert server.wait(PATIENCE) == 0 and fenced.got == "2 "
    agent.tell("expire")
    fenced.look()
    assert agent.process.poll() is None
    assert "stopping PostgreSQL (fast)" in fenced.log() and "killing" not in fenced.log()


def test_one_that_rests_looks_as_soon_as_it_is_armed(fenced: FencedServer) -> None:
    """This one would rest for an hour."""
    server, fence = fenced.server("obedient"), Fence(str(fenced.run), str(fenced.data))
    fence.adopt()
    code = (
        "import sys; from pgctl.agent.fencing import guard; guard.DISARMED_CHECK_INTERVAL *= 360; guard.main(sys.argv[2:])"
    )
    command = [sys.executable, "-c", code, fence_process.__file__, fenced.run, fenced.data]
    fenced.started.append(subprocess.Popen(command, stdout=subprocess.PIPE))
    assert fenced.started[-1].stdout.read() == b"."
    assert eventually(lambda: fenced.fence_state() == "S")
    fence.arm(soon(LONG), LONG)
    assert server.wait(PATIENCE) == 0 and fenced.got == "2 "


def armed_for(margin: float) -> FenceRecord:
    """The margin begins now."""
    return FenceRecord(armed=True, deadline=fence_record.now_ns() + int(margin * SECOND), margin=int(margin * SECOND))


def test_one_that_does_not_stop_fast_is_stopped_immediately_before_the_deadline(fenced: FencedServer) -> None:
    server, stopper, record = fenced.server("slow"), guard.ServerStopper(str(fenced.data)), armed_for(LONG)
    stopper.act(record, record.deadline - record.margin)
    assert eventually(lambda: fenced.got == "2 ")
    stopper.act(record, record.deadline - record.margin // 3)
    assert server.wait(PATIENCE) == 0 and fenced.got == "2 3 "


def test_one_that_does_not_obey_is_dead_with_all_its_children_at_the_deadline(
    fenced: FencedServer, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    server, stopper, record = fenced.server("deaf"), guard.ServerStopper(str(fenced.data)), armed_for(3)
    waits = []
    stopper.processes.find_postmaster(int(PATIENCE * SECOND))
    monkeypatch.setattr(guard, "wait_for_exit", lambda pid, longest: waits.append(longest))
    stopper.act(record, record.deadline - record.margin // 3)
    assert sum(waits) < record.margin // 3, "what it is prepared to wait fits into the rest of the lease"
    assert server.wait(PATIENCE) == -signal.SIGKILL and eventually(lambda: signals.start_ticks(fenced.child) == 0)
    assert eventually(lambda: "(immediate)" in capfd.readouterr().err)


def test_orphans_of_a_killed_postmaster_are_found_and_killed(fenced: FencedServer) -> None:
    server, fence = fenced.server("deaf"), fenced.fence()
    fence.arm(soon(LONG), Seconds(1.0))
    fenced.look()  # it sees which program the server is
    server.kill()
    server.wait()
    assert signals.start_ticks(fenced.child)
    fence.move(soon(LONG / 4), LONG)
    fenced.look()
    assert eventually(lambda: signals.start_ticks(fenced.child) == 0)


def test_more_orphans_than_descriptors_are_all_killed(fenced: FencedServer, tmp_path: Path) -> None:
    program = shutil.copy("/bin/sh", tmp_path / "postgres")
    fence = fenced.fence()
    limit = len(os.listdir(f"/proc/{fenced.fence_pid()}/fd")) + 6
    resource.prlimit(fenced.fence_pid(), resource.RLIMIT_NOFILE, (limit, limit))
    with ExitStack() as stack:
        start = partial(subprocess.Popen, [program, "-c", "read line"], cwd=fenced.data, stdin=subprocess.PIPE)
        orphans = [stack.enter_context(start()) for _ in range(2 * limit)]
        fence.arm(soon(LONG / 4), LONG)
        assert {orphan.wait(PATIENCE) for orphan in orphans} == {-signal.SIGKILL}


def hang(path: Path) -> None:
    """Whoever opens this file waits for ever."""
    path.unlink(missing_ok=True)
    os.mkfifo(path)


def test_a_pid_file_that_hangs_does_not_delay_the_fast_shutdown(fenced: FencedServer) -> None:
    server, fence = fenced.server("obedient"), fenced.fence()
    fence.arm(soon(2 * LONG), LONG)
    fenced.look()
    hang(fenced.data / "postmaster.pid")
    fenced.lease_ends_in(LONG)
    assert server.wait(PATIENCE) == 0 and fenced.got == "2 "


def test_a_server_is_killed_although_its_pid_file_could_never_be_read(fenced: FencedServer) -> None:
    program = shutil.copy("/bin/sh", fenced.run / "postgres")
    server = subprocess.Popen([program, "-c", "read line"], stdin=subprocess.PIPE, cwd=fenced.data)
    fenced.started.append(server)
    hang(fenced.data / "postmaster.pid")
    fenced.fence().arm(soon(-1), Seconds(1.0))
    assert server.wait(PATIENCE) == -signal.SIGKILL


@pytest.mark.parametrize("stuck", ["write_log", "write_mark", "read_record"])
def test_a_run_directory_that_hangs_does_not_hold_up_the_kill(fenced: FencedServer, stuck: str) -> None:
    """The call hangs from the moment at which the server has its first signal."""
    server, fence = fenced.server("deaf"), Fence(str(fenced.run), str(fenced.data))
    fence.adopt()
    code = f"""
import os, sys, time
from pgctl.agent.fencing import guard
guard.{stuck} = lambda *given, call=guard.{stuck}: time.sleep(3600) if os.path.exists(sys.argv[3] + "/got") else call(*given)
guard.is_agent_frozen = lambda record: False
guard.main(sys.argv[2:])"""
    if stuck == "write_log":
        (fenced.data / "got").touch()
    command = [sys.executable, "-c", code, fence_process.__file__, fenced.run, fenced.data]
    fenced.started.append(subprocess.Popen(command, stdout=subprocess.PIPE))
    assert fenced.started[-1].stdout.read() == b"."
    fence.arm(soon(2), Seconds(2.0))
    assert server.wait(PATIENCE) == -signal.SIGKILL


def test_orphans_are_found_behind_a_symbolic_link_with_a_blank(fenced: FencedServer, tmp_path: Path) -> None:
    server = fenced.server("deaf")
    child = fenced.child
    fenced.data.symlink_to(fenced.data.rename(tmp_path / "real data"))
    stopper, record = guard.ServerStopper(str(fenced.data)), armed_for(LONG)
    stopper.act(record, 0)
    server.kill()
    server.wait()
    stopper.act(record, record.deadline - 1)
    assert eventually(lambda: signals.start_ticks(child) == 0)


def test_a_deadline_that_moves_and_a_fence_not_armed_leave_the_server_alone(fenced: FencedServer) -> None:
    server, fence = fenced.server("obedient"), fenced.fence()
    fence.move(soon(-5), Seconds(1.0))
    assert not fence.armed
    fence.arm(soon(LONG), Seconds(1.0))
    fenced.freeze()
    fence.arm(soon(-5), Seconds(1.0))
    fence.move(soon(LONG), Seconds(1.0))
    fenced.look()
    fence.disarm()
    fenced.lease_ends_in(0)
    fence.move(soon(-5), Seconds(1.0))
    fenced.look()
    assert server.poll() is None
    assert fenced.log() == ""


def test_the_record_keeps_the_last_deadline_for_a_later_life(fenced: FencedServer) -> None:
    """Also a shorter one: the TTL may have been lowered."""
    fence = Fence(str(fenced.run), str(fenced.data))
    fence.start()
    fence.arm(soon(2 * LONG), Seconds(1.0))
    last = soon(LONG)
    fence.move(last, Seconds(1.0))
    again = Fence(str(fenced.run), str(fenced.data))
    again.adopt()
    assert again.armed and again.deadline == pytest.approx(last, abs=0.001)
    fence.disarm()


def test_a_foreign_process_under_a_recycled_pid_is_left_alone(fenced: FencedServer) -> None:
    bystander = subprocess.Popen([sys.executable, "-S", "-c", "import time; time.sleep(3600)"], cwd="/")
    fenced.started.append(bystander)
    (fenced.data / "postmaster.pid").write_text(f"{bystander.pid}\n{fenced.data}\n")
    fence = Fence(str(fenced.run), str(fenced.data))
    fence.start()
    fence.arm(soon(-1), Seconds(1.0))
    fenced.look()
    assert bystander.poll() is None and fenced.log() == ""


AGENT = """
import sys, time
from pgctl.agent.fencing.fence import Fence
from pgctl.primitives.units import Instant, Seconds
fence = Fence(sys.argv[1], sys.argv[2])
fence.start()
print(fence.armed, flush=True)
for word in sys.stdin:
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    if word.startswith("arm"):
        fence.arm(Instant(now + 3600), Seconds(1.0))
    elif word.startswith("expire"):
        fence.move(Instant(now), Seconds(1.0))
    elif word.startswith("disarm"):
        fence.disarm()
    print("done", flush=True)
"""


class Agent:
    def __init__(self, fenced: FencedServer) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-c", AGENT, str(fenced.run), str(fenced.data)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        fenced.started.append(self.process)
        self.armed = self.answer() == "True"

    def answer(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def tell(self, word: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(word + "\n")
        self.process.stdin.flush()
        assert self.answer() == "done"

    def end(self) -> None:
        self.process.kill()
        self.process.communicate()


def test_a_killed_agent_leaves_a_fence_that_acts_and_then_ends(fenced: FencedServer) -> None:
    server = fenced.server("obedient")
    agent = Agent(fenced)
    agent.tell("arm")
    agent.end()
    fence = fenced.fence_pid()
    fenced.look()
    assert server.poll() is None
    fenced.lease_ends_in(0.2)
    assert eventually(lambda: server.poll() is not None)
    assert eventually(lambda: signals.start_ticks(fence) == 0)


def test_a_fence_that_is_armed_during_a_look_outlives_its_agent(fenced: FencedServer) -> None:
    """The agent arms it and dies after the fence has read the record, and before it looks for the agent."""
    server = fenced.server("obedient")
    pid_file = fenced.data / "postmaster.pid"
    real = pid_file.rename(fenced.data / "real.pid")
    os.mkfifo(pid_file)
    (fenced.run / "fence").write_bytes(bytes(fence_record.FILE_SIZE))
    code = "import sys; from pgctl.agent.fencing import guard; guard.SHORTEST_MARGIN *= 3600; guard.main(sys.argv[2:])"
    command = [sys.executable, "-c", code, fence_process.__file__, fenced.run, fenced.data]
    fenced.started.append(subprocess.Popen(command, stdout=subprocess.PIPE))
    assert fenced.started[-1].stdout.read() == b"."
    agent = Agent(fenced)
    with open(pid_file, "wb"):  # holds the fence in its first look
        agent.tell("arm")
        agent.end()
        real.rename(pid_file)
    fenced.look()
    fenced.lease_ends_in(LONG)
    assert eventually(lambda: server.poll() is not None)


def test_an_agent_that_comes_back_in_time_adopts_fence_and_deadline(fenced: FencedServer) -> None:
    server = fenced.server("obedient")
    first = Agent(fenced)
    first.tell("arm")
    fence = fenced.fence_pid()
    first.end()
    second = Agent(fenced)
    assert second.armed
    second.tell("arm")
    assert fenced.fence_pid() == fence and signals.start_ticks(fence)
    assert server.poll() is None
    second.tell("disarm")
    second.end()
    assert eventually(lambda: signals.start_ticks(fence) == 0)
    assert server.poll() is None


def test_a_server_that_somebody_starts_after_the_fence_has_acted_is_left_alone(fenced: FencedServer) -> None:
    """Neither the fence of a dead agent stops it, nor that of the next agent, which finds the old lease in the record."""
    first = fenced.server("obedient")
    agent = Agent(fenced)
    agent.tell("arm")
    agent.end()
    fence = fenced.fence_pid()
    fenced.lease_ends_in(LONG)
    assert eventually(lambda: first.poll() is not None)
    (fenced.data / "postmaster.pid").unlink()
    assert signals.start_ticks(fence)
    time.sleep(0.02)  # the kernel tells when a process started in hundredths of a second
    second = fenced.server("obedient")
    fenced.lease_ends_in(0)
    assert eventually(lambda: signals.start_ticks(fence) == 0)
    assert second.poll() is None
    again = Agent(fenced)
    assert not again.armed
    fenced.look()
    assert second.poll() is None
    again.end()


def test_a_lease_that_ended_without_a_fence_still_ends_its_own_server(fenced: FencedServer) -> None:
    server = fenced.server("obedient")
    agent = Agent(fenced)
    agent.tell("arm")
    os.kill(fenced.fence_pid(), signal.SIGKILL)
    assert signals.wait_for_exit(fenced.fence_pid(), int(PATIENCE * SECOND))
    agent.end()
    fenced.lease_ends_in(LONG)
    again = Agent(fenced)
    assert again.armed
    assert eventually(lambda: server.poll() is not None)
    again.end()


def test_a_frozen_agent_is_killed_at_the_deadline(fenced: FencedServer) -> None:
    server = fenced.server("obedient")
    agent = Agent(fenced)
    agent.tell("arm")
    agent.process.send_signal(signal.SIGSTOP)
    fenced.lease_ends_in(0.3)
    assert eventually(lambda: agent.process.poll() is not None)
    assert agent.process.returncode == -signal.SIGKILL
    assert eventually(lambda: server.poll() is not None)
    assert eventually(lambda: "the agent does not respond" in fenced.log())  # the fence acts before it writes its log
    assert fenced.log().index("PostgreSQL") < fenced.log().index("the agent does not respond")
    agent.end()


@pytest.fixture
def time_stands_still(monkeypatch: pytest.MonkeyPatch) -> None:
    """For the agent's side."""
    now = fence_record.now_ns()
    monkeypatch.setattr(fence_record, "now_ns", lambda: now)


@pytest.mark.usefixtures("time_stands_still")
def test_one_without_a_sign_counts_as_dead_the_sooner_when_it_is_armed(fenced: FencedServer) -> None:
    fence = fenced.fence()
    fenced.freeze()
    fenced.last_seen(guard.DISARMED_CHECK_INTERVAL / SECOND + 10)
    assert fence.alive(), "it rests"
    fenced.last_seen(26)
    assert not fence.alive()
    fence.arm(soon(LONG), Seconds(1.0))
    assert fence.alive(), "it was called just now"
    again = Fence(str(fenced.run), str(fenced.data))
    fenced.freeze()
    again.adopt()
    fenced.last_seen(4)
    assert again.alive()
    fenced.last_seen(6)
    assert not again.alive()


@pytest.mark.usefixtures("time_stands_still")
def test_a_killed_or_frozen_fence_is_seen_and_replaced(fenced: FencedServer) -> None:
    fence, first = fenced.fence(), fenced.fence_pid()
    os.kill(first, signal.SIGKILL)
    assert eventually(lambda: not fence.alive())
    fence.start()
    second = fenced.fence_pid()
    assert second != first and fence.alive()
    fenced.freeze()
    fenced.last_seen(26)
    assert not fence.alive()
    fence.start()
    assert fenced.fence_pid() not in (first, second) and fence.alive()
    assert signals.start_ticks(second) == 0


def test_the_signals_of_a_terminal_do_not_lift_it(fenced: FencedServer) -> None:
    fence = Fence(str(fenced.run), str(fenced.data))
    fence.start()
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):
        os.kill(fenced.fence_pid(), number)
    fenced.look()
    assert fence.alive()
    assert os.getsid(fenced.fence_pid()) != os.getsid(0)


def test_it_gets_a_session_of_its_own_where_posix_spawn_cannot_make_one(fenced: FencedServer, monkeypatch) -> None:
    """As on conda-forge's Python."""
    spawn = os.posix_spawn
    monkeypatch.setattr(os, "posix_spawn", lambda *given, file_actions: spawn(*given, file_actions=file_actions))
    Fence(str(fenced.run), str(fenced.data)).start()
    assert os.getsid(fenced.fence_pid()) == fenced.fence_pid()


def test_it_is_built_on_few_modules_that_stand_alone() -> None:
    """Whatever else it imported could keep it from starting, or make it large."""
    root = str(Path(guard.__file__).parents[3])
    code = f"import sys; sys.path.append({root!r}); import pgctl.agent.fencing.guard; print(*sys.modules)"
    told = subprocess.run(
        [sys.executable, "-I", "-S", "-c", code], capture_output=True, text=True, check=True, timeout=PATIENCE
    )
    assert sorted(name for name in told.stdout.split() if name.startswith("pgctl")) == [
        "pgctl",
        "pgctl.agent",
        "pgctl.agent.fencing",
        "pgctl.agent.fencing.guard",
        "pgctl.agent.fencing.record",
        "pgctl.agent.fencing.signals",
        "pgctl.agent.shared",
        "pgctl.agent.shared.disk_record",
        "pgctl.primitives",
        "pgctl.primitives.linux",
    ]


def test_it_takes_few_megabytes(fenced: FencedServer) -> None:
    Fence(str(fenced.run), str(fenced.data)).start()
    text = Path(f"/proc/{fenced.fence_pid()}/smaps_rollup").read_text()
    share = next(int(line.split()[1]) for line in text.splitlines() if line.startswith("Pss:"))
    assert share < 10_000


def test_a_server_in_another_directory_of_the_same_path_is_not_of_the_family(tmp_path: Path) -> None:
    """As in another container. One whose data directory was deleted still is."""
    data, others = tmp_path / "data", tmp_path / "others"
    data.mkdir()
    others.mkdir()
    script = 'mount --bind "$1" "$2" && cd "$2" && exec "$3" -c "print(flush=True); input()"'
    apart = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c", script, "", others, data, sys.executable]
    here = [sys.executable, "-c", "print(flush=True); input()"]
    with (
        subprocess.Popen(apart, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as stranger,
        subprocess.Popen(here, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=data) as own,
    ):
        assert own.stdout and stranger.stdout and own.stdout.readline()
        started = bool(stranger.stdout.readline())
        found = signals.child_pids(str(data), 0, os.path.realpath(sys.executable))
        data.rmdir()
        after = signals.child_pids(str(data), 0, os.path.realpath(sys.executable))
        own.kill()
        stranger.kill()
    if not started:
        pytest.skip("no mounts of one's own here")
    assert (found, after) == ([own.pid], [own.pid])


def test_a_renewal_after_the_signal_does_not_leave_a_shutdown_hanging(fenced: FencedServer) -> None:
    """The shutdown cannot be undone, and may wait a minute for a lost standby."""
    server = fenced.server("slow")
    stopper, agent = guard.ServerStopper(str(fenced.data)), (os.getpid(), signals.start_ticks(os.getpid()))
    ending = FenceRecord(1, True, 100 * SECOND, 30 * SECOND, 0, *agent)
    renewed = FenceRecord(2, True, 200 * SECOND, 30 * SECOND, 0, *agent)
    stopper.act(ending, 70 * SECOND)
    assert eventually(lambda: fenced.got == f"{signal.SIGINT} ")
    stopper.act(renewed, 80 * SECOND)
    assert server.poll() is None
    stopper.act(renewed, 90 * SECOND)
    assert eventually(lambda: server.poll() is not None)
    assert stopper.effective_record(renewed) is renewed


@pytest.mark.parametrize("has_fence_lived", [True, False])
def test_a_new_agent_learns_whether_the_fence_has_acted(tmp_path: Path, has_fence_lived: bool) -> None:
    record = FenceRecord(armed=True, deadline=5 * SECOND, margin=2 * SECOND)
    with (tmp_path / fence_record.RECORD_FILE).open("wb", buffering=0) as file:
        file.write(record.pack(boot_id()))
        fence_record.write_mark(file.fileno(), (3 if has_fence_lived else 2) * SECOND, "")
    fence = Fence(str(tmp_path), str(tmp_path / "data"))
    fence.adopt()
    assert fence.missed_deadline == (5 if has_fence_lived else None)
