"""The lease's renewal: its rhythm in virtual time, and what its thread does with the store's answers."""

import select
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.agent.workers.lease_renewal import LeaseRenewer, LoopProgress
from pgctl.ha.lease import lease_renewal
from pgctl.ha.lease.lease_renewal import LeaseStatus, Wait
from pgctl.ha.types.effects import APPLIED, Answer, EffectOutcome, RenewLease
from pgctl.model.members.member import Member, MemberName
from pgctl.model.settings import settings_table
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.units import Instant, Seconds
from tests.inproc import CallOutcome, Fault
from tests.unit.agent.fakes import PATIENCE, FakeAgent

UNKNOWN = Answer(EffectOutcome.UNKNOWN, "no reply")


def renewals(
    ttl: float,
    until: float,
    answer: Callable[[float], Answer],
    stuck_at: float | None = None,
    leading: bool = True,
    last_read: Callable[[float], float] = float,
) -> list[float]:
    """Instants at which the lease was asked to be renewed; the loop makes progress until `stuck_at`."""
    steps, now, renewed_at = lease_renewal.renew_lease(), 0.0, []
    request = next(steps)
    while now < until:
        if isinstance(request, Wait):
            now += request.seconds
            progress = now if stuck_at is None else min(now, stuck_at)
            request = steps.send(LeaseStatus(Instant(now), ttl, leading, now + ttl, progress, last_read(progress)))
        else:
            assert request == RenewLease(ttl)
            renewed_at.append(now)
            request = steps.send(answer(now))
    return renewed_at


def test_it_renews_every_quarter_of_the_ttl() -> None:
    assert renewals(30, 40, lambda _: APPLIED) == [0, 7.5, 15, 22.5, 30, 37.5]


@pytest.mark.parametrize(("leading", "least", "latest"), [(True, 7.5, 13.5), (False, 9, 15)])
def test_where_readings_help_it_waits_for_the_end_of_a_cycle(leading: bool, least: float, latest: float) -> None:
    status = LeaseStatus(Instant(100), 30, leading, after_readings=True)
    assert lease_renewal.renewal_interval(status) == latest
    long_ago, lately = (replace(status, now=Instant(100 - ago)) for ago in (least, least - 0.5))
    assert lease_renewal.is_due_after_cycle(status, long_ago)
    assert not lease_renewal.is_due_after_cycle(status, lately)
    assert lease_renewal.is_due_after_cycle(status, replace(lately, term=-1)) is leading
    assert not lease_renewal.is_due_after_cycle(replace(status, after_readings=False), long_ago)


@pytest.mark.parametrize("leading", [True, False])
def test_with_the_settings_of_new_clusters_each_cycle_is_followed_by_one_renewal(leading: bool) -> None:
    """A leader's rest that ended before the next cycle would cost a reading of its own."""
    ttl, loop_wait = (settings_table.NEW_CLUSTER[name] for name in ("ttl", "loop_wait"))
    status = LeaseStatus(Instant(100), ttl, leading, after_readings=True)
    assert lease_renewal.renewal_interval(status) > loop_wait + 0.25
    assert lease_renewal.is_due_after_cycle(status, replace(status, now=Instant(100.2 - loop_wait)))


@pytest.mark.parametrize(("ttl", "pause"), [(30.0, 1.875), (5.0, 0.3125), (1.0, 0.25)])
def test_without_an_answer_it_tries_again_sooner(ttl: float, pause: float) -> None:
    renewed_at = renewals(ttl, 5.5 * pause, lambda _: UNKNOWN)
    assert [later - now for now, later in zip(renewed_at, renewed_at[1:], strict=False)] == pytest.approx([pause] * 5)


def test_after_an_answer_that_was_waited_for_in_vain_it_tries_again_at_once() -> None:
    steps = lease_renewal.renew_lease()
    assert next(steps) == Wait(0.0)
    asked = LeaseStatus(Instant(100), 30, True, Instant(120), Instant(99))
    assert steps.send(asked) == RenewLease(30)
    assert steps.send(UNKNOWN) == Wait(0.0)
    assert steps.send(replace(asked, now=Instant(101))) == Wait(0.875)
    assert steps.send(replace(asked, now=Instant(101.875))) == RenewLease(30)
    assert steps.send(UNKNOWN) == Wait(0.0)
    assert steps.send(replace(asked, now=Instant(106))) == Wait(0.0)


