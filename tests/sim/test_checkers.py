"""The checkers, on records made by hand: a violation is a no, what cannot be judged is unknown, and neither passes."""

from dataclasses import replace

import pytest

from pgctl.model.event_history import events as journal
from pgctl.model.event_history.events import EventHistory
from pgctl.model.stored.sync import SyncState
from tests.sim import checkers
from tests.sim.checkers import Result
from tests.sim.checks import liveness, slots, standby
from tests.sim.checks.invariant import Invariant
from tests.sim.example_records import (
    A_ENDS,
    A_LEADS,
    AB,
    AT_THE_END,
    B_OPENS,
    B_TAKES,
    BA,
    BY_ONE_EVENT,
    FAILOVER,
    OF_SYNCHRONY,
    OF_SYNCHRONY_AT_THE_END,
    TOLD,
    broken,
    ended,
    in_mode,
    record,
    results,
)
from tests.sim.modes import Mode
from tests.sim.record import (
    ActBegan,
    End,
    Event,
    FailsafeSet,
    FinalServer,
    GuardsReleased,
    HandedOver,
    JobStarted,
    KeySet,
    LastCopyRemoved,
    LeaseEndedEarly,
    NamesSet,
    PointOfNoReturn,
    Record,
    RequestSet,
    SyncSet,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import HostLost

POWER_CUT = (
    ActBegan(4, "power cut", "b", 5),
    HostLost(5, "a"),
    WritesEnded(5, "a", "lost"),
    WritesBegan(25, "a", "started", ()),
)


@pytest.mark.parametrize("how", ["stopped", "fence"])
def test_a_leader_that_is_stopped_for_nothing_is_found(how):
    stopped = (*A_LEADS, WritesEnded(5, "a", how), KeySet(5.5, None), B_TAKES, B_OPENS)
    assert broken(record(*stopped)) == {"no healthy leader stopped"}
    assert broken(record(ActBegan(4, "switchover", "a", 4, order=True), *stopped)) == set()


@pytest.mark.parametrize(("named", "allowed"), [(frozenset("ab"), False), (frozenset(), True)])
def test_in_failsafe_mode_a_store_that_is_away_stops_a_leader_only_if_it_cannot_know_whom_to_ask(named, allowed):
    away = ActBegan(4, "cut store from all", "", 10)
    found = in_mode(Mode.FAILSAFE, *A_LEADS, FailsafeSet(1, named), away, WritesEnded(9, "a", "stopped"))
    assert ("no healthy leader stopped" not in broken(found)) == allowed


@pytest.mark.parametrize(("stopped", "allowed"), [(25.1, True), (26, False)])
def test_after_a_power_cut_a_server_may_come_up_just_as_it_is_given_up(stopped, allowed):
    found = record(*A_LEADS, *POWER_CUT, WritesEnded(stopped, "a", "stopped"))
    assert ("no healthy leader stopped" not in broken(found)) == allowed


def test_a_power_cut_excuses_no_later_start():
    again = (WritesEnded(70, "a", "crashed"), WritesBegan(75, "a", "started", ()), WritesEnded(75.1, "a", "stopped"))
    assert "no healthy leader stopped" in broken(record(*A_LEADS, *POWER_CUT, *again))


def test_an_order_may_wait_until_the_leader_can_carry_it_out():
    def stopped_after_an_order(at):
        return record(*A_LEADS, ActBegan(4, "restart", "a", 5, order=True), WritesEnded(at, "a", "stopped"))

    assert "no healthy leader stopped" not in broken(stopped_after_an_order(38))
    assert "no healthy leader stopped" in broken(stopped_after_an_order(40))


def test_an_order_that_is_open_still_is_carried_out_however_late():
    asked = (*A_LEADS, ActBegan(4, "switchover", "a", 5, order=True), RequestSet(4, 7))
    assert "no healthy leader stopped" not in broken(record(*asked, WritesEnded(50, "a", "stopped")))
    assert "no healthy leader stopped" in broken(record(*asked, RequestSet(9, 0), WritesEnded(50, "a", "stopped")))


@pytest.mark.parametrize("mode", [Mode.ASYNCHRONOUS, Mode.PAUSE, Mode.FAILSAFE])
def test_a_failover_in_order_breaks_nothing(mode: Mode) -> None:
    assert broken(in_mode(mode, *FAILOVER)) == set()


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, Mode.STRICT, Mode.QUORUM])
def test_a_synchronous_failover_in_order_breaks_nothing(mode: Mode) -> None:
    """The names cover /sync before it lists anybody, and b claims it, with its own names, before it is promoted."""
    before = (NamesSet(0.4, "a", "b"), SyncSet(1.5, AB))
    after = (NamesSet(5.6, "b", "a"), SyncSet(5.7, SyncState("b")), SyncSet(7, BA))
    assert broken(in_mode(mode, *FAILOVER, *before, *after)) == set()


