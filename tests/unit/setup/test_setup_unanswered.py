"""A host is not removed on the strength of an answer that did not come."""

from unittest.mock import Mock

import pytest

from pgctl.cli.procedures import member_operations
from pgctl.primitives.errors import RequestRefused, StoreUnreachable
from pgctl.setup.cli import etcd_hosts
from pgctl.setup.cli.commands import leave
from pgctl.setup.etcd import etcd_members
from tests.unit.verdict import readings


def test_a_standby_does_not_leave_a_leader_of_which_only_the_key_is_left(monkeypatch):
    cluster = readings.healthy()
    monkeypatch.setattr(member_operations, "ask_cluster", lambda *_: readings.read(cluster, lost=("a",)).answer_by_name)
    with pytest.raises(RequestRefused, match="the leader a does not answer"):
        leave._check_can_leave(Mock(), cluster, "b")


def test_a_host_does_not_count_as_removed_from_an_etcd_that_does_not_answer(monkeypatch):
    monkeypatch.setattr(etcd_members, "read_voting_members", Mock(side_effect=StoreUnreachable("no answer")))
    monkeypatch.setattr(etcd_hosts, "learners", lambda *_: {})
    with pytest.raises(StoreUnreachable):
        etcd_hosts.remove(Mock(), {}, "b")
