"""pgctl beside a released Patroni: the same servers, etcd, YAML and client, and a table.

Each begins with the settings that it gives a new cluster. `make bench PEER=patroni` installs the peer and runs this;
BENCH_ARGS="switchover list" plays these rows alone. `docs/reference/performance.md` explains each row.
"""

import argparse
import itertools
import json
import os
import platform
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial

from bench import lab
from bench.footprint import processor_time, pss, timed
from pgctl.cli.demo import host
from pgctl.model.settings import NEW_CLUSTER
from tests.e2e import cluster as clusters
from tests.e2e import patroni_peer
from tests.e2e.patroni_peer import PATRONI, PGCTL, MixedCluster
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer

SETTINGS: Mapping[str, Mapping[str, object]] = {
    PGCTL: {**NEW_CLUSTER, "synchronous_mode": False},  # as the other is
    PATRONI: {"ttl": 30, "loop_wait": 10, "retry_timeout": 10, "failsafe_mode": False},
}
PATIENCE = 180.0
"""Seconds until a cluster of either kind is whole again."""
SETTLED, IDLE, ALONE = 20.0, 60.0, 45.0
"""Seconds in which a new cluster comes to rest, for which idle agents are watched then, and for which an agent that was
killed or frozen is left alone."""
_MILLISECONDS = {"us": 0.001, "ms": 1.0, "s": 1000.0}


class Peer(MixedCluster):
    """Three members of one kind, and its own command line."""

    def __init__(self, directory: str, kind: str) -> None:
        super().__init__(directory, (kind,) * 3, SETTINGS[kind])
        self.kind = kind

    def heal(self, timeout: float = PATIENCE) -> None:
        super().heal(timeout)

    def command(self, *arguments: str) -> Sequence[str]:
        """Of `list` and the like, which both have."""
        if self.kind == PGCTL:
            return [sys.executable, "-m", "pgctl.cli.main", "-c", self.plan.ctl_file, *arguments]
        program = os.path.join(os.path.dirname(patroni_peer.program()), "patronictl")
        return [program, "-c", self.plan.agent_file(self.plan.nodes[0]), *arguments]

    def order(self, *arguments: str) -> None:
        done = subprocess.run(
            self.command(*arguments, "--force"), capture_output=True, text=True, timeout=PATIENCE, check=False
        )
        if done.returncode:
            sys.exit(f"{' '.join(arguments)} of {self.kind} failed:\n{done.stdout}{done.stderr}")

    def processes(self, name: str) -> list[int]:
        """Of a member: the agent, and with pgctl its fence."""
        fences = clusters.fences(self.plan.data_dir(self.plan.node(name)))
        return [self.agents[name].pid, *(fence.pid for fence in fences)]


# --- what is measured: for each figure of a row, its numbers ---

Numbers = tuple[Sequence[float], ...]


def outages(harm: Callable[[Peer], object], peer: Peer, times: int) -> Numbers:
    """The longest time without an acknowledged write, each time that `harm` is done."""
    return ([lab.outage(peer, lambda: harm(peer))[0] for _ in range(times)],)


def switch(peer: Peer) -> None:
    peer.order("switchover", "--candidate", peer.replicas()[0])


def restart(peer: Peer) -> None:
    peer.order("restart", peer.plan.scope, peer.wait_leader())


def kill_server(peer: Peer) -> None:
    peer.kill_server(peer.wait_leader())


def lose_host(peer: Peer) -> None:
    peer.lose_host(peer.wait_leader())


def left_alone(number: signal.Signals, peer: Peer, _: int) -> Numbers:
    """The leader's agent harmed, and no operator there: seconds with two writable servers, and acknowledged writes lost."""
    with SplitBrainDetector(peer) as detector, Writer(peer) as writer:
        peer.signal_agent(peer.wait_leader(), number)
        time.sleep(ALONE)
        peer.heal()
    return [sum(overlap.seconds for overlap in detector.overlaps)], [float(len(writer.lost()))]


def command(name: str, peer: Peer, times: int) -> Numbers:
    return ([1000 * timed(list(peer.command(name))) for _ in range(3 * times)],)


def memory(peer: Peer, _: int) -> Numbers:
    return ([sum(pss(pid) for pid in peer.processes(name)) for name in peer.names],)


