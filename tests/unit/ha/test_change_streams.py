"""A consumer gets every change or an error: unknown slots stay, and a promotion stops what may have a gap."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.reporting import member_key
from pgctl.ha.slots import gaps, logical_slots, lost_slots, slot_changes
from pgctl.ha.types.jobs import Bootstrap, CopySlots
from pgctl.ha.types.view import JobState, View
from pgctl.model.documents import cluster_documents
from pgctl.model.failover import promotion_losses
from pgctl.model.failover.promotion_losses import Wal
from pgctl.model.members.member import Member, State
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import ServerConfig, Subscriptions
from pgctl.model.server.server_state import ControlData, DiskSpace, Phase, ServerState, Slot, WalEnd, WalSender
from pgctl.model.server.serving import CRITICAL_AGE, Wraparound
from pgctl.model.settings.setting_types import StandbyCluster
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Consumers, Leader, Status
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, HistoryLine, TimelineClaim
from tests.unit.agent import snapshots

END = 0x9000000
SLOTS = {"feed": {"database": "app", "plugin": "pgoutput"}}
FEED = Slot("feed", "logical", False, 0x5000000, 0x5000000, "app", "pgoutput")
BARMAN = Slot("barman", "physical", False, 0x5000000)
PLACEHOLDER = Slot("feed", "physical", False)


def member_a(phase, leader, status=Status(END), **settings):
    members = (Member("a"), Member("b", replication_state="streaming"))
    cluster = Cluster("c", leader and Leader(leader, 1), members, settings=Settings(**settings), config={}, status=status)
    server = ServerState(phase, version=160000, timeline=1, lsn=END, receive_lsn=END, replay_lsn=END)
    return View(100.0, 0.0, snapshots.host(), server, cluster)


def cycle(view, *slots, after=1.0, **of_server):
    """The next cycle finds these slots. A leader has written `/status` in the last one."""
    if view.leads and view.memory.cluster is not None:
        written = cluster_documents.read_status(cluster_documents.write_status(member_key.status(view)))
        view = replace(view, cluster=view.cluster._replace(status=written))
    view = replace(view, now=view.now + after, server=replace(view.server, slots=slots, **of_server))
    return replace(view, memory=update_memory.update(view))


def in_cluster(view, **fields):
    return replace(view, cluster=view.cluster._replace(**fields))


def plan(view):
    return slot_changes.plan(view, leading=view.leads)


# --- unknown slots ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("slot", [FEED, BARMAN])
def test_a_primary_drops_an_unknown_slot_only_if_it_was_never_used(slot):
    started = member_a(Phase.PRIMARY, "a")
    new = cycle(cycle(started), slot)
    assert plan(cycle(new, slot, after=60)).drop == (slot.name,)
    moved = replace(slot, restart_lsn=END, confirmed_flush_lsn=slot.confirmed_flush_lsn and END)
    for before, now in (cycle(new, replace(slot, active=True)), slot), (new, moved), (cycle(started, slot), slot):
        later = cycle(cycle(before, now), now, after=3600)
        assert plan(later).drop == () and slot_changes.undeclared(later)[0].kept


def test_a_consumer_that_came_and_went_between_two_cycles_is_known_by_the_statistics():
    used = replace(FEED, has_sent=True)
    assert plan(cycle(cycle(cycle(member_a(Phase.PRIMARY, "a")), used), used, after=3600)).drop == ()


def test_a_new_logical_slot_waits_for_a_consumer_that_connects_or_copies_its_tables():
    new = cycle(cycle(member_a(Phase.PRIMARY, "a")), FEED)
    copying = cycle(new, FEED, after=3600, senders=(WalSender("cdc", "cdc", None, "startup", "async", 0),))
    assert plan(new).drop == plan(copying).drop == plan(cycle(copying, FEED, senders=())).drop == ()


@pytest.mark.parametrize(("version", "dropped"), [(150000, ("feed",)), (160000, ())])
def test_a_standby_leader_keeps_an_unknown_logical_slot_only_if_it_can_decode(version, dropped):
    view = member_a(Phase.STANDBY, "a", standby_cluster=StandbyCluster("remote"))
    assert plan(cycle(cycle(view, FEED, version=version), FEED)).drop == dropped


def test_a_slot_that_is_removed_from_the_settings_is_dropped_although_it_was_used():
    used = cycle(member_a(Phase.PRIMARY, "a", slots=SLOTS), replace(FEED, active=True))
    assert plan(cycle(in_cluster(used, settings=Settings()), FEED)).drop == ("feed",)


@pytest.mark.parametrize(
    "shortage",
    [{"disk": DiskSpace(1, 9, 1, 9)}, {"wraparound": Wraparound(CRITICAL_AGE, holder="slot", holder_name="feed")}],
)
@pytest.mark.parametrize("slot", [FEED, replace(FEED, failover=True)])
def test_an_abandoned_slot_is_given_up_before_writes_stop_and_is_then_lost(shortage, slot):
    kept = cycle(member_a(Phase.PRIMARY, "a"), slot)
    permanent = cycle(member_a(Phase.PRIMARY, "a", slots=SLOTS), slot, **shortage)
    assert plan(kept).drop == plan(permanent).drop == ()
    short = cycle(kept, slot, **shortage)
    assert (plan(short).drop, plan(short).placeholders) == (("feed",), ("feed",))
    later = cycle(cycle(short, PLACEHOLDER), PLACEHOLDER)
    assert (plan(later).drop, lost_slots.names(later)) == ((), ("feed",))
    assert lost_slots.names(cycle(later)) == ()


def test_the_leaders_unknown_slots_are_not_ready_on_a_standby():
    status = member_key.status(cycle(member_a(Phase.PRIMARY, "a"), BARMAN, FEED))
    standby = cycle(member_a(Phase.STANDBY, "b", status))
    assert logical_slots.unready_names(standby) == ("barman", "feed") and logical_slots.problems(standby) == ()
    assert gaps.streams_to_stop(standby, ends_with_shutdown=True).slots == ("feed",)


def test_an_ignored_slot_blocks_no_switchover_and_continues_only_where_it_was_last_used():
    settings = {"ignore_slots": ({"plugin": "pgoutput"},)}
    status = member_key.status(cycle(member_a(Phase.PRIMARY, "a", **settings), FEED))
    of_b = status._replace(consumers=status.consumers._replace(primary="b", ignored={"feed": "b"}))
    standby = cycle(member_a(Phase.STANDBY, "b", of_b, **settings))
    assert logical_slots.unready_names(standby) == () and stopped(standby, ends_with_shutdown=True)[0] == ("feed",)
    promoted = cycle(cycle(member_a(Phase.PRIMARY, "a", of_b, **settings), PLACEHOLDER, timeline=2), PLACEHOLDER)
    status = member_key.status(promoted)
    assert (plan(promoted).drop, status.lost_slots, status.consumers.ignored) == ((), ("feed",), {"feed": "b"})
    for last_used_on, expected in ("a", ()), ("c", ("feed",)):
        lost = Status(END, lost_slots=("feed",), consumers=Consumers("b", 1, ignored={"feed": last_used_on}))
        with_old_slot = cycle(member_a(Phase.STANDBY, None, lost, **settings), FEED)
        assert stopped(with_old_slot, ends_with_shutdown=True)[0] == expected


def test_an_invalidated_unknown_slot_is_lost_under_the_next_leader_too():
    status = member_key.status(cycle(member_a(Phase.PRIMARY, "a"), replace(FEED, wal_status="lost")))
    assert stopped(cycle(member_a(Phase.STANDBY, "b", status)), ends_with_shutdown=True)[0] == ("feed",)


def test_a_former_primary_forgets_the_unknown_slots_that_it_had_lost():
    lost = cycle(member_a(Phase.PRIMARY, "a", Status(END, lost_slots=("feed",))), PLACEHOLDER)
    follows = cycle(in_cluster(lost, leader=Leader("b", 2), status=Status(END)), phase=Phase.STANDBY)
    promoted = replace(follows, cluster=follows.cluster._replace(leader=Leader("a", 3)))
    assert lost_slots.names(cycle(promoted, phase=Phase.PRIMARY, timeline=3)) == ()


# --- promotions -------------------------------------------------------------------------------------------------------


def candidate(slot=FEED, *, primary="b", awaited=(), optime=END, **settings):
    status = Status(optime, {"feed": 0x5000000}, consumers=Consumers(primary, 1, awaited))
    return cycle(member_a(Phase.STANDBY, None, status, slots=SLOTS, **settings), slot, may_subscribe=True)


def stopped(view, *, ends_with_shutdown=False):
    return gaps.streams_to_stop(view, ends_with_shutdown=ends_with_shutdown)[:2]


NOTHING = ((), Subscriptions.NONE)
EVERYTHING = (("feed",), Subscriptions.ALL)


def test_streams_continue_only_on_a_server_that_has_all_wal():
    assert stopped(candidate()) == EVERYTHING
    assert stopped(candidate(), ends_with_shutdown=True) == stopped(candidate(primary="a")) == NOTHING
    for end, expected in (END, NOTHING), (END + 8, EVERYTHING):
        answer = PeerStatus("b", False, report=MemberReport(final_wal_end=WalEnd(1, end)))
        elected = gaps.with_answers(replace(candidate(), peers=(answer,)))
        assert stopped(cycle(replace(elected, peers=None), FEED)) == expected


def test_a_primary_keeps_its_own_slot_although_the_published_position_is_older():
    assert stopped(candidate(replace(FEED, confirmed_flush_lsn=END), primary="a")) == NOTHING


def test_a_shutdown_checkpoint_proves_nothing_if_a_primary_may_have_run_since():
    later_promotion = in_cluster(candidate(), timeline_claim=TimelineClaim(2, "b"))
    restarting = cycle(in_cluster(candidate(), leader=Leader("b", 1), members=(Member("b", state=State.RESTARTING),)), FEED)
    for view in candidate(optime=END + 8), later_promotion, cycle(in_cluster(restarting, leader=None), FEED):
        assert stopped(view, ends_with_shutdown=True) == EVERYTHING


def test_a_timeline_that_was_claimed_while_the_primary_ran_loses_nothing():
    claim = TimelineClaim(2, "c")
    status = member_key.status(cycle(in_cluster(member_a(Phase.PRIMARY, "a", slots=SLOTS), timeline_claim=claim), FEED))
    for consumers in status.consumers._replace(primary="b"), Consumers():  # Patroni and earlier releases write none
        view = in_cluster(candidate(), timeline_claim=claim, status=status._replace(consumers=consumers))
        assert stopped(view, ends_with_shutdown=True) == NOTHING


def test_a_failover_slot_continues_on_a_standby_that_its_consumer_has_waited_for():
    synchronized = replace(FEED, failover=True, synced=True)
    assert stopped(candidate(synchronized, awaited=("a",)))[0] == ()
    assert stopped(candidate(synchronized, awaited=("c",)))[0] == stopped(candidate(awaited=("a",)))[0] == ("feed",)


def test_a_synchronized_copy_of_a_lost_slot_does_not_continue_after_a_switchover():
    lost = Status(END, lost_slots=("feed",), consumers=Consumers("b", 1, ("a",)))
    view = cycle(member_a(Phase.STANDBY, None, lost, slots=SLOTS), replace(FEED, failover=True, synced=True))
    assert stopped(view, ends_with_shutdown=True)[0] == ("feed",)


def test_a_subscription_that_has_waited_for_this_standby_continues():
    view = candidate(synchronous_mode=SyncMode.ON)
    for standby, expected in ("a", Subscriptions.ASYNCHRONOUS), ("c", Subscriptions.ALL):
        elected = cycle(in_cluster(view, sync=SyncState("b", (standby,))), FEED)
        assert stopped(cycle(in_cluster(elected, leader=Leader("a", 2), sync=SyncState("a")), FEED))[1] is expected


def test_the_forecast_names_each_slot_by_what_a_failover_does_to_it():
    strict, tolerant = candidate(), candidate(allow_gaps=("feed",))
    assert gaps.unguarded_names(strict, allowed=False) == gaps.unguarded_names(tolerant, allowed=True) == ("feed",)
    assert gaps.unguarded_names(tolerant, allowed=False) == stopped(tolerant)[0] == ()
    standby = PeerStatus("a", True, report=MemberReport(unguarded_slots=("feed",)))
    (loss,) = promotion_losses.find(None, standby, Wal.ACKNOWLEDGED)
    assert loss.survives_crash_recovery and not promotion_losses.find(None, standby, Wal.ALL)


def test_a_standby_is_named_as_awaited_only_while_the_server_waits_for_it():
    def awaited(view):
        conf = logical_slots.with_slot_settings(view, ServerConfig(standby=False), None)
        return conf.confirm_slots, member_key.status(view).consumers.awaited

    feed, behind = replace(FEED, failover=True), Slot("b", "physical", True, END - 8)
    view = cycle(member_a(Phase.PRIMARY, "a", slots=SLOTS), feed, behind, version=170000)
    assert awaited(view) == awaited(view := cycle(view, feed, behind, awaited_slots=("b",))) == (("b",), ())
    assert awaited(view := cycle(view, feed, replace(behind, restart_lsn=END))) == (("b",), ("b",))
    assert awaited(view := cycle(view, feed, replace(behind, active=False))) == (("b",), ())
    assert awaited(cycle(view, feed, replace(behind, active=False))) == ((), ())


@pytest.mark.parametrize(("names", "pause"), [(("feed",), 300), (("feed", "other"), 30), (("other",), 300)])
def test_a_standby_that_could_copy_only_some_slots_soon_copies_the_rest(names, pause):
    ended = JobState(CopySlots(conf=ServerConfig(copy_slots=names)), 0.0, ended=True, ok=True)
    view = cycle(replace(member_a(Phase.STANDBY, "b"), job=ended), FEED)
    assert view.recall(logical_slots.CopiedSlots).next_copy_allowed_at == view.now + pause


def test_a_new_leader_ends_the_wait_for_the_next_copy():
    ended = JobState(CopySlots(conf=ServerConfig(copy_slots=("feed",))), 0.0, ended=True, ok=True)
    view = replace(cycle(replace(member_a(Phase.STANDBY, "b"), job=ended), FEED), job=None)
    assert cycle(view, FEED).recall(logical_slots.CopiedSlots).next_copy_allowed_at > view.now
    view = replace(view, cluster=view.cluster._replace(leader=Leader("c", 2)))
    assert cycle(view, FEED).recall(logical_slots.CopiedSlots).next_copy_allowed_at <= view.now


# --- lost slots -------------------------------------------------------------------------------------------------------


def created(view):
    return [slot.name for slot in logical_slots.plan(view, None).create]


def test_a_placeholder_stays_until_an_operator_drops_it_or_allows_the_gap():
    lost = cycle(member_a(Phase.PRIMARY, "a", slots=SLOTS), PLACEHOLDER)
    assert (plan(lost).drop, created(lost), lost_slots.names(lost)) == ((), [], ("feed",))
    allowed = cycle(in_cluster(lost, settings=Settings(slots=SLOTS, allow_gaps=("feed",))), PLACEHOLDER)
    assert plan(allowed).drop == ("feed",) and created(cycle(allowed)) == created(cycle(lost)) == ["feed"]
    removed = cycle(in_cluster(cycle(lost, PLACEHOLDER), settings=Settings()), PLACEHOLDER)
    assert (plan(removed).drop, lost_slots.names(removed)) == (("feed",), ())


SAVED = replace(FEED, name=saved_slots.name("feed", 1, END))


def test_only_a_slot_that_may_yet_continue_is_saved():
    def saved(view):
        return gaps.streams_to_stop(view, ends_with_shutdown=False).saved

    begins_too_late = candidate(replace(FEED, confirmed_flush_lsn=END))
    after_another_primary = in_cluster(candidate(), timeline_claim=TimelineClaim(2, "c"))
    assert (saved(candidate()), saved(begins_too_late), saved(after_another_primary)) == (("feed",), (), ())


@pytest.mark.parametrize(
    ("end", "allowed", "resumes"),
    [
        ((1, END), (), True),
        (None, ("feed",), True),
        (None, (), False),
        ((1, END + 8), (), False),
        ((1, END - 8), (), False),  # the former primary's disk has gone back in time
        ((2, END), (), False),
    ],
)
def test_a_saved_slot_continues_if_the_former_primary_ended_at_the_fork_or_gaps_are_allowed(end, allowed, resumes):
    view = member_a(Phase.PRIMARY, "a", slots=SLOTS, allow_gaps=allowed)
    view = cycle(in_cluster(view, members=(Member("a"), Member("b", final_wal_end=end))), PLACEHOLDER, SAVED)
    assert [(slot.name, copy) for slot, copy in plan(view).resume] == [("feed", SAVED.name)] * resumes
    assert (plan(view).drop, created(view), slot_changes.undeclared(view)) == ((), [], ())
    assert member_key.status(view).consumers.logical == ()


@pytest.mark.parametrize(("timeline_of_b", "may_return"), [(None, True), (1, True), (2, False)])
def test_nobody_is_told_to_wait_for_a_former_primary_that_has_returned(timeline_of_b, may_return):
    view = in_cluster(member_a(Phase.PRIMARY, "a", slots=SLOTS), members=(Member("a"), Member("b", timeline=timeline_of_b)))
    (problem,) = lost_slots.problems(cycle(view, PLACEHOLDER, SAVED, timeline=2))
    assert ("the former primary returns" in problem) is may_return and "before the leader changes" in problem


def test_a_saved_slot_goes_with_the_loss_or_before_the_disk_fills():
    lost = cycle(member_a(Phase.PRIMARY, "a", slots=SLOTS), PLACEHOLDER, SAVED)
    assert created(cycle(lost, SAVED)) == ["feed"]
    for view in cycle(lost, FEED, SAVED), cycle(lost, PLACEHOLDER, SAVED, disk=DiskSpace(1, 9, 1, 9)):
        assert plan(view).drop == (SAVED.name,)


@pytest.mark.parametrize(("state", "published"), [("in production", (1, END)), ("in archive recovery", None)])
def test_a_former_primary_publishes_where_its_wal_ended_once_that_is_final(state, published):
    view = member_a(Phase.DOWN, "b", Status(END, lost_slots=("feed",)))
    down = cycle(view, control=ControlData(state, "1", END - 200, 1), wal_end=WalEnd(1, END))
    assert gaps.wal_end_to_publish(down) is None
    follows = in_cluster(down, history=History((HistoryLine(1, END, ""),), known=True))
    assert gaps.wal_end_to_publish(cycle(follows, phase=Phase.STANDBY, timeline=2, wal_end=None)) == published
    assert gaps.wal_end_to_publish(cycle(in_cluster(follows, leader=Leader("a", 2)), phase=Phase.STARTING)) is None


@pytest.mark.parametrize("slots", [SLOTS, {}])
def test_a_primary_that_goes_back_in_time_has_lost_its_slots(slots):
    restored = cycle(cycle(member_a(Phase.PRIMARY, "a", slots=slots), FEED), timeline=2)
    assert (created(restored), plan(restored).placeholders) == ([], ("feed",))


@pytest.mark.parametrize(("timeline", "lost"), [(1, ()), (2, ("feed",))])
def test_a_new_cluster_from_a_backup_has_lost_its_slots(timeline, lost):
    view = replace(member_a(Phase.PRIMARY, "a", Status(), slots=SLOTS), job=JobState(Bootstrap(), 0.0))
    assert plan(cycle(view, timeline=timeline)).placeholders == lost


@pytest.mark.parametrize(("allowed", "lost"), [((), ("feed",)), (("feed",), ())])
def test_a_promoted_standby_cluster_has_lost_the_slots_that_a_consumer_may_have_used_on_the_remote_primary(allowed, lost):
    following = cycle(member_a(Phase.STANDBY, "a", slots=SLOTS, standby_cluster=StandbyCluster("remote")))
    view = cycle(in_cluster(following, settings=Settings(slots=SLOTS, allow_gaps=allowed)))
    promoted = cycle(view, phase=Phase.PRIMARY, timeline=2)
    assert (stopped(view, ends_with_shutdown=True)[0], created(promoted)) == (lost, list(allowed))


@pytest.mark.parametrize(
    ("is_failover_slot", "permanent", "synchronized"), [(True, SLOTS, ("other",)), (False, SLOTS, ()), (True, {}, ())]
)
def test_the_leader_says_which_unknown_slots_postgresql_synchronizes(is_failover_slot, permanent, synchronized):
    view = member_a(Phase.PRIMARY, "a", slots=permanent)
    other = replace(FEED, name="other", active=True, failover=is_failover_slot)
    view = replace(view, server=replace(view.server, version=170000, slots=(other,)))
    assert gaps.for_status(view).synchronized == synchronized