def test_a_refusal_is_the_cycles_to_mend() -> None:
    assert renewals(8, 5, lambda _: Answer(EffectOutcome.REJECTED, "gone")) == [0, 2, 4]


@pytest.mark.parametrize("leading", [True, False])
def test_a_member_whose_loop_is_stuck_for_a_ttl_is_not_renewed(leading) -> None:
    renewed_at = renewals(10, 60, lambda _: APPLIED, stuck_at=20, leading=leading)
    assert 20 < max(renewed_at) <= 30


def test_a_member_that_hears_nothing_of_the_dcs_for_a_ttl_is_not_renewed_until_it_reads_it_again() -> None:
    renewed_at = renewals(10, 60, lambda now: UNKNOWN if now > 20 else APPLIED, last_read=lambda now: 50 * (now >= 50))
    assert 29 < max(at for at in renewed_at if at < 50) <= 30
    assert min(at for at in renewed_at if at >= 50) < 51


def test_a_member_that_cannot_read_the_dcs_is_renewed_while_that_is_answered() -> None:
    assert max(renewals(10, 60, lambda _: APPLIED, last_read=lambda _: 0)) > 57


def test_the_budget_shrinks_as_the_lease_runs_out() -> None:
    def budget(left: float, leading: bool = True) -> float:
        return lease_renewal.renewal_timeout(LeaseStatus(Instant(100), 30, leading, Instant(100 + left), Instant(100)), 5.0)

    assert budget(22) == 6 and budget(20) == 5
    assert budget(9) == 2.5 and budget(0.1) == 2.5
    assert budget(0) == budget(0, leading=False) == 6, "after the deadline there is nothing to hurry for"


class RenewingAgent(FakeAgent):
    def __init__(self, watchdog="off", run_dir="/nonexistent"):
        super().__init__(watchdog=watchdog, run_dir=run_dir)
        self.watchdog = self.services.watchdog
        self.renewer = LeaseRenewer(self.services, self.fence, self.watchdog, self.settings)

    def lead(self) -> None:
        held = self.store.hold_leader("a", ttl=Seconds(12), budget=Seconds(1))
        self.lease.hold(getattr(held, "deadline", None) or Instant(0))

    def start(self) -> None:
        """Starts the thread, and returns at its first pause. No pause ends by itself."""
        wait, self._pauses = self.renewer._wake.wait, threading.Semaphore(0)
        self.renewer._wake.wait = lambda seconds: seconds and (self._pauses.release() or wait(10 * PATIENCE))
        self.renewer.start()
        assert self.pauses_again()

    def pauses_again(self, within: float = PATIENCE) -> bool:
        return self._pauses.acquire(timeout=within)

    def stop(self) -> None:
        self.renewer.stop(PATIENCE)
        assert not self.renewer.is_alive()

    def woken(self) -> bool:
        return bool(select.select([self.wakeup.fileno()], [], [], 0)[0])


@pytest.fixture
def agent() -> RenewingAgent:
    return RenewingAgent()


def test_a_renewal_moves_lease_published_state_and_fence(agent: RenewingAgent) -> None:
    agent.lead()
    agent.clock.time += 3
    assert agent.renewer.renew(12) == APPLIED
    deadline = Instant(agent.clock.now() + 12)
    assert agent.lease.read().deadline == deadline
    assert agent.published_state.read().lease.deadline == deadline
    assert agent.fence.told == [("move", deadline, Seconds(2.0))]


def test_a_late_reply_shortens_the_lease(agent: RenewingAgent) -> None:
    agent.lead()
    sent = agent.clock.now()
    agent.shared_store.plan = lambda member, verb: Fault(delay=Seconds(1.5))
    assert agent.renewer.renew(12) == APPLIED
    assert agent.clock.now() == sent + 1.5
    assert agent.lease.read().deadline == sent + 12


def test_a_lowered_ttl_without_an_answer_shortens_the_lease(agent: RenewingAgent) -> None:
    """The store may have applied it: then it keeps the key no longer than that."""
    agent.lead()
    sent = agent.clock.now()
    agent.shared_store.plan = lambda member, verb: Fault(CallOutcome.REPLY_LOST)
    assert agent.renewer.renew(6).outcome is EffectOutcome.UNKNOWN
    assert agent.lease.read().deadline == sent + 6
    assert agent.published_state.read().lease.deadline == sent + 6
    assert agent.fence.told == [("move", sent + 6, Seconds(1.0))]


