"""What the event history says after plain faults and routine work, and that its invariants find a false statement."""

import re
from dataclasses import replace

import pytest

from pgctl.ha.reporting import downtime, own_events
from pgctl.model.event_history import events, leader_change
from pgctl.model.event_history.events import LostWal
from tests.sim.checkers import Result
from tests.sim.checks import journal
from tests.sim.generators import LEADER, SYNCHRONOUS, Act, Plan
from tests.sim.history import run
from tests.sim.local_server import LocalServer
from tests.sim.modes import BATCH, Mode
from tests.sim.record import ActBegan, JobStarted

pytestmark = pytest.mark.sim


def only(kind, mode=Mode.ASYNCHRONOUS, lasts=15.0, member=LEADER):
    return Plan(8.0, "", (Act(8.0, kind, member, lasts),), mode, 1, after=3.0)


def played(plan, tried):
    outcome = run(1, plan)
    assert not outcome.violations
    assert {each.invariant: each.result for each in outcome.findings}[tried] is Result.YES
    return " ".join(each.text for each in journal.told(outcome.record, in_the_end=True))


@pytest.mark.parametrize("mode", [Mode.ASYNCHRONOUS, Mode.STRICT])
@pytest.mark.parametrize("fault", journal.PLAIN_FAULTS)
def test_a_plain_fault_is_explained(fault, mode):
    played(only(fault, mode), "a plain fault is explained")


@pytest.mark.parametrize("mode", [Mode.STRICT, Mode.QUORUM, Mode.STANDBY])
@pytest.mark.parametrize("work", ["reboot", "switchover", "restart"])
def test_routine_work_is_quiet(work, mode):
    played(only(work, mode, lasts=3.0), "routine work is quiet")


def test_a_crash_during_the_preparation_of_a_switchover_is_a_failover():
    acts = (Act(1.0, BATCH, LEADER, 70.0, number=12.0), Act(2.0, "switchover", LEADER), Act(9.0, "kill postmaster", LEADER))
    plan = Plan(15.0, "", acts, Mode.ASYNCHRONOUS, 1, after=3.0, primary_start_timeout=0.0, failover_on_crash=True)
    outcome = run(1, plan)
    assert not outcome.violations
    kinds = [each.event.what for each in journal.told(outcome.record, in_the_end=True)]
    assert "failover" in kinds and "switchover" not in kinds


def test_a_rebooted_standby_says_why_it_stopped():
    text = played(only("reboot", Mode.SYNCHRONOUS, member=SYNCHRONOUS), "routine work is quiet")
    assert "was stopped because its agent was shutting down" in text


WAITS_FOR_ONLY_STANDBY = replace(only("reboot", Mode.STRICT, lasts=20.0), members=("a", "b"))


def test_a_long_wait_for_the_only_standby_is_downtime():
    text = played(WAITS_FOR_ONLY_STANDBY, "told downtimes are true")
    assert re.search(r"The primary moved .* Writes paused for (about )?\d\d s", text)


UNSENT = (Act(6.0, "cut link", "b", 5.0, "a"), Act(6.0, "cut link", "b", 5.0, "c"), Act(8.0, "lose host", "b", 45.0))
LOSES_COMMITS = Plan(8.0, "", UNSENT, first="b")


def test_a_switchover_whose_leader_is_lost_is_a_failover():
    plan = Plan(8.0, "", (*UNSENT, Act(8.5, "switchover", "a", number=8.0)), first="b")
    text = played(plan, "told losses are true")
    assert "failover from b" in text and "The cluster lost" in text


@pytest.mark.parametrize("order", [Act(10.0, "reboot", "b", 2.0), Act(10.0, "switchover", "a")], ids=lambda act: act.kind)
def test_a_switchover_whose_leader_crashes_and_gives_way_is_a_failover(order):
    acts = (Act(8.0, BATCH, "b", 30.0, number=8.0), order, Act(13.0, "kill backend", "b"))
    text = played(Plan(30.0, "", acts, first="b", primary_start_timeout=0.0), "told losses are true")
    assert "failover from b" in text


