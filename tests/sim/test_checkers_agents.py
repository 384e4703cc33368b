"""The checkers of agents, births, recoveries and of how `/sync` is written, on records made by hand; see `test_checkers`."""

from dataclasses import replace

import pytest

from tests.sim.checkers import Result
from tests.sim.checks import requests
from tests.sim.example_agent_records import (
    BEGAN,
    CASES,
    DOWN,
    case,
    rewound,
)
from tests.sim.example_records import A_LEADS, FAILOVER, broken, ended, record, results
from tests.sim.modes import GONE, STRAY, Mode
from tests.sim.record import (
    ActBegan,
    Event,
    JobStarted,
    KeySet,
    RequestSet,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import (
    AgentBegan,
    ConfigSet,
    InitializeSet,
    JobEnded,
    PauseSeen,
    ShutdownEnded,
    SlotChanged,
    WatchdogChanged,
)
from tests.sim.record_procedures import Ran

EMPTY_KEY = (*A_LEADS, WritesEnded(50, "a", "crashed"), KeySet(50.5, None))
FREED, RETRIED = KeySet(48, None), JobStarted(41, "a", "StartPrimary", "lame.90", False)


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


@pytest.mark.parametrize(("drained", "is_violated"), [("b", False), ("c", True)])
def test_nobody_has_to_lead_who_is_drained(drained, is_violated) -> None:
    """c has the tag nofailover."""
    found = record(*BEGAN, *A_LEADS, KeySet(40, None, drained=frozenset(drained)), KeySet(70, "a", "standby"))
    assert results(found)["free key is taken"].passes is not is_violated


@pytest.mark.parametrize(
    ("flushed", "ended", "is_violated"), [("switchover", 9.1, False), ("switchover", 8.5, True), ("restart", 9.1, True)]
)
def test_a_scheduled_switchover_may_be_dropped_while_it_is_flushed(flushed, ended, is_violated) -> None:
    flush = Ran(ended, 8, ("pgctl", "flush", "sim", flushed), 0, {})
    found = record(*A_LEADS, RequestSet(3, 7, due=60), RequestSet(9, 0), flush)
    assert bool(list(requests.schedule_kept(found))) is is_violated
