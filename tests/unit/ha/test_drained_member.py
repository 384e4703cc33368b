"""What a drain changes on the member, and what it keeps."""

from dataclasses import replace

import pytest

from pgctl.dcs.kubernetes.options import LabelNames, pod_labels
from pgctl.ha.replication import upstreams
from pgctl.ha.reporting import member_key
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import MemberConfig, View
from pgctl.model.documents.member_document import write_member
from pgctl.model.members.member import Member, Tags
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Cluster, Leader, Status
from pgctl.model.stored.drains import Drain

CLUSTER = Cluster("prod", Leader("a", 1), (Member("a"), Member("b")), drains={"b": Drain(until=9000, complete=True)})


def view_of(name, cluster=CLUSTER):
    return View(5000, 5000, MemberConfig(name, "", "", "").with_drain(cluster), ServerState(Phase.STANDBY), cluster)


@pytest.mark.parametrize(
    ("leader", "complete", "applies"), [("a", False, True), (None, True, True), (None, False, False), ("b", True, False)]
)
def test_when_a_drain_applies(leader, complete, applies):
    cluster = CLUSTER._replace(leader=leader and Leader(leader, 1), drains={"b": Drain(complete=complete)})
    assert member_key.member(view_of("b", cluster)).tags.nofailover is applies


def test_its_pod_leaves_the_service_of_the_standbys():
    assert pod_labels(LabelNames(), write_member(member_key.member(view_of("b"))), is_leader=False) == {"role": None}


def test_it_keeps_the_slots_of_a_candidate():
    assert wanted_slots.keeps_logical(view_of("b")) and "a" in wanted_slots.wanted(view_of("b"), leading=False)


def test_the_leader_keeps_its_slot_for_the_announced_time():
    absent = CLUSTER._replace(members=(Member("a"),), status=Status(retain_slots=("a", "b")))
    view = replace(view_of("a", absent), memory=Memory().put(wanted_slots.Retained((("b", 0),))))
    assert wanted_slots.retained(view).names == ("a", "b")
    assert wanted_slots.retained(replace(view, wall=9001)).names == ("a",)


@pytest.mark.parametrize(("drained", "followed"), [(False, "b"), (True, "a")])
def test_a_standby_that_cascades_from_it_follows_the_leader_meanwhile(drained, followed):
    tags = Tags(replicatefrom="b")
    cascading = Member("c", state="running", tags=tags)
    cluster = CLUSTER._replace(members=(Member("a"), Member("b", state="running", drained=drained), cascading))
    view = view_of("c", cluster)
    assert upstreams.member_to_follow(replace(view, host=replace(view.host, tags=tags))).name == followed
    assert wanted_slots.should_stream_from_here(view_of("a", cluster), cascading, leading=True) is drained
