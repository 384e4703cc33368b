"""The conditions of `resumption` whose absence no simulated history shows. Each case lacks only one of them."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgctl.ha.failover import superseded
from pgctl.ha.lease import failsafe
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.outage import leader_records, resumption
from pgctl.ha.types.effects import ExtendLease, FailsafeAnswers, HoldLease
from pgctl.ha.types.view import Lease
from pgctl.model.server.server_state import UNKNOWN_END, Phase, WalEnd
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import TimelineClaim
from tests.scenarios import reader

LISTED = {name: f"http://{name}:8008/patroni" for name in "ab"}


def stored(view, **keys):
    return replace(view, cluster=view.cluster._replace(**keys))


def configured(view, **settings):
    return stored(view, settings=view.settings._replace(**settings))


def remembering(view, topology):
    return replace(view, memory=view.memory.put(topology))


def leader():
    view = reader.read(["host a", "leader a", "lease 20", "member b", "server primary timeline 1 lsn 0/5000000"])
    view = stored(configured(view, failsafe_mode=True), failsafe=LISTED, config={"failsafe_mode": True})
    return remembering(view, Topology(LISTED))


def new_record(view, *effects):
    request = leader_records.update(view, SimpleNamespace(effects=effects, memory=view.memory))
    return request and request.record


def leader_with_record():
    view = replace(leader(), leader_record=new_record(leader()))
    assert view.leader_record.members == LISTED and not leader_records.is_outdated(view)
    return view


UNSETTLED = {
    "a write of /failsafe is unanswered": lambda view: remembering(view, Topology(LISTED, {"c": "http://c"})),
    "the reading lacks its write of /failsafe": lambda view: remembering(view, Topology({**LISTED, "c": "http://c"})),
    "/sync is about to change": lambda view: configured(view, synchronous_mode=SyncMode.ON),
    "it is not promoted yet": lambda view: replace(view, server=replace(view.server, phase=Phase.STANDBY)),
    "the cluster is paused": lambda view: configured(view, pause=True),
}


@pytest.mark.parametrize("case", UNSETTLED)
def test_a_leader_writes_no_record_while(case):
    assert new_record(leader()) is not None
    assert new_record(UNSETTLED[case](leader())) is None


@pytest.mark.parametrize(
    "change",
    [
        {"failsafe": {"a": LISTED["a"]}},
        {"sync": SyncState("a", ("b",))},
        {"config": {"failsafe_mode": True, "ttl": 60}},
        {"timeline_claim": TimelineClaim(timeline=2, member="b")},
        {"initialize": "1"},
        {"leader": None},
    ],
    ids=lambda change: next(iter(change)),
)
def test_a_change_in_the_dcs_outdates_the_record(change):
    assert leader_records.must_go_at_once(stored(leader_with_record(), **change))


def test_a_promoted_partner_outdates_the_record_even_without_the_dcs(monkeypatch):
    view = replace(leader_with_record(), cluster=None)
    assert not leader_records.must_go_at_once(view)
    monkeypatch.setattr(superseded, "is_superseded", lambda view: True)
    assert leader_records.must_go_at_once(view)
    assert new_record(leader()) is None


@pytest.mark.parametrize("change", [{}, {"phase": Phase.DOWN}, {"timeline": 2}, {"system_identifier": "1"}], ids=str)
def test_a_lease_is_inherited_only_with_the_recorded_primary_running(change):
    view = leader_with_record()
    assert resumption.may_inherit_lease(view.leader_record, replace(view.server, **change)) is (not change)


@pytest.mark.parametrize(
    ("on_disk", "end"), [(WalEnd(1, 0x800), WalEnd(1, 0x800)), (None, WalEnd(1, 0x100)), (UNKNOWN_END, None)], ids=str
)
def test_a_delayed_standby_reports_the_wal_that_it_has_yet_to_replay(on_disk, end):
    view = leader()
    started = {"phase": Phase.STANDBY, "timeline": 1, "lsn": 0x100, "receive_lsn": None, "apply_delay": 3600.0}
    assert resumption.end_of_wal(replace(view, server=replace(view.server, **started, wal_end=on_disk))) == end


@pytest.mark.parametrize("change", [{}, {"objectors": ("b",)}, {"without_record": ("b",)}, {"members": {"a": ""}}], ids=str)
def test_a_leader_that_can_never_resume_holds_up_no_election(change):
    record = leader_with_record().leader_record._replace(without_record=())
    assert resumption.may_resume(record._replace(**change)) is (not change)


@pytest.mark.parametrize(("promise_ends_in", "is_stale"), [(-1, False), (1, True), (3, False)])
def test_a_position_from_before_the_end_of_a_promise_is_stale(promise_ends_in, is_stale):
    view = reader.read(["host b", "server standby lsn 0/5000000"])
    promise = Promise(view.now + promise_ends_in, Ping("a", "", ""))
    assert failsafe.predates_end_of_promise(view, promise, view.now + 2) is is_stale


@pytest.mark.parametrize("refused", [(), (("c", "no answer"),)])
def test_only_a_round_without_a_refusal_renews_the_record(refused):
    view = leader_with_record()
    answers = FailsafeAnswers(view.now, (("b", None),), refused, states={"b": "older"})
    effects = () if refused else (ExtendLease(view.now + 30),)
    record = new_record(replace(view, cluster=None, failsafe_answers=answers), *effects)
    assert (record and record.expected_states) == (None if refused else {"b": "older"})


@pytest.mark.parametrize(
    ("has_lock_again", "promises_left", "is_new_leader"), [(True, 1, False), (True, -1, True), (False, -1, True)]
)
def test_a_leader_is_new_unless_it_has_the_lock_again_before_its_promises_end(has_lock_again, promises_left, is_new_leader):
    """Without the lock, its request for it has arrived late, and the answer is lost."""
    view = leader()
    promises = Lease(held=True, deadline=view.now + promises_left, failsafe=True)
    topology = failsafe.observe(replace(view, now=view.now - 5, lease=promises))
    later = replace(remembering(view, topology), lease=view.lease if has_lock_again else promises)
    assert failsafe.observe(later) == (Topology() if is_new_leader else Topology(LISTED))


@pytest.mark.parametrize("is_fenced", [True, False])
def test_a_fenced_leader_keeps_its_record_when_it_creates_the_lock_again(is_fenced):
    assert leader_records.survives(leader_with_record().leader_record, HoldLease(), is_fenced=is_fenced) is is_fenced
