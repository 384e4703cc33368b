"""What a new agent takes over, after each kind of program has managed the member."""

import hashlib
import json
from dataclasses import replace

import pytest

from pgctl.agent import predecessor
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.model.stored import leader_record
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.postgresql.config.last_manager import Manager
from tests.unit.agent.fakes import FakeAgent, FakePromiseFile

RECORD = LeaderRecord("a", "a", "state")


def start(record, last_manager=Manager.PGCTL, failing=()):
    """Returns the record that a new agent uses, and the one that it leaves on the disk."""
    agent = FakeAgent()
    agent.leader_record_file.kept, agent.leader_record_file.failing = record, failing
    predecessor.take_over(agent.services, last_manager)
    return agent.services.leader_record.read(), agent.leader_record_file.kept


def test_a_record_outlives_agents_of_pgctl():
    assert start(RECORD) == (RECORD, RECORD)


@pytest.mark.parametrize("manager", [Manager.OTHER, Manager.NONE])
def test_a_record_does_not_outlive_another_manager_and_a_boot(manager):
    assert start(RECORD, manager) == (None, None)


def test_a_record_that_cannot_be_removed_is_not_used():
    assert start(RECORD, Manager.OTHER, failing=("remove",)) == (None, RECORD)


@pytest.mark.parametrize("retired", [{}, {"signs_configuration": True}])
def test_the_record_of_an_earlier_release_is_read(retired):
    fields = {"owner": "a", "leader": "a", "state": "state", **retired}
    checksum = hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()[:16]
    assert leader_record.read({"record": fields, "checksum": checksum}) == RECORD


@pytest.mark.parametrize(("manager", "is_unknown"), [(Manager.PGCTL, False), (Manager.OTHER, True)])
def test_what_patroni_has_promised_is_unknown(manager, is_unknown):
    agent = FakeAgent()
    now = agent.clock.now()
    ended = Promise(now - 1, Ping("b", "", ""))
    file = FakePromiseFile(ended)
    promise = SharedPromise(agent.lease, file, lambda: False)
    predecessor.take_over(replace(agent.services, promise=promise), manager)
    assert file.kept == (Promise(now) if is_unknown else ended)
    assert (promise.read().end(agent.settings.ttl) > now) is is_unknown
