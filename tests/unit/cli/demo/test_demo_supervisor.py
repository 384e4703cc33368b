"""The supervisor on real processes that are no agents: started, started again, ended in order."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pgctl.cli.demo import files, supervisor
from pgctl.cli.demo.plan import Node, Plan
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds

PASSWORDS = {"superuser": "s", "replication": "r", "rewind": "w", "restapi": "a"}
CLOCK = SystemClock()


def _program(mark: Path, *, first: str = "") -> list[str]:
    """Adds its process to a file, and waits for a signal."""
    code = f"import os, signal, time\n{first}\nprint(os.getpid(), file=open({str(mark)!r}, 'a'))\n"
    code += "for _ in range(6000): time.sleep(0.1)"  # a signal just before a sleep is handled only after it
    return [sys.executable, "-S", "-c", code]


def _started(mark: Path) -> list[int]:
    return [int(line) for line in mark.read_text().splitlines()] if mark.exists() else []


def _until(reached: Callable[[], object]) -> None:
    while not reached():
        CLOCK.sleep(Seconds(0.01))


@pytest.fixture
def plan(tmp_path: Path) -> Iterator[Plan]:
    made = Plan(str(tmp_path / "demo"), "/bin", (Node("pg1", 1, 2), Node("pg2", 3, 4)), passwords=PASSWORDS)
    files.write_all(made)
    yield made


def test_what_ends_is_started_again_and_the_leader_is_ended_last(plan: Plan, tmp_path: Path) -> None:
    Path(plan.path("pg2", "data")).mkdir()
    Path(plan.path("pg2", "data", "standby.signal")).touch()
    marks, ends = [tmp_path / name for name in ("pg1", "pg2")], tmp_path / "ends"
    tell = f"signal.signal(15, lambda *_: (open({str(ends)!r}, 'a').write(NAME), os._exit(0)))"
    commands = {mark.name: _program(mark, first=tell.replace("NAME", f"{mark.name!r}")) for mark in marks}
    ended = threading.Event()
    running = threading.Thread(target=supervisor.run, args=(plan, commands, ended))
    running.start()
    try:
        _until(lambda: all(map(_started, marks)))
        os.kill(_started(marks[0])[0], signal.SIGKILL)
        _until(lambda: len(_started(marks[0])) == 2)
        os.kill(_started(marks[1])[0], signal.SIGSTOP)
    finally:
        ended.set()
        running.join()
    assert ends.read_text() == "pg2pg1"


def test_what_it_started_ends_with_a_supervisor_that_is_killed(plan: Plan, tmp_path: Path) -> None:
    mark = tmp_path / "mark"
    code = (
        "import threading\nfrom pgctl.cli.demo import files, supervisor\n"
        f"supervisor.run(files.read_plan({plan.directory!r}), {{'pg1': {_program(mark)!r}}}, threading.Event())"
    )
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.DEVNULL) as killed:
        _until(lambda: _started(mark))
        killed.kill()
    _until(lambda: not Path(f"/proc/{_started(mark)[0]}").exists() or "\nState:\tZ" in _state(_started(mark)[0]))


def _state(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return "\nState:\tZ"


def test_it_gives_up_on_what_dies_at_its_start_and_the_reason_is_found(plan: Plan) -> None:
    supervisor.run(plan, {"pg1": [sys.executable, "-c", "import absent"]}, threading.Event())
    assert Path(plan.log_file("pg1")).read_text().count("Traceback") == 5
    assert files.last_error(plan) == "pg1: ModuleNotFoundError: No module named 'absent'"


SIGNAL_INSIDE_WAIT = """
import signal, threading
from pgctl.cli.demo import supervisor
should_stop = threading.Event()
supervisor.stop_at_signals(should_stop)
with should_stop._cond:  # as at the beginning and the end of each wait
    signal.raise_signal(signal.SIGTERM)
should_stop.wait()
"""


def test_a_signal_that_interrupts_a_wait_stops_the_supervisor():
    assert subprocess.run([sys.executable, "-c", SIGNAL_INSIDE_WAIT], timeout=120, check=False).returncode == 0
