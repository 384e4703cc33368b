"""A history notices when a condition of `ha.outage.resumption` is missing, or a remedy of `failsafe_service`.

In all of them a is the leader. The numbers are those of the proof.
"""

import json
from dataclasses import replace

import pytest

from pgctl.agent import leadership
from pgctl.agent.driver import Driver
from pgctl.agent.shared.lease import SharedLease
from pgctl.dcs.store import Applied
from pgctl.ha.failover import candidates
from pgctl.ha.lease import failsafe
from pgctl.ha.outage import failsafe_service, leader_records, resumption
from pgctl.ha.sync import next_step
from pgctl.ha.types.effects import HoldLease, Resign, WriteFailsafe, WriteSync
from pgctl.model.failover import election
from pgctl.model.stored.failsafe import Promise, configured_ttl
from tests.sim import modes
from tests.sim.agent import PromiseFile
from tests.sim.checks.failsafe import RESUMES
from tests.sim.checks.liveness import DESPITE_FAULT
from tests.sim.dcs_model import MemberStore
from tests.sim.failure_modes import TWO_TTL
from tests.sim.generators import SYNCHRONOUS, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.plans import busy_plan
from tests.sim.record import Resumed
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim
END = 50
"""The DCS is back for all members after so many seconds."""


def plan(*acts, mode=Mode.ASYNCHRONOUS, **settings):
    return Plan(5.0, "", acts, mode, beside=(Mode.FAILSAFE,), first="a", after=0.0, **settings)


def without_dcs(members, since):
    return (Act(since, "cut store", member, END - since) for member in members)


# --- histories ----------------------------------------------------------------------------------------------------------

REBOOT = Act(20, "lose host", "a", 2)
NO_DCS = Act(0, "cut store from all", "a")


def boot_after(**changes):
    """The leader, which lacks the DCS, is isolated after these settings have changed. Its only standby boots then."""
    acts = (
        Act(1, "cut store", "a", 90), Act(34, modes.SET, "b", other=json.dumps(changes)), Act(35, modes.ISOLATE, "a", 56),
        Act(36, "lose host", "b", 1),
    )  # fmt: skip
    return replace(plan(*acts, members=("a", "b")), ttl=30.0)


C_IS_UNLISTED = Act(1, "kill agent", "c", 14)
PLANS = {
    "the leader reboots": plan(*without_dcs("abc", 3), REBOOT, mode=Mode.SYNCHRONOUS),
    "/sync changes unseen": plan(
        *without_dcs("bc", 3), Act(3, modes.CUT_AT_SYNC, "a", END - 3), Act(3, "crash server", SYNCHRONOUS), REBOOT,
        Act(3, "cut way", "a", 17, "b"), mode=Mode.SYNCHRONOUS,
    ),
    "/failsafe changes unseen": plan(
        C_IS_UNLISTED, *without_dcs("b", 14.9), Act(14, modes.CUT_AT_FAILSAFE, "a", END - 14), *without_dcs("c", 17), REBOOT,
        Act(14, "cut way", "a", 6, "b"),
    ),
    "the leader resigns in vain": plan(
        *without_dcs("ac", 3), Act(14, modes.STALL_AT_LOCK, "b", 30), Act(15, "switchover", "b"),
        Act(21, "restart agent", "b", 1), *without_dcs("b", 21), Act(22, "restart agent", "a", 1),
    ),
    "the answer to an attempt is lost": plan(
        *without_dcs("ac", 3), Act(3, modes.CUT_AT_LOCK, "b", END - 3), Act(3, "lose host", "a", 15),
        Act(15, "lose host", "b", 1),
    ),
    "an attempt comes between the status and the round": plan(
        *without_dcs("ac", 3), Act(3, "cut store", "b", 22), Act(3, modes.CUT_AT_LOCK, "b", END - 3),
        Act(3, "cut way", "a", 12, "c"), Act(3, modes.STALL_AT_RESUMPTION, "a", END - 3, number=75.0),
    ),
    "an unlisted member alone has the DCS": plan(
        C_IS_UNLISTED, *without_dcs("ab", 12), Act(13, "cut way", "a", 25, "b")
    ),
    "an unlisted member has the DCS with a listed one": plan(
        C_IS_UNLISTED, *without_dcs("a", 12), Act(12, "lose host", "a", 22), *without_dcs("b", 23),
        Act(20, modes.STALL_AT_LOCK, "c", 5), tags=(("b", "nofailover", True),),
    ),
    "an unlisted member stalls while the leader is elected again": plan(
        C_IS_UNLISTED, Act(12, "cut store", "a", 33), Act(20, "cut way", "a", 15, "b"),
        Act(20, modes.STALL_AT_LOCK, "c", 45), Act(58, "cut store", "a", 30), tags=(("b", "nofailover", True),),
    ),
    "an unlisted member stalls, and so does the leader": plan(
        C_IS_UNLISTED, Act(12, "cut store", "a", 10), Act(12, modes.STALL_AT_LOCK, "a", 18),
        Act(20, modes.STALL_AT_LOCK, "c", 45), Act(30, modes.CUT_AT_LOCK, "a", 60), tags=(("b", "nofailover", True),),
    ),
    "the winner of an election stalls": plan(
        *without_dcs("ac", 3), Act(3, "lose host", "a", 8), Act(3, modes.STALL_AT_LOCK, "b", 32),
        Act(32, "lose host", "a", 18), mode=Mode.QUORUM,
    ),
    "a member boots, and its agent starts twice": plan(
        *without_dcs("a", 3), Act(15, "cut link", "a", 20, "b"), Act(15, "lose host", "b", 0.2),
        Act(15.4, "restart agent", "b", 0.1), members=("a", "b"),
    ),
    "the ttl is lowered before a boot": boot_after(**modes.timing(5.0)),
    "failsafe mode is turned off before a boot": boot_after(failsafe_mode=False),
    "the leader's disk is set back": plan(*without_dcs("abc", 3), Act(8, "snapshot", "a", 2, number=15.0)),
    "the disk of a leader that is listed alone is set back": plan(
        Act(1, "kill agent", "b", 14), Act(10, "snapshot", "a", 2, number=75.0), *without_dcs("ab", 24), members=("a", "b")
    ),
    "a new agent is isolated": plan(Act(3, "restart agent", "a", 1), Act(3, modes.ISOLATE, "a", 20)),
    "the leader reboots in a lasting outage": busy_plan(REBOOT, first="a", lasting=(NO_DCS,), downtime=0.0),
    "the synchronous standby reboots in a lasting outage": busy_plan(
        Act(1, "lose host", SYNCHRONOUS, 2), first="a", lasting=(NO_DCS,), downtime=0.0
    ),
    "the leader's agent restarts beside Patroni": busy_plan(
        Act(1, "restart agent", "a", 1), first="a", lasting=(NO_DCS,), downtime=0.0, patroni=(("c", "4.1.0"),)
    ),
    "the only standby cannot stream": busy_plan(
        first="a", members=("a", "b"), lasting=(Act(0, "cut store", "a"), Act(0, modes.REFUSE_STREAM, "b")),
        downtime=TWO_TTL.seconds,
    ),
    "the synchronous standby is down": busy_plan(
        first="a", lasting=(Act(0, "cut store", "a"), Act(0, "full disk", SYNCHRONOUS)), downtime=TWO_TTL.seconds
    ),
}  # fmt: skip


