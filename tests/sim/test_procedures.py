"""The real commands that change a cluster, run by the simulated operator. The first leader is a."""

from dataclasses import replace

import pytest

from pgctl.cli.procedures import consent as asking
from tests.sim import callers, lasting_faults, modes, procedure_plans, swarm
from tests.sim.callers import Caller
from tests.sim.changes_model import Changes
from tests.sim.checkers import Result
from tests.sim.checks import consent, procedures
from tests.sim.example_procedure_records import SOUND_EVENTS
from tests.sim.example_records import A_LEADS, record, results
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.plans import busy_plan, work
from tests.sim.procedures import fixes_in
from tests.sim.record_procedures import ChangeTried, Ran, StoppedOnRequest
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def play(plan, seed=1):
    outcome = run(seed, plan)
    assert not outcome.violations, shorter(outcome)
    return outcome.record.events


def codes(events):
    return [(each.procedure, each.code) for each in events if isinstance(each, Ran)]


@pytest.mark.parametrize("invariant", SOUND_EVENTS)
def test_the_records_that_violate_an_invariant_are_made_from_sound_ones(invariant):
    assert results(record(*A_LEADS, *SOUND_EVENTS[invariant]))[invariant] is Result.YES


@pytest.mark.parametrize(
    "seed",
    [
        *(pytest.param(seed, marks=pytest.mark.sample) for seed in range(2)),
        *range(2, 10),
        *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(10, 60)),
    ],
)
def test_no_seed_breaks_an_invariant(seed):
    play(swarm.plan(seed, Mode.PROCEDURES), seed)


def test_the_plans_have_every_shape_and_every_kind_of_work():
    plans = [swarm.plan(seed, Mode.PROCEDURES) for seed in range(200)]
    assert {tag for plan in plans for _, tag, _ in plan.tags} >= {"nostream", "replicatefrom", "nofailover"}
    assert {len(plan.members) for plan in plans} == {1, 2, 3, 4}
    assert {len(plan.patroni) == len(plan.members) for plan in plans if plan.patroni} == {True, False}
    assert any(plan.delayed for plan in plans) and any(plan.neighbours for plan in plans)
    assert any(plan.mode is Mode.STANDBY for plan in plans)
    assert {act.kind for plan in plans for act in plan.acts} >= {*modes.COMMANDS, *procedure_plans.OBSTACLES}
    assert {act.other for plan in plans for act in plan.acts} >= {modes.TWICE}
    assert {act.caller.trouble for plan in plans for act in plan.acts} >= {*callers.TROUBLES}
    assert {bool(act.caller.answers_after) for plan in plans for act in plan.acts} == {True, False}
    lasting = [act for plan in plans for act in plan.lasting]
    assert len(lasting) == len(plans) / 2
    assert {(act.kind, act.member) for act in lasting} == {
        (fault.kind, role) for fault in lasting_faults.TABLE.values() for role in fault.roles
    }


def test_a_history_with_commands_replays_exactly():
    plan = work("pgctl restart")
    assert run(1, plan).story == run(1, plan).story


def called(kind: str, role: str = LEADER, *others: Act, **caller: object):
    return busy_plan(Act(1, kind, role, 2.0, caller=Caller(**caller)), *others, first="a", after=0.0)


@pytest.mark.parametrize(("trouble", "code"), [(callers.KILLED, None), (callers.SIGTERM, 3)])
def test_a_run_that_is_cut_short_restarts_no_further_member(trouble, code):
    ran = next(each for each in play(called("pgctl restart", trouble=trouble, step=1)) if isinstance(each, Ran))
    assert ran.code == code and [name for _, name in ran.restart_requests] == ["b"]


def test_a_member_that_takes_over_while_the_question_waits_is_asked_about_again():
    plan = called("pgctl restart MEMBER", "b", Act(3, "switchover", "b"), has_terminal=True, answers_after=8.0)
    (ran,) = (each for each in play(plan) if isinstance(each, Ran))
    assert ran.output.count("[y/N]") == 2 and "Writes will pause" in ran.announcement.writes.text


