"""What a standby has confirmed is remembered, published and passed on, also when it comes back with less."""

from dataclasses import replace

import pytest

from pgctl.ha.lease import failsafe
from pgctl.ha.replication import confirmed_wal, own_data, progress
from pgctl.ha.replication.progress import Progress
from pgctl.ha.reporting import member_key
from pgctl.model.documents import cluster_documents
from pgctl.model.failover import failover_outcome
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.wal.confirmed import ConfirmedWal
from tests.scenarios import reader

LEADER = (
    "host a\nmember b streams\nleader a leased\nlease 27\nsync on strict published a,b\nserver primary timeline 1 lsn 0/900"
)


def observed(text, before=None):
    view = reader.read(text.split("\n"))
    if before is not None:
        view = replace(view, memory=before.memory)
    return replace(view, memory=view.memory.put(confirmed_wal.observe(view)))


def test_status_has_no_such_position_while_a_slot_shows_what_the_standby_has_confirmed():
    assert member_key.status(observed(f"{LEADER}\nwalsender b lsn 0/800 sync\nslot b at 0/800")).confirmed == {}


@pytest.mark.parametrize("slots", ["", "\nsetting member_slots_ttl 0\nslot b at 0/800"], ids=["no slot", "not published"])
def test_status_always_has_the_position_of_a_standby_whose_slot_it_lacks(slots):
    assert member_key.status(observed(f"{LEADER}\nwalsender b lsn 0/800 sync{slots}")).confirmed == {"b": 0x800}


@pytest.mark.parametrize(("flushed", "candidates"), [(None, ("b",)), (0x800, ("b",)), (0x100, ())])
def test_an_earlier_answer_of_a_standby_without_a_slot_is_no_sign_of_a_loss(flushed, candidates):
    view = observed(f"{LEADER}\nconfirmed b 0/800\nwalsender b lsn 0/{flushed or 0:X} sync")
    leader = PeerStatus("a", reachable=True, state="running", primary=True, senders=view.server.senders if flushed else None)
    statuses = {"a": leader, "b": PeerStatus("b", reachable=True, state="running", lsn=0x100, timeline=1)}
    assert failover_outcome.if_leader_fails(view.cluster, statuses).candidates == candidates


@pytest.mark.parametrize("now", ["\nwalsender b lsn 0/100 sync", "\nslot b at 0/100", ""], ids=["behind", "slot", "gone"])
def test_status_keeps_what_a_standby_had_confirmed(now):
    view = observed(LEADER + now, before=observed(f"{LEADER}\nwalsender b lsn 0/800 sync"))
    stored = cluster_documents.read_status(cluster_documents.write_status(member_key.status(view)))
    assert stored.confirmed == {"b": 0x800}
    assert failsafe.members_to_ask(view).ping.slots["b"] == 0x800


@pytest.mark.parametrize("stored", ["status-slots b 0/800", "confirmed b 0/800"])
def test_a_new_agent_continues_with_the_position_in_status(stored):
    assert member_key.status(observed(f"{LEADER}\n{stored}\nwalsender b lsn 0/100 sync")).confirmed == {"b": 0x800}


@pytest.mark.parametrize("stored", ["status-slots b 0/A00", "cluster timeline 2 promoted b\nstatus-slots b 0/800"])
def test_a_position_of_another_history_is_dropped(stored):
    assert member_key.status(observed(f"{LEADER}\n{stored}\nwalsender b lsn 0/100 sync\nslot b at 0/100")).confirmed == {}


def test_a_standby_keeps_the_highest_positions_of_a_leader_in_failsafe_mode_until_a_leader_has_the_lock():
    standby = "host c\nserver standby timeline 1 lsn 0/900"
    view = observed(f"{standby}\npromise a 12 slots b:0/100", before=observed(f"{standby}\npromise a 12 slots b:0/800"))
    assert view.recall(ConfirmedWal) == ConfirmedWal(1, {"b": 0x800})
    assert observed(f"{standby}\nleader a", before=view).recall(ConfirmedWal) == ConfirmedWal()


def test_a_former_primary_remembers_a_standby_that_has_more_wal():
    view = observed("host a\nsync on published a,b\nserver standby timeline 1 lsn 0/100\npeer b timeline 1 lsn 0/800")
    assert confirmed_wal.with_answers(view).recall(ConfirmedWal) == ConfirmedWal(1, {"b": 0x800})


@pytest.mark.parametrize(("lsn", "candidates"), [(0x100, ()), (0x800, ("b",))])
def test_no_failover_is_forecast_to_a_standby_that_has_yet_to_get_back_what_it_confirmed(lsn, candidates):
    cluster = observed(f"{LEADER}\nconfirmed b 0/800\nstatus-slots b 0/100").cluster
    statuses = {"b": PeerStatus("b", reachable=True, state="running", lsn=lsn, timeline=1)}
    assert failover_outcome.if_leader_fails(cluster, statuses).candidates == candidates


@pytest.mark.parametrize(("lsn", "candidates"), [(0x100, ()), (0x800, ("a",))])
def test_no_failover_is_forecast_to_a_stale_leader_whose_standby_is_silent(lsn, candidates):
    cluster = observed("host a\ncluster optime 0/800\nmember a\nsync on published a,b\nserver standby").cluster
    statuses = {"a": PeerStatus("a", reachable=True, state="running", lsn=lsn, timeline=1)}
    assert failover_outcome.if_leader_fails(cluster, statuses).candidates == candidates


FOLLOWS = "leader a\nserver standby streaming lsn 0/800"


@pytest.mark.parametrize(
    ("states", "is_unverified"),
    [
        ((FOLLOWS, "server standby lsn 0/800"), False),
        ((FOLLOWS, "server down", "server standby lsn 0/800"), True),
        ((FOLLOWS, "server standby lsn 0/100", "server standby lsn 0/200"), True),
        ((FOLLOWS, "server down", FOLLOWS, "server standby lsn 0/800"), False),
        (("server primary lsn 0/800", "server down"), False),
        (("server primary lsn 0/800", FOLLOWS, "server down", "server standby lsn 0/800"), True),
    ],
)
def test_the_data_of_a_standby_are_unverified_from_each_start_until_it_streams(states, is_unverified):
    last = Progress()
    for state in states:
        view = reader.read(f"host b\n{state}".split("\n"))
        last = progress.observe(replace(view, memory=view.memory.put(last)))
    assert own_data.is_unverified(replace(view, memory=view.memory.put(last))) is is_unverified
