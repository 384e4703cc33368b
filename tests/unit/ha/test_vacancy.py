"""Whether the leader before this one may still accept writes."""

from dataclasses import replace

import pytest

from pgctl.ha import readings
from pgctl.ha.failover import succession
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.update_memory import update
from pgctl.model.documents import cluster_documents
from pgctl.model.members.member import Member, MemberName, Role, State
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.wal.history import TimelineClaim
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant
from tests.unit.ha.journals import view

A = MemberName("a")
LED = Cluster(
    "demo",
    leader=Leader(A, Revision(1)),
    members=(Member(A, role=Role.PRIMARY, api_url="http://a:8008/"),),
    initialize="7000000000000000001",
    settings=Settings(ttl=20),
    status=Status(Lsn(700)),
)


def after(cluster, at=100.0):
    """The view of a standby that saw `LED`, and then `cluster`."""
    standby = ServerState(Phase.STANDBY, timeline=1, lsn=Lsn(600))
    seen = replace(view(), now=Instant(at - 1), cluster=LED, server=standby)
    then = replace(seen, now=Instant(at), cluster=cluster, memory=update(seen))
    return replace(then, memory=update(then))


def test_a_leader_whose_lease_ended_is_not_waited_for():
    assert not succession.lease_left(after(LED._replace(leader=None)))


def test_a_store_that_lost_its_keys_says_nothing_of_the_lease():
    lost = after(Cluster("demo", initialize="7000000000000000001"))
    assert succession.lease_left(lost)
    assert succession.lease_left(replace(lost, now=Instant(119.9)))
    assert not succession.lease_left(replace(lost, now=Instant(120.0)))


def test_its_answer_is_waited_for_and_counts():
    lost = after(Cluster("demo", initialize="7000000000000000001"))
    asked = readings.peers(lost)
    assert asked is not None and [name for name, _ in asked.members] == ["a"] and not asked.optional
    heard = PeerStatus("a", reachable=True, state=State.RUNNING, lsn=Lsn(700))
    assert not succession.lease_left(replace(lost, peers=(heard,)))
    assert succession.lease_left(replace(lost, peers=(replace(heard, primary=True),)))


def test_a_leader_that_is_seen_again_ends_the_wait():
    lost = after(Cluster("demo", initialize="7000000000000000001"))
    again = replace(lost, now=Instant(101), cluster=LED)
    assert update(again).of(Vacancy).former_lease_until is None


@pytest.mark.parametrize(("is_paused", "optional"), [(True, set()), (False, {"a"})])
def test_the_answer_of_a_leader_that_was_lost_in_a_pause_is_waited_for(is_paused, optional):
    key = LED.members[0]._replace(pause=is_paused, role=Role.PRIMARY, state=State.RUNNING)
    seen = after(LED._replace(members=(key,)))
    seen = replace(seen, now=Instant(1000), cluster=LED._replace(leader=None, members=()))
    assert readings.peers(replace(seen, memory=update(seen))).optional == optional


def test_a_member_that_has_led_between_two_readings_is_the_predecessor():
    b = Member(MemberName("b"), role=Role.PRIMARY, state=State.RUNNING, pause=True)
    unseen = after(LED._replace(leader=None, members=(*LED.members, b), timeline_claim=TimelineClaim(2, b.name)))
    unseen = replace(unseen, host=replace(unseen.host, name=MemberName("c")))
    assert succession.objection(unseen).text == "the primary of b may still run without a fence"


def test_a_standby_that_has_begun_a_recovery_is_not_taken_for_the_predecessor():
    claim = TimelineClaim(2, "c", without_lock=True)
    stored = cluster_documents.read_timeline_claim(cluster_documents.write_timeline_claim(claim))
    assert after(LED._replace(leader=None, timeline_claim=stored)).recall(Vacancy).former_leader == LED.leader_name
