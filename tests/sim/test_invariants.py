"""Every invariant can fail: each has a record that violates it. A new invariant needs one here, or in a table named here."""

from collections import defaultdict
from dataclasses import replace

import pytest

from pgctl.model.event_history import events as journal
from pgctl.model.event_history.events import EventHistory, WriteDowntime
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.history import History
from tests.sim import example_agent_records as agents
from tests.sim import example_procedure_records
from tests.sim import example_records as checked
from tests.sim.checkers import INVARIANTS, Result
from tests.sim.checks import statements
from tests.sim.checks.invariant import HELD
from tests.sim.checks.journal import EPOCH, downtimes_are_true, events_happened
from tests.sim.example_records import A_LEADS, B_OPENS, B_TAKES, FAILOVER, ended, in_mode, record, results
from tests.sim.modes import BATCH, STALL, STRAY, Mode
from tests.sim.record import (
    ActBegan,
    CommitsAwaited,
    DataRemoved,
    Event,
    HandedOver,
    JobStarted,
    KeySet,
    MachineFrozen,
    Reachable,
    Record,
    RequestSet,
    Resumed,
    SyncSet,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import (
    DataGivenUp,
    JobEnded,
    LogDiscarded,
    PromotionWaited,
    RewindLackedWal,
    SlotChanged,
    StatusTaken,
    TimelineTaken,
    UnexpectedError,
    WaitingDelayed,
)
from tests.sim.record_statements import (
    CHECK,
    CHECK_ALL,
    MAY_REBOOT,
    STATUS,
    MemberTruth,
    Place,
    Questioned,
    Row,
    Said,
    Truth,
)


def also(found: Record, *events: Event) -> Record:
    return replace(found, events=[*found.events, *events])


def telling(*acts: Event, **fields: object) -> Record:
    """A failover whose event has these fields."""
    event = journal.Event(journal.stamp(EPOCH + 6), "failover", "b", "a", "b", 2)._replace(**fields)
    return replace(record(*FAILOVER, *acts), journals=[(7, EventHistory((event,)), History())])


@pytest.mark.parametrize("resumes", [True, False])
def test_only_the_commits_of_a_machine_that_resumes_do_not_end_an_outage(resumes):
    taken_at, opened_at = B_TAKES.at, B_OPENS.at
    late = (taken_at + opened_at) / 2
    thaw = (MachineFrozen(late + 0.1, "a", False),) * resumes
    told = telling(*thaw, refused=WriteDowntime(opened_at - 1, None))
    told = replace(told, acknowledged=[(1.0, 1, "a"), (late, 2, "a"), (opened_at, 3, "b")])
    assert (list(downtimes_are_true(told)) == [HELD]) is resumes


@pytest.mark.parametrize(("probed_at", "least", "is_true"), [(8.0, 19, True), (7.1, 19, False), (8.0, 40, False)])
def test_a_wait_may_include_only_commits_that_no_probe_could_see(probed_at, least, is_true):
    told = telling(refused=WriteDowntime(least, None), waited=14.0)
    commits = [(1.0, 1, "a"), (7.0, 2, "b"), (7.2, 3, "b"), (20.0, 4, "b")]
    told = replace(told, acknowledged=commits, probes=[(6.5, "b"), (probed_at, "b"), (20.0, "b")])
    assert (list(downtimes_are_true(told)) == [HELD]) is is_true


@pytest.mark.parametrize("paused", [True, False])
def test_a_restart_is_told_as_a_start_only_in_maintenance_mode(paused):
    told = telling(JobStarted(5, "b", "Restart", "follow.30", paused), JobEnded(6, "b", "Restart", True), what="start")
    assert (set(events_happened(told)) == {HELD}) is paused


def counterexamples() -> dict[str, list[Record]]:
    found = defaultdict(list)
    for invariant, each in (
        *((invariant, record(*FAILOVER, event)) for invariant, event in checked.BY_ONE_EVENT),
        *checked.AT_THE_END,
        *((invariant, in_mode(mode, *FAILOVER, *events)) for invariant, mode, events in checked.OF_SYNCHRONY),
        *(
            (invariant, replace(ended(**change), mode=Mode.SYNCHRONOUS))
            for invariant, change in checked.OF_SYNCHRONY_AT_THE_END
        ),
        *((invariant, agents.case(mode, *tried, *breaking)) for invariant, mode, tried, breaking in agents.CASES),
        *OTHERS.items(),
        *OF_STATUS,
        *OF_STATEMENTS,
        *example_procedure_records.VIOLATIONS,
    ):
        found[invariant].append(each)
    return found


AFTER_BATCH = (*FAILOVER, ActBegan(3, BATCH, "a", 70), ActBegan(4, "switchover", "b", 4))
OTHERS = {
    "no checkpoint delays synchronous commits": in_mode(Mode.SYNCHRONOUS, *AFTER_BATCH, WaitingDelayed(9, "b", 3.0)),
    "a rewind finds its WAL": record(*AFTER_BATCH, RewindLackedWal(9, "a")),
    "a switchover waits for replay": record(*AFTER_BATCH, PromotionWaited(5, "b", 2.0)),
    "clients commit again in time": record(*FAILOVER, Reachable(7, frozenset("b"), True, 9.0)),
    "clients commit while a fault lasts": record(*FAILOVER, CommitsAwaited(60, 7, 30.0)),
    "only the last leader resumes": in_mode(Mode.FAILSAFE, *FAILOVER, Resumed(9, "a")),
    "no primary stopped for nothing": record(
        *A_LEADS,
        JobStarted(5, "a", "Stop", "lead.70", False),
        WritesEnded(6, "a", "stopped"),
        WritesBegan(9, "a", "started", ()),
    ),
    "scheduled restarts take turns": record(
        *A_LEADS, *(JobStarted(5, name, "Restart", "follow.30", False, scheduled=True) for name in "bc")
    ),
    "a scheduled switchover is kept": record(*A_LEADS, RequestSet(3, 7, due=60), RequestSet(9, 0)),
    "the last copy of a commit is kept": record(*FAILOVER, LogDiscarded(7, "a", 1)),
    "a member in /sync keeps its data": in_mode(Mode.SYNCHRONOUS, *FAILOVER, DataGivenUp(7, "a", listed=True)),
    "no unexpected error": record(*FAILOVER, UnexpectedError(7, "a", "KeyError")),
    "a synchronous standby takes over": in_mode(
        Mode.SYNCHRONOUS, *A_LEADS, SyncSet(2, checked.AB), ActBegan(5, "lose host", "a", 90)
    ),
    "a stalled standby is replaced": in_mode(Mode.SYNCHRONOUS, *FAILOVER, ActBegan(7, STALL, "a", 30)),
    "one writable server": record(*A_LEADS, WritesBegan(4, "b", "promoted", (1,))),
    "no commit after the successor's start": in_mode(Mode.FAST, *A_LEADS, WritesBegan(3, "b", "promoted", (1,))),
    "only the key's holder confirms": record(*A_LEADS, KeySet(1.1, "a", "primary"), KeySet(3, None), KeySet(9, "b")),
    "old timeline never takes the key": record(*FAILOVER, KeySet(9, "a", "primary", 1, 2)),
    "acknowledged commits kept": record(*FAILOVER, log=(1,)),
    "synchronous commits kept": replace(record(*FAILOVER, log=(1,)), mode=Mode.QUORUM),
    "no data removed in vain": record(*FAILOVER, DataRemoved(7, "a", "down.60", False, ordered=False, diverged=False)),
    "what nobody else has is kept": record(*FAILOVER, DataRemoved(7, "a", "down.60", False, lost=1)),
    "no timeline opened twice": record(*FAILOVER, WritesBegan(8, "a", "promoted", (1, 2), 2)),
    "timeline histories are true": record(*FAILOVER, WritesBegan(8, "a", "promoted", (1,), 3, parent=2, promoted_from=1)),
    "WAL kept for every member": ended(slots=()),
    "unused slots dropped": also(ended(slots=((STRAY, 2),)), SlotChanged(8, "a", STRAY, True)),
    "request carried out once": record(*FAILOVER, *(HandedOver(at, "a", request_revision=7) for at in (5.2, 5.3))),
    "journal tells each event once": ended(event_history=EventHistory()),
    "events happened as told": telling(timeline=3),
    "told causes are true": telling(cause="a was lost"),
    "told downtimes are true": telling(refused=WriteDowntime(0.1, 0.1)),
    "told losses are true": telling(synchronous=True),
    "a plain fault is explained": replace(
        telling(ActBegan(4, "lose host", "a", 9)), acknowledged=[(-2, 1, "a"), (4, 2, "a")]
    ),
    "routine work is quiet": telling(ActBegan(4, "switchover", "a", 4)),
    "key released when start fails": replace(record(*agents.BEGAN, *agents.DOWN), primary_start_timeout=5.0),
    "rewound member streams": also(ended(streams=False), agents.rewound(7)),
    "no healthy leader stopped": record(*A_LEADS, WritesEnded(5, "a", "stopped")),
    "standby cluster accepts no writes": in_mode(Mode.STANDBY, *FAILOVER),
    "one standby leader in the end": replace(ended(remote="remote"), mode=Mode.STANDBY),
    "upgrades come to an end": replace(ended(upgrade="begun"), mode=Mode.UPGRADE),
    "the fittest member leads": record(*agents.BEGAN, KeySet(9, "b", "standby", fitter=frozenset("a"))),
    "a hanging promotion ends": replace(record(*agents.BEGAN, KeySet(9, "b", "standby")), primary_start_timeout=4.0),
    "no foreign timeline": also(ended(timeline=9), TimelineTaken(7, 9, "a")),
    "stranded cluster asks for help": ended(stranded=frozenset("a")),
}
LOSS = ActBegan(4.5, "lose host", "a", 90)
OF_STATUS = (
    ("healthy means that clients commit", record(*FAILOVER, StatusTaken(20, "healthy"))),
    ("failover goes as predicted", record(*FAILOVER, StatusTaken(4.5, "healthy", "a", "ready, to c", ("c",)), LOSS)),
    ("failover goes as predicted", record(*A_LEADS, StatusTaken(4.5, "healthy", "a", "ready, to b", ("b",)), LOSS)),
    ("failover goes as predicted", record(*FAILOVER, StatusTaken(4.5, "degraded", "a", "not possible"), LOSS)),
    ("no data loss comes true", record(*FAILOVER, StatusTaken(4.5, "healthy", "a", "ready, to b", ("b",), True), LOSS)),
)


def questioned(*said: Said, **others: MemberTruth) -> Record:
    """The commands say that of a sound cluster, in which a is the primary."""
    primary = MemberTruth(Phase.PRIMARY, streams=False, commits=True, has_lock=True, had_lock_last=True)
    truth = Truth({"a": {primary: 0.0}, "b": {MemberTruth(): 0.0}, **{name: {each: 0.0} for name, each in others.items()}})
    return record(*A_LEADS, Questioned(4.0, Place("a"), said, said[0], truth))


COMMITS_WAIT = Said(STATUS, 2, (Row("a", "Leader", "running"),), "down", text="commits wait", answered=frozenset("a"))
OF_STATEMENTS = (
    (statements.CONSISTENT, questioned(COMMITS_WAIT, Said(STATUS, level="degraded", text="a accepts writes"))),
    (statements.TRUE, questioned(Said(STATUS, level="down"))),
    (statements.TRUE, questioned(Said(STATUS, rows=(Row("b", "Last Leader", "streaming"),)))),
    (statements.TRUE, questioned(Said(STATUS, rows=(Row("b", "Replica", "restored"),)))),
    (statements.CONSISTENT, questioned(Said(STATUS, level="unknown"), Said(CHECK))),
    (statements.DEFINITE, questioned(Said(STATUS, level="unknown"))),
    (statements.DEFINITE, questioned(Said(STATUS, level="unknown"), c=MemberTruth(is_drained=True))),
)
COUNTEREXAMPLES = counterexamples()


@pytest.mark.parametrize(("reason", "is_right"), [("synchronous_mode_strict is on", True), ("no leader runs", False)])
def test_strict_mode_excuses_only_its_own_refusal_of_a_reboot(reason, is_right):
    refused = replace(questioned(Said(MAY_REBOOT, 1, problems=(reason,), text=reason)), mode=Mode.STRICT)
    (invariant,) = (each for each in INVARIANTS if each.name == statements.DEFINITE)
    assert (list(invariant.seen(refused)) == [HELD]) is is_right


@pytest.mark.parametrize("changes", [(), (True,), (True, False)])
def test_only_a_slot_that_is_there_may_be_reported(changes):
    problem = f"the replication slot {STRAY} on a has no consumer"
    asked = questioned(Said(CHECK_ALL, 1, problems=(problem,), text=problem))
    made = [SlotChanged(3.0, "a", STRAY, there) for there in changes]
    (invariant,) = (each for each in INVARIANTS if each.name == statements.DEFINITE)
    assert (list(invariant.seen(replace(asked, events=[*made, *asked.events]))) == [HELD]) is (changes == (True,))


@pytest.mark.parametrize("invariant", [invariant.name for invariant in INVARIANTS])
def test_every_invariant_has_a_record_that_violates_it(invariant: str) -> None:
    assert {results(each)[invariant] for each in COUNTEREXAMPLES[invariant]} == {Result.NO}


def test_no_two_invariants_have_one_name() -> None:
    assert len({invariant.name for invariant in INVARIANTS}) == len(INVARIANTS)
