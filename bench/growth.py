"""How the cost of a cluster grows with its size: processor time and memory of an agent's cycle and of commands.

Everything is pgctl's own code over documents in a store; the server is a stand-in that tells of as many slots as asked for.
Each line has the cost with the smallest input, and how many times as much the larger ones take. It is marked where the cost
grew faster than the input; and for a command that is not about that input, where it adds a fifth to what any command takes.

With --servers it measures real clusters instead, each of which is large in one way: the write downtime of a switchover, a
restart and a failover, and the processor time of a cycle, of an agent's start and of commands. Inputs that are joined by +
are large in the same cluster.
"""

import argparse
import gc
import os
import pickle
import statistics
import sys
import tempfile
import time
import traceback
import tracemalloc
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from bench import growth_on_servers
from bench.large_cluster import Counts
from pgctl.model.server.server_state import Phase
from tests.e2e import cluster as clusters
from tests.unit.sized_cluster import Size, Work, command, cycle

COMMANDS = ("list", "topology", "history", "show-config")


INPUTS: Mapping[str, tuple[int, ...]] = {
    "members": (1, 10, 50),
    "slots": (10, 100, 1000),
    "changes": (100, 1000, 10000),
    "settings": (2, 20, 200),
}


def apart(work: Callable[[], Any]) -> Any:
    """What `work` returns in a process of its own."""
    ours, theirs = os.pipe()
    pid = os.fork()
    if not pid:
        try:
            with os.fdopen(theirs, "wb") as pipe:
                pickle.dump(work(), pipe)
        except BaseException:  # noqa: BLE001 - nothing of the parent's may run here
            traceback.print_exc()
        finally:
            os._exit(0)
    os.close(theirs)
    with os.fdopen(ours, "rb") as pipe:
        text = pipe.read()
    os.waitpid(pid, 0)
    if not text:
        sys.exit("a measurement failed: its reason stands above")
    return pickle.loads(text)


def seconds(work: Work, times: int) -> float:
    """Processor time of one run: the median."""
    taken = []
    for _ in range(times):
        work.before()
        begun = time.process_time()
        work.run()
        taken.append(time.process_time() - begun)
    return statistics.median(taken)


def megabytes(prepare: Callable[[], Work], times: int) -> float:
    """The most memory that Python's objects took while it ran so often."""
    tracemalloc.start()
    work = prepare()
    gc.collect()
    tracemalloc.reset_peak()
    for _ in range(times):
        work.before()
        work.run()
    return tracemalloc.get_traced_memory()[1] / 1e6


PHASES = {"cycle of the leader": Phase.PRIMARY, "cycle of a standby": Phase.STANDBY}
CONCERNS: Mapping[str, Sequence[str]] = {
    **dict.fromkeys(PHASES, tuple(INPUTS)),
    "list": ("members",),
    "topology": ("members",),
    "history": ("changes",),
    "show-config": ("settings", "slots"),
}
"""The inputs that each is about."""
ANY_COMMAND = {"ms": 100.0, "MB": 25.0}
"""What a command takes with any cluster, for Python and its modules."""


def measure(size: Size, subject: str, directory: Path, times: int) -> tuple[float, float]:
    """Milliseconds and megabytes."""
    if subject in PHASES:
        agent = partial(cycle, size, PHASES[subject])
        return 1000 * apart(lambda: seconds(agent(), 4 * times)), apart(lambda: megabytes(agent, 30))
    shown = partial(command, size, subject, directory)
    shown()  # the store is filled then
    taken = [apart(lambda: seconds(shown(), 1)) for _ in range(times)]
    return 1000 * statistics.median(taken), apart(lambda: megabytes(shown, 1))


def growth(costs: Sequence[float], sizes: Sequence[int], unit: str, *, concerned: bool) -> str:
    """The cost of the smallest, and how many times as much the larger ones take; marked where the last step was too much."""
    faster = costs[-1] / costs[-2] > 1.1 * sizes[-1] / sizes[-2]
    too_much = faster if concerned else costs[-1] - costs[0] > ANY_COMMAND[unit] / 5
    times = " ".join(f"x{cost / costs[0]:<6.1f}" for cost in costs[1:])
    return f"{costs[0]:7.2f} {unit} {times}{'TOO MUCH ' if too_much else '         '}"


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=5, help="how often each is measured (%(default)s)")
    parser.add_argument(
        "--servers", action="store_true", help=f"on real servers, with the inputs {', '.join(Counts._fields)}"
    )
    parser.add_argument("inputs", nargs="*", metavar="INPUT", help=f"only these: {', '.join(INPUTS)}")
    options = parser.parse_args()
    groups = [group.split("+") if options.servers else [group] for group in options.inputs]
    if unknown := {name for group in groups for name in group} - set(Counts._fields if options.servers else INPUTS):
        parser.error(f"there is no input {', '.join(sorted(unknown))}")
    if options.servers:
        if reason := clusters.why_not("etcd3"):
            sys.exit(f"not measured: {reason}")
        growth_on_servers.report(groups or [[name] for name in Counts._fields], options.count)
        return
    with tempfile.TemporaryDirectory(prefix="pgctl-bench-") as directory:
        for name in COMMANDS:
            command(Size(), name, Path(directory)).run()  # loads the modules, for all that follows
        for name in options.inputs or INPUTS:
            sizes = INPUTS[name]
            print(f"\n{name}: {', '.join(map(str, sizes))}{'':<10} processor time {'':<15} memory", flush=True)
            for subject, about in CONCERNS.items():
                found = [measure(replace(Size(), **{name: size}), subject, Path(directory), options.count) for size in sizes]
                times, memory = zip(*found, strict=True)
                concerned = name in about
                print(f"  {subject:<22}", growth(times, sizes, "ms", concerned=concerned),
                      growth(memory, sizes, "MB", concerned=concerned).rstrip(), flush=True)  # fmt: skip


if __name__ == "__main__":
    main()
