"""A cluster of any size that is only documents, and an agent's cycle or a command on it."""

import os
from collections.abc import Callable, Mapping
from contextlib import redirect_stdout, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pgctl.cli.program import cli
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.model.documents import cluster_documents
from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import Event, EventHistory, Reported
from pgctl.model.members.member import Member, MemberName, Role, State
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Status
from pgctl.model.wal import lsns
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.sql import queries
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds
from tests.unit.agent.fakes import FakeClock, FakeServer, LoopingAgent

SOON = Seconds(10.0)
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
    synchronous: bool = False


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
    return cluster_documents.write_member(found)


def stored(size: Size) -> dict[str, str]:
    """Every document but the leader key."""
    slots = {f"s{number:04}": {"type": "physical"} for number in range(size.slots)}
    parameters = {f"app.setting_{number:04}": "x" * 80 for number in range(size.settings * 10)}
    config = {"ttl": 30, "synchronous_mode": size.synchronous, "slots": slots, "postgresql": {"parameters": parameters}}
    at = [f"20{10 + number // 10000}-01-01T{number // 3600 % 24:02}:{number // 60 % 60:02}:{number % 60:02}+00:00"
          for number in range(size.changes)]  # fmt: skip
    lines = tuple(HistoryLine(number + 1, Lsn(END + number), "no reason", each, "a", 5) for number, each in enumerate(at))
    told = tuple(Event(each, "failover", "a", "b", "a", number + 2) for number, each in enumerate(at))
    names = {name_of(place): "" for place in range(size.members)}
    return {
        "initialize": "7000000000000000001",
        "config": cluster_documents.write_config(config),
        "history": cluster_documents.write_history(History(lines, True)),
        "events": events.write(EventHistory(retention.trimmed(told), Reported("a", size.changes + 1, members=names), True)),
        **{f"members/{name_of(place)}": member(place, END) for place in range(size.members)},
    }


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


def agent_of(size: Size, phase: Phase) -> LoopingAgent:
    """The agent of the first member, before its first cycle."""
    agent = LoopingAgent(FakeClock(), SizedServer(phase, size.slots, size.changes + 1))
    for key, text in stored(size).items():
        agent.write(key, text)
    if phase is Phase.PRIMARY:
        agent.lead()
    else:
        agent.write("leader", name_of(1))
    return agent


def cycle(size: Size, phase: Phase) -> Work:
    """One cycle of an agent in a cluster where every member and every slot has moved since the last one."""
    agent = agent_of(size, phase)
    server = agent.server

    def move() -> None:
        slots = server.move()
        for place in range(1, size.members):
            agent.write(f"members/{name_of(place)}", member(place, server.at))
        if phase is Phase.STANDBY:
            agent.write("status", cluster_documents.write_status(Status(server.at, slots)))

    for _ in range(5):  # the first ones bring the journal and the slots up to date
        move()
        agent.loop.turn()
    return Work(agent.loop.turn, move)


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
