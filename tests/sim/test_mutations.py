"""The checkers can fail: each guard broken on purpose violates the invariant that it keeps, at a fixed seed.

The same histories with the guards whole break nothing; so it is the guard that is seen.
"""

from collections.abc import Callable
from dataclasses import replace

import pytest

from pgctl.ha.replication import foreign_timeline
from tests.sim import generators, modes
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.node import SOUND, Mutation
from tests.sim.test_simulator import RARE, STRANDED


def frozen_agents(seed: int) -> Plan:
    return generators.draw(seed, kinds=("freeze agent", "kill agent"))


def cut_leaders(seed: int) -> Plan:
    return generators.draw(seed, kinds=("cut store",))


def leases_ended_early(seed: int) -> Plan:
    """And the leader does not hear of it."""
    acts = (Act(9.9, "cut store", LEADER, 40.0), Act(10.0 + seed / 4, "end lease", LEADER))
    return Plan(15.0, "", acts)


def stuck_restart(seed: int) -> Plan:
    """A primary's restart takes longer than its lease lasts, and the fence looks away just then, as it may once."""
    acts = (
        Act(10.0, "slow stop", LEADER, 60.0, number=3.5 + seed / 10),
        Act(10.1, "restart", LEADER),
        Act(10.2, "cut store", LEADER, 25.0),
        Act(13.2, "freeze fence", LEADER, 4.9),
    )
    return Plan(5.0, "", acts)


def forgotten_promise(seed: int) -> Plan:
    """The store is gone for the leader; a member is started again right after its promise, and then the leader freezes."""
    acts = (
        Act(10.0, "cut store", LEADER, 60.0),
        *(Act(24.0 + seed / 4, "restart agent", name, 0.2) for name in ("a", "b", "c")),
    )
    return Plan(15.0, "", acts, Mode.FAILSAFE)


def silent_members(seed: int) -> Plan:
    """The leader reaches neither the store nor one of the members, which reach the store."""
    acts = (
        Act(10.0, "cut store", LEADER, 40.0),
        Act(10.0, "cut link", LEADER, 40.0, "b"),
        Act(10.0, "cut link", LEADER, 40.0, "c"),
        Act(10.0, "cut link", LEADER, 40.0, "a"),
    )
    return Plan(15.0, "", acts, Mode.FAILSAFE)


def frozen_machines(seed: int) -> Plan:
    """Agent and fence of the leader stand still, and its server goes on."""
    return Plan(15.0, "", (Act(10.0 + seed / 4, "freeze guards", LEADER, 45.0),), Mode.WATCHED)


def broken_devices(seed: int) -> Plan:
    fail = (Act(10.0, "watchdog fails", name, 60.0) for name in generators.NAMES)
    return Plan(15.0, "", (*fail, *(Act(13.0 + seed, "failover", name) for name in "bc")), Mode.WATCHED)


def planned(seed: int) -> Plan:
    return Plan(15.0, "", (Act(10.0 + seed, "switchover", LEADER),), Mode.WATCHED)


def standbys_that_lag(seed: int) -> Plan:
    """The consumer of a logical slot goes on, and the standbys hear of it by the store alone."""
    return Plan(15.0, "", tuple(Act(10.0 + seed, "cut link", LEADER, 30.0, name) for name in generators.NAMES), Mode.LOGICAL)


def silent_store(seed: int) -> Plan:
    """The store stands still for nearly as long as a lease lasts, and every member promises the leader to wait."""
    return Plan(15.0, "", (Act(10.0, "cut store from all", LEADER, 9.0 + seed / 2),), Mode.FAILSAFE)


def failing_starts(seed: int) -> Plan:
    """A standby's server stops, and does not start for a while: its disk is full, say."""
    acts = [Act(10.0 + seed, kind, name, 20.0) for name in generators.NAMES for kind in ("fail jobs", "crash server")]
    return Plan(15.0, "", tuple(acts[:4]))


def lost_hosts(seed: int) -> Plan:
    """A primary comes back with what it alone has, and cannot be rewound."""
    return Plan(5.0, "", (Act(10.0 + seed, "lose host", LEADER, 25.0),), rewinds=False)


def lost_after_promises(seed: int) -> Plan:
    """A leader without the DCS loses its power while the members' promises stand."""
    return RARE["failsafe promises kept"]


def rebooted_after_promises(seed: int) -> Plan:
    """With seed 1 b leads. Both others reboot while their promises stand, and cannot reach it afterwards."""
    others = (act for name in "ac" for act in (Act(30.0, "lose host", name, 0.5), Act(30.0, "cut link", LEADER, 30.0, name)))
    return Plan(15.0, "", (Act(10.0, "cut store", LEADER, 60.0), *others), Mode.FAILSAFE)


def diverged_primary(seed: int) -> Plan:
    """It writes without its standbys, loses its power, and comes back."""
    links = (Act(10.0, "cut link", LEADER, 20.0, name) for name in generators.NAMES)
    return Plan(5.0, "", (*links, Act(12.0, "lose host", LEADER, 20.0)))


def with_fast_failover(*acts: Act) -> Plan:
    """With seed 1 b leads, and c is synchronous. The link between the two is cut, so that each suspects the other."""
    cut = Act(10.0, "cut link", "b", 20.0, "c")
    return Plan(15.0, "", (cut, *acts), Mode.SYNCHRONOUS, after=3.0, beside=(Mode.FAST,), probes=True)


def late_candidate(seed: int) -> Plan:
    """It has deposed the leader, and stands still while that acquires the lock again, commits without it, and is lost."""
    return with_fast_failover(
        Act(10.0, modes.STALL_AT_LOCK, "c", 22.0),
        Act(10.0, modes.STALL_AT_SYNC, "b", 1.0),
        *(Act(17.0, "lose host", name, 25.0) for name in "ab"),
    )