@pytest.mark.parametrize(("invariant", "event"), BY_ONE_EVENT)
def test_one_event_breaks_one_invariant(invariant: str, event: Event) -> None:
    assert invariant in broken(record(*FAILOVER, event))
    assert broken(record(*FAILOVER, event)) - {invariant} <= {"leader key never overwritten"}


@pytest.mark.parametrize(("invariant", "found"), AT_THE_END)
def test_what_is_wrong_at_the_end_is_found(invariant: str, found: Record) -> None:
    assert broken(found) - {"journal tells each event once"} == {invariant}


@pytest.mark.parametrize(("invariant", "mode", "events"), OF_SYNCHRONY)
def test_synchrony(invariant: str, mode: Mode, events: list[Event]) -> None:
    assert invariant in broken(in_mode(mode, *FAILOVER, *events))
    named = KeySet(5.6, "b", "standby", sync=SyncState("a", ("c",)), named="b")
    assert "only a synchronous standby promoted" not in broken(in_mode(mode, *FAILOVER, named))


@pytest.mark.parametrize(("invariant", "change"), OF_SYNCHRONY_AT_THE_END)
def test_synchrony_at_the_end(invariant: str, change: dict[str, object]) -> None:
    assert invariant in broken(replace(ended(**change), mode=Mode.SYNCHRONOUS))
    assert invariant not in broken(replace(ended(), mode=Mode.SYNCHRONOUS))


def test_two_that_accept_writes_are_found_even_for_an_instant() -> None:
    early = WritesBegan(4.999, "b", "promoted", (1,))
    assert "one writable server" in broken(record(*A_LEADS, early, *A_ENDS, B_TAKES))


def test_commits_are_confirmed_by_the_holder_alone() -> None:
    late = record(*FAILOVER)
    late.acknowledged.append((7, 3, "b"))
    assert broken(late) == {"acknowledged commits kept"}
    late.acknowledged.append((8, 4, "a"))
    late.events.append(KeySet(9, "b", "primary"))
    assert "only the key's holder confirms" in broken(late)
    late.events.insert(0, ActBegan(7, "freeze fence", "a", 7.5))
    assert "only the key's holder confirms" in broken(late)
    late.events[0] = ActBegan(0, "freeze fence", "a", 9)
    assert "only the key's holder confirms" not in broken(late)


def test_a_holder_whose_lease_ended_early_confirms_until_the_next_one() -> None:
    ended, gone = LeaseEndedEarly(3, "a"), KeySet(3, None)
    leads, left = (*A_LEADS, KeySet(1.1, "a", "primary")), (WritesEnded(5, "a", "fence"), B_TAKES, B_OPENS)
    assert broken(record(*leads, ended, gone, *left)) == set()
    assert broken(record(*leads, gone, *left)) == {"only the key's holder confirms"}


def test_who_is_promoted_holds_the_key_or_has_it_kept_by_a_lock_delay() -> None:
    ended, goes_on = (LeaseEndedEarly(3, "a"), KeySet(3, None)), PointOfNoReturn(3.1, "a", 3.0, None)
    assert "only the key's holder is promoted" not in broken(record(*A_LEADS, *ended, goes_on))
    assert "only the key's holder is promoted" in broken(record(*A_LEADS, *ended, B_TAKES, replace(goes_on, at=5.7)))


def test_a_server_that_pause_set_free_is_the_operators_until_it_is_guarded_again() -> None:
    free, guarded = GuardsReleased(3, "a", True), GuardsReleased(7, "a", False)
    taken = (*A_LEADS, free, KeySet(5.5, None), B_TAKES, B_OPENS)
    assert broken(record(*taken)) == set()
    assert broken(record(*taken, guarded)) == {"one writable server"}