# --- mutants: each is a list of what is replaced, and by what -----------------------------------------------------------


def returns(owner, name, value):
    return [(owner, name, lambda *_, **__: value)]


def wrapped(owner, name, wrapper):
    """The wrapper gets the sound function as its first argument."""
    sound = getattr(owner, name)
    return [(owner, name, lambda *arguments, **options: wrapper(sound, *arguments, **options))]


def record_survives(kind):
    return wrapped(
        Driver, "_may_falsify_record", lambda sound, driver, change: not isinstance(change, kind) and sound(driver, change)
    )


def overlook_list(sound, *arguments):
    return (blocker for blocker in sound(*arguments) if blocker.reason is not election.Reason.NOT_IN_FAILSAFE)


def ignores_obstacle(words):
    def others(sound, view, record):
        return (why for why in sound(view, record) if words not in why)

    return wrapped(resumption, "_lasting_obstacles", others) + wrapped(resumption, "_obstacles_in_wal", others)


def ask_without_vouching(sound, services, request, budget):
    return sound(services, replace(request, vouching_for={}), budget)


def overlook_new_promise(sound, driver, change):
    driver._promise_at_begin = driver._services.promise.read()
    return sound(driver, change)


def inherit_longer(sound, lease, deadline, margin, *, inherited=False):
    sound(lease, deadline + 5 * inherited, margin, inherited=inherited)


