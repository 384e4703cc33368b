"""When a task runs, what is kept of its result, and what `explain` shows of that."""

import re
import threading
from dataclasses import replace
from pathlib import Path

import pgctl
from pgctl.agent.api import explain as api_explain
from pgctl.agent.shared.tasks import Task, Tasks
from pgctl.cli.views import explain
from pgctl.model.documents import explanation_document
from pgctl.model.server.error_messages import OPTIONAL_TASKS
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import Postponed, ServerError
from pgctl.primitives.units import Backoff, show_duration
from tests.unit.agent import snapshots
from tests.unit.agent.fakes import PATIENCE, FakeClock, SteppedTasks, eventually, no_thread


class Timed(SteppedTasks):
    """Has one task, whose condition is the view itself. `runs` has the second of each run."""

    def __init__(self, *outcomes, **row):
        super().__init__(FakeClock())
        self.runs = []
        self._outcomes = list(outcomes)
        self._began = self._clock.now()
        self.pool.close()
        self.start([Task("sweep", self._work, **{"condition": lambda view: view} | row)])

    def _work(self):
        self.runs.append(self._clock.now() - self._began)
        outcome = self._outcomes.pop(0) if self._outcomes else None
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def explained(self):
        snapshot = replace(snapshots.snapshot(snapshots.primary(), snapshots.cluster()), tasks=self.states)
        body = explanation_document.write(api_explain.explain(snapshot, self._clock.now()))
        lines = explain.member_details(explain.Answer.of(body), verbose=True)
        return " ".join(lines[lines.index("  Tasks:") + 1].split())


def test_a_task_runs_while_it_is_needed_and_once_after_each_change():
    tasks = Timed(every=10, delay=2)
    tasks.see(False, 100)
    assert tasks.explained() == "sweep not needed"
    tasks.see("primary", 15)
    tasks.see("standby", 15)
    tasks.see(None, 100)
    assert tasks.runs == [102, 112, 117, 127, 132]


def test_a_condition_that_keeps_changing_does_not_keep_a_task_from_running():
    tasks = Timed(delay=3)
    for view in range(1, 9):
        tasks.see(view, 1)
    assert tasks.runs == [3, 7]


def test_failures_back_off_are_logged_once_and_end_with_a_success(caplog):
    tasks = Timed(*[ServerError("no space")] * 4, 3, every=50, backoff=Backoff(10, 40))
    tasks.see(True, 90)
    assert tasks.explained() == f"sweep failed {show_duration(20)} ago, next in {show_duration(20)}: no space"
    tasks.see(True, 80)
    assert tasks.runs == [0, 10, 30, 70, 110, 113, 163]
    assert tasks.explained().startswith("sweep ran ")
    assert caplog.text.count('the task "sweep" failed: no space') == 1


def test_the_text_of_an_unexpected_error_stays_in_the_log(caplog):
    tasks = Timed(KeyError("secret"), every=5)
    tasks.see(True, 1)
    assert tasks.explained().endswith(": an unexpected KeyError") and "secret" in caplog.text
    tasks.see(True, 5)
    assert tasks.runs == [0, 5]


def test_a_faulty_condition_does_not_end_the_cycle():
    tasks = Timed(condition=lambda view: 1 / view)
    tasks.see(0, 1)
    assert tasks.explained().endswith("ZeroDivisionError")


def test_a_task_that_gets_no_thread_runs_later(monkeypatch):
    tasks = Timed()
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", no_thread)
        tasks.see(True, 3)
    tasks.see(True, 3)
    assert tasks.runs == [3]


def test_tasks_that_hang_delay_no_other_and_do_not_run_twice():
    released = threading.Event()
    hanging = []
    quick = []
    table = [Task(f"hangs {n}", lambda: hanging.append(1) or released.wait(), 0, lambda view: view) for n in range(20)]
    tasks = Tasks(SystemClock())
    tasks.start([*table, Task("quick", lambda: quick.append(1), every=0.001)])
    tasks.follow("one")
    assert eventually(lambda: len(hanging) == 20)
    assert not tasks.is_due("hangs 0")
    tasks.follow("another")
    quick.clear()
    assert eventually(lambda: len(quick) > 20)
    assert len(hanging) == 20 and tasks.is_due("hangs 0")
    tasks.stop()
    released.set()
    tasks.wait(PATIENCE)
    assert not any(state.running_since for state in tasks.states()[:20])


def test_only_a_lasting_failure_is_published_and_a_success_ends_it():
    tasks = Timed(*[ServerError("password=hush is wrong")] * 8, every=10)
    tasks.see(True, 55)
    assert not tasks.failures.published() and "hush" not in tasks.explained()
    tasks.see(True, 20)
    (quote,) = tasks.failures.published()
    assert (quote.work, quote.message, quote.times) == ("sweep", "password=(hidden) is wrong", 8)
    tasks.see(True, 10)
    assert not tasks.failures.published()


def test_the_failure_of_a_task_that_no_longer_runs_ends():
    tasks = Timed(*[ServerError("no")] * 20, every=10)
    tasks.see(True, 70)
    assert tasks.failures.published()
    tasks.see(False, 70)
    assert not tasks.failures.published()


def test_failures_do_not_count_while_a_member_is_missing():
    tasks = Timed(*[ServerError("no")] * 20)
    tasks.start([Task("sweep", tasks._work, 10)], is_cluster_whole=lambda: len(tasks.runs) > 10)
    tasks.see(True, 150)
    assert len(tasks.runs) == 15 and not tasks.failures.published()


def test_postponed_work_has_not_failed_and_is_tried_until_it_is_done():
    tasks = Timed(*[Postponed("the table is locked")] * 5, backoff=Backoff(10, 40))
    tasks.see(True, 120)
    assert not tasks.failures.published()
    assert tasks.explained().startswith("sweep postponed") and tasks.explained().endswith(": the table is locked")
    tasks.see(True, 200)
    assert tasks.runs == [0, 10, 30, 70, 110, 150] and "postponed" not in tasks.explained()


def test_each_optional_task_exists():
    sources = "".join(path.read_text("utf-8") for path in Path(pgctl.__file__).parent.glob("**/agent/**/*.py"))
    assert OPTIONAL_TASKS.issubset(re.findall(r'\bTask\(\s*"([^"]+)"', sources))
