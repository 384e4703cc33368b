"""Each invariant of the statements finds a bug that is planted in the product, and asking leaves a history as it is."""

from dataclasses import replace

import pytest

from pgctl.agent.notifier import Notifier
from pgctl.model.overview import pictures
from pgctl.model.stored import membership
from pgctl.model.wal import lsns
from pgctl.verdict import judge
from pgctl.verdict.reading import Reading
from tests.sim import logical_model, status_model, swarm
from tests.sim.checks.statements import CONSISTENT, DEFINITE, TRUE
from tests.sim.generators import LEADER, NAMES, OTHER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record_statements import Place

pytestmark = pytest.mark.sim

LEADER_LOST = (Act(5.0, "lose host", LEADER, 20.0),)
STANDBY_WITHOUT_DCS = (Act(5.0, "cut store", OTHER, 20.0),)
OPEN = Place("a")
OLD_PATRONI = Place("a", patroni_members=NAMES, patroni_version="3.0.2")


def lag_by_the_dcs(cluster, standby, answers):
    return pictures.WalLag(0, lsns.lag(standby.lsn or 0, cluster.status.optime))


BUGS = {
    "the lag mixes ages": (TRUE, (), OPEN, (pictures, "_lag_from_answers", lag_by_the_dcs)),
    "a missing field means no": (TRUE, (), OLD_PATRONI, (membership, "omits_stream", lambda member: False)),
    "any standby takes over": (TRUE, STANDBY_WITHOUT_DCS, OPEN, (Reading, "in_doubt", {})),
    "an alert has old positions": (CONSISTENT, (), OPEN, (Notifier, "_read_for_alert", Notifier._read_cluster)),
    "a check always passes": (CONSISTENT, LEADER_LOST, OPEN, (judge.Verdict, "check_errors", ())),
    "the lag is never known": (DEFINITE, (), OPEN, (pictures, "_lag_from_answers", lambda *_: pictures.WalLag())),
}


@pytest.mark.parametrize(("invariant", "acts", "place", "bug"), BUGS.values(), ids=BUGS)
def test_a_planted_bug_is_found(monkeypatch, invariant, acts, place, bug):
    def plan_questions(questioner, *_):
        for delay in (6.0, 13.0, 25.0):
            questioner._world.in_thread(delay, lambda: questioner.ask(place))

    monkeypatch.setattr(status_model.Questioner, "plan", plan_questions)
    plan = Plan(15.0, "", acts, questions=1)
    assert not run(1, plan).violations
    monkeypatch.setattr(*bug)
    assert invariant in {finding.invariant for finding in run(1, plan).violations}


def test_a_saved_copy_is_not_the_slot():
    acts = (Act(15.0, "batch job", LEADER, 30.0, number=14.0), Act(20.0, "lose host", LEADER, 20.0))
    outcome = run(1, Plan(5.0, "", acts, Mode.LOGICAL, questions=1))
    assert not outcome.violations and "logical slot feed is lost, unless" in str(outcome.record.events[-1])


def test_a_lost_logical_slot_excuses_no_other_doubt(monkeypatch):
    maintain = logical_model.maintain
    monkeypatch.setattr(logical_model, "maintain", lambda *given, hears_leader: maintain(*given, hears_leader=False))
    plan = Plan(5.0, "", LEADER_LOST, Mode.LOGICAL, questions=1)
    outcome = run(1, plan)
    assert not outcome.violations and "logical slot feed is lost" in str(outcome.record.events[-1])
    monkeypatch.setattr(*BUGS["the lag is never known"][-1])
    assert DEFINITE in {finding.invariant for finding in run(1, plan).violations}


def test_asking_changes_nothing_in_a_history():
    plan = swarm.plan(3025, Mode.SWARM)
    assert plan.voters
    unasked = run(3025, replace(plan, questions=0))
    asked = run(3025, replace(plan, questions=20, asks_status=True))
    assert (asked.story, asked.record.acknowledged) == (unasked.story, unasked.record.acknowledged)