def test_a_command_that_does_not_ask_again_is_noticed(monkeypatch):
    monkeypatch.setattr(asking, "objections", lambda accepted, latest: [])
    plan = called("pgctl restart MEMBER", "b", Act(3, "switchover", "b"), has_terminal=True, answers_after=20.0)
    assert consent.COVERED in {each.invariant for each in run(1, plan).violations}


def test_a_restore_whose_primary_is_lost_before_the_answer_keeps_the_synchronous_standby():
    loss = Act(6.9, "lose host", LEADER, 20.0)
    events = play(called(modes.RESTORE_ONE, "b", loss, has_terminal=True, answers_after=6.0))
    assert codes(events)[0] == ("recover", 1)


@pytest.mark.parametrize("members", ["abc", "a"])
def test_a_recovery_turns_the_cluster_back(members):
    (ran,) = (each for each in play(work(modes.RECOVER_ALL, members=tuple(members))) if isinstance(each, Ran))
    assert ran.code == 0 and ran.effects["sim"].cost.lost_commits


@pytest.mark.parametrize("primary_start_timeout", [300.0, 0.0])
def test_a_standby_cluster_is_promoted_and_demoted_twice(primary_start_timeout):
    """The second promotion continues the remote primary's WAL, and not that of its own clean shutdown.

    A demotion is no crash, so the leader keeps its lock even if a crashed primary would get no time to start.
    """
    acts = (
        Act(1, modes.REMOTE_STOPS, LEADER, 4.0),
        Act(2, modes.PROMOTE_CLUSTER, LEADER, 16.0),
        Act(3, modes.PROMOTE_CLUSTER, LEADER, 2.0, caller=Caller(("--force",))),
    )
    plan = busy_plan(*acts, first="a", after=0.0, mode=Mode.STANDBY, beside=())
    events = play(replace(plan, primary_start_timeout=primary_start_timeout))
    assert codes(events) == [("promote-cluster", 0), ("demote-cluster", 0)] * 2


def test_a_scheduled_restart_says_that_patroni_takes_no_turns():
    plan = replace(called("pgctl restart", options=("--scheduled", "+4s")), patroni=(("a", "4.1.0"),))
    ran = next(each for each in play(plan) if isinstance(each, Ran))
    assert "Patroni waits for no other member, so a" in ran.output and "one at a time" not in ran.output


def test_a_member_that_was_announced_as_skipped_is_not_restarted_when_it_returns():
    acts = (Act(0.5, "kill agent", "c", 2.0), Act(0.5, "slow stop", "b", 9.0, number=3.0))
    plan = called("pgctl restart", LEADER, *acts)
    ran = next(each for each in play(plan) if isinstance(each, Ran))
    assert "c will be skipped" in ran.output and "c was skipped: that was announced" in ran.output


def test_a_frozen_member_that_was_announced_as_skipped_gets_no_request():
    events = play(called("pgctl restart", LEADER, Act(0.5, "freeze agent", "c", 25.0)))
    ran = next(each for each in events if isinstance(each, Ran))
    assert "c will be skipped" in ran.output and "c is unreachable: " in ran.output


def test_a_lost_request_for_a_schedule_is_not_awaited_like_a_restart():
    plan = called("pgctl restart", options=("--scheduled", "+4s"), trouble=callers.REQUEST_LOST, step=1)
    ran = next(each for each in play(plan) if isinstance(each, Ran))
    assert ran.code == 3 and ran.idle < 60


def test_the_drain_of_a_host_names_a_member_whose_agent_has_long_been_dead():
    neighbour = replace(busy_plan(), members=procedure_plans.NEIGHBOURS[0], first="l")
    plan = work("pgctl drain --host HOST", neighbours=(neighbour,), lasting=(Act(0.0, "kill agent", "b"),))
    events = play(replace(plan, acts=tuple(replace(act, member="b") for act in plan.acts)))
    assert codes(events) == [("drain", 0), ("undrain", 0)]
    assert all("b of sim is left out" in each.output for each in events if isinstance(each, Ran))