def late_leader(seed: int) -> Plan:
    """It has decided to replace its standby, and stands still while that is promoted, commits, and is lost."""
    return with_fast_failover(
        Act(10.0, modes.STALL_AT_SYNC, "b", 3.0), Act(10.0, "cut link", "b", 20.0, "a"), Act(13.5, "lose host", "c", 30.0)
    )


MUTATIONS = [
    pytest.param(
        Mutation(candidate_compares_nothing=True), late_candidate, "synchronous commits kept", id="deposing upon any /sync"
    ),
    # `/sync` then names only a member of the former timeline, which must not lead.
    pytest.param(Mutation(leader_compares_nothing=True), late_leader, "one leader in the end", id="replacing any /sync"),
    pytest.param(
        Mutation(silence_ends_promises=True),
        lost_after_promises,
        "failsafe promises kept",
        id="not waiting for a silent leader",
    ),
    pytest.param(
        Mutation(boot_ends_promises=True), rebooted_after_promises, "failsafe promises kept", id="not waiting after a boot"
    ),
    pytest.param(Mutation(rewinds_nothing=True), diverged_primary, "rewound once", id="a rewind that changes nothing"),
    pytest.param(Mutation(rebuilds_on_failure=True), failing_starts, "no data removed in vain", id="rebuilding on a guess"),
    pytest.param(
        Mutation(sets_nothing_aside=True), lost_hosts, "what nobody else has is kept", id="removing what nobody else has"
    ),
    pytest.param(Mutation(no_fence=True), frozen_agents, "one writable server", id="without a fence"),
    pytest.param(Mutation(ignores_lease=True), stuck_restart, "one writable server", id="without asking for the lease"),
    pytest.param(
        Mutation(believes_longer=10.0), cut_leaders, "lease never believed too long", id="believing a longer lease"
    ),
    pytest.param(
        Mutation(believes_longer=10.0),
        leases_ended_early,
        "key never held beside a believer",
        id="believing longer than a lock delay",
    ),
    pytest.param(Mutation(forgets_promises=True), forgotten_promise, "failsafe promises kept", id="forgetting a promise"),
    pytest.param(
        Mutation(silence_agrees=True), silent_members, "failsafe by every member's promise", id="taking silence for consent"
    ),
    pytest.param(
        Mutation(silence_agrees=True), silent_members, "one writable server", id="taking silence for consent, again"
    ),
    pytest.param(
        Mutation(reclaims_at_once=True),
        silent_store,
        "no healthy leader stopped",
        id="leading on a lease that is nearly out",
    ),
    pytest.param(Mutation(never_resets=True), frozen_machines, "one writable server", id="without a reset"),
    pytest.param(
        Mutation(ignores_watchdog=True), broken_devices, "required watchdog runs", id="without asking for the watchdog"
    ),
    pytest.param(Mutation(reports_ahead=True), standbys_that_lag, "slot never ahead of replay", id="moving a slot too far"),
    pytest.param(
        Mutation(closes_watchdog_first=True), planned, "watchdog closed only when safe", id="closing the watchdog first"
    ),
]
PLANS = list(dict.fromkeys(each.values[1] for each in MUTATIONS))
SEEDS = 12


def seed_of(plan: Callable[[int], Plan]) -> int:
    """The seed at which its mutants are caught."""
    return 9 if plan is stuck_restart else 1


def violated(plan: Callable[[int], Plan], seed: int, mutation: Mutation = SOUND) -> set[str]:
    return {finding.invariant for finding in run(seed, plan(seed), mutation).violations}


@pytest.mark.sim
@pytest.mark.parametrize(("mutation", "plan", "invariant"), MUTATIONS)
def test_a_broken_guard_is_found(mutation: Mutation, plan: Callable[[int], Plan], invariant: str) -> None:
    assert invariant in violated(plan, seed_of(plan), mutation)


@pytest.mark.sim
@pytest.mark.parametrize("plan", PLANS)
def test_the_same_history_breaks_nothing_with_sound_guards(plan: Callable[[int], Plan]) -> None:
    assert not violated(plan, seed_of(plan))


@pytest.mark.sim
@pytest.mark.slow
@pytest.mark.parametrize("plan", PLANS)
def test_nor_do_its_other_seeds(plan: Callable[[int], Plan]) -> None:
    assert {seed: found for seed in range(SEEDS) if (found := violated(plan, seed))} == {}


def silently(view, keep_out=foreign_timeline.keep_out):
    """The member stays out of the race, and does not report why."""
    return replace(keep_out(view), memory=view.memory)


@pytest.mark.sim
@pytest.mark.parametrize(
    ("name", "broken", "invariant"),
    [
        ("why", lambda view: None, "foreign timeline never leads"),
        ("keep_out", silently, "stranded cluster asks for help"),
    ],
)
def test_an_agent_that_mishandles_a_foreign_timeline_is_found(monkeypatch, name, broken, invariant) -> None:
    monkeypatch.setattr(foreign_timeline, name, broken)
    assert invariant in violated(lambda seed: STRANDED, 1)


@pytest.mark.sim
@pytest.mark.parametrize("seed", range(3))
def test_a_lowered_ttl_whose_answer_is_lost_counts_as_lowered(seed: int) -> None:
    """The store keeps the key for the new ttl; the leader hears nothing of it, and is then cut off."""
    acts = (
        Act(10.0, "ttl", LEADER, number=5.0),
        Act(10.4, "lose replies", LEADER, 8.6, number=5.0),
        Act(19.0, "cut store", LEADER, 40.0),
    )
    assert not run(seed, Plan(30.0, "", acts)).violations
