"""The checkers of agents, births, recoveries and of how `/sync` is written, on records made by hand; see `test_checkers`."""

from dataclasses import replace

import pytest

from pgctl.model.sync import SyncState
from tests.sim.checkers import Result
from tests.sim.modes import GONE, KEPT, STRAY, Mode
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
    SyncSet,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import (
    AgentBegan,
    ConfigSet,
    DecidedAgain,
    ForeignData,
    HostLost,
    InitializeSet,
    JobEnded,
    PauseSeen,
    Rewound,
    RolePublished,
    ShutdownEnded,
    SlotChanged,
    SlotMoved,
    StatusWritten,
    SyncWriteRefused,
    SyncWriteSent,
    TimelineTaken,
    WatchdogChanged,
    WritesWithoutKey,
)
from tests.sim.test_checkers import A_LEADS, FAILOVER, broken, ended, record, results

BEGAN = tuple(AgentBegan(0.0, name) for name in "abc")
CLONE = JobStarted(7, "a", "Clone", "empty.40", False)
BOOTSTRAP = JobStarted(0.1, "a", "Bootstrap", "empty.30", False)
ANY = Mode.ASYNCHRONOUS
WORKED, FAILED = (JobEnded(0.2, "a", "Bootstrap", ok) for ok in (True, False))
ALL, ONLY_B = frozenset("abc"), frozenset("b")
EMPTY_KEY = (*A_LEADS, WritesEnded(50, "a", "crashed"), KeySet(50.5, None))
DOWN = (KeySet(0.5, "a", "primary"), WritesBegan(1, "a", "made", ()), WritesEnded(40, "a", "crashed"))
PROMISE, REWOUND = Promised(15, "c", 30, "b"), JobEnded(51, "a", "Rewind", True)
FREED, RETRIED = KeySet(48, None), JobStarted(41, "a", "StartPrimary", "lame.90", False)


def sync(at: float, standbys: str, quorum: int = 0, have: frozenset[str] = ALL, hold: frozenset[str] = ALL) -> SyncSet:
    return SyncSet(at, SyncState("a", tuple(standbys), quorum), have, hold)


def case(mode: Mode, *events: Event) -> Record:
    return replace(record(*(A_LEADS if mode in (Mode.STRICT, Mode.QUORUM) else FAILOVER), *events), mode=mode)


def rewound(at: float, **changes: bool) -> Rewound:
    return replace(Rewound(at, "a", "b", True, True, True), **changes)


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
    ("pg_rewind only when it is safe", ANY, (rewound(7),), (rewound(8, stopped=False),)),
    ("pg_rewind only when it is safe", ANY, (rewound(7),), (rewound(8, writable=False),)),
    ("pg_rewind only when it is safe", ANY, (rewound(7),), (rewound(8, checkpointed=False),)),
    (
        "one job at a time",
        ANY,
        (CLONE, JobEnded(8, "a", "Clone", True), JobStarted(9, "a", "Stop", "follow.10", False), AgentBegan(10, "a")),
        (JobStarted(11, "a", "Stop", "follow.10", False), JobStarted(12, "a", "Rewind", "follow.40", False)),
    ),
    ("ignored slots kept", ANY, (SlotChanged(7, "b", KEPT, True),), (SlotChanged(8, "b", KEPT, False),)),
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


@pytest.mark.parametrize(("invariant", "mode", "tried", "breaking"), CASES)
def test_an_invariant_holds_and_breaks(
    invariant: str, mode: Mode, tried: tuple[Event, ...], breaking: tuple[Event, ...]
) -> None:
    """What puts it to the test and keeps it is a yes; with the event that breaks it besides, a no."""
    assert results(case(mode, *tried))[invariant] is Result.YES
    assert results(case(mode, *tried, *breaking))[invariant] is Result.NO


def test_whoever_does_not_hear_that_a_pause_is_over_needs_no_watchdog_yet() -> None:
    paused = (
        ConfigSet(3, True),
        PauseSeen(3.1, "a", True),
        WatchdogChanged(3.2, "a", False, True, True),
        ConfigSet(5, False),
    )

    def result(*events: Event) -> Result:
        made = record(*A_LEADS, WatchdogChanged(0.6, "a", True), *paused, *events, KeySet(30, "a"))
        return results(replace(made, mode=Mode.WATCHED, acknowledged=[(2, 1, "a"), (20, 2, "a")]))["required watchdog runs"]

    assert result() is not Result.NO
    assert result(PauseSeen(18, "a", False)) is not Result.NO
    assert result(PauseSeen(14, "a", False)) is Result.NO
    assert result(PauseSeen(14, "a", False), WatchdogChanged(15, "a", True)) is not Result.NO


