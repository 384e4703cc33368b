"""Prints the share of one core, in per cent, that each of pgctl's units takes on this host in a minute, as JSON.

Run it as root on an idle host of `pgctl setup`; it needs only Python. `make hosts-test PARTS=cost` runs it on each host.
An argument names another number of seconds.
"""

import json
import os
import sys
import time
from contextlib import suppress
from pathlib import Path

WATCHED = 60.0
PROXY_UNITS = ("proxy", "haproxy", "pgbouncer", "keepalived")


def _group(unit: str) -> Path:
    return Path(f"/sys/fs/cgroup/system.slice/pgctl-{unit}.service")


def unit_seconds(unit: str) -> float:
    """Returns the processor time of all processes that the unit has had, or 0 if it does not run."""
    with suppress(FileNotFoundError):
        counters = dict(line.split() for line in (_group(unit) / "cpu.stat").read_text().splitlines())
        return int(counters["usage_usec"]) / 1e6
    return 0.0


def agent_seconds() -> float:
    """Returns the processor time of the agent, its fence and their ended children. PostgreSQL shares their unit."""
    seconds = 0.0
    for pid in map(int, (_group("agent") / "cgroup.procs").read_text().split()):
        with suppress(OSError):  # the process has ended
            if "python" in os.readlink(f"/proc/{pid}/exe"):
                ticks_of_children = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
                seconds += sum(map(int, ticks_of_children)) / os.sysconf("SC_CLK_TCK")
                seconds += time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid(3) names a process's clock
    return seconds


def read() -> dict[str, float]:
    return {"agent": agent_seconds()} | {unit: unit_seconds(unit) for unit in PROXY_UNITS}


def main() -> None:
    watched = float(sys.argv[1]) if sys.argv[1:] else WATCHED
    before = read()
    time.sleep(watched)
    used = {unit: seconds - before[unit] for unit, seconds in read().items()}
    if restarted := [unit for unit, seconds in used.items() if seconds < 0]:
        sys.exit(f"the host was not idle: pgctl-{restarted[0]} has restarted. Let it settle, or watch for longer.")
    print(json.dumps({unit: seconds / watched * 100 for unit, seconds in used.items()}))


if __name__ == "__main__":
    main()
