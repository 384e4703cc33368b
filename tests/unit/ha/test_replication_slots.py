"""Slots to keep and to report: the leader has none of its own, and names it all the same for its successor."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.reporting import member_key
from pgctl.ha.slots import logical_slots, slot_changes, wanted_slots
from pgctl.ha.slots.wanted_slots import Retained
from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync.planner import PublishedVoters, RequiredStandbys
from pgctl.ha.types.view import View
from pgctl.model.documents import tags
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_state import UNANSWERED, Phase, Slot
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.sync import PLACEHOLDER
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, Wall
from tests.unit.agent import snapshots


def _view() -> View:
    """I, a, lead; c does not stream."""
    still = Member(MemberName("c"), tags=tags.read({"nostream": True}))
    members = (Member(MemberName("a")), Member(MemberName("b-1")), still)
    return View(Instant(100.0), Wall(0.0), snapshots.host(), snapshots.primary(), snapshots.cluster("a", members=members))


def test_the_leader_retains_its_own_name_for_its_successor() -> None:
    assert wanted_slots.retained(_view()).names == ("a", "b_1")


def test_the_leader_has_no_slot_of_its_own() -> None:
    assert list(wanted_slots.wanted(_view(), leading=True)) == ["b_1"]


def test_without_member_slots_ttl_only_permanent_positions_are_told() -> None:
    view = _view()
    assert view.cluster is not None
    settings = Settings(member_slots_ttl=0, slots={"spare": None})
    found = tuple(Slot(name, "physical", False, Lsn(0x5000000)) for name in ("b_1", "spare"))
    view = replace(view, cluster=view.cluster._replace(settings=settings), server=replace(view.server, slots=found))
    assert wanted_slots.positions(view) == {"spare": 0x5000000, "a": 0x5000060}


def test_a_logical_slot_is_not_for_those_who_will_never_lead_in_their_own_right() -> None:
    """Not with nofailover, nostream, and what cascades from one without streaming."""
    view = _view()
    assert wanted_slots.keeps_logical(view)
    for written in ({"nofailover": True}, {"nostream": True}, {"replicatefrom": "c"}):
        assert not wanted_slots.keeps_logical(replace(view, host=snapshots.host(**written)))
    assert wanted_slots.keeps_logical(replace(view, host=snapshots.host(replicatefrom="b-1")))


def test_permanent_slots_are_for_whoever_leads_or_may_lead() -> None:
    """A consumer must not lose its slot on the primary because that is tagged nofailover."""
    view = _view()
    assert view.cluster is not None
    slots = {"archive": {"type": "physical"}, "feed": {"database": "app", "plugin": "pgoutput"}}
    view = replace(view, cluster=view.cluster._replace(settings=Settings(slots=slots)), host=snapshots.host(nofailover=True))
    assert list(wanted_slots.wanted(view, leading=True)) == ["b_1", "archive", "feed"]
    assert list(wanted_slots.wanted(replace(view, server=snapshots.standby()), leading=False)) == []


def test_a_permanent_slot_is_not_retained_as_a_members() -> None:
    """The next leader keeps it as a permanent one, this member's own among them."""
    view = _view()
    assert view.cluster is not None
    view = replace(view, cluster=view.cluster._replace(settings=Settings(slots={"a": None, "b_1": {"type": "physical"}})))
    assert wanted_slots.retained(view).names == ()
    assert list(wanted_slots.wanted(view, leading=True)) == ["b_1"]


def test_the_slot_of_a_forgotten_member_goes_unless_the_name_is_that_of_another() -> None:
    view = _view()
    assert view.cluster is not None
    old = view.memory.put(Retained(seen=(("old_1", Instant(99.0)),)))
    gone = replace(view, memory=old, cluster=view.cluster._replace(status=Status(retain_slots=("a", "b_1", "old_1"))))
    assert wanted_slots.retained(gone).names == ("a", "b_1", "old_1")
    assert wanted_slots.retained(replace(gone, forgotten=frozenset({"old-1", "b_1"}))).names == ("a", "b_1")


def test_who_leads_again_goes_by_what_the_store_retains_and_not_by_its_memory() -> None:
    """The one that led meanwhile may have forgotten a member."""
    view = _view()
    memory = view.memory.put(Retained(seen=(("old_1", Instant(99.0)),)))
    assert update_memory.update(replace(view, memory=memory)).of(Retained).seen == (("old_1", Instant(99.0)),)
    assert update_memory.update(replace(view, memory=memory, cluster=snapshots.cluster("b"))).of(Retained).seen == ()


