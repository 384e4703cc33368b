"""`bench.growth --servers`: what each operation takes on a real cluster of which one count is large."""

import math
import os
import re
import signal
import statistics
import sys
import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import urllib3

from bench import by_hand, footprint, lab, large_cluster
from bench.large_cluster import LARGE, Counts, LargeCluster
from bench.peer import table
from bench.peer.table import Figure
from tests.e2e import patroni_peer
from tests.e2e.writer import Writer

_SETTLING_S = 8.0
"""The collectors begin their first round some seconds after a start."""
_CYCLES = 5
_SAMPLE_EVERY_S = 0.01
_AT_REST_MS = 40
"""An agent takes less processor time in a second, unless it still tries its databases."""
_LOG_ENTRY = re.compile(r"^(\S+ \S+) \S+ \[\d+\] LOG:  (.*)", re.MULTILINE)
_BEGINS_OWN_WORK = ("received fast shutdown request", "received promote request", "starting PostgreSQL")
_ENDS_OWN_WORK = ("checkpoint complete", "database system is ready to accept connections")
_COMMANDS = (("list",), ("status",), ("history",), ("restart", "--pending", "--force"))

Figures = Iterator[tuple[str, Figure]]


def _of_agents(cluster: LargeCluster) -> float:
    """Returns the milliseconds of processor time that all agents have taken so far."""
    return sum(footprint.processor_time(agent.pid) for agent in cluster.agents.values())


def _processor_time(cluster: LargeCluster, action: Callable[[], object], times: int) -> Figure:
    """Returns the median of what the agents and the commands that `action` runs take for it."""

    def so_far() -> float:
        return _of_agents(cluster) + footprint.time_of_ended_children(os.getpid())

    taken = []
    for _ in range(times):
        before = so_far()
        action()
        taken.append(so_far() - before)
    return Figure(statistics.median(taken), "ms")


def _run(cluster: LargeCluster, *words: str) -> None:
    """Runs a command. `status` and `doctor` exit with 1 or 2 for their findings, such as that there is no backup."""
    done = cluster.pgctl(*words, timeout=600)
    if done.returncode and not (words[0] in ("status", "doctor") and done.stdout):
        sys.exit(f"{words[0]} failed:\n{done.stdout}{done.stderr}")


def _run_doctor(cluster: LargeCluster) -> None:
    """Runs `doctor`, and waits for the end of the trials that it has asked for, which may outlast it."""
    _run(cluster, "doctor")
    while _processor_time(cluster, lambda: time.sleep(1), times=1).value > _AT_REST_MS * len(cluster.names):
        pass


def _at_rest(cluster: LargeCluster, times: int) -> Figures:
    """Measures what changes nothing. A client commits, so that every cycle has news."""
    cycle_s = float(cluster.plan.dcs_settings["loop_wait"])
    time.sleep(_SETTLING_S)
    # This comes first, so that no database is new afterwards. An agent would skip the trials of an immediate repetition.
    yield "`doctor`", _processor_time(cluster, lambda: _run_doctor(cluster), times=1)
    with Writer(cluster, pause=cycle_s / 4):
        for_all = _processor_time(cluster, lambda: time.sleep(cycle_s), _CYCLES)
    yield "cycle", Figure(for_all.value / len(cluster.names), "ms")
    url = f"http://127.0.0.1:{cluster.plan.node(cluster.wait_leader()).rest_port}/metrics"
    yield "`/metrics`", _processor_time(cluster, lambda: urllib3.request("GET", url, timeout=60), 2 * times + 3)
    for words in _COMMANDS:
        yield f"`{' '.join(words[:2])}`", _processor_time(cluster, lambda words=words: _run(cluster, *words), times)


def _peak_memory(cluster: LargeCluster) -> Figure:
    """Returns the most resident memory that any agent has had. Source: proc(5), VmHWM."""
    texts = (Path(f"/proc/{agent.pid}/status").read_text(encoding="ascii") for agent in cluster.agents.values())
    return Figure(max(int(text.partition("VmHWM:")[2].split()[0]) for text in texts) / 1024, "MiB")


def _start_of_agent(cluster: LargeCluster) -> Figure:
    """Returns the processor time of a standby's agent until it has started its server, and that streams."""
    name = cluster.replicas()[-1]
    cluster.signal_agent(name, signal.SIGTERM)
    cluster.agents[name].wait(timeout=120)
    cluster.start_agent(name)
    cluster.wait_healthy(300)
    return Figure(footprint.processor_time(cluster.agents[name].pid), "ms")


def _synchronous_standby(cluster: LargeCluster) -> str:
    """Waits for a leader that could fail over, and returns to which member."""
    leader = cluster.wait_leader()
    cluster.wait("a standby is synchronous", lambda: (sync := cluster.read().sync).leader == leader and bool(sync.standbys))
    return cluster.read().sync.standbys[0]


@contextmanager
def _sampled(cluster: LargeCluster) -> Iterator[list[tuple[float, float]]]:
    """Yields a list that fills with pairs of the monotonic time and `_of_agents`."""
    samples = [(time.monotonic(), _of_agents(cluster))]
    has_ended = threading.Event()

    def sample() -> None:
        while not has_ended.wait(_SAMPLE_EVERY_S):
            samples.append((time.monotonic(), _of_agents(cluster)))

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield samples
    finally:
        has_ended.set()
        sampler.join()


