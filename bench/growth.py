"""How the cost of a cluster grows with its size: processor time and memory of an agent's cycle and of commands.

Everything is pgctl's own code over documents in a store; the server is a stand-in that tells of as many slots as asked for.
Each line has the cost with the smallest input, and how many times as much the larger ones take. It is marked where the cost
grew faster than the input; and for a command that is not about that input, where it adds a fifth to what any command takes.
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
from contextlib import redirect_stdout, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from pgctl.cli.program import cli
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.model import events
from pgctl.model import lsn as lsns
from pgctl.model.cluster import Status
from pgctl.model.documents import cluster as documents
from pgctl.model.events import Event, Journal, Reported
from pgctl.model.history import History, HistoryLine
from pgctl.model.lsn import Lsn
from pgctl.model.member import Member, MemberName, Role, State
from pgctl.model.server import Phase, ServerState
from pgctl.postgresql.sql import queries
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds
from tests.unit.agent.fakes import FakeClock, FakeServer, LoopingAgent

SOON = Seconds(10.0)
COMMANDS = ("list", "topology", "history", "show-config")
END = 0x5000000


@dataclass(frozen=True)
class Size:
    """Of a cluster. `changes` of leader: a line of the history each, and an event of the journal, which keeps the last ones;
    `settings` in KB.
    """

    members: int = 3
    slots: int = 0
    changes: int = 10
    settings: int = 1


INPUTS: Mapping[str, tuple[int, ...]] = {
    "members": (1, 10, 50),
    "slots": (10, 100, 1000),
    "changes": (100, 1000, 10000),
    "settings": (2, 20, 200),
}


# --- a cluster in documents ---


def name_of(place: int) -> str:
    return f"m{place:02}" if place else "a"


def member(place: int, lsn: int) -> str:
    leads, name = place == 0, name_of(place)
    found = Member(
        MemberName(name),
        conn_url=f"postgres://{name}.example:5432/postgres",
        api_url=f"http://{name}.example:8008/patroni",
        state=State.RUNNING,
        role=Role.PRIMARY if leads else Role.REPLICA,
        version="4.1.0",
        timeline=2,
        xlog_location=Lsn(lsn),
        receive_lsn=None if leads else Lsn(lsn),
        replay_lsn=None if leads else Lsn(lsn),
        replication_state=None if leads else "streaming",
    )
    return documents.write_member(found)


def stored(size: Size) -> dict[str, str]:
    """Every document but the leader key."""
    slots = {f"s{number:04}": {"type": "physical"} for number in range(size.slots)}
    parameters = {f"app.setting_{number:04}": "x" * 80 for number in range(size.settings * 10)}
    config = {"ttl": 30, "slots": slots, "postgresql": {"parameters": parameters}}
    at = [f"20{10 + number // 10000}-01-01T{number // 3600 % 24:02}:{number // 60 % 60:02}:{number % 60:02}+00:00"
          for number in range(size.changes)]  # fmt: skip
    lines = tuple(HistoryLine(number + 1, Lsn(END + number), "no reason", each, "a", 5) for number, each in enumerate(at))
    told = tuple(Event(each, "failover", "a", "b", "a", number + 2) for number, each in enumerate(at))
    names = {name_of(place): "" for place in range(size.members)}
    return {
        "initialize": "7000000000000000001",
        "config": documents.write_config(config),
        "history": documents.write_history(History(lines, True)),
        "events": events.write(Journal(events.trimmed(told), Reported("a", size.changes + 1, members=names), True)),
        **{f"members/{name_of(place)}": member(place, END) for place in range(size.members)},
    }


# --- an agent's cycle ---


@dataclass(frozen=True)
class Work:
    """What is measured, and what is done before it each time."""

    run: Callable[[], object]
    before: Callable[[], object] = bool


class SizedServer(FakeServer):
    """A running server with these slots, a primary's with consumers that keep up."""

    def __init__(self, phase: Phase, slots: int, timeline: int) -> None:
        super().__init__(phase)
        self.at, self._timeline = Lsn(END), timeline
        self._slots = [f"s{number:04}" for number in range(slots)]

    def move(self) -> dict[str, int]:
        """Some WAL later: where the slots are on the leader."""
        self.at = Lsn(self.at + 8192)
        return dict.fromkeys(self._slots, self.at)

    def probe(self, budget: Seconds) -> ServerState:
        leads = self.phase is Phase.PRIMARY
        at = lsns.show(self.at if leads else Lsn(self.at - 8192))
        rows: list[Mapping[str, Any]] = [
            {"slot_name": name, "slot_type": "physical", "active": leads, "restart_lsn": at, "confirmed_flush_lsn": None,
             "database": None, "plugin": None, "xmin": None, "catalog_xmin": None, "wal_status": "reserved",
             "temporary": False} for name in self._slots]  # fmt: skip
        state = replace(super().probe(budget), lsn=self.at, timeline=self._timeline, slots=queries.slots(rows))
        return state if leads else replace(state, receive_lsn=self.at, replay_lsn=self.at, replication_state="streaming")


def cycle(size: Size, phase: Phase) -> Work:
    """One cycle of an agent in a cluster where every member and every slot has moved since the last one."""
    server = SizedServer(phase, size.slots, size.changes + 1)
    agent = LoopingAgent(FakeClock(), server)
    for key, text in stored(size).items():
        agent.write(key, text)
    if phase is Phase.PRIMARY:
        agent.lead()
    else:
        agent.write("leader", name_of(1))

    def move() -> None:
        slots = server.move()
        for place in range(1, size.members):
            agent.write(f"members/{name_of(place)}", member(place, server.at))
        if phase is Phase.STANDBY:
            agent.write("status", documents.write_status(Status(server.at, slots)))

    for _ in range(5):  # the first ones bring the journal and the slots up to date
        move()
        agent.loop.turn()
    return Work(agent.loop.turn, move)


# --- a command ---


def command(size: Size, name: str, directory: Path) -> Work:
    """The command as a user runs it, but for the start of the interpreter; nothing of this cluster was read before."""
    path, file = directory / f"store-{abs(hash(size))}", directory / "pgctl.yaml"
    file.write_text(f"scope: prod\nsqlite:\n  path: {path}\n", encoding="utf-8")
    if not path.exists():
        store = factory.open_store(StoreSection("sqlite", {"path": str(path)}, "service", "prod"), SystemClock())
        for key, text in {**stored(size), "leader": "a"}.items():
            store.put(key, text, budget=SOON)
        store.close()

    def run() -> None:
        with open(os.devnull, "w", encoding="utf-8") as nothing, redirect_stdout(nothing), suppress(SystemExit):
            cli(["-c", str(file), name])

    return Work(run)


# --- measuring ---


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
    parser.add_argument("inputs", nargs="*", metavar="INPUT", help=f"only these: {', '.join(INPUTS)}")
    options = parser.parse_args()
    if unknown := set(options.inputs) - set(INPUTS):
        parser.error(f"there is no input {', '.join(sorted(unknown))}")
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