def test_a_strict_leader_waits_no_more_for_a_synchronous_standby_that_is_forgotten() -> None:
    view = _view()
    assert view.cluster is not None
    settings = Settings(synchronous_mode=SyncMode.ON, synchronous_mode_strict=True)
    view = replace(view, cluster=view.cluster._replace(settings=settings))
    listed = PublishedVoters(frozenset({"old", "b-1"}))
    assert sync_candidates.goal(view, listed).published == listed
    assert sync_candidates.goal(replace(view, forgotten=frozenset({"OLD"})), listed).published.voters == {"b-1"}
    last = sync_candidates.goal(replace(view, forgotten=frozenset({"old"})), PublishedVoters(frozenset({"old"})))
    assert last == (PublishedVoters(), RequiredStandbys(frozenset({PLACEHOLDER}), 1))


def test_settings_that_cannot_be_read_drop_nothing() -> None:
    view, cluster = _view(), _view().cluster
    assert cluster is not None
    barman = Slot("backup_barman", "physical", False)

    def gone(config: dict[str, object]) -> tuple[str, ...]:
        return slot_changes.plan(_next(replace(view, cluster=cluster._replace(config=config)), barman), leading=True).drop

    assert gone({}) == gone({"ignore_slots": [{"name": "other"}], "slots": {"a": None}}) == ("backup_barman",)
    assert gone({"ignore_slots": {"backup_barman": {"type": "physical"}}}) == gone({"ignore_slots": ["backup_barman"]}) == ()
    assert gone({"slots": ["backup_barman"]}) == gone({"permanent_slots": "backup_barman"}) == ()


def _with_lost_feed(leader: str, **positions: int) -> View:
    view, slots = _view(), {"feed": {"type": "logical", "database": "app", "plugin": "pgoutput"}}
    assert view.cluster is not None
    lost = Slot("feed", "logical", False, None, Lsn(0x5000000), "app", "pgoutput", wal_status="lost")
    cluster = snapshots.cluster(leader, members=view.cluster.members)
    cluster = cluster._replace(settings=Settings(slots=slots), status=cluster.status._replace(slots=positions))
    phase = Phase.PRIMARY if leader == "a" else Phase.STANDBY
    return replace(view, cluster=cluster, server=replace(view.server, phase=phase, slots=(lost,)))


def test_an_invalidated_logical_slot_is_kept_and_reported_so_its_consumer_gets_an_error() -> None:
    view = _with_lost_feed("a", feed=0x5000000)
    assert slot_changes.plan(view, leading=True).drop == ()
    assert "feed" not in wanted_slots.positions(view)
    assert [problem[:32] for problem in member_key.problems(view)] == ["logical slot feed is invalidated"]


def test_a_standby_replaces_an_invalidated_logical_slot_only_if_the_leader_has_a_sound_one() -> None:
    assert slot_changes.plan(_with_lost_feed("b-1"), leading=False).drop == ()
    assert slot_changes.plan(_with_lost_feed("b-1", feed=0x5000000), leading=False).drop == ("feed",)


def _next(view: View, *slots: Slot, **changes: object) -> View:
    """The next cycle, which finds these slots."""
    later = replace(view, server=replace(view.server, slots=slots, **changes))
    return replace(later, memory=update_memory.update(later))


def _created(view: View) -> list[str]:
    return [slot.name for slot in logical_slots.plan(view, None).create]


def _of_feed(leader: str, **positions: int) -> View:
    view = _with_lost_feed(leader, **positions)
    return replace(view, cluster=view.cluster._replace(config={}))


FEED = Slot("feed", "logical", False, Lsn(0x5000000), Lsn(0x5000000), "app", "pgoutput")


def test_a_slot_that_a_new_primary_lacks_stays_lost_until_an_operator_creates_it() -> None:
    view = _next(_of_feed("a", feed=0x5000000))
    status = member_key.status(view)
    assert (_created(view), status.lost_slots, "feed" in status.slots) == ([], ("feed",), False)
    assert "pg_drop_replication_slot('feed')" in member_key.problems(view)[0]
    new_agent = _next(replace(_of_feed("a"), cluster=view.cluster._replace(status=status)))
    emptied_dcs = _next(replace(view, cluster=view.cluster._replace(status=Status())))
    assert _created(new_agent) == _created(emptied_dcs) == []
    fixed = _next(new_agent, FEED)
    assert member_key.status(fixed).lost_slots == member_key.problems(fixed) == ()