def test_a_fleet_is_restarted_and_its_host_is_drained():
    neighbour = replace(busy_plan(), members=procedure_plans.NEIGHBOURS[0], first="l")
    events = play(work(modes.CHANGE_SIZE, modes.PENDING_IN_FLEET, "pgctl drain --host HOST", neighbours=(neighbour,)))
    assert codes(events) == [("restart", 0), ("drain", 0), ("undrain", 0)]
    assert "".join(each.member for each in events if isinstance(each, ChangeTried)) == "bcakml"


@pytest.mark.parametrize("seed", range(3))
def test_overlapping_runs_of_cron_keep_an_unusable_value_from_the_primary_of_patroni(seed):
    acts = (Act(1, modes.SET_UNUSABLE, LEADER), Act(2, modes.PENDING, LEADER, 0, modes.TWICE, 0.5 * seed, pause=8.0))
    events = play(busy_plan(*acts, first="a", patroni=tuple((name, "4.1.0") for name in "abc")), seed)
    assert {each.member for each in events if isinstance(each, ChangeTried)} == {"b"}


def test_standbys_get_a_lowered_limit_after_their_primary():
    events = play(work(modes.LOWER_LIMIT, modes.PENDING, mode=Mode.ASYNCHRONOUS))
    assert codes(events) == [("restart", 0)]
    assert [each.member for each in events if isinstance(each, ChangeTried)] == ["a", "b", "c"]


@pytest.mark.parametrize("options", [(), ("--scheduled", "+15s")], ids=["now", "scheduled"])
def test_standbys_try_new_binaries_before_the_primary_lowers_a_limit(options):
    acts = (
        Act(1.5, modes.INSTALL_BINARIES, "other"),
        Act(2.5, modes.LOWER_LIMIT, "other"),
        Act(10.0, "pgctl restart", "other", 100.0, caller=Caller(options)),
    )
    events = play(Plan(9.0, "", acts, Mode.SYNCHRONOUS, after=0.0, first="a"))
    assert "".join(each.member for each in events if isinstance(each, StoppedOnRequest)) == "bcabc"


@pytest.mark.parametrize("mode", [Mode.STANDBY, Mode.ASYNCHRONOUS])
def test_a_restart_hands_over_to_no_member_that_cannot_stream_and_its_dry_run_says_so(mode):
    acts = (Act(1.5, modes.CHANGE_SIZE, "other"), Act(2.0, "pgctl restart --pending --switchover", "other", pause=3.5))
    plan = Plan(5.0, "", acts, mode, after=0.0, tags=(("b", "nofailover", True),), first="a")
    ran = next(each for each in play(replace(plan, lasting=(Act(0.0, "refuse stream", "c"),))) if isinstance(each, Ran))
    assert (ran.dry_run.code, ran.code, ran.effects["sim"].after.leader) == (1, 1, "a")
    assert "no candidate is eligible: c does not stream" in ran.output


@pytest.mark.parametrize(
    "kinds", [(modes.INSTALL_BINARIES, modes.MINOR_UPGRADE), (modes.CHANGE_SIZE, "pgctl restart --pending --switchover")]
)
def test_the_former_leader_of_a_standby_cluster_is_restarted_after_its_switchover(kinds):
    (ran,) = (each for each in play(work(*kinds, mode=Mode.STANDBY)) if isinstance(each, Ran))
    assert ran.code == 0 and [name for _, name in ran.restart_requests] == ["b", "c", "a"]


def test_a_member_whose_host_was_off_during_its_drain_becomes_synchronous_again():
    """If it counted as slow, the standby that may not be promoted would stay the synchronous one for minutes."""
    plan = busy_plan(Act(1, "pgctl drain MEMBER", "b", 8.0), first="a", tags=(("c", "nofailover", True),), after=0.0)
    assert codes(play(plan, seed=2)) == [("drain", 0), ("undrain", 0)]


def test_rebooting_two_hosts_in_turn_leaves_no_time_in_which_nobody_may_lead():
    acts = (Act(30, modes.REBOOT_HOST, "b", 1.0), Act(31, modes.REBOOT_HOST, "a", 8.0))
    events = play(replace(busy_plan(*acts, members=("a", "b"), first="a"), ttl=30.0))
    assert [each.effects["sim"].after.leader for each in events if isinstance(each, Ran)] == ["a", "b"]


