"""Work on logical slots: one plan at a time, and a failure is told once."""

import threading
from collections.abc import Callable

import pytest

from pgctl.agent.shared.tasks import Tasks
from pgctl.agent.workers.logical_slots import LogicalSlotWorker
from pgctl.model.server.server_config import LogicalPlan, LogicalResult, Upstream
from tests.unit.agent.fakes import PATIENCE, FakeClock, eventually, no_thread

A = Upstream("a", "192.0.2.1", 5432)
B = Upstream("b", "192.0.2.2", 5432)
FOUND = LogicalResult((("feed", 700),))


class Bench:
    """Work that waits until it is let go."""

    def __init__(self) -> None:
        self.go = threading.Semaphore(0)
        self.done: list[tuple[str, ...]] = []
        self.fails: tuple[str, ...] = ()
        self.tasks = Tasks(FakeClock())
        self.logical_slots = LogicalSlotWorker(self.work, self.tasks)

    def work(self, plan: LogicalPlan, stopped: Callable[[], bool]) -> tuple[LogicalResult, tuple[str, ...]]:
        assert self.go.acquire(timeout=PATIENCE)
        self.done.append(plan.read_xmins)
        return FOUND, self.fails

    def play(self, *plans: LogicalPlan) -> None:
        """Gives plans one after the other, each once the one before is done."""
        for plan in plans:
            self.end()
            self.logical_slots.submit(plan)
            self.go.release()
        self.end()

    def end(self) -> None:
        self.tasks.wait(PATIENCE)


def test_one_plan_is_worked_on_at_a_time() -> None:
    bench = Bench()
    for name in ("one", "two"):
        bench.logical_slots.submit(LogicalPlan(read_xmins=(name,)))
    bench.go.release()
    assert eventually(lambda: bench.logical_slots.result() == FOUND)
    bench.play(LogicalPlan(read_xmins=("three",)))
    assert bench.done == [("one",), ("three",)]


def test_what_one_leader_told_does_not_count_under_another() -> None:
    bench = Bench()
    bench.logical_slots.submit(LogicalPlan(leader=A))
    bench.logical_slots.submit(LogicalPlan(leader=B))
    bench.go.release()
    bench.end()
    assert bench.done and bench.logical_slots.result() == LogicalResult()
    bench.play(LogicalPlan(leader=B))
    assert bench.logical_slots.result() == FOUND


def test_the_same_failure_is_told_once(caplog: pytest.LogCaptureFixture) -> None:
    bench = Bench()
    bench.fails = ("create logical slot feed: wal_level is too low",)
    bench.play(LogicalPlan(read_xmins=("one",)), LogicalPlan(read_xmins=("two",)))
    assert [record.message for record in caplog.records] == [f'the task "logical slots" failed: {bench.fails[0]}']


def test_without_a_thread_the_cycle_continues_and_a_later_plan_is_worked_on(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", no_thread)
        bench.logical_slots.submit(LogicalPlan(read_xmins=("one",)))
    bench.play(LogicalPlan(read_xmins=("two",)))
    assert bench.done == [("two",)]