def test_a_primary_on_an_old_timeline_does_not_take_the_key_back() -> None:
    back = (KeySet(8, None), KeySet(9, "a", "primary", 1, 2))
    assert broken(record(*FAILOVER, *back)) == {"old timeline never takes the key"}


def test_a_timeline_is_opened_once() -> None:
    again = (WritesEnded(7, "b", "crashed"), WritesBegan(8, "a", "promoted", (1, 2), 2))
    assert broken(record(*FAILOVER, *again)) - {"failed primary is started"} == {"no timeline opened twice"}


def test_an_order_in_pause_may_start_what_it_asks_for() -> None:
    ordered = JobStarted(3, "a", "Restart", "paused.75", True)
    assert broken(record(*FAILOVER, ordered)) == set()


def test_a_wish_is_carried_out_once() -> None:
    once = (HandedOver(5.2, "a", request_revision=7), HandedOver(5.8, "a", request_revision=8))
    assert broken(record(*FAILOVER, *once)) == set()
    for member in "ab":
        assert broken(record(*FAILOVER, *once, HandedOver(6.3, member, request_revision=7))) == {"request carried out once"}


def test_without_a_fault_nothing_acknowledged_is_lost() -> None:
    assert broken(record(*FAILOVER, log=(1,))) == {"acknowledged commits kept"}
    crash = ActBegan(5, "crash server", "a", 5)
    assert broken(record(*FAILOVER, crash, log=(1,))) == set()


@pytest.mark.parametrize(
    ("events", "excused"),
    [
        *(((B_TAKES, ActBegan(5, kind, "b", 5, order=True)), False) for kind in ("pause", "failover", "reinitialize")),
        ((replace(B_TAKES, named="b"),), True),
        ((replace(B_TAKES, named="c"),), False),
        ((B_TAKES, LastCopyRemoved(5, "a", frozenset({2}))), True),
        ((B_TAKES, LastCopyRemoved(5, "c", frozenset())), False),
    ],
)
def test_in_synchronous_mode_only_a_loss_that_was_announced_is_excused(events, excused) -> None:
    found = replace(record(*A_LEADS, *A_ENDS, B_OPENS, *events, log=(1,)), mode=Mode.QUORUM)
    assert ("synchronous commits kept" not in broken(found)) is excused


@pytest.mark.parametrize(("named", "restored", "excused"), [("b", {2}, True), (None, {2}, False), ("b", set(), False)])
def test_a_promotion_by_hand_is_excused_only_where_a_recovery_has_asked_for_it(named, restored, excused) -> None:
    events = (replace(B_OPENS, how="promoted by hand", promoted_from=2), replace(B_TAKES, at=B_OPENS.at + 0.1, named=named))
    found = replace(record(*A_LEADS, *A_ENDS, *events, log=(1,)), mode=Mode.QUORUM, recovery_timelines=restored)
    assert ("synchronous commits kept" not in broken(found)) is excused


def test_a_failover_does_not_excuse_the_loss_of_what_its_candidate_had() -> None:
    found = replace(record(*A_LEADS, *A_ENDS, replace(B_TAKES, named="b"), B_OPENS, log=()), mode=Mode.QUORUM)
    assert "synchronous commits kept" in broken(found)


def test_a_planned_switchover_loses_nothing_even_where_something_else_failed_long_before() -> None:
    planned = (ActBegan(4.5, "switchover", "b", 4.5, order=True), HandedOver(5.5, "a"))
    long_ago = ActBegan(-100, "crash server", "c", -100)
    assert broken(record(*FAILOVER, long_ago, *planned, log=(1,))) == {"acknowledged commits kept"}
    meanwhile = ActBegan(5.2, "lose host", "b", 9)
    assert broken(record(*FAILOVER, *planned, meanwhile, log=(1,))) == set()


@pytest.mark.parametrize("kept", [(), (("b", 3),), (("b", -slots.LONG_AGO),)])
def test_a_log_that_is_not_kept_for_a_member_or_kept_for_ever_is_found(kept: tuple[tuple[str, int], ...]) -> None:
    assert broken(ended(slots=kept)) == {"WAL kept for every member"}


