"""Handwritten records of what agents did, and the events that break an invariant in them."""

from dataclasses import replace

from pgctl.model.stored.sync import SyncState
from tests.sim.example_records import A_LEADS, FAILOVER, record
from tests.sim.modes import KEPT, Mode
from tests.sim.record import (
    ActBegan,
    DataRemoved,
    Event,
    FailsafeExtended,
    JobStarted,
    KeyRequested,
    KeySet,
    NamesSet,
    Promised,
    Record,
    Resigned,
    SyncSet,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import (
    AgentBegan,
    ConfigSet,
    ConsumerContinued,
    DecidedAgain,
    ForeignData,
    HostLost,
    InitializeSet,
    JobEnded,
    PauseSeen,
    Rewound,
    RolePublished,
    SlotChanged,
    SlotMoved,
    StatusWritten,
    SyncWriteRefused,
    SyncWriteSent,
    TimelineTaken,
    WatchdogChanged,
    WritesWithoutKey,
)

BEGAN = tuple(AgentBegan(0.0, name) for name in "abc")
CLONE = JobStarted(7, "a", "Clone", "empty.40", False)
BOOTSTRAP = JobStarted(0.1, "a", "Bootstrap", "empty.30", False)
ANY = Mode.ASYNCHRONOUS
WORKED, FAILED = (JobEnded(0.2, "a", "Bootstrap", ok) for ok in (True, False))
ALL, ONLY_B = frozenset("abc"), frozenset("b")
DOWN = (KeySet(0.5, "a", "primary"), WritesBegan(1, "a", "made", ()), WritesEnded(40, "a", "crashed"))
PROMISE, REWOUND = Promised(15, "c", 30, "b"), JobEnded(51, "a", "Rewind", True)


def sync(at: float, standbys: str, quorum: int = 0, have: frozenset[str] = ALL, hold: frozenset[str] = ALL) -> SyncSet:
    return SyncSet(at, SyncState("a", tuple(standbys), quorum), have, hold)


def case(mode: Mode, *events: Event) -> Record:
    return replace(record(*(A_LEADS if mode in (Mode.STRICT, Mode.QUORUM) else FAILOVER), *events), mode=mode)


def rewound(at: float, **changes: bool) -> Rewound:
    return replace(Rewound(at, "a", "b", True, True), **changes)


# invariant, mode, events that put it to the test, the event or events that break it
CASES: list[tuple[str, Mode, tuple[Event, ...], tuple[Event, ...]]] = [
    (
        "primary without the key stops",
        ANY,
        (WritesWithoutKey(7, "a", "follow.10", True),),
        (WritesWithoutKey(8, "a", "alien.90", False),),
    ),
    ("elected with every commit", Mode.QUORUM, (sync(3, "bc", 1, ONLY_B),), (sync(4, "bc", 0, ONLY_B),)),
    ("/sync written upon what was read", Mode.STRICT, (SyncWriteSent(3, "a", 5, 5),), (SyncWriteSent(4, "a", 6, 5),)),
    (
        "/sync written upon what was read",
        Mode.STRICT,
        (SyncWriteSent(3, "a", 5, 5), SyncWriteRefused(4, "a")),
        (SyncWriteRefused(5, "a", ("WriteConf",)),),
    ),
    ("enters /sync with every commit", Mode.STRICT, (sync(3, "b", 0, ONLY_B),), (sync(4, "bc", 0, ONLY_B),)),
    (
        "enters /sync with every commit",
        Mode.STRICT,
        (
            sync(3, "b", 0, ONLY_B),
            DataRemoved(3.9, "c", "resting.80", False),
            sync(4, "bc", 0, ONLY_B),
            sync(4.1, "b", 0, ONLY_B),
        ),
        (sync(4.5, "bc", 0, ONLY_B),),
    ),
    (
        "leaves /sync before the names",
        Mode.STRICT,
        (NamesSet(2, "a", "2 (b,c)"), sync(2.5, "b"), NamesSet(3, "a", "b")),
        (NamesSet(4, "a", "c"),),
    ),
    (
        "leaves the names before the voters",
        Mode.QUORUM,
        (NamesSet(2, "a", "ANY 1 (b,c)"), sync(2.5, "bc", 1), NamesSet(3, "a", "ANY 1 (b)"), sync(3.5, "b", 1)),
        (NamesSet(4, "a", "ANY 1 (b,c)"), sync(4.2, "bc", 1), sync(4.5, "b", 1)),
    ),
    ("status tells the leader's position", ANY, (StatusWritten(7, "b", 3, 3),), (StatusWritten(8, "b", 4, 3),)),
    (
        "watchdog closed only when safe",
        Mode.WATCHED,
        (WatchdogChanged(7, "a", False),),
        (WatchdogChanged(8, "a", False, True),),
    ),
    (
        "watchdog closed only when safe",
        Mode.WATCHED,
        (WatchdogChanged(7, "a", False, True, True),),
        (WatchdogChanged(8, "b", False, True),),
    ),
    (
        "required watchdog runs",
        Mode.WATCHED,
        (WatchdogChanged(0.6, "a", True), WatchdogChanged(5.8, "b", True)),
        (WatchdogChanged(5.9, "b", False),),
    ),
    (
        "required watchdog runs",
        Mode.WATCHED,
        (WatchdogChanged(0.6, "a", True), WatchdogChanged(5.8, "b", True)),
        (WatchdogChanged(1.5, "a", False),),
    ),
    ("another cluster's data untouched", ANY, (ForeignData(7, "a", True),), (replace(CLONE, at=8),)),
    ("another cluster's data untouched", ANY, (ForeignData(7, "c", True),), (KeySet(8, None), KeySet(9, "c", "down"))),
    (
        "another cluster's data untouched",
        ANY,
        (ForeignData(7, "a", True), JobStarted(8, "a", "Rebuild", "resting.80", True)),
        (JobStarted(9, "a", "Rebuild", "down.60", False),),
    ),
    ("another cluster's data untouched", ANY, (ForeignData(7, "c", True),), (WritesBegan(8, "c", "started", ()),)),
    (
        "another cluster's data untouched",
        ANY,
        (ForeignData(7, "c", True), JobEnded(8, "c", "Rebuild", True), WritesBegan(9, "c", "promoted", ())),
        (ForeignData(9.5, "c", True), JobEnded(9.6, "c", "Rebuild", False), WritesBegan(9.7, "c", "promoted", ())),
    ),
    ("pg_rewind only when it is safe", ANY, (rewound(7),), (rewound(8, writable=False),)),
    ("pg_rewind only when it is safe", ANY, (rewound(7),), (rewound(8, checkpointed=False),)),
    (
        "one job at a time",
        ANY,
        (CLONE, JobEnded(8, "a", "Clone", True), JobStarted(9, "a", "Stop", "follow.10", False), AgentBegan(10, "a")),
        (JobStarted(11, "a", "Stop", "follow.10", False), JobStarted(12, "a", "Rewind", "follow.40", False)),
    ),
    ("ignored slots kept", ANY, (SlotChanged(7, "b", KEPT, True),), (SlotChanged(8, "b", KEPT, False),)),
    ("every change or an error", Mode.LOGICAL, (ConsumerContinued(7, "b", ""),), (ConsumerContinued(8, "c", "a gap"),)),
    ("slot never ahead of replay", Mode.LOGICAL, (SlotMoved(7, "b", "feed", 5, 5),), (SlotMoved(8, "b", "feed", 6, 5),)),
    (
        "published role is true",
        ANY,
        (RolePublished(7, "b", "primary", "primary", True, False),),
        (RolePublished(8, "b", "primary", "primary", False, False),),
    ),
    (
        "published role is true",
        ANY,
        (RolePublished(7, "b", "primary", "primary"),),
        (RolePublished(8, "a", "primary", "standby"),),
    ),
    ("settings written after bootstrap", ANY, (BOOTSTRAP, WORKED), (replace(BOOTSTRAP, at=0.3),)),
    ("settings written after bootstrap", ANY, (BOOTSTRAP, WORKED), (replace(BOOTSTRAP, at=0.3), ConfigSet(0.4, False))),
    (
        "settings written after bootstrap",
        ANY,  # START=9861513: b slept over its claim, and a made the cluster
        (BOOTSTRAP, replace(BOOTSTRAP, at=0.15, member="b"), WORKED, ConfigSet(0.25, False)),
        (replace(BOOTSTRAP, at=0.3), ConfigSet(0.4, False)),
    ),
    (
        "failed bootstrap frees initialize",
        ANY,
        (BOOTSTRAP, FAILED, InitializeSet(0.3, None)),
        (replace(BOOTSTRAP, at=0.31), JobEnded(0.35, "a", "Bootstrap", False), InitializeSet(0.4, "7")),
    ),
    (
        "same view, same decision",
        ANY,
        (DecidedAgain(7, "a", "follow.90", True),),
        (DecidedAgain(8, "a", "follow.90", False),),
    ),
    (
        "free key is taken",
        ANY,
        (*BEGAN, KeySet(7, None), KeySet(9, "a", "standby")),
        (KeySet(40, None), KeySet(70, "a", "standby")),
    ),
    (
        "failed primary is started",
        ANY,
        (WritesEnded(7, "b", "crashed"), JobStarted(8, "b", "StartPrimary", "lame.90", False)),
        (JobEnded(9, "b", "StartPrimary", False),),
    ),
    (
        "new version copied once",
        Mode.UPGRADE,
        (JobEnded(7, "b", "CopyUpgrade", True), JobStarted(8, "b", "ChangeOver", "upgrade.65", False)),
        (JobEnded(9, "b", "CopyUpgrade", True), JobStarted(10, "b", "Rebuild", "upgrade.70", False)),
    ),
    ("rewound once", ANY, (rewound(50), REWOUND), (rewound(60),)),
    ("rewound once", ANY, (ActBegan(30, "lose host", "a", 49), rewound(50), REWOUND), (rewound(52),)),
    ("rewound once", ANY, (rewound(50), REWOUND, TimelineTaken(52, 9, "c")), (rewound(60),)),
    ("rewound once", ANY, (rewound(50), REWOUND, WritesBegan(52, "b", "started", ())), (rewound(60),)),
    ("rewound once", ANY, (rewound(50), REWOUND, WritesBegan(52, "c", "promoted by hand", ())), (rewound(60),)),
    ("rewound once", ANY, (rewound(40), replace(REWOUND, at=41, ok=False), rewound(50), REWOUND), (rewound(60),)),
    ("failsafe promises kept", Mode.FAILSAFE, (PROMISE, KeyRequested(31, "c")), (KeyRequested(29, "c"),)),
    (
        "failsafe promises kept",
        Mode.FAILSAFE,
        (PROMISE, HostLost(20, "b"), WritesEnded(20, "b", "lost"), KeyRequested(31, "c")),
        (KeyRequested(29, "c"),),
    ),
    (
        "failsafe promises kept",
        Mode.FAILSAFE,
        (PROMISE, HostLost(20, "c"), KeyRequested(25, "c")),
        (KeyRequested(24, "c", ONLY_B),),
    ),
    (
        "failsafe promises kept",
        Mode.FAILSAFE,
        (Resigned(14, "b", False), PROMISE, KeyRequested(20, "c")),
        (FailsafeExtended(16, "b", 30, frozenset("bc")),),
    ),
    (
        "failsafe by every member's promise",
        Mode.FAILSAFE,
        (PROMISE, FailsafeExtended(16, "b", 30, frozenset("bc"))),
        (FailsafeExtended(17, "b", 30, ALL),),
    ),
    (
        "foreign timeline never leads",
        ANY,
        (TimelineTaken(7, 9, "c"), KeyRequested(8, "c"), KeySet(8, "c", "standby", 9)),
        (KeyRequested(20, "c"), KeySet(20, "c", "standby", 9)),
    ),
    (
        "one version serves",
        Mode.UPGRADE,
        (WritesBegan(7, "b", "started", (), identifier="1"), WritesBegan(8, "b", "started", (), identifier="2")),
        (WritesBegan(9, "a", "started", (), identifier="1"),),
    ),
    (
        "free key is taken",
        ANY,
        (*BEGAN, KeySet(7, None), KeySet(9, "b", "standby"), TimelineTaken(19, 9, "a")),
        (JobEnded(20, "a", "Rewind", True), KeySet(40, None), KeySet(70, "a", "standby")),
    ),
    (
        "end of pause is noticed",
        ANY,
        (*BEGAN, ConfigSet(10, True), PauseSeen(10.5, "a", True), ConfigSet(20, False), PauseSeen(21, "a", False)),
        (PauseSeen(11, "c", True),),
    ),
]
