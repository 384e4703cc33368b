"""The checkers can fail: each guard broken on purpose breaks the law that it keeps, within few seeds.

The same histories with the guards whole break nothing; so it is the guard that is seen.
"""

from collections.abc import Callable

import pytest

from tests.sim import generators
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.node import SOUND, Mutation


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


MUTATIONS = [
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
SEEDS = 12


@pytest.mark.sim
@pytest.mark.parametrize(("mutation", "plan", "law"), MUTATIONS)
def test_a_broken_guard_is_found(mutation: Mutation, plan: Callable[[int], Plan], law: str) -> None:
    assert any(finding.law == law for seed in range(SEEDS) for finding in run(seed, plan(seed), mutation).violations)


@pytest.mark.sim
@pytest.mark.slow
@pytest.mark.parametrize(
    "plan",
    [
        frozen_agents,
        stuck_restart,
        cut_leaders,
        leases_ended_early,
        forgotten_promise,
        silent_members,
        silent_store,
        frozen_machines,
        broken_devices,
        planned,
        standbys_that_lag,
        failing_starts,
        lost_hosts,
    ],
)
def test_the_same_histories_break_nothing_with_sound_guards(plan: Callable[[int], Plan]) -> None:
    for seed in range(SEEDS):
        assert not run(seed, plan(seed), SOUND).violations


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
