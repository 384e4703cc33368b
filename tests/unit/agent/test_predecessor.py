"""What a new agent takes over, after each kind of program has managed the member."""

import hashlib
import json
from dataclasses import replace

import pytest

from pgctl.agent import predecessor
from pgctl.agent.fencing import record as fence_record
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.shared.disk_record import boot_id
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.model.stored import leader_record
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.postgresql.config.last_manager import Manager
from tests.unit.agent.fakes import FakeAgent, FakePromiseFile

RECORD = LeaderRecord("a", "a", "state")


def start(run_dir, record, last_manager=Manager.THIS_RELEASE, failing=()):
    """Returns the record that a new agent uses, and the one that it leaves on the disk."""
    agent = FakeAgent()
    agent.leader_record_file.kept, agent.leader_record_file.failing = record, failing
    predecessor.take_over(replace(agent.services, fence=adopted_fence(run_dir)), last_manager)
    return agent.services.leader_record.read(), agent.leader_record_file.kept


def adopted_fence(run_dir):
    fence = Fence(str(run_dir), str(run_dir))
    fence.adopt()
    return fence


def run_earlier_release(run_dir):
    (run_dir / fence_record.RECORD_FILE).write_bytes(fence_record.FenceRecord(agent_pid=1).pack(boot_id()))


def test_a_record_outlives_agents_of_this_release(tmp_path):
    assert [start(tmp_path, RECORD), start(tmp_path, RECORD)] == [(RECORD, RECORD)] * 2


@pytest.mark.parametrize("manager", [Manager.EARLIER_RELEASE, Manager.OTHER, Manager.NONE])
def test_a_record_does_not_outlive_another_manager_and_a_boot(tmp_path, manager):
    assert start(tmp_path, RECORD, manager) == (None, None)


def test_an_aborted_start_does_not_hide_an_earlier_release(tmp_path):
    run_earlier_release(tmp_path)
    adopted_fence(tmp_path)
    assert start(tmp_path, RECORD) == (None, None)
    assert start(tmp_path, RECORD) == (RECORD, RECORD)  # this one was written afterwards


def test_a_record_that_cannot_be_removed_stays_outdated(tmp_path):
    run_earlier_release(tmp_path)
    assert start(tmp_path, RECORD, failing=("remove",)) == (None, RECORD)
    assert start(tmp_path, RECORD) == (None, None)


def test_a_record_from_before_the_signature_survives_the_upgrade_but_not_patroni(tmp_path):
    fields = {"owner": "a", "leader": "a", "state": "state"}
    checksum = hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()[:16]
    record = leader_record.read({"record": fields, "checksum": checksum})
    assert record == RECORD._replace(signs_configuration=False)
    assert start(tmp_path, record, Manager.EARLIER_RELEASE) == (record, record)
    assert start(tmp_path, record, Manager.OTHER) == (None, None)


@pytest.mark.parametrize(("manager", "is_unknown"), [(Manager.EARLIER_RELEASE, False), (Manager.OTHER, True)])
def test_what_patroni_has_promised_is_unknown(manager, is_unknown):
    agent = FakeAgent()
    now = agent.clock.now()
    ended = Promise(now - 1, Ping("b", "", ""))
    file = FakePromiseFile(ended)
    promise = SharedPromise(agent.lease, file, lambda: False)
    predecessor.take_over(replace(agent.services, promise=promise), manager)
    assert file.kept == (Promise(now) if is_unknown else ended)
    assert (promise.read().end(agent.settings.ttl) > now) is is_unknown
