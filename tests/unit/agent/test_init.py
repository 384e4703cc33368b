"""Process 1: in a process that orphans are given to, as the kernel gives them to a container's first."""

import signal
import subprocess
import sys

import pytest

from tests.unit.agent.fakes import PATIENCE, eventually

SCRIPT = """
import ctypes, os, signal, sys, time
from pgctl.agent.system import init as first_process
assert ctypes.CDLL(None).prctl(36, 1, 0, 0, 0) == 0  # PR_SET_CHILD_SUBREAPER

def orphan():
    if os.fork() == 0:
        if os.fork() == 0:
            os._exit(0)
        os._exit(0)
    os.wait()

def agent():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
    signal.signal(signal.SIGHUP, lambda *_: os.write(1, b"reload\\n"))  # the print below may still hold its buffer
    orphan()
    print("up", flush=True)
    if sys.argv[1:] == ["killed"]:
        os.kill(os.getpid(), signal.SIGKILL)
    while True:
        time.sleep(0.05)

sys.exit(first_process.run(agent))
"""


def started(*arguments: str) -> "subprocess.Popen[str]":
    process = subprocess.Popen([sys.executable, "-c", SCRIPT, *arguments], stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None and process.stdout.readline() == "up\n"
    return process


def children(pid: int) -> list[int]:
    with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as file:
        return [int(word) for word in file.read().split()]


def test_signals_are_passed_on_orphans_are_reaped_and_the_code_is_the_agents() -> None:
    process = started()
    assert process.stdout is not None
    assert eventually(lambda: len(children(process.pid)) == 1), "a zombie was left"
    process.send_signal(signal.SIGHUP)
    assert process.stdout.readline() == "reload\n"
    process.send_signal(signal.SIGTERM)
    assert process.wait(PATIENCE) == 7
    process.stdout.close()


def test_an_agent_that_was_killed_ends_it_too() -> None:
    process = started("killed")
    assert process.wait(PATIENCE) == 128 + signal.SIGKILL
    assert process.stdout is not None
    process.stdout.close()


@pytest.mark.root
def test_the_agent_runs_as_process_1() -> None:
    """It is a child then, and what it complains of reaches the container's log."""
    command = ["unshare", "--fork", "--pid", "--mount-proc", sys.executable, "-m", "pgctl.agent.main", "/nowhere.yml"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 1 and "/nowhere.yml" in done.stderr