@pytest.mark.parametrize(("positions", "pair"), [({"feed": 0x5000000}, None), ({}, Pair("id", "dr")), ({}, None)])
def test_a_promoted_standby_cluster_creates_no_slot_that_a_consumer_may_have_used(positions, pair) -> None:
    view = _of_feed("a", **positions)
    following = view.settings._replace(standby_cluster=StandbyCluster(host="other"), pair=pair)
    demoted = _next(replace(view, cluster=view.cluster._replace(settings=following)), phase=Phase.STANDBY)
    new_agent = replace(_of_feed("a"), cluster=view.cluster._replace(status=member_key.status(demoted)))
    assert _created(_next(new_agent)) == []


@pytest.mark.parametrize("synced", [False, True])
def test_a_standby_cluster_drops_its_failover_slot_if_it_can(synced) -> None:
    view = _of_feed("a", feed=0x5000000)
    following = view.cluster._replace(settings=view.settings._replace(standby_cluster=StandbyCluster(host="other")))
    demoted = _next(replace(view, cluster=following), replace(FEED, failover=True, synced=synced), phase=Phase.STANDBY)
    assert slot_changes.plan(demoted, leading=True).drop == (() if synced else ("feed",))


def test_a_slot_is_created_if_it_is_new_or_was_dropped_on_the_primary() -> None:
    assert _created(_next(_of_feed("a"))) == ["feed"]
    for dropped in FEED, replace(FEED, wal_status="lost", restart_lsn=None):
        assert _created(_next(_next(_of_feed("a", feed=0x5000000), dropped))) == ["feed"]


def test_a_primary_that_gives_no_session_has_lost_no_slot() -> None:
    status = member_key.status(_next(_of_feed("a", feed=0x5000000), problem=UNANSWERED))
    assert (status.lost_slots, status.slots["feed"]) == ((), 0x5000000)


def test_a_standby_publishes_a_slot_that_is_not_ready() -> None:
    view = _of_feed("b-1", feed=0x5000000)
    for slots in (), (replace(FEED, confirmed_flush_lsn=None),), (replace(FEED, confirmed_flush_lsn=Lsn(0x5000060)),):
        member = member_key.member(_next(view, *slots, version=160000))
        assert member.unready_slots == ("feed",) and "feed is not ready here" in member.problems[0]
    assert member_key.member(_next(view, FEED, version=160000)).problems == ()
    without_stream = member_key.member(_next(replace(view, host=snapshots.host(nostream=True))))
    assert (without_stream.unready_slots, without_stream.problems) == (("feed",), ())


def test_a_logical_slot_that_is_still_being_created_is_not_published() -> None:
    """Its creation may fail, as for a missing plugin. It would then count as lost, and never be tried again."""
    view = _with_lost_feed("a")
    unfinished = Slot("feed", "logical", True, Lsn(0x5000000), None, "app", "pgoutput")
    assert "feed" not in wanted_slots.positions(replace(view, server=replace(view.server, slots=(unfinished,))))


@pytest.mark.parametrize(
    ("slot", "settings", "is_dropped"),
    [
        (Slot("barman", "physical", True), Settings(), True),
        (Slot("barman", "physical", True), Settings(slots={"barman": None}), False),
        (Slot("barman", "physical", True), Settings(slots={"barman": {"type": "fisical"}}), False),
        (Slot("barman", "physical", True), Settings(ignore_slots=({"type": "physical"},)), False),
        (Slot("barman", "physical", True, temporary=True), Settings(), False),
        (Slot("feed", "logical", True), Settings(slots={"feed": None}), True),  # it is declared as a physical one
        (Slot("feed", "logical", True, failover=True), Settings(), False),
        (Slot("pg_16394_sync_16385_7", "logical", True), Settings(), False),
        (Slot("b_1", "physical", True), Settings(), False),
    ],
)
def test_a_slot_is_undeclared_if_a_standby_would_drop_it_without_its_client(slot, settings, is_dropped) -> None:
    def with_slot(*, active, pause=False):
        view = _view()
        server = replace(view.server, slots=(replace(slot, active=active, restart_lsn=Lsn(1)),))
        cluster = view.cluster._replace(config={}, settings=settings._replace(pause=pause))
        return replace(view, cluster=cluster._replace(leader=cluster.leader._replace(name="c")), server=server)

    assert bool(slot_changes.plan(with_slot(active=False), leading=True).drop) is is_dropped
    assert bool(slot_changes.undeclared(with_slot(active=True))) is is_dropped
    assert bool(slot_changes.undeclared(with_slot(active=True, pause=True))) is is_dropped
