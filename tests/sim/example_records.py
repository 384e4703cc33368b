"""Handwritten records of a failover, and the changes to them that break an invariant."""

from dataclasses import replace

from pgctl.model.event_history import events as journal
from pgctl.model.event_history.events import EventHistory
from pgctl.model.stored.sync import SyncState
from tests.sim import checkers
from tests.sim.checkers import Result
from tests.sim.modes import Mode
from tests.sim.record import (
    DataRemoved,
    DivergedFollowed,
    End,
    Event,
    FinalServer,
    HandedOver,
    HeldTwice,
    JobStarted,
    KeyReleased,
    KeySet,
    LeaseOverrun,
    NamesSet,
    PointOfNoReturn,
    Record,
    SyncSet,
    WritesBegan,
    WritesEnded,
)

A_LEADS = (KeySet(0.5, "a", "primary"), WritesBegan(1, "a", "made", ()))
A_ENDS = (WritesEnded(5, "a", "crashed"), KeySet(5.5, None))
B_TAKES, B_OPENS = KeySet(5.6, "b", "standby"), WritesBegan(6, "b", "promoted", (1,), 2)
FAILOVER = (*A_LEADS, *A_ENDS, B_TAKES, B_OPENS)
TOLD = EventHistory((journal.Event("t", "failover", "b", "a", "b", 2),), journal.Reported("b", 2), True)
AB, BA = SyncState("a", ("b",), 0), SyncState("b", ("a",), 0)


def record(*events: Event, log: tuple[int, ...] = (1, 2), holder: str = "b", phase: str = "standby") -> Record:
    """a wrote record 1 at 2 s and 2 at 4 s; at the end b accepts writes and has `log`, a follows."""
    a = FinalServer("a", phase, True, False, log, (("b", len(log)),))
    b = FinalServer("b", "primary", False, True, log, (("a", len(log)),))
    written = TOLD if holder == "b" else EventHistory((), journal.Reported(holder), True)
    end = End(99, holder, (a, b), sync=BA, event_history=written)
    return Record(sorted(events, key=lambda event: event.at), [(2, 1, "a"), (4, 2, "a")], frozenset({"c"}), end)


def in_mode(mode: Mode, *events: Event) -> Record:
    return replace(record(*events), mode=mode)


def ended(**changes: object) -> Record:
    """A failover in order whose end is otherwise, or whose server a is."""
    found = record(*FAILOVER)
    assert found.end is not None
    a, b = found.end.servers
    mine = {name: value for name, value in changes.items() if hasattr(a, name)}
    rest = {name: value for name, value in changes.items() if name not in mine}
    return replace(found, end=replace(found.end, servers=(replace(a, **mine), b), **rest))


def results(found: Record) -> dict[str, Result]:
    return {finding.invariant: finding.result for finding in checkers.check(found)}


def broken(found: Record) -> set[str]:
    return {invariant for invariant, result in results(found).items() if not result.passes}


BY_ONE_EVENT = [
    ("only the key's holder is promoted", PointOfNoReturn(5.9, "b", 3.0, None)),
    ("promoted only within the lease", PointOfNoReturn(5.9, "b", 0.0, "b")),
    ("leader key never overwritten", KeySet(7, "a", "standby")),
    ("lease never believed too long", LeaseOverrun(4, "a", 9)),
    ("key never held beside a believer", HeldTwice(5.7, "b", "a", 9)),
    ("nofailover standby never leads", KeySet(5.55, "c", "standby")),
    ("key released only when not writable", KeyReleased(3, "a", "primary", paused=False)),
    ("key released only after its callbacks know", KeyReleased(3, "a", "down", paused=False, told="primary")),
    ("switchover leaves nothing behind", HandedOver(5.2, "a", 2, 2, (1, 1))),
    ("final position can be reached", HandedOver(5.2, "a", 3, 2, (2, 1))),
    ("data removed only by rule or order", DataRemoved(7, "a", "follow.90", leads=False)),
    ("data removed only by rule or order", DataRemoved(7, "a", "follow.50", leads=True)),
    ("no diverged timeline followed", DivergedFollowed(7, "a", "b")),
    ("paused: only ordered jobs", JobStarted(7, "a", "StartStandby", "down.70", True)),
]
AT_THE_END = [
    ("one system identifier", ended(identifier="7")),
    ("requests come to an end", ended(request_open=True)),
    ("one leader in the end", ended(holder="a")),
    ("all standbys stream in the end", ended(phase="down")),
    ("all standbys stream in the end", ended(streams=False)),
    ("all standbys stream in the end", ended(timeline=0)),
    ("healthy again in time", ended(settled=91)),
]
OF_SYNCHRONY = [
    (
        "only a synchronous standby promoted",
        Mode.SYNCHRONOUS,
        [KeySet(5.6, "b", "standby", sync=SyncState("a", ("c",)))],
    ),
    ("standbys in /sync confirm commits", Mode.SYNCHRONOUS, [SyncSet(2, AB), SyncSet(5.8, BA)]),
    ("/sync names the primary first", Mode.STRICT, [WritesBegan(6, "b", "promoted", (1,), 2, AB)]),
    (
        "voters and names overlap",
        Mode.QUORUM,
        [NamesSet(2, "a", "ANY 1 (b,c)"), SyncSet(3, SyncState("a", ("b", "c"), 0))],
    ),
    ("strict mode never confirms alone", Mode.STRICT, [NamesSet(2, "a", "")]),
]
OF_SYNCHRONY_AT_THE_END = [
    ("no commit waits in the end", {"waiting": 9}),
    ("/sync is full in the end", {"sync": SyncState("b")}),
    ("/sync is full in the end", {"sync": SyncState()}),
]