def idle(peer: Peer, _: int) -> Numbers:
    """Seconds of processor time in a minute, of each member, once the new cluster has come to rest."""
    time.sleep(SETTLED)
    pids = [peer.processes(name) for name in peer.names]
    before = [sum(map(processor_time, each)) for each in pids]
    time.sleep(IDLE)
    after = [sum(map(processor_time, each)) for each in pids]
    return ([(now - then) / 1000 * 60 / IDLE for now, then in zip(after, before, strict=True)],)


def idle_at_equal_settings(peer: Peer, times: int) -> Numbers:
    """As `idle`, while either kind has the settings of Patroni. The cluster has its own again afterwards."""

    def use(settings: Mapping[str, object]) -> None:
        changes = (f"--set={name}={json.dumps(settings[name])}" for name in SETTINGS[PATRONI])
        peer.order("edit-config", *changes)

    use(SETTINGS[PATRONI])
    numbers = idle(peer, times)
    use(SETTINGS[peer.kind])
    return numbers


def requests(path: str, peer: Peer, _: int) -> Numbers:
    """What the leader answers on 16 connections: requests a second, and milliseconds that 99 of 100 keep."""
    address = f"http://127.0.0.1:{peer.plan.node(peer.wait_leader()).rest_port}{path}"
    run = ["wrk", "--latency", "-t", "1", "-c", "16", "-d", "5", address]
    told = subprocess.run(run, capture_output=True, text=True, check=True).stdout
    rate, slow = re.search(r"Requests/sec:\s+(\S+)", told), re.search(r"99%\s+([\d.]+)(us|ms|s)", told)
    assert rate and slow, told
    return [float(rate[1])], [float(slow[1]) * _MILLISECONDS[slow[2]]]


@dataclass(frozen=True)
class Row:
    """One measurement, and what each of its figures is called. Of `--count` it is done one time in `part`."""

    measure: Callable[[Peer, int], Numbers]
    figures: Sequence[str]
    part: int = 1
    is_idle: bool = False
    """Both kinds are then measured in the same minute, so that other work on the machine slows them alike."""


def _without(harm: str) -> tuple[str]:
    return (f"{harm}: longest time without a write, s",)


def _answers(path: str) -> tuple[str, str]:
    return f"`GET {path}`: answers a second", f"`GET {path}`: 99 of 100 within, ms"


def _alone(how: str) -> tuple[str, str]:
    left = f"agent {how}, and left so for {ALONE:.0f} s"
    return f"{left}: two writable servers, s", f"{left}: acknowledged writes lost"


ROWS: Mapping[str, Row] = {
    "memory": Row(memory, ("memory of an agent, with its fence, MiB",)),
    "idle": Row(idle, ("processor time of an idle agent in a minute, s",), is_idle=True),
    "equal": Row(idle_at_equal_settings, ("the same, with Patroni's settings in both, s",), is_idle=True),
    "checks": Row(partial(requests, "/primary"), _answers("/primary")),
    "metrics": Row(partial(requests, "/metrics"), _answers("/metrics")),
    "list": Row(partial(command, "list"), ("`list`, ms",)),
    "help": Row(partial(command, "--help"), ("`--help`, ms",)),
    "switchover": Row(partial(outages, switch), _without("switchover")),
    "restart": Row(partial(outages, restart), _without("restart of the primary"), 2),
    "postmaster": Row(partial(outages, kill_server), _without("postmaster killed"), 2),
    "host": Row(partial(outages, lose_host), _without("host lost"), 3),
    "killed": Row(partial(left_alone, signal.SIGKILL), _alone("killed")),
    "frozen": Row(partial(left_alone, signal.SIGSTOP), _alone("frozen")),
}
"""In the order of the measurements: first what needs a cluster that nothing has happened to."""