def limit_leases(agent: RenewingAgent, longest: float) -> None:
    """Makes the DCS grant no longer lease, which it tells with its next answer."""
    store = agent.store._store
    renew = store.renew

    def renew_for_less(*, ttl, budget):
        store.granted_ttl = lambda ttl: min(ttl, longest)
        return renew(ttl=min(ttl, longest), budget=budget)

    store.renew = renew_for_less


@pytest.mark.parametrize("leading", [True, False])
def test_renewals_and_margin_follow_the_time_that_the_dcs_grants(agent: RenewingAgent, leading: bool) -> None:
    agent.store.write_member(Member(MemberName("a")), ttl=Seconds(12), budget=Seconds(1))
    if leading:
        agent.lead()
    limit_leases(agent, 6)
    for is_news in (True, False):
        assert agent.renewer.renew(agent.settings.ttl) == APPLIED
        assert bool(select.select([agent.renewer._wake.fileno()], [], [], 0)[0]) is is_news
        agent.renewer._wake.clear()
    assert lease_renewal.renewal_interval(agent.renewer._status()) == 1.5
    assert agent.fence.told[-1:] == ([("move", agent.clock.now() + 6, Seconds(1.0))] if leading else [])


def test_the_watchdog_is_fitted_to_the_time_that_the_dcs_grants(tmp_path: Path) -> None:
    """With a timeout that outlasts the lease it would never be pinged, and the leadership would end with that timeout."""
    agent = RenewingAgent("required", str(tmp_path))
    agent.lead()
    agent.watchdog.arm(120)
    limit_leases(agent, 40)
    for _ in range(20):
        assert agent.renewer.renew(120) == APPLIED
        assert agent.lease.read().deadline == agent.clock.now() + 32
        agent.clock.time += 8


def test_a_follower_does_not_move_the_fence(agent: RenewingAgent) -> None:
    agent.store.write_member(Member(MemberName("a")), ttl=Seconds(12), budget=Seconds(1))
    assert agent.renewer.renew(12) == APPLIED
    assert agent.fence.told == []
    assert agent.lease.session == agent.clock.now() + 12


@pytest.mark.parametrize("fate", [CallOutcome.REFUSED, CallOutcome.REQUEST_LOST, CallOutcome.REPLY_LOST])
def test_without_an_answer_nothing_moves(agent: RenewingAgent, fate: CallOutcome, caplog: pytest.LogCaptureFixture) -> None:
    agent.lead()
    before = agent.lease.read()
    agent.shared_store.plan = lambda member, verb: Fault(fate)
    for first in (True, False, False):
        assert agent.renewer.renew(12).outcome is EffectOutcome.UNKNOWN
        assert agent.woken() is first  # the loop may have to ask the members
        agent.wakeup.clear()
    assert agent.lease.read() == before and agent.fence.told == []
    assert len([record for record in caplog.records if "could not be renewed" in record.message]) == 1


def test_a_lease_that_is_gone_is_lost_and_the_cycle_called(agent: RenewingAgent) -> None:
    agent.lead()
    agent.clock.time += 13
    assert agent.renewer.renew(12).outcome is EffectOutcome.REJECTED
    assert not agent.lease.read().held and not agent.published_state.read().lease.held
    assert agent.woken()


def test_before_the_first_key_there_is_no_lease_and_nobody_is_called(agent: RenewingAgent) -> None:
    assert agent.renewer.renew(12).outcome is EffectOutcome.REJECTED
    assert not agent.woken()


def test_the_thread_renews_ticks_and_ends(agent: RenewingAgent) -> None:
    agent.lead()
    agent.start()
    assert ("move", Instant(1012), Seconds(2.0)) in agent.fence.told
    assert ("tick",) in agent.fence.told
    agent.stop()


