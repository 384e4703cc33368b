"""Views with a journal of events, and what an agent adds to it."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from pgctl.ha import update_memory
from pgctl.ha.reporting import event_history, own_events
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Job
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, MemberConfig, View
from pgctl.model.event_history.events import Event, EventHistory, Reported
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall

AT = Wall(1_700_000_000.0)
LED = EventHistory(
    (Event("2023-11-14T22:00:00.000+00:00", "bootstrap", "a", timeline=1),),
    Reported("a", 1, members={"a": "", "b": ""}),
    True,
)


def view(
    *,
    me: str = "b",
    timeline: int = 2,
    known: EventHistory = LED,
    now: float = 100.0,
    memory: Memory | None = None,
    members: tuple[Member, ...] | None = None,
    config: Mapping[str, object] | None = None,
    pause: bool = False,
    request: FailoverRequest | None = None,
    history: History = History(),
) -> View:
    there = members if members is not None else tuple(Member(MemberName(name)) for name in "ab")
    cluster = Cluster(
        "c",
        Leader(MemberName(me), Revision(1), True),
        there,
        settings=Settings(pause=pause),
        config=config,
        event_history=known,
        failover_request=request,
        history=history,
    )
    host = MemberConfig(MemberName(me), "", "", "4.1.0")
    server = ServerState(Phase.PRIMARY, postmaster=Postmaster(1, 1.0), timeline=timeline, lsn=Lsn(1))
    return View(Instant(now), Wall(AT + now), host, server, cluster, memory=memory or Memory())


def written(seen: View) -> EventHistory:
    effects, _ = event_history.update(seen, seen.memory)
    assert len(effects) == 1
    return effects[0].event_history


def news(seen: View) -> list[Event]:
    assert seen.cluster is not None
    return [event for event in written(seen).events if event not in seen.cluster.event_history.events]


def after(seen: View, known: EventHistory) -> View:
    assert seen.cluster is not None
    return replace(seen, cluster=seen.cluster._replace(event_history=known))


def begun(seen: View, rule: str, effects: tuple, why: str) -> Memory:
    return seen.memory.put(own_events.record_effects(seen, rule, effects, why))


def did(
    before: View, job: Job, took: float, *, ok: bool = True, rule: str = "race.85", writes_refused_at: float | None = None
) -> Memory:
    """The memory after a job that began in `before` and took so long."""
    memory = begun(before, rule, (StartJob(job),), "because")
    state = JobState(
        job,
        before.now,
        True,
        ok,
        "" if ok else "it broke",
        writes_refused_at=None if writes_refused_at is None else Instant(writes_refused_at),
    )
    later = replace(before, now=Instant(before.now + took), wall=Wall(before.wall + took), memory=memory, job=state)
    return update_memory.update(later)


def commit(at):
    return datetime.fromtimestamp(AT + at, UTC).isoformat(" ")