def _own_work_of_servers(cluster: LargeCluster, began: float, ended: float) -> float:
    """Returns for how much of this monotonic interval the logs show a primary shutting down, starting or promoting."""
    offset = time.time() - time.monotonic()
    seconds = 0.0
    for name in cluster.names:
        log = (cluster.data_dir(name) / "log" / "server.log").read_text(encoding="utf-8", errors="replace")
        since = None
        for stamp, message in _LOG_ENTRY.findall(log):
            at = datetime.fromisoformat(stamp).timestamp() - offset
            if message.startswith(_BEGINS_OWN_WORK):
                since = at
            elif since is not None and message.startswith(_ENDS_OWN_WORK):
                seconds += max(0.0, min(at, ended) - max(since, began))
                since = None
            elif message.startswith("entering standby mode"):
                since = None
    return seconds


def _pause(cluster: LargeCluster, name: str, disturb: Callable[[LargeCluster], object], times: int) -> Figures:
    """Yields the median write downtime, and the processor time of all agents within it, which other load changes less."""
    pauses, shares, costs, durations = [], [], [], []
    for _ in range(times):
        _synchronous_standby(cluster)
        with cluster.idle_sessions(), _sampled(cluster) as samples:
            writer = lab.writing_through(cluster, lambda: durations.append(_seconds_of(disturb, cluster)))
        if lost := writer.lost():
            sys.exit(f"{len(lost)} acknowledged writes were lost")
        commits = pairwise(write.at for write in writer.acknowledged)
        began, ended = max(commits, key=lambda pair: pair[1] - pair[0])
        before, after = (samples[bisect_right(samples, (moment,)) - 1][1] for moment in (began, ended))
        pauses.append(ended - began)
        shares.append(_own_work_of_servers(cluster, began, ended))
        costs.append(after - before)
    yield f"{name}: downtime", Figure(statistics.median(pauses))
    yield f"{name}: of that in PostgreSQL", Figure(statistics.median(shares))
    yield name, Figure(statistics.median(costs), "ms")
    if disturb is _switch_over:
        yield f"{name}: whole command", Figure(statistics.median(durations))


def _seconds_of(action: Callable[[LargeCluster], object], cluster: LargeCluster) -> float:
    began = time.monotonic()
    action(cluster)
    return time.monotonic() - began


def _switch_over(cluster: LargeCluster) -> None:
    _run(cluster, "switchover", "--candidate", _synchronous_standby(cluster), "--force")


def _restart(cluster: LargeCluster) -> None:
    _run(cluster, "restart", cluster.plan.scope, cluster.wait_leader(), "--force")


def _crash(cluster: LargeCluster) -> None:
    cluster.kill_server(cluster.wait_leader())


def _pauses_of_others(cluster: LargeCluster, times: int) -> Figures:
    """Yields the write downtimes under Patroni, if it is installed, and then that of a switchover without any agent.

    Patroni's are measured only once, because the cluster takes long to recover from each.
    """
    if patroni_peer.program():
        cluster.change_to_patroni()
        for name, disturb in (("switchover", _switch_over), ("failover", _crash)):
            yield next(_pause(cluster, f"Patroni's {name}", disturb, times=1))
    pauses = by_hand.switchovers(cluster, times, cluster.idle_sessions)
    yield "switchover by hand: downtime", Figure(statistics.median(pauses))


def _measure(counts: Counts, times: int) -> Figures:
    with large_cluster.running(counts) as cluster:
        with cluster.idle_sessions():
            yield from _at_rest(cluster, times)
        yield from _pause(cluster, "switchover", _switch_over, times)
        yield from _pause(cluster, "restart", _restart, times)
        yield "memory", _peak_memory(cluster)
        yield "agent's start", _start_of_agent(cluster)
        yield from _pause(cluster, "failover", _crash, times)
        yield from _pauses_of_others(cluster, times)


def _measure_aloud(label: str, counts: Counts, times: int) -> dict[str, Figure]:
    figures = {}
    for operation, figure in _measure(counts, times):
        print(f"{time.strftime('%T')} {label}: {operation}: {table.show([figure])}", file=sys.stderr, flush=True)
        figures[operation] = figure
    return figures


def report(groups: Sequence[Sequence[str]], times: int) -> None:
    """Prints a table of what the usual cluster takes, and by which factor each group of large counts raises that."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is stopped
    usual = _measure_aloud("usual", Counts(), times)
    columns = {operation: {"usual": [figure]} for operation, figure in usual.items()}
    changes = [{name: getattr(LARGE, name) for name in group} for group in groups]
    labels = [", ".join(f"{count} {name}" for name, count in change.items()) for change in changes]
    try:
        for change, label in zip(changes, labels, strict=True):
            large = _measure_aloud(label, Counts()._replace(**change), times)
            for operation, figure in large.items():
                ratio = figure.value / usual[operation].value if usual[operation].value else math.inf
                columns[operation][label] = [Figure(ratio, "")]
    finally:
        print(table.markdown(["usual", *labels], columns), flush=True)
