"""Commands on a cluster that already has a fault. The first leader is a, and its synchronous standby is b."""

from dataclasses import replace

import pytest

from pgctl.model.overview import forecast
from pgctl.model.overview.announcement import NO_WAIT, WritesWait
from tests.sim import callers, lasting_faults, modes
from tests.sim.callers import Caller
from tests.sim.checks import consent, costs, runs
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.lasting_faults import TABLE
from tests.sim.modes import Mode
from tests.sim.plans import busy_plan, work
from tests.sim.record_procedures import Ran
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def play(fault, member, *acts, **settings):
    """Returns the runs of a history that violates nothing."""
    outcome = run(1, lasting_faults.add(busy_plan(*acts, first="a", after=0.0, **settings), TABLE[fault], member))
    assert not outcome.violations, shorter(outcome)
    return runs.events(outcome.record, Ran)


@pytest.mark.parametrize("fault", ["a standby lacks the DCS", "a host is down", "a standby's agent is down"])
def test_a_passing_fault_of_the_same_kind_does_not_lift_it(fault):
    ran = play(fault, "c", Act(1, TABLE[fault].kind, "c", 1.0), Act(8, "pgctl restart MEMBER", "b"))[0]
    assert not ran.effects["sim"].before.members["c"].is_well


def test_a_stopped_primary_without_the_dcs_is_not_called_unreachable():
    acts = (Act(1.5, "reboot the host", LEADER, 1.0), Act(4.0, "pgctl stop", LEADER, 2.0))
    lasting = (Act(0.0, "cut store", LEADER),)
    plan = Plan(9.0, "", acts, Mode.SYNCHRONOUS, after=0.0, beside=(Mode.FAILSAFE,), members=("a",), lasting=lasting)
    outcome = run(1, plan)
    assert not outcome.violations, shorter(outcome)
    start = next(ran for ran in runs.events(outcome.record, Ran) if ran.procedure == "start")
    assert "a does not report to the DCS" in runs.last_words(start)


def test_a_clone_is_not_awaited_to_stream_from_a_standby_that_does_not():
    reinit = Act(3.0, "pgctl reinit MEMBER", "c", 2.0, caller=Caller(options=("--from-leader", "--wait")))
    plan = Plan(9.0, "", (reinit,), Mode.QUORUM, after=0.0, tags=(("c", "replicatefrom", "b"),), first="a")
    outcome = run(1, replace(plan, lasting=(Act(0.0, modes.REFUSE_STREAM, "b"),)))
    assert not outcome.violations, shorter(outcome)
    ran = runs.events(outcome.record, Ran)[0]
    assert ran.code == 1 and not ran.requests and "it follows b, which receives no WAL" in ran.output


def test_a_standby_without_a_stream_is_announced_to_miss_a_lowered_limit():
    acts = (Act(1.5, "lower a limit", "b", 1.0), Act(3.0, modes.PENDING, "b", 2.0))
    ran = play("a standby cannot stream", "b", *acts)[0]
    assert (ran.dry_run.code, ran.code) == (1, 1) and "it cannot replay the leader's lowered limits" in ran.output


def test_an_unannounced_pause_under_force_is_noticed(monkeypatch):
    monkeypatch.setattr(forecast, "measured_downtime", lambda *_: WritesWait(NO_WAIT))
    plan = lasting_faults.add(work(modes.CHANGE_SIZE, modes.PENDING), TABLE["a standby's agent is down"], "c")
    assert {costs.COSTS, consent.COVERED} <= {each.invariant for each in run(1, plan).violations}


def test_status_advises_no_restart_of_a_member_that_does_not_answer():
    assert not play("a REST port is blocked", "c", Act(1, modes.CHANGE_SIZE, LEADER, 8.0))


@pytest.mark.parametrize("fault", ["a REST port is blocked", "a standby lacks the DCS"])
def test_status_advises_no_upgrade_that_would_be_refused(fault):
    assert not play(fault, "c", Act(1, modes.INSTALL_BINARIES, LEADER, 8.0))


def test_a_restart_that_cannot_bring_a_stream_back_says_so_and_does_not_wait_for_commits():
    restart = Act(1, "pgctl restart MEMBER", "b")
    ran = play("a standby cannot stream", "b", restart, members=("a", "b"), beside=(Mode.STRICT,))[0]
    assert ran.code == 0 and "stream again" not in ran.output
    assert "warning: b still does not stream" in ran.output and "as before the command, commits wait" in ran.output


def test_a_reinit_brings_a_stream_back():
    ran = play("a standby cannot stream", "c", Act(1, "pgctl reinit MEMBER --wait", "c"))[0]
    assert ran.code == 0 and ran.effects["sim"].after.members["c"].receives


def test_a_start_is_no_success_while_a_standby_cannot_stream():
    _stop, start = play("a standby cannot stream", "c", Act(1, "pgctl stop", LEADER))
    assert start.code == 3 and "c does not stream" in start.output and start.effects["sim"].after.serves


def test_a_stop_gives_a_lost_request_up():
    stop = Act(1, "pgctl stop", LEADER, caller=Caller(trouble=callers.REQUEST_LOST, step=2))
    assert "no stop is seen under way" in play("a standby cannot stream", "c", stop)[0].output


def test_a_failover_warns_that_a_leader_without_the_dcs_will_not_follow():
    ran = play("the leader alone lacks the DCS", "a", Act(1, "pgctl failover MEMBER", "b"))[0]
    assert ran.code == 0 and "warning: a cannot reach the DCS. It hands over" in ran.output


@pytest.mark.parametrize(
    ("fault", "members"), [("a host is down", "a"), ("a REST port is blocked", "a"), ("a REST port is blocked", "ab")]
)
def test_an_upgrade_advises_no_restart_of_a_member_that_does_not_answer(fault, members):
    acts = (Act(1, modes.INSTALL_BINARIES, "a"), Act(2, modes.MINOR_UPGRADE, "a"))
    ran = play(fault, members[-1], *acts, members=tuple(members), nofailover=members[1:])[0]
    assert ran.code == 1 and "`pgctl restart`" not in ran.output


def test_a_stop_does_not_promise_that_another_one_reaches_a_lost_host():
    ran = play("a host is down", "c", Act(1, "pgctl stop", LEADER))[0]
    assert ran.code == 1 and "hint: If the agents on all hosts answer again, `pgctl stop sim`" in ran.output


def test_a_recovery_ends_although_a_standby_can_never_stream():
    """Its host is away when the command begins, so nothing tells that it did not stream before."""
    acts = (Act(2, "pgctl recover --to TARGET", "b", 8.0, pause=3.0), Act(4.5, "lose host", "c", 10))
    plan = Plan(9.0, "", acts, Mode.SYNCHRONOUS, first="a", after=0.0, lasting=(Act(0, modes.REFUSE_STREAM, "c"),))
    outcome = run(1, plan)
    assert not outcome.violations, shorter(outcome)
    assert runs.events(outcome.record, Ran)[0].code == 3