def test_nobody_has_to_lead_whose_server_becomes_one_of_a_new_version() -> None:
    """Nor with the tag nofailover, which the third member has."""
    invariant, free = "free key is taken", (KeySet(40, None), KeySet(70, "a", "standby"))
    upgrading = JobStarted(30, "c", "BuildUpgrade", "follow.85", False)
    begun = (*BEGAN, InitializeSet(0.4, "1"), *A_LEADS)

    def result(*events: Event) -> Result:
        found = record(*begun, *events, *free)
        return results(replace(found, mode=Mode.UPGRADE, nofailover=frozenset("b")))[invariant]

    assert result() is Result.NO
    assert result(upgrading) is Result.UNTRIED


def test_a_holder_that_cannot_come_back_frees_the_key() -> None:
    invariant = "key released when start fails"

    def result(*events: Event, primary_start_timeout: float = 5.0) -> Result:
        return results(replace(record(*BEGAN, *events), primary_start_timeout=primary_start_timeout))[invariant]

    assert result(*DOWN, FREED) is Result.YES
    assert result(*DOWN) is Result.NO
    assert result(*DOWN, WritesBegan(60, "a", "started", ())) is Result.UNTRIED
    assert result(*DOWN, primary_start_timeout=300.0) is Result.UNTRIED
    assert result(*DOWN, *(ActBegan(30, "cut store", name, 60) for name in "bc")) is Result.UNTRIED


def test_a_holder_that_stops_its_server_is_given_the_time_of_that_deed_and_no_more() -> None:
    stop, closed = JobStarted(9.9, "b", "Stop", "lead.70", False), WritesEnded(10, "b", "stopped")
    killed, start = JobEnded(39, "b", "Stop", False), JobStarted(40, "b", "StartPrimary", "lame.90", False)

    def result(*events: Event) -> Result:
        return results(record(*FAILOVER, closed, *events))["failed primary is started"]

    assert result(stop, killed, start) is Result.YES
    assert result(stop, killed) is Result.NO
    assert result(ShutdownEnded(38, "b", 10), start) is Result.YES  # by hand
    assert result(ActBegan(9, "slow stop", "b", 60), ShutdownEnded(10.2, "b", 10), start) is Result.NO
    assert result(start) is Result.NO
    assert result(stop) is Result.NO
    assert result(stop, JobEnded(9.95, "b", "Stop", True), start) is Result.NO
    assert result(stop, replace(killed, at=90), replace(start, at=91)) is Result.NO


def test_quiet_means_that_nothing_is_in_the_way() -> None:
    """A fault that touches the member, one that touches all, its agent's new life, and a pause each end it."""
    crashed = (*FAILOVER, WritesEnded(50, "b", "crashed"))
    invariant = "failed primary is started"
    assert results(record(*crashed))[invariant] is Result.NO
    for trouble in (
        ActBegan(51, "cut store", "b", 60),
        ActBegan(51, "cut store from all", "a", 60),
        AgentBegan(55, "b"),
        ConfigSet(49, True),
    ):
        assert results(record(*crashed, trouble))[invariant] is not Result.NO
    for kind, member in (("jump clock", "b"), ("cut store", "c"), ("crash server", "b")):
        harmless = ActBegan(50, kind, member, 60)
        assert results(record(*crashed, harmless))[invariant] is Result.NO


@pytest.mark.parametrize("slot", [STRAY, GONE])
def test_slots_that_nobody_needs_are_gone_in_the_end(slot: str) -> None:
    found = ended(slots=((slot, 2), ("b", 2)))
    found.events.append(SlotChanged(8, "a", slot, True))
    assert results(found)["unused slots dropped"] is Result.NO
    kept = ended()
    kept.events.append(SlotChanged(8, "a", slot, True))
    assert results(kept)["unused slots dropped"] is Result.YES


def test_who_was_rewound_streams_in_the_end() -> None:
    for streams, result in ((True, Result.YES), (False, Result.NO)):
        found = ended(streams=streams)
        found.events.append(rewound(7))
        assert results(found)["rewound member streams"] is result


def test_a_cluster_that_was_made_and_never_led_counts_for_nothing_once_it_is_gone() -> None:
    beside = (WritesBegan(0.7, "c", "made", ()), WritesEnded(1.5, "c", "stopped"))
    led = (KeySet(1.2, None), KeySet(1.3, "c", "primary"))
    assert broken(record(*FAILOVER, *beside)) == set()
    assert "one system identifier" in broken(record(*FAILOVER, *beside, *led))
