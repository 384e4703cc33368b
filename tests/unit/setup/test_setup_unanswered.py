"""A host is not removed on the strength of an answer that did not come."""

from unittest.mock import Mock

import pytest

from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.primitives.errors import RequestRefused, StoreUnreachable
from pgctl.setup.cli import etcd_hosts
from pgctl.setup.cli.commands import leave
from pgctl.setup.etcd import etcd_members
from tests.unit.verdict import readings


def test_a_standby_does_not_leave_a_leader_of_which_only_the_key_is_left(monkeypatch):
    cluster = readings.healthy()
    monkeypatch.setattr(leave, "ask_members", lambda *_: readings.read(cluster, lost=("a",)))
    with pytest.raises(RequestRefused, match="the leader a does not answer"):
        leave._check_can_leave(Mock(), cluster, "b", has_server=True)


@pytest.mark.parametrize("has_server", [True, False])
def test_no_host_leaves_if_etcd_would_refuse_that(monkeypatch, has_server):
    cluster = readings.healthy()
    etcd = (EtcdStatus("a", ""), EtcdStatus("b", ""), EtcdStatus("c", "", "timed out"))
    monkeypatch.setattr(leave, "ask_members", lambda *_: readings.read(cluster, etcd_members=etcd))
    with pytest.raises(RequestRefused, match="etcd would lose its quorum"):
        leave._check_can_leave(Mock(), cluster, "b", has_server=has_server)


def test_a_host_does_not_count_as_removed_from_an_etcd_that_does_not_answer(monkeypatch):
    monkeypatch.setattr(etcd_members, "read_voting_members", Mock(side_effect=StoreUnreachable("no answer")))
    monkeypatch.setattr(etcd_hosts, "learners", lambda *_: {})
    with pytest.raises(StoreUnreachable):
        etcd_hosts.remove(Mock(), {}, "b")
