"""The demo's supervisor. Like systemd, it starts the DCS and the agents, restarts them, and stops them in order.

Run it as `python -m pgctl.cli.demo.supervisor DIRECTORY [--detached]`. Without --detached its stdin is a pipe from `pgctl
demo`, and it stops the cluster when the pipe closes. If the supervisor is killed, the kernel sends SIGTERM to its children.
It logs to stdout.
"""

import ctypes
import os
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from pgctl.cli.demo import files
from pgctl.cli.demo.plan import Plan
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Seconds

_STOP_TIME = 40.0
"""Seconds after which a process is killed. An agent needs them to stop its server after a checkpoint."""
_ATTEMPTS = 5
_STARTED_AFTER = 20
"""Rounds of a second. A command that has run for so long is known to work."""
_END_WITH_PARENT = 1
"""PR_SET_PDEATHSIG of prctl(2)."""
_LIBC = ctypes.CDLL(None)

Child = subprocess.Popen[bytes]


def run(plan: Plan, commands: Mapping[str, list[str]], ended: threading.Event) -> None:
    """Keeps the commands running until `ended` is set. One that ends is started again within a second.

    Stops all if one has never worked, and keeps failing at its start.
    """
    children: dict[str, Child] = {}
    rounds = Counter[str]()
    failures = Counter[str]()
    working = set[str]()
    while not ended.is_set():
        for name, command in commands.items():
            if name in children and children[name].poll() is None:
                rounds[name] += 1
                working |= {name} if rounds[name] >= _STARTED_AFTER else set()
                continue
            if name in children and children[name].returncode > 0 and name not in working:
                failures[name] += 1
            if failures[name] >= _ATTEMPTS:
                print(f"giving up: {name} has failed at its start {_ATTEMPTS} times", flush=True)
                ended.set()
                break
            print(f"starting {name}", flush=True)
            children[name], rounds[name] = _start(command, plan.log_file(name)), 0
        ended.wait(1.0)
    stop(plan, children)


def _start(command: list[str], log_file: str) -> Child:
    with open(log_file, "ab") as log:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            preexec_fn=lambda: _LIBC.prctl(_END_WITH_PARENT, signal.SIGTERM),
        )


def stop(plan: Plan, children: Mapping[str, Child]) -> None:
    """Stops the children, and kills those that do not end in time."""
    for name in _stop_order(plan, children):
        children[name].terminate()
        children[name].send_signal(signal.SIGCONT)
        try:
            children[name].wait(_STOP_TIME)
        except subprocess.TimeoutExpired:
            children[name].kill()
    _stop_servers(plan)


def stop_orphans(plan: Plan, clock: Clock) -> None:
    """As `stop`, for the processes that the supervisor of an earlier release has left. Raises OSError."""
    orphans = files.recorded_processes(plan.directory)
    for name in _stop_order(plan, orphans):
        for numbers in ((signal.SIGTERM, signal.SIGCONT), (signal.SIGKILL,)):
            deadline = clock.now() + _STOP_TIME
            for number in numbers if name in files.recorded_processes(plan.directory) else ():
                with suppress(ProcessLookupError):
                    os.kill(orphans[name], number)
            while name in files.recorded_processes(plan.directory) and clock.now() < deadline:
                clock.sleep(Seconds(0.05))
    if orphans:
        _stop_servers(plan)


def _stop_order(plan: Plan, names: Iterable[str]) -> list[str]:
    """The standbys come first, so that none is promoted when the leader stops, and the DCS last."""
    members = {node.name for node in plan.nodes}
    return sorted(names, key=lambda name: (name not in members, not plan.is_standby(name)))


def _stop_servers(plan: Plan) -> None:
    for node in plan.nodes:  # an agent that was killed has left its server
        if Path(plan.data_dir(node), "postmaster.pid").exists():
            command = [f"{plan.bin_dir}/pg_ctl", "stop", "-m", "immediate", "-D", plan.data_dir(node)]
            subprocess.run(command, capture_output=True, input=b"", start_new_session=True, check=False, timeout=_STOP_TIME)


def _wait_for_owner(ended: threading.Event) -> None:
    sys.stdin.read()
    ended.set()


def main(directory: str, *options: str) -> int:
    """Runs the supervisor of a demo. Returns 1 if there is no demo, or it is already running."""
    plan = files.read_plan(directory)
    lock = files.take_lock(plan) if plan else None
    if plan is None or lock is None:
        print("there is no demo here, or it runs already", flush=True)
        return 1
    ended = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: ended.set())
    if "--detached" not in options:
        threading.Thread(target=_wait_for_owner, args=(ended,), daemon=True).start()
    with lock:
        run(plan, plan.commands([sys.executable, "-m", "pgctl.agent.main"]), ended)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
