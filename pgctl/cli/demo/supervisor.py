"""The demo's supervisor. Like systemd, it starts the DCS and the agents, restarts them, and stops them in order.

Run it as `python -m pgctl.cli.demo.supervisor DIRECTORY [--detached]`. Without --detached its stdin is a pipe from `pgctl
demo`, and it stops the cluster when the pipe closes. If the supervisor is killed, the kernel sends SIGTERM to its children.
It logs to stdout.
"""

import ctypes
import queue
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

from pgctl.cli.demo import files
from pgctl.cli.demo.plan import Plan

_STOP_TIMEOUT = 40.0
"""Seconds after which a process is killed. An agent needs that long, because its server stops after a checkpoint."""
_MAX_START_FAILURES = 5
_ROUNDS_UNTIL_WORKING = 20
"""A command that has run for so many rounds, of a second each, is known to work."""
_PR_SET_PDEATHSIG = 1
"""With this option of prctl(2), a process gets a signal when its parent ends."""
_LIBC = ctypes.CDLL(None)

Child = subprocess.Popen[bytes]


def run(plan: Plan, commands: Mapping[str, list[str]], should_stop: threading.Event) -> None:
    """Keeps the commands running until `should_stop` is set. A command that ends is started again within a second.

    All are stopped if one command has never worked, and keeps failing at its start.
    """
    children: dict[str, Child] = {}
    rounds_running = Counter[str]()
    start_failures = Counter[str]()
    known_to_work = set[str]()
    while not should_stop.is_set():
        for name, command in commands.items():
            if name in children and children[name].poll() is None:
                rounds_running[name] += 1
                if rounds_running[name] >= _ROUNDS_UNTIL_WORKING:
                    known_to_work.add(name)
                continue
            # The command has ended, or was never started. A negative code is a signal, such as the user's kill -9, and is
            # not a failure of the command.
            if name in children and children[name].returncode > 0 and name not in known_to_work:
                start_failures[name] += 1
            if start_failures[name] >= _MAX_START_FAILURES:
                print(f"giving up: {name} has failed at its start {_MAX_START_FAILURES} times", flush=True)
                should_stop.set()
                break
            print(f"starting {name}", flush=True)
            children[name] = _start(command, plan.log_file(name))
            rounds_running[name] = 0
        should_stop.wait(1.0)
    stop(plan, children)


def _start(command: list[str], log_file: str) -> Child:
    """Starts a child that gets SIGTERM when the supervisor ends. Its own session keeps the terminal's Ctrl-C from it."""
    with open(log_file, "ab") as log:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            preexec_fn=lambda: _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM),
        )


def stop(plan: Plan, children: Mapping[str, Child]) -> None:
    """Stops the children, and kills those that do not end in time."""
    for name in _stop_order(plan, children):
        children[name].terminate()
        children[name].send_signal(signal.SIGCONT)  # a suspended process cannot handle SIGTERM
        try:
            children[name].wait(_STOP_TIMEOUT)
        except subprocess.TimeoutExpired:
            children[name].kill()
    _stop_leftover_servers(plan)


def _stop_order(plan: Plan, names: Iterable[str]) -> list[str]:
    """Sorts the processes: the standbys first, so that none is promoted when the leader stops, and the DCS last."""
    members = {node.name for node in plan.nodes}

    def rank(name: str) -> tuple[bool, bool]:
        is_dcs = name not in members
        return is_dcs, not plan.is_standby(name)  # False sorts before True

    return sorted(names, key=rank)


def _stop_leftover_servers(plan: Plan) -> None:
    """Stops the PostgreSQL servers that still run, because an agent that was killed leaves its server behind."""
    for node in plan.nodes:
        if Path(plan.data_dir(node), "postmaster.pid").exists():
            command = [f"{plan.bin_dir}/pg_ctl", "stop", "-m", "immediate", "-D", plan.data_dir(node)]
            subprocess.run(
                command, capture_output=True, input=b"", start_new_session=True, check=False, timeout=_STOP_TIMEOUT
            )


def _wait_for_end_of_stdin(should_stop: threading.Event) -> None:
    sys.stdin.read()
    should_stop.set()


def stop_at_signals(should_stop: threading.Event) -> None:
    """Has a thread set the event at a signal. The handler must not, as it may interrupt a wait that has the event's lock."""
    received = queue.SimpleQueue[int]()  # its `put` is reentrant

    def wait_for_signal() -> None:
        received.get()
        should_stop.set()

    threading.Thread(target=wait_for_signal, daemon=True).start()
    for signal_number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(signal_number, lambda number, _: received.put(number))


def main(directory: str, *options: str) -> int:
    """Runs the supervisor of a demo. Returns 1 if there is no demo, or it is already running."""
    plan = files.read_plan(directory)
    lock = files.take_lock(plan) if plan else None
    if plan is None or lock is None:
        print("there is no demo here, or it runs already", flush=True)
        return 1
    should_stop = threading.Event()
    stop_at_signals(should_stop)
    if "--detached" not in options:
        threading.Thread(target=_wait_for_end_of_stdin, args=(should_stop,), daemon=True).start()
    with lock:
        run(plan, plan.commands([sys.executable, "-m", "pgctl.agent.main"]), should_stop)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