def test_a_changed_ttl_is_asked_for_at_once(agent: RenewingAgent) -> None:
    """And the fence gets the margin of that TTL."""
    agent.lead()
    agent.start()
    assert ("move", Instant(1012), Seconds(2.0)) in agent.fence.told
    agent.renewer.note_progress(LoopProgress(Settings(ttl=6), agent.clock.now(), agent.clock.now()))
    assert agent.pauses_again() and ("move", Instant(1006), Seconds(1.0)) in agent.fence.told
    agent.stop()


def test_the_end_of_a_cycle_calls_for_a_renewal_where_readings_help(agent: RenewingAgent) -> None:
    agent.lead()
    agent.store.renews_cheaply_after_read = True
    agent.start()
    assert ("move", Instant(1012), Seconds(2.0)) in agent.fence.told
    for now, renewed in ((1002, False), (1003, True)):
        agent.clock.time = now
        agent.renewer.note_progress(LoopProgress(agent.settings, Instant(now), Instant(now)))
        assert agent.pauses_again(PATIENCE if renewed else 0.05) is renewed
        assert (("move", Instant(now + 12), Seconds(2.0)) in agent.fence.told) is renewed
    agent.stop()


@pytest.mark.parametrize("after_readings", [True, False])
def test_a_renewal_is_repeated_if_the_lock_was_reclaimed_meanwhile(agent: RenewingAgent, after_readings: bool) -> None:
    """Its reply does not count, so the lock has the deadline of the renewal before."""
    agent.lead()
    agent.store.renews_cheaply_after_read = after_readings
    agent.clock.time = 1006
    renew = agent.store.renew

    def renew_while_reclaimed(*given, **more):
        agent.store.renew = renew
        agent.lease.hold(Instant(1012))
        return renew(*given, **more)

    agent.store.renew = renew_while_reclaimed
    agent.start()
    assert agent.lease.read().deadline == 1012
    agent.renewer.note_progress(LoopProgress(agent.settings, Instant(1006), Instant(1006)))
    assert agent.pauses_again() and agent.lease.read().deadline == 1018
    agent.stop()


def test_a_loop_that_turns_again_is_shown_to_the_fence_at_once(agent: RenewingAgent) -> None:
    agent.lead()
    agent.start()
    assert ("tick",) in agent.fence.told
    agent.clock.time += 40
    agent.fence.told.clear()
    now = agent.clock.now()
    agent.renewer.note_progress(LoopProgress(agent.settings, now, Instant(now - 40)))
    assert ("tick",) in agent.fence.told
    agent.stop()


def test_a_loop_that_turns_ticks_even_if_the_renewal_does_not_return(agent: RenewingAgent) -> None:
    agent.lead()
    now = agent.clock.now()
    agent.renewer.note_progress(LoopProgress(agent.settings, now, now))
    assert ("tick",) in agent.fence.told


def test_an_agent_whose_loop_no_longer_turns_does_not_tick(agent: RenewingAgent) -> None:
    agent.clock.time += 13
    agent.renewer.note_progress(LoopProgress(agent.settings, Instant(1000), Instant(1000)))
    agent.start()
    assert ("tick",) not in agent.fence.told
    agent.stop()


def test_a_renewal_pings_the_watchdog_and_the_leader_lock_ends_before_the_reset(tmp_path: Path) -> None:
    agent = RenewingAgent("automatic", str(tmp_path))
    agent.lead()
    agent.watchdog.arm(12)
    agent.clock.time += 3
    agent.renewer.renew(12)
    assert agent.device.told == ["open", "timeout 7", "ping"]
    assert agent.lease.read().deadline == agent.clock.now() + 7 - 1
    agent.device.broken = True
    agent.clock.time += 3
    agent.renewer.renew(12)
    assert agent.woken() and not agent.watchdog.open
    assert agent.lease.read().deadline == agent.clock.now() + 3


def test_after_a_slow_renewal_the_next_one_begins_earlier_and_gets_longer():
    quick = LeaseStatus(Instant(100), 9, True, Instant(104.5), Instant(100), after_readings=True)
    slow = replace(quick, round_trip=0.45)
    assert lease_renewal.renewal_interval(quick) - lease_renewal.renewal_interval(slow) == pytest.approx(4 * 0.45)
    assert lease_renewal.renewal_timeout(quick, 1.5) < 0.9 < lease_renewal.renewal_timeout(slow, 1.5) < 1.5, (
        "the fence needs a tick in each margin"
    )