@pytest.mark.parametrize("invariant", checkers.INVARIANTS, ids=lambda invariant: invariant.name)
def test_an_invariant_says_untried_where_nothing_tries_it(invariant: Invariant) -> None:
    """Those of the end are tried by any end."""
    if not invariant.end and invariant.name not in ("only the key's holder confirms", "settings written after bootstrap"):
        quiet = replace(record(), mode=min(invariant.modes), acknowledged=[(2.0, 1, "a")], events=[])
        assert results(quiet)[invariant.name] is Result.UNTRIED


def test_what_cannot_be_judged_does_not_pass() -> None:
    cut_short = record(*A_LEADS)
    cut_short.end = None
    found = results(cut_short)
    assert {found[invariant.name] for invariant in checkers.INVARIANTS if invariant.end and invariant.name in found} == {
        Result.UNKNOWN
    }
    assert {name for name, result in results(Record()).items() if result is not Result.UNKNOWN} == {"no unexpected error"}


@pytest.mark.parametrize("mode", list(Mode))
def test_every_mode_has_invariants_of_its_safety_and_its_life(mode: Mode) -> None:
    names = {invariant.name for invariant in checkers.INVARIANTS if mode in invariant.modes}
    one_writer = "no commit after the successor's start" if mode is Mode.FAST else "one writable server"
    assert {one_writer, "leader key never overwritten", "no diverged timeline followed"} <= names
    assert {"one leader in the end", "all standbys stream in the end", "healthy again in time"} <= names
    assert {"acknowledged commits kept", "synchronous commits kept"} & names


@pytest.mark.parametrize(
    "untrue",
    [
        EventHistory(),
        EventHistory(TOLD.events, journal.Reported("a", 2), True),
        EventHistory((*TOLD.events, journal.Event("u", "failover", "b", "a", "b", 2)), TOLD.reported, True),
        EventHistory(TOLD.events * 2, TOLD.reported, True),
    ],
)
def test_a_journal_that_misses_or_repeats_is_found(untrue: EventHistory) -> None:
    assert broken(ended(event_history=untrue)) == {"journal tells each event once"}


def test_a_deed_that_failed_and_what_came_of_it_all_the_same_are_two_things() -> None:
    """START=9864781 MODE=standby: a server was promoted, and crashed before its agent saw it."""
    (event,) = TOLD.events
    failed = event._replace(failed="the server was not promoted")
    assert not broken(ended(event_history=EventHistory((event, failed), TOLD.reported, True)))


def test_in_a_standby_cluster_nobody_accepts_writes_but_by_an_order() -> None:
    promoted = ActBegan(5, "promote cluster", "a", 5, order=True)
    demoted = ActBegan(5.5, "demote cluster", "a", 5.5, order=True)
    late = WritesBegan(demoted.at + standby.BEGUN + 1, "b", "promoted", (1,))

    def broken_by(*events: Event) -> bool:
        return any(standby.nobody_accepts_writes(in_mode(Mode.STANDBY, *events)))

    assert broken_by(WritesBegan(1, "a", "started", ()))
    assert not broken_by(promoted, WritesBegan(6, "b", "promoted", (1,)))
    assert not broken_by(promoted, demoted, WritesBegan(6, "b", "promoted", (1,)))  # What had begun.
    assert broken_by(promoted, demoted, late)


def test_a_standby_cluster_is_healed_when_its_leader_alone_follows_the_remote() -> None:
    def healed(holder: str | None, upstreams: str, *, writable: bool = False) -> bool:
        servers = tuple(
            FinalServer(name, "standby", True, writable, (), upstream="remote" if where == "r" else where)
            for name, where in zip("ab", upstreams, strict=True)
        )
        return liveness.settled(Record(end=End(99, holder, servers, remote="remote"), mode=Mode.STANDBY))

    assert healed("a", "ra")
    assert not healed("a", "rr") and not healed("b", "ra") and not healed(None, "ra")
    assert not healed("a", "ra", writable=True)


@pytest.mark.parametrize(("promoted_at", "found"), [(3, True), (6, False)])
def test_with_fast_failover_a_deposed_primary_may_be_writable_but_must_not_commit(promoted_at: float, found: bool) -> None:
    names = broken(in_mode(Mode.FAST, *A_LEADS, replace(B_OPENS, at=promoted_at), WritesEnded(8, "a", "stopped")))
    assert ("no commit after the successor's start" in names, "one writable server" in names) == (found, False)