def test_a_standby_that_replaces_a_skipped_leader_is_not_restarted_as_the_primary():
    acts = (Act(17.4, "freeze machine", LEADER, 45.0), Act(17.4, "cut store", "a", 50.0), Act(18.5, "pgctl restart", "b"))
    tags = (("a", "nosync", True),)
    plan = Plan(30.0, "", acts, Mode.QUORUM, 2, beside=(Mode.FAILSAFE, Mode.STRICT), tags=tags, first="c")
    (ran, *_) = (each for each in play(plan, 67000916) if isinstance(each, Ran))
    assert "b was skipped: it has become the leader meanwhile" in ran.output


@pytest.mark.parametrize("seed", range(4))
def test_a_switchover_in_a_standby_cluster_ends_when_the_new_streams_run(seed):
    acts = (Act(3.0, "pgctl failover MEMBER", "b", 2.0), Act(4.0, "pgctl switchover", "c", 20.0))
    plan = Plan(9.0, "", acts, Mode.STANDBY, after=0.0, tags=(("c", "replicatefrom", "b"),), first="a")
    assert codes(play(plan, seed))[:2] == [("failover", 0), ("switchover", 0)]


def test_a_standby_that_hides_its_failed_start_is_noticed(monkeypatch):
    pending = Changes.pending
    monkeypatch.setattr(Changes, "failure", lambda changes: None)
    monkeypatch.setattr(Changes, "pending", lambda changes, **role: () if changes.has_failed else pending(changes, **role))
    violations = run(1, work(modes.SET_UNUSABLE, modes.PENDING)).violations
    assert procedures.NOT_FIRST in {each.invariant for each in violations}


@pytest.mark.parametrize(
    ("advice", "fixes"),
    [
        ("pgctl restart prod --pending", ["restart prod --pending"]),
        ("run `pgctl undrain prod b`, or `pgctl drain prod b --for 1h` if the work continues", ["undrain prod b"]),
        ("start a. Or run `pgctl undrain b`, and then `pgctl failover b`. WAL is lost.", ["undrain b", "failover b"]),
        ("Start it. If it is lost, `pgctl resume` lets a standby take over.", []),
        ("`pgctl status` says more.", []),
        ("pgctl edit-config prod", []),
    ],
)
def test_the_operator_takes_only_an_unconditional_fix_for_advice(advice, fixes):
    assert [" ".join(words[1:]) for words in fixes_in(advice)] == fixes


def test_recover_does_not_wait_out_the_check_of_the_archive_if_its_request_is_lost():
    act = Act(2, modes.RECOVER_ALL, "b", 20, caller=Caller(trouble=callers.REQUEST_LOST, step=1))
    first_run, *_ = (each for each in play(busy_plan(act, first="a", after=0.0)) if isinstance(each, Ran))
    assert first_run.code == 3 and first_run.idle < 60


def test_recover_warns_of_a_member_that_cannot_learn_of_it():
    cut_off = Act(0.0, "cut store", "c")
    plan = busy_plan(Act(2, modes.RECOVER_ALL, "b", 20), first="a", after=0.0)
    events = play(replace(plan, lasting=(cut_off,), tags=(("c", "replicatefrom", "b"),)))
    first_run, *_ = (each for each in events if isinstance(each, Ran))
    assert first_run.code == 0 and "warning: c does not report to the DCS" in first_run.output
    assert any(step.startswith("c does not report to the DCS") for step in first_run.announcement.steps)


@pytest.mark.parametrize("kind", ["pgctl reinit MEMBER --wait", "pgctl restart MEMBER"])
def test_a_command_under_patroni_ends_only_when_a_cascading_standby_has_returned(kind):
    act = Act(2.0, kind, "synchronous", 20.0, pause=3.0)
    plan = Plan(9.0, "", (act,), Mode.SYNCHRONOUS, after=0.0, beside=(Mode.FAILSAFE,), first="a", failover_on_crash=True)
    patroni = tuple((name, "4.1.0") for name in "abc")
    events = play(replace(plan, tags=(("c", "replicatefrom", "b"),), patroni=patroni), 50000490)
    (ran,) = (each for each in events if isinstance(each, Ran))
    assert ran.code == 0 and ran.at - ran.requests[-1].sent_at > 2 * ran.effects["sim"].before.loop_wait


