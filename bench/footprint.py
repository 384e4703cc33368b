"""What pgctl costs: memory and processor time of idle agents and fences, and the time of `list` against Python's own."""

import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from bench import lab
from tests import report
from tests.e2e import cluster as clusters
from tests.e2e.cluster import Cluster

MEGABYTE = 1024.0
_WATCHED = 30.0
"""Seconds for which the idle agents are watched."""


def pss(pid: int) -> float:
    """A process's proportional share of memory, in MiB. Source: proc(5), smaps_rollup."""
    with open(f"/proc/{pid}/smaps_rollup", encoding="ascii") as file:
        lines = dict(line.split(":", 1) for line in file.read().splitlines()[1:] if ":" in line)
    return int(lines["Pss"].split()[0]) / MEGABYTE


def processor_time(pid: int) -> float:
    """Milliseconds that a process has run, also in threads that have ended. Source: clock_getcpuclockid(3)."""
    return time.clock_gettime_ns(~pid << 3 | 2) / 1e6


def time_of_ended_children(pid: int) -> float:
    """Returns the milliseconds of the children that a process has waited for, to 20 ms. Source: proc(5), cutime, cstime."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[13]) + int(fields[14])) * 1000 / os.sysconf("SC_CLK_TCK")


def time_with_children(pid: int) -> float:
    """Returns the milliseconds of a process with one thread, and of all its children, also of those that have ended."""
    total = processor_time(pid)
    for child in Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="ascii").split():
        with suppress(OSError):  # it has just ended
            total += processor_time(int(child))
    return total + time_of_ended_children(pid)


def idle(pids: list[int]) -> list[float]:
    """Milliseconds of processor time a minute of each, while nothing happens."""
    before = [processor_time(pid) for pid in pids]
    time.sleep(_WATCHED)
    return [(processor_time(pid) - then) * 60 / _WATCHED for pid, then in zip(pids, before, strict=True)]


def timed(command: list[str]) -> float:
    """Seconds that a command takes."""
    begun = time.monotonic()
    subprocess.run(command, capture_output=True, check=True, stdin=subprocess.DEVNULL, timeout=60)
    return time.monotonic() - begun


def _fences(cluster: Cluster) -> list[int]:
    return [fence.pid for name in cluster.names for fence in clusters.fences(cluster.plan.path(name, "run"))]


def main() -> None:
    """Measures and prints."""
    options = lab.options(__doc__, count=10)
    with lab.running(options) as cluster:
        time.sleep(20)
        agents, fences = [agent.pid for agent in cluster.agents.values()], _fences(cluster)
        memory = [pss(pid) for pid in agents], [pss(pid) for pid in fences]
        ran = idle(agents + fences)
        listing = [sys.executable, "-m", "pgctl.cli.main", "-c", cluster.plan.ctl_file, "list"]
        pairs = [(timed(listing), timed([sys.executable, "-c", "pass"])) for _ in range(options.count)]
    report.head(f"footprint, {options.nodes} members on {options.dcs}")
    report.row("memory of an agent (PSS)", memory[0], 29.0, "MiB")
    report.row("memory of a fence (PSS)", memory[1], 4.0, "MiB")
    report.row("processor time of an agent, a minute", ran[: len(agents)], unit="ms")
    report.row("processor time of a fence, a minute", ran[len(agents) :], unit="ms")
    report.row("pgctl list", [listed for listed, _ in pairs])
    report.row("pgctl list : python -c pass", [listed / bare for listed, bare in pairs], 200 / 15, "times")


if __name__ == "__main__":
    main()
