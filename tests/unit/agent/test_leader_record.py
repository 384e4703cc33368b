"""The leader record: its file, and the guard that removes it before a member changes who leads."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.agent import leadership
from pgctl.agent.shared.leader_record import LeaderRecordFile, SharedLeaderRecord
from pgctl.ha.types.effects import EffectOutcome, ExtendLease, HoldLease, MoveFence, Resign, WriteFailsafe, WriteSync
from pgctl.model.server import agent_files
from pgctl.model.stored.failsafe import Ping
from pgctl.model.stored.leader_record import LeaderRecord, ReplicationSettings
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import ServerError
from tests.unit.agent.fakes import FakeAgent, FakeLeaderRecordFile

TTL = 12
MEMBERS = {"a": "http://a:8008/patroni", "bü": "http://b:8008/patroni"}
OWN = LeaderRecord("a", "a", "state", MEMBERS, SyncState("a", ("bü",)), "7" * 19, 3)
OTHERS = OWN._replace(leader="bü")


def loaded(file, owner="a"):
    shared = SharedLeaderRecord(file)
    shared.load(owner, is_outdated=False)
    return shared


def agent_with(record):
    agent = FakeAgent()
    agent.services.leader_record.keep(record, agent.clock.now(), TTL)
    agent.driver.begin()
    return agent


@pytest.mark.parametrize("names", [None, "", 'ANY 1 ("bü")'])
def test_the_next_agent_reads_the_whole_record(tmp_path, names):
    record = OWN._replace(without_record=("bü",), replication=ReplicationSettings("c", "url", names, True, True, ("b",)))
    loaded(LeaderRecordFile(tmp_path)).keep(record, 0, TTL)
    assert loaded(LeaderRecordFile(tmp_path)).read() == record
    assert loaded(LeaderRecordFile(tmp_path), "a clone").read() is None


@pytest.mark.parametrize(("old", "new"), [('"timeline": 3', '"timeline": 4'), ('"}', ""), ("format 1", "format 2")])
def test_a_damaged_or_later_file_vouches_for_nothing_and_can_be_removed(tmp_path, old, new):
    LeaderRecordFile(tmp_path).save(OWN)
    (tmp_path / agent_files.LEADER_RECORD.name).write_text(
        (tmp_path / agent_files.LEADER_RECORD.name).read_text().replace(old, new)
    )
    shared = loaded(LeaderRecordFile(tmp_path))
    assert shared.read() is None
    shared.keep(None, 0, TTL)
    assert not list(tmp_path.iterdir())


def test_a_full_disk_leaves_no_record():
    file = FakeLeaderRecordFile(OWN)
    shared = loaded(file)
    file.failing = ("save",)
    with pytest.raises(ServerError):
        shared.keep(OTHERS, 0, TTL)
    assert (shared.read(), file.kept) == (None, None)


CHANGES = [
    (OTHERS, HoldLease()),
    (OTHERS, WriteSync(OWN.sync, 0)),
    (OWN, WriteSync(SyncState("a"), 0)),
    (OWN, WriteFailsafe({**MEMBERS, "c": "url"}, 0)),
    (OWN, Resign()),
]


@pytest.mark.parametrize(("record", "change"), CHANGES)
def test_a_change_of_leadership_needs_the_record_removed(record, change):
    agent = agent_with(record)
    before = agent.store.read(budget=1)
    agent.leader_record_file.failing = ("remove",)
    assert agent.driver.perform(change).outcome is EffectOutcome.REJECTED
    assert (agent.store.read(budget=1), agent.services.leader_record.read()) == (before, record)
    agent.leader_record_file.failing = ()
    assert agent.driver.perform(change).outcome is EffectOutcome.APPLIED
    assert agent.leader_record_file.kept is None


@pytest.mark.parametrize("change", [WriteSync(OWN.sync, 0), WriteFailsafe(MEMBERS, 0)])
def test_a_leader_repeats_what_it_has_recorded_without_its_disk(change):
    agent = agent_with(OWN)
    agent.leader_record_file.failing = ("save", "remove")
    assert agent.driver.perform(change).outcome is EffectOutcome.APPLIED


def test_an_election_from_before_a_promise_does_not_count_after_it():
    agent = agent_with(OTHERS)
    assert agent.promise.accept(Ping("bü", "", ""), agent.clock.now(), agent.clock.now) is None
    assert "just promised" in agent.driver.perform(HoldLease()).reason
    assert agent.leader_record_file.kept == OTHERS


def test_a_reading_that_lags_does_not_bring_the_record_back():
    agent = agent_with(OTHERS)
    shared = agent.services.leader_record
    agent.driver.perform(HoldLease())
    shared.keep(OTHERS, agent.clock.now(), TTL)
    assert shared.read() is None
    shared.keep(OTHERS, agent.clock.now() + agent.driver.settings.ttl, TTL)
    assert shared.read() == OTHERS


def test_an_inherited_lease_restarts_the_watchdog_only_with_the_promises(tmp_path):
    agent = FakeAgent(watchdog="required", run_dir=str(tmp_path))
    agent.fence.arm(agent.clock.now() + 5, 2)
    agent.lease.hold_without_dcs(agent.clock.now() + 5, 2, inherited=True)
    leadership.check_watchdog(agent.services, agent.driver.settings)
    agent.driver.perform(MoveFence(armed=True))
    assert agent.device.told == []
    agent.driver.perform(ExtendLease(agent.clock.now() + TTL))
    assert agent.services.watchdog.open


def test_a_record_in_a_directory_that_cannot_be_written_is_made_void(tmp_path, monkeypatch):
    LeaderRecordFile(tmp_path).save(OWN)
    with monkeypatch.context() as patch:
        patch.setattr(Path, "unlink", Mock(side_effect=PermissionError))
        LeaderRecordFile(tmp_path).remove()
        assert loaded(LeaderRecordFile(tmp_path)).read() is None