def test_a_start_is_no_proof_of_a_stop(monkeypatch):
    """The leader's host boots, and is lost again while its server recovers."""
    acts = (Act(7.0, BATCH, "b", 20.0, number=10.0), Act(8.0, "lose host", "b", 0.5), Act(10.5, "lose host", "b", 20.0))
    monkeypatch.setattr(leader_change, "cause", lambda _, event: f"the server on {event.source} was stopped")
    outcome = run(1, Plan(8.0, "", acts, first="b", after=3.0))
    assert any(isinstance(each, JobStarted) and each.job == "StartPrimary" for each in outcome.record.events)
    assert "told causes are true" in {finding.invariant for finding in outcome.violations}


def as_failure(events, event, add=own_events._with_event):
    return add(events, event._replace(failed="cancelled") if event.what == "demotion" else event)


@pytest.mark.parametrize(
    ("bug", "plan", "invariant"),
    [
        ((events, "stamp", lambda wall, stamp=events.stamp: stamp(wall + 2)), only("restart"), "events happened as told"),
        ((leader_change, "cause", lambda _, event: f"{event.source} was lost"), only("cut store"), "told causes are true"),
        ((downtime, "needs_standbys", lambda view: False), WAITS_FOR_ONLY_STANDBY, "told downtimes are true"),
        ((LocalServer, "own_wal", lambda *_: LostWal(8, 1)), LOSES_COMMITS, "told losses are true"),
        (
            (leader_change, "_cause_reported_by_former_leader", lambda *_: None),
            only("cut store"),
            "a plain fault is explained",
        ),
        ((downtime, "ended_at", lambda *_: None), only("lose host"), "a plain fault is explained"),
        ((own_events, "_with_event", as_failure), only("reboot"), "routine work is quiet"),
    ],
)
def test_a_false_or_vague_statement_is_found(monkeypatch, bug, plan, invariant):
    monkeypatch.setattr(*bug)
    assert invariant in {finding.invariant for finding in run(1, plan).violations}


def test_a_resumption_tells_the_downtime_that_it_ends():
    acts = (*(Act(3.0, "cut store", name, 45.0) for name in "abc"), Act(15.0, "lose host", "c", 10.0))
    plan = Plan(5.0, "", acts, Mode.SYNCHRONOUS, beside=(Mode.FAILSAFE,), first="a", after=3.0)
    assert re.search(r"as all members were back\. Writes paused for (about )?\d", played(plan, "told downtimes are true"))


def test_a_crash_during_the_checkpoint_of_a_switchover_begins_the_downtime():
    acts = (
        Act(6.0, BATCH, LEADER, 30.0, number=8.5),
        Act(14.0, "switchover", LEADER, 8.0),
        Act(17.0, "kill backend", LEADER, 0.0),  # a cycle sees the crash before the job stops the server
    )
    story = played(Plan(9.0, "", acts, Mode.SYNCHRONOUS, 1, after=3.0), "told downtimes are true")
    assert re.search(r"The server on \w was stopped because another member", story) and "The primary on" not in story


def test_the_summary_shows_a_timeline_that_was_inherited_from_another_cluster():
    loss = Act(8.0, "lose host", "a", 40.0)
    plan = Plan(8.0, "", (loss,), Mode.ASYNCHRONOUS, after=3.0, first="a", members=("a", "b"))
    recorded = run(1, plan).record.events
    lost = next(each for each in recorded if isinstance(each, ActBegan))
    promotion = next(each for each in recorded if isinstance(each, JobStarted) and each.job == "Promote")
    switch = Act(loss.at + promotion.at - lost.at + 0.001, "foreign timeline", "b", 1.0, number=30.0)
    outcome = run(1, replace(plan, acts=(loss, switch)))
    assert not outcome.violations
    assert [(row["timeline"], bool(row["at"])) for row in journal.summary(outcome.record)] == [(2, False), (3, True)]