def test_a_scheduled_restart_announces_the_second_turn_of_a_standby():
    acts = (
        Act(1.5, "lower a limit", "other", 1.0),
        Act(2.5, "change a size", "other", 1.0),
        Act(10.0, "pgctl restart", "other", 8.0, caller=Caller(options=("--scheduled", "+15s"))),
    )
    events = play(Plan(9.0, "", acts, Mode.SYNCHRONOUS, after=0.0, first="a"))
    assert [each.member for each in events if isinstance(each, StoppedOnRequest)] == ["b", "c", "a", "b", "c"]


def test_a_restart_of_many_clusters_announces_the_second_turn_of_a_late_standby():
    caller = Caller(options=("--match", "sim*"), has_terminal=True)
    acts = (
        Act(2.5, "reboot the host", "synchronous", 1.0),
        Act(3.5, "lower a limit", "other", 1.0),
        Act(4.0, "pgctl restart --pending --all --force", "synchronous", 20.0, other="twice", number=1.82, caller=caller),
    )
    plan = Plan(9.0, "", acts, Mode.SYNCHRONOUS, after=0.0, beside=(Mode.FAILSAFE, Mode.STRICT), first="a")
    plan = replace(plan, tags=(("b", "replicatefrom", "a"),), patroni=tuple((name, "3.0.2") for name in "abc"))
    events = play(replace(plan, primary_start_timeout=0.0, lasting=(Act(0.0, "lose host", LEADER),)), 7007)
    assert any(
        "c will be restarted once more" in " ".join(each.announcement.steps) for each in events if isinstance(each, Ran)
    )


def test_a_run_that_is_yet_to_be_repeated_ends_before_the_healing():
    act = Act(2.0, "pgctl pause", LEADER, 2.0, other=modes.TWICE, number=20.0)
    outcome = run(1, Plan(9.0, "", (act,), after=0.0, first="a"))
    pauses = [each for each in outcome.record.events if isinstance(each, Ran) and each.procedure == "pause"]
    assert not outcome.violations and [each.at < outcome.record.healed_at for each in pauses] == [True, True]


def test_a_run_does_not_await_a_broken_standby_that_another_run_has_restarted():
    caller = Caller(has_terminal=True, answers_after=12.0, trouble="SIGTERM", step=4)
    restart = Act(2.0, "pgctl restart --pending --force", LEADER, 20.0, "twice", 1.5, pause=0.505458260339985, caller=caller)
    plan = Plan(9.0, "", (Act(1.5, "change a size", "other", 1.0), restart), Mode.SYNCHRONOUS, after=0.0, first="a")
    tags = tuple(("c", tag, True) for tag in ("nostream", "nofailover", "nosync"))
    plan = replace(plan, beside=(Mode.FAILSAFE,), tags=tags, voters=tuple("abc"), failover_on_crash=True)
    events = play(replace(plan, lasting=(Act(0.0, "refuse stream", "synchronous"),)), 77000001)
    assert {code for _, code in codes(events)} == {0}


def test_a_recovery_that_only_follows_the_restore_hands_over_from_a_new_leader_too():
    caller = Caller(trouble="request late", step=3, late_by=40.0)
    recover = Act(9.47788788847236, "pgctl recover --to TARGET", LEADER, 8.0, "twice", 1.43, caller=caller)
    acts = (recover, Act(14.199229125634687, "switchover", "synchronous"))
    events = play(
        Plan(9.0, "", acts, Mode.SYNCHRONOUS, beside=(Mode.FAILSAFE,), probes=True, failover_on_crash=True), 78000296
    )
    runs = [each for each in events if isinstance(each, Ran) and each.procedure == "recover"]
    assert [(each.code, "c stops" in each.output, "are kept on a" in each.output) for each in runs] == [(0, True, True)] * 2