def measure(kind: str, rows: Sequence[str], times: int) -> Mapping[str, Sequence[float]]:
    """The numbers of every figure for a cluster of this kind. Says on stderr how far it has come."""
    begun = time.monotonic()

    def say(what: str) -> None:
        print(f"{kind}: {what} ({time.monotonic() - begun:.0f} s)", file=sys.stderr, flush=True)

    lab.compile_modules()
    with (
        tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory,
        Peer(f"{directory}/cluster", kind).running() as peer,
    ):
        time.sleep(10)
        say("three members stream")
        found: dict[str, Sequence[float]] = {}
        for name in rows:
            row = ROWS[name]
            found |= zip(row.figures, row.measure(peer, max(1, times // row.part)), strict=True)
            peer.heal()
            say(name)
        return found


def measure_both(rows: Sequence[str], times: int) -> list[dict[str, Sequence[float]]]:
    """The numbers of pgctl and of Patroni. Only idle clusters run side by side."""
    kinds, numbers = (PGCTL, PATRONI), [{}, {}]
    for is_idle, group in itertools.groupby(rows, lambda name: ROWS[name].is_idle):
        with ThreadPoolExecutor() if is_idle else nullcontext() as threads:
            measured = (threads.map if threads else map)(partial(measure, rows=list(group), times=times), kinds)
            for of_kind, new in zip(numbers, measured, strict=True):
                of_kind.update(new)
    return numbers


# --- what is printed ---


def shown(values: Sequence[float]) -> str:
    """The median, and of several the largest."""
    numbers = statistics.median(values), max(values)
    median, worst = (f"{number:.3g}" if number < 1000 else f"{number:.0f}" for number in numbers)
    return f"{median} (at most {worst})" if len(values) > 1 else median


def table(ours: Mapping[str, Sequence[float]], theirs: Mapping[str, Sequence[float]], peer: str) -> str:
    """In Markdown."""
    lines = [f"| | pgctl | {peer} | ratio |", "|---|---|---|---|"]
    for what, values in ours.items():
        one, other = statistics.median(values), statistics.median(theirs[what])
        lines.append(f"| {what} | {shown(values)} | {shown(theirs[what])} | {f'{one / other:.2f}' if other else '-'} |")
    return "\n".join(lines)


def conditions(arguments: Sequence[str], peer: str) -> str:
    """The command, the machine and the versions, as a paragraph."""
    given = f' BENCH_ARGS="{" ".join(arguments)}"' if arguments else ""
    bare = statistics.median(timed([sys.executable, "-c", "pass"]) for _ in range(9))
    postgresql = _said([f"{host.find_postgres()}/postgres", "--version"])
    return (
        f"`make bench PEER=patroni{given}`, {time.strftime('%Y-%m-%d')}: {len(os.sched_getaffinity(0))} processors"
        f" ({_line('/proc/cpuinfo', 'model name')}), {int(_line('/proc/meminfo', 'MemTotal').split()[0]) / 2**20:.0f} GiB,"
        f" Linux {platform.release()}; PostgreSQL {postgresql}, etcd {_said(['etcd', '--version'])},"
        f" {peer}, Python {platform.python_version()}, which alone takes {1000 * bare:.0f} ms to start and end."
    )


def _line(path: str, name: str) -> str:
    """What a file of /proc says under this name; nothing where the processor has none."""
    with suppress(StopIteration), open(path, encoding="utf-8") as file:
        return next(line for line in file if line.startswith(name)).partition(":")[2].strip()
    return ""


def _said(command: Sequence[str]) -> str:
    """The version that a program names."""
    found = re.search(r"\d+(\.\d+)+", subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    return found[0] if found else ""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=5, help="how often a switchover is done, the rest by it (%(default)s)")
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"only these: {', '.join(ROWS)}")
    options = parser.parse_args()
    if unknown := [name for name in options.rows if name not in ROWS]:
        parser.error(f"there is no row {', '.join(unknown)}: choose from {', '.join(ROWS)}")
    if reason := clusters.why_not("etcd3") or patroni_peer.why_not():
        sys.exit(f"not measured: {reason}")
    if os.getloadavg()[0] > len(os.sched_getaffinity(0)) / 2:
        print("this machine is busy with other work: the figures will not be worth keeping", file=sys.stderr)
    peer = f"Patroni {_said([patroni_peer.program(), '--version'])}"
    said = conditions(sys.argv[1:], peer)
    rows = [name for name in ROWS if name in (options.rows or ROWS)]
    ours, theirs = measure_both(rows, max(1, options.count))
    print(f"{said}\n\n{table(ours, theirs, peer)}")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit("interrupted: nothing is left running, and there is no table")
