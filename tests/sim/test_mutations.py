"""The checkers can fail: each guard broken on purpose violates the invariant that it keeps, with seed 1.

The same histories with the guards whole break nothing; so it is the guard that is seen.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from pgctl.agent import leadership
from pgctl.agent.driver import Driver
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.workers.lease_renewal import LeaseRenewer
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import foreign_timeline
from pgctl.ha.slots import gaps
from pgctl.ha.sync import namesakes
from pgctl.ha.types.effects import APPLIED, Answer, EffectOutcome, HoldLease, RefuseRequest, StartJob, WriteSync
from pgctl.ha.types.jobs import Rebuild, StartStandby, Stop
from pgctl.model.server import history_files
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.failsafe import Ping, Promise
from tests.sim import generators, modes
from tests.sim.generators import LEADER, Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.node import SOUND, Mutation
from tests.sim.plans import RARE, STRANDED
from tests.sim.postgres_model import Server, position


def frozen_leader(seed: int) -> Plan:
    return Plan(5.0, "", (Act(10.0 + seed / 4, "freeze agent", LEADER, 20.0),))


def failing_leader(seed: int) -> Plan:
    """Its server crashes, and does not start again."""
    acts = (Act(10.0, "fail jobs", LEADER, 45.0), Act(10.1 + seed, "crash server", LEADER))
    return Plan(30.0, "", acts, primary_start_timeout=4.0)


def cut_leaders(seed: int) -> Plan:
    return Plan(5.0, "", (Act(10.0 + seed / 4, "cut store", LEADER, 20.0),))


def leases_ended_early(seed: int) -> Plan:
    """And the leader does not hear of it."""
    acts = (Act(9.9, "cut store", LEADER, 40.0), Act(10.0 + seed / 4, "end lease", LEADER))
    return Plan(15.0, "", acts)


def late_start(seed: int) -> Plan:
    """The leader has decided to start its crashed server, and stands still for longer than its lease lasts."""
    stall = Act(1.0, modes.STALL_AT_JOB, LEADER, 35.0)
    return Plan(30.0, "", (stall, Act(2.0, "crash server", LEADER), Act(3.0, "cut store", LEADER, 40.0)))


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


def consumer_ahead(seed: int) -> Plan:
    """The leader loses its standbys, and a moment later its host."""
    cuts = (Act(15.0, "cut link", LEADER, 20.0, name) for name in generators.NAMES)
    return Plan(5.0, "", (*cuts, Act(15.4 + seed / 10, "lose host", LEADER, 20.0)), Mode.LOGICAL)


def silent_store(seed: int) -> Plan:
    """The store stands still for nearly as long as a lease lasts, and every member promises the leader to wait."""
    return Plan(15.0, "", (Act(10.0, "cut store from all", LEADER, 9.0 + seed % 6 / 2),), Mode.FAILSAFE)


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


def first_primary_returns(seed: int) -> Plan:
    """It is lost with WAL that only it has, and so is its successor. It returns alone, and an operator promotes it."""
    acts = (
        Act(10.0, "cut link", "a", 5.0, "b"),
        Act(10.5, "lose host", "a", 25.0),
        Act(28.0, "lose host", "b", 40.0),
        Act(48.0, "failover", "a"),
    )
    return Plan(5.0, "", acts, members=("a", "b"), first="a")


def standby_returns(seed: int) -> Plan:
    """It misses a failover, and both primaries are lost. It returns alone, and an operator promotes it."""
    acts = (
        Act(9.0, "lose host", "c", 26.0),
        Act(10.0, "lose host", "a", 60.0),
        Act(28.0, "lose host", "b", 40.0),
        Act(48.0, "failover", "c"),
    )
    return Plan(5.0, "", acts, first="a")


def namesake_confirms(seed: int) -> Plan:
    """Another receiver takes the name of the synchronous standby, which is cut off soon before the leader is lost.

    The third member is cut off too, or the winner would fetch the last commits from it.
    """
    cuts = (Act(19.0, "cut link", "a", 5.0, other) for other in "bc")
    acts = (Act(10.0, "namesake", "c", 12.0), *cuts, Act(20.0, "lose host", "a", 30.0))
    return Plan(9.0, "", acts, Mode.SYNCHRONOUS, tags=(("c", "sync_priority", 2), ("b", "nosync", True)), first="a")


def with_fast_failover(*acts: Act) -> Plan:
    """With seed 1 b leads, and c is synchronous. The link between the two is cut, so that each suspects the other."""
    cut = Act(10.0, "cut link", "b", 20.0, "c")
    tags = (("c", "sync_priority", 2),)
    return Plan(15.0, "", (cut, *acts), Mode.SYNCHRONOUS, after=3.0, beside=(Mode.FAST,), tags=tags, probes=True)


def late_candidate(seed: int) -> Plan:
    """It has deposed the leader, and stands still while that acquires the lock again, commits without it, and is lost."""
    return with_fast_failover(
        Act(10.0, modes.STALL_AT_LOCK, "c", 22.0),
        Act(10.0, modes.STALL_AT_SYNC, "b", 2.0),
        *(Act(17.0, "lose host", name, 25.0) for name in "ab"),
    )


def late_leader(seed: int) -> Plan:
    """It has decided to replace its standby, and stands still while that is promoted, commits, and is lost."""
    plan = with_fast_failover(
        Act(10.0, modes.STALL_AT_SYNC, "b", 3.0), Act(10.0, "cut link", "b", 20.0, "a"), Act(13.5, "lose host", "c", 30.0)
    )
    return replace(plan, is_never_slow=True)


# --- the agent's code, broken on purpose --------------------------------------------------------------------------------


def ignores_lease(monkeypatch):
    monkeypatch.setattr(leadership, "may_write", lambda services, settings: True)


def takes_any_answer_for_the_lock(monkeypatch):
    def acquire(services, request, settings, budget, acquire=leadership.acquire):
        if acquire(services, request, settings, budget).outcome is not EffectOutcome.APPLIED:
            services.lease.hold(services.clock.now() + settings.ttl, settings.margin)
        return APPLIED

    monkeypatch.setattr(leadership, "acquire", acquire)


def never_releases(monkeypatch):
    monkeypatch.setattr(leadership, "release", lambda services, request, budget: Answer(EffectOutcome.REJECTED))


def renews_only_in_its_mind(monkeypatch):
    def renew(self, ttl, renew=LeaseRenewer.renew):
        if renew(self, ttl).outcome is EffectOutcome.UNKNOWN:
            self._move_fence(self._lease.extend(self._lease.token(), self._clock.now() + ttl, self._clock.now()))
        return APPLIED

    monkeypatch.setattr(LeaseRenewer, "renew", renew)


def performing(monkeypatch, change):
    """The driver performs `change(driver, request)` in the place of each request."""
    perform = Driver.perform
    monkeypatch.setattr(Driver, "perform", lambda self, request: perform(self, change(self, request)))


def starts_no_stop(monkeypatch):
    def change(driver, request):
        return RefuseRequest("") if isinstance(request, StartJob) and isinstance(request.job, Stop) else request

    performing(monkeypatch, change)


def compares_nothing(monkeypatch, phase):
    """A member whose server is in that phase acquires the lock and writes `/sync` whatever its revision."""

    def change(driver, request):
        if driver._services.published_state.last_view.server.phase is not phase:
            return request
        if isinstance(request, WriteSync):
            return replace(request, revision=None)
        return replace(request, guard={}) if isinstance(request, HoldLease) else request

    performing(monkeypatch, change)


def rebuilds_on_failure(monkeypatch):
    def change(driver, request):
        failures = driver._services.published_state.last_view.recall(Retries).start_failures
        if failures and isinstance(request, StartJob) and isinstance(request.job, StartStandby):
            return StartJob(Rebuild(rule="down.60", source=request.job.conf.upstream, conf=request.job.conf))
        return request

    performing(monkeypatch, change)


def believes_longer(monkeypatch):
    extend = SharedLease.extend
    monkeypatch.setattr(SharedLease, "extend", lambda self, token, until, *more: extend(self, token, until + 10, *more))


def reclaims_at_once(monkeypatch):
    """A leader by promises does not know when its lease in the DCS ends."""
    read = SharedLease.read
    monkeypatch.setattr(SharedLease, "read", lambda self: replace(read(self), session=None))


NO_PROMISE = Promise(0, Ping("", "", ""))


def forgets_promises(monkeypatch):
    """A new agent takes it that no promise stands, also after a boot."""
    monkeypatch.setattr(SharedPromise, "load", lambda self, now: setattr(self, "_promise", NO_PROMISE))


def silence_ends_promises(monkeypatch):
    def read(self):
        leader = self._promise and self._promise.ping and self._record._node.peers.get(self._promise.ping.name)
        if leader and not leader.host_up:
            self._promise = NO_PROMISE
        return self._promise

    monkeypatch.setattr(SharedPromise, "read", read)


def silence_agrees(monkeypatch):
    ask = leadership.ask_members
    monkeypatch.setattr(leadership, "ask_members", lambda *given: replace(ask(*given), refused=()))


def ignores_watchdog(monkeypatch):
    monkeypatch.setattr(Watchdog, "required", False)


def closes_watchdog_first(monkeypatch):
    def change(driver, request):
        if isinstance(request, StartJob) and isinstance(request.job, Stop):
            driver._services.watchdog.close()
        return request

    performing(monkeypatch, change)


def assumes_all_wal(monkeypatch):
    monkeypatch.setattr(gaps, "_has_all_wal", lambda view, ends_with_shutdown: True)


def promotes_with_any_target(monkeypatch):
    monkeypatch.setattr(history_files, "for_promotion", lambda files, end, is_archived: None)


def takes_checkpoint_for_position(monkeypatch):
    """The guard of the promotion would make up for it, so that is broken too."""
    files_and_end = Server.files_and_end

    def files_and_checkpoint(server):
        files, end = files_and_end(server)
        return files, end._replace(lsn=position(server.checkpoint_at))

    monkeypatch.setattr(Server, "files_and_end", files_and_checkpoint)
    promotes_with_any_target(monkeypatch)


def believes_every_name(monkeypatch):
    monkeypatch.setattr(namesakes, "ambiguous", lambda view: {})


MUTATIONS = [
    (believes_every_name, namesake_confirms, "synchronous commits kept"),
    (takes_checkpoint_for_position, first_primary_returns, "timeline histories are true"),
    (promotes_with_any_target, standby_returns, "timeline histories are true"),
    (ignores_lease, late_start, "promoted only within the lease"),
    (takes_any_answer_for_the_lock, leases_ended_early, "only the key's holder is promoted"),
    (never_releases, failing_leader, "key released when start fails"),
    (renews_only_in_its_mind, cut_leaders, "lease never believed too long"),
    (starts_no_stop, planned, "requests come to an end"),
    (partial(compares_nothing, phase=Phase.STANDBY), late_candidate, "synchronous commits kept"),
    # `/sync` then names only a member of the former timeline, which must not lead.
    (partial(compares_nothing, phase=Phase.PRIMARY), late_leader, "one leader in the end"),
    (silence_ends_promises, lost_after_promises, "failsafe promises kept"),
    (forgets_promises, rebooted_after_promises, "failsafe promises kept"),
    (forgets_promises, forgotten_promise, "failsafe promises kept"),
    (rebuilds_on_failure, failing_starts, "no data removed in vain"),
    (believes_longer, cut_leaders, "lease never believed too long"),
    (believes_longer, leases_ended_early, "key never held beside a believer"),
    (silence_agrees, silent_members, "failsafe by every member's promise"),
    (silence_agrees, silent_members, "one writable server"),
    (ignores_watchdog, broken_devices, "required watchdog runs"),
    (closes_watchdog_first, planned, "watchdog closed only when safe"),
    (Mutation(rewinds_nothing=True), diverged_primary, "rewound once"),
    (Mutation(sets_nothing_aside=True), lost_hosts, "what nobody else has is kept"),
    (Mutation(no_fence=True), frozen_leader, "one writable server"),
    (Mutation(never_resets=True), frozen_machines, "one writable server"),
    (Mutation(reports_ahead=True), standbys_that_lag, "slot never ahead of replay"),
    (assumes_all_wal, consumer_ahead, "every change or an error"),
]
PLANS = [*dict.fromkeys(plan for _, plan, _ in MUTATIONS), silent_store]
SEEDS = 12


def violated(plan: Callable[[int], Plan], seed: int, mutation: Mutation = SOUND) -> set[str]:
    return {finding.invariant for finding in run(seed, plan(seed), mutation).violations}


@pytest.mark.sim
@pytest.mark.parametrize(("mutation", "plan", "invariant"), MUTATIONS)
def test_a_broken_guard_is_found(monkeypatch, mutation, plan: Callable[[int], Plan], invariant: str) -> None:
    if not isinstance(mutation, Mutation):
        mutation(monkeypatch)
        mutation = SOUND
    assert invariant in violated(plan, 1, mutation)


@pytest.mark.sim
def test_a_lock_that_is_reclaimed_too_early_is_found(monkeypatch) -> None:
    """That does harm only if the cycle reaches the DCS before the renewal does, and the seed decides that race."""
    reclaims_at_once(monkeypatch)
    assert any("no healthy leader stopped" in violated(silent_store, seed) for seed in range(1, 2 * SEEDS))


@pytest.mark.sim
@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (leadership, "may_write"),
        (leadership, "acquire"),
        (leadership, "release"),
        (LeaseRenewer, "renew"),
        (Driver, "perform"),
    ],
)
def test_a_function_of_the_agent_that_raises_is_found(monkeypatch, owner, name: str) -> None:
    def broken(*_):
        raise NotImplementedError(name)

    monkeypatch.setattr(owner, name, broken)
    outcome = run(1, Plan(5.0, "", (Act(1.0, "switchover", LEADER),), after=3.0))
    (found,) = (finding for finding in outcome.violations if finding.invariant == "no unexpected error")
    assert f"NotImplementedError: {name}" in found.seen[0]


@pytest.mark.sim
@pytest.mark.parametrize("plan", PLANS)
def test_the_same_history_breaks_nothing_with_sound_guards(plan: Callable[[int], Plan]) -> None:
    assert not violated(plan, 1)


@pytest.mark.sim
@pytest.mark.slow
@pytest.mark.parametrize("plan", PLANS)
def test_nor_do_its_other_seeds(plan: Callable[[int], Plan]) -> None:
    assert {seed: found for seed in range(SEEDS) if (found := violated(plan, seed))} == {}


def silently(view, keep_out=foreign_timeline.ineligible_if_foreign):
    """The member stays out of the race, and does not report why."""
    return replace(keep_out(view), memory=view.memory)


@pytest.mark.sim
@pytest.mark.parametrize(
    ("name", "broken", "invariant"),
    [
        ("evidence", lambda view: None, "foreign timeline never leads"),
        ("ineligible_if_foreign", silently, "stranded cluster asks for help"),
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