ROUND_NEEDS_NO_VOUCHING = wrapped(leadership, "ask_members", ask_without_vouching)
TRUSTS_SETTINGS = [(failsafe, "longest_promise", lambda view: configured_ttl(view.settings))]
MUTANTS = {
    "1: the record survives a write of /sync": (
        record_survives(WriteSync),
        "/sync changes unseen",
        "standbys in /sync confirm commits",
    ),
    "1: the record survives a write of /failsafe": (
        record_survives(WriteFailsafe),
        "/failsafe changes unseen",
        "failsafe by every member's promise",
    ),
    "1: the record survives a resignation": (record_survives(Resign), "the leader resigns in vain", RESUMES),
    "1: the server starts without synchronous standbys": (
        wrapped(next_step, "names_at_start", lambda sound, view: sound(view) if view.cluster else ""),
        "the leader reboots",
        "standbys in /sync confirm commits",
    ),
    "2: the record survives an attempt": (record_survives(HoldLease), "the answer to an attempt is lost", RESUMES),
    "2: no member needs to vouch": (
        ROUND_NEEDS_NO_VOUCHING + ignores_obstacle("cannot rule out"),
        "the answer to an attempt is lost",
        RESUMES,
    ),
    "2: only the status needs to vouch": (
        ROUND_NEEDS_NO_VOUCHING,
        "an attempt comes between the status and the round",
        RESUMES,
    ),
    "3: an unlisted member takes over": (
        wrapped(election, "_member_blockers", overlook_list) + returns(candidates, "electorate", ()),
        "an unlisted member alone has the DCS",
        "one writable server",
    ),
    "4: an election outlasts a promise": (
        wrapped(Driver, "_stop_vouching", overlook_new_promise),
        "the winner of an election stalls",
        "synchronous commits kept",
    ),
    "4: a second agent forgets the boot": (
        wrapped(PromiseFile, "save", lambda sound, file, promise: sound(file, promise if promise.ping else Promise(0))),
        "a member boots, and its agent starts twice",
        "failsafe promises kept",
    ),
    "4: a boot shortens a promise to the present ttl": (
        TRUSTS_SETTINGS,
        "the ttl is lowered before a boot",
        "one writable server",
    ),
    "4: a boot ends a promise outside failsafe mode": (
        TRUSTS_SETTINGS,
        "failsafe mode is turned off before a boot",
        "one writable server",
    ),
    "5: a member may have more WAL": (ignores_obstacle("has WAL that"), "the leader's disk is set back", RESUMES),
    "a leader needs no witness": (
        ignores_obstacle("no other member"),
        "the disk of a leader that is listed alone is set back",
        RESUMES,
    ),
    "an inherited lease begins anew": (
        wrapped(SharedLease, "hold_without_dcs", inherit_longer),
        "a new agent is isolated",
        "lease never believed too long",
    ),
    "no leader resumes": (returns(resumption, "is_wanted", False), "the leader reboots in a lasting outage", DESPITE_FAULT),
    "no lease is inherited": (
        returns(resumption, "may_inherit_lease", False),
        "the leader's agent restarts beside Patroni",
        DESPITE_FAULT,
    ),
    "no standby follows without the DCS": (
        returns(failsafe_service, "missing_upstream", None),
        "the synchronous standby reboots in a lasting outage",
        DESPITE_FAULT,
    ),
    "no leader lets its lease end": (
        returns(failsafe_service, "electable_member", None),
        "the only standby cannot stream",
        DESPITE_FAULT,
    ),
    "no leader names a successor": (
        returns(failsafe_service, "successor", ""),
        "the synchronous standby is down",
        DESPITE_FAULT,
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_is_noticed(monkeypatch, name):
    replacements, history, invariant = MUTANTS[name]
    for replacement in replacements:
        monkeypatch.setattr(*replacement)
    assert invariant in {finding.invariant for finding in run(1, PLANS[history]).violations}


@pytest.mark.parametrize("history", PLANS)
def test_the_same_history_breaks_nothing_in_the_sound_agent(history):
    outcome = run(1, PLANS[history])
    assert not outcome.violations, shorter(outcome)


@pytest.mark.parametrize("history", ["/sync changes unseen", "/failsafe changes unseen"])
def test_a_round_makes_up_for_a_change_that_the_outage_has_cut_short(monkeypatch, history):
    without_round = PLANS[history]
    with_round = replace(without_round, acts=tuple(act for act in without_round.acts if act.kind != "cut way"))

    def resumes():
        outcome = run(1, with_round)
        assert not outcome.violations, shorter(outcome)
        return any(isinstance(event, Resumed) for event in outcome.record.events)

    assert resumes()
    monkeypatch.setattr(leader_records, "_record_after_round", lambda *_: None)
    assert not resumes()


def test_a_request_for_the_lock_that_arrives_late_does_not_let_the_leader_resume(monkeypatch):
    """It arrives after the promises have ended, and shows b a leader again. The unlisted c has stalled meanwhile."""
    sound_call, delayed = MemberStore._call, []

    def call(store, verb, budget, apply):
        node, world = store._node, store._world
        if verb == "hold" and node.name == "a" and node.agent.real.services.lease.read().failsafe and not delayed:

            def arrive():
                with store._shared_store.changing:
                    store._shared_store.expire()
                    delayed.append(apply())
                world.keep_leases()

            node.cut_from_store = True
            world.in_thread(14.0, arrive)
        return sound_call(store, verb, budget, apply)

    monkeypatch.setattr(MemberStore, "_call", call)
    acts = (
        C_IS_UNLISTED, Act(12, "cut store", "a", 10), Act(20, modes.STALL_AT_LOCK, "c", 35), Act(25, "cut store", "a", 70),
        Act(26, "cut way", "a", 14, "b"), Act(39.5, "cut store", "b", 50),
    )  # fmt: skip
    outcome = run(1, plan(*acts, tags=(("b", "nofailover", True),)))
    assert [type(result) for result in delayed] == [Applied]
    assert not outcome.violations, shorter(outcome)
