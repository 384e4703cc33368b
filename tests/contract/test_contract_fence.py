"""The fence against a real server: nothing commits at the deadline, however the server takes its signals."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from pgctl.agent.fencing import record as fence_record
from pgctl.agent.fencing import signals
from pgctl.agent.fencing.fence import Fence
from pgctl.model.server.server_state import Phase
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from tests.contract.pg_fixtures import CLOCK, Member, member, soon
from tests.contract.services import PATIENCE, wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def primary(tmp_path: Path, pg_bindir: Path) -> Iterator[Member]:
    with member(tmp_path, "a", pg_bindir) as one:
        one.bootstrap()
        yield one


@pytest.fixture
def fence(primary: Member, tmp_path: Path) -> Iterator[Fence]:
    run_dir = tmp_path / "run"
    run_dir.mkdir(mode=0o700)
    fence = Fence(str(run_dir), primary.section.data_dir)
    fence.start()
    ended = threading.Event()
    alive = threading.Thread(target=_show_life, args=(fence, ended))
    alive.start()
    yield fence
    fence.disarm()
    ended.set()
    alive.join()
    with open(run_dir / "fence", "rb") as file:
        pid = fence_record.read_mark(file.fileno())[1]
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def _show_life(fence: Fence, ended: threading.Event) -> None:
    """The agent here is the test: without a sign of life the fence would end it at the deadline."""
    while not ended.wait(0.1):
        fence.tick()


def postmaster(primary: Member) -> int:
    return signals.postmaster_pid(primary.section.data_dir)


def family(primary: Member) -> list[int]:
    """All processes of the server, orphans too."""
    parent = postmaster(primary)
    return [pid for pid in (parent, *signals.child_pids(primary.section.data_dir, parent, "")) if pid]


def kills_in_a_second(fence: Fence) -> Instant:
    """Arms the fence with a margin so wide that no load on the machine uses it up; returns the deadline."""
    deadline = soon(13)
    fence.arm(deadline, Seconds(36))
    return deadline


def dead_at(deadline: Instant, primary: Member) -> bool:
    while family(primary) and CLOCK.now() < deadline:
        CLOCK.sleep(Seconds(0.02))
    return not family(primary)


class Writer(threading.Thread):
    """Commits one row after the other."""

    def __init__(self, primary: Member) -> None:
        super().__init__(daemon=True)
        self.primary, self.count = primary, 0
        primary.sql("CREATE TABLE public.t (i int)")

    def run(self) -> None:
        with suppress(ServerError):
            while True:
                self.primary.sql("INSERT INTO public.t VALUES (1)")
                self.count += 1


def test_a_lease_that_is_not_renewed_ends_the_writing_in_order(primary: Member, fence: Fence) -> None:
    """A clean shutdown shows that the server was down before the fence would have killed it."""
    writer = Writer(primary)
    writer.start()
    wait_for(lambda: writer.count, what="a commit")
    stop = soon(1)
    fence.arm(Instant(stop + PATIENCE), Seconds(PATIENCE))
    wait_for(lambda: not writer.is_alive(), what="the writing to end")
    assert CLOCK.now() >= stop
    found = primary.look_until(Phase.DOWN)
    assert found.control is not None and found.control.state == "shut down"


def test_a_postmaster_that_is_frozen_is_dead_with_all_its_children_at_the_deadline(primary: Member, fence: Fence) -> None:
    """Its backends go on committing while it cannot take the order to stop."""
    writer = Writer(primary)
    writer.start()
    wait_for(lambda: writer.count, what="a commit")
    os.kill(postmaster(primary), signal.SIGSTOP)
    assert dead_at(kills_in_a_second(fence), primary)


def test_an_orphan_that_does_not_notice_is_killed_too(primary: Member, fence: Fence) -> None:
    """A backend in a busy loop never looks whether its postmaster lives."""
    busy = threading.Thread(target=_loop, args=(primary,), daemon=True)
    busy.start()
    CLOCK.sleep(Seconds(1.2))  # the fence has looked meanwhile, and knows the program
    looping = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'DO%%' AND state = 'active'"
    wait_for(lambda: primary.sql(looping), what="the loop")
    ((orphan,),) = primary.sql(looping)
    os.kill(postmaster(primary), signal.SIGKILL)
    wait_for(lambda: family(primary) == [orphan], what="the other processes to notice")
    assert dead_at(kills_in_a_second(fence), primary)
    busy.join(10)


def _loop(primary: Member) -> None:
    with suppress(ServerError):
        primary.sql("DO $$ BEGIN LOOP END LOOP; END $$")


def test_a_fence_that_is_not_armed_or_is_moved_in_time_leaves_the_server_alone(primary: Member, fence: Fence) -> None:
    before = postmaster(primary)
    fence.arm(soon(PATIENCE + 2), Seconds(PATIENCE))
    fence.move(soon(2 * PATIENCE), Seconds(PATIENCE))
    CLOCK.sleep(Seconds(2.3))
    fence.move(soon(PATIENCE + 2), Seconds(PATIENCE))
    fence.disarm()
    CLOCK.sleep(Seconds(2.3))
    assert postmaster(primary) == before
