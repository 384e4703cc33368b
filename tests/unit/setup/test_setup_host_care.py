"""A member of etcd that is back, or has joined, must be known before an alert about it is due."""

from types import SimpleNamespace

import pytest

from pgctl.model.values.etcd_status import EtcdStatus
from pgctl.setup import admission, etcd_members
from pgctl.setup.agent.host_care import HostCare
from tests.unit.agent.fakes import shared_services

A, B, C = (EtcdStatus(name, f"https://{name}:2379") for name in "abc")


@pytest.mark.parametrize(("votes", "pause"), [((A, B), 5), ((A, B, C._replace(problem="timed out")), 5), ((A, B, C), 30)])
def test_etcd_is_asked_often_only_while_it_could_not_lose_a_member(monkeypatch, votes, pause):
    monkeypatch.setattr(etcd_members.EtcdMembers, "poll", lambda *_: votes)
    monkeypatch.setattr(admission, "name_etcd_hosts", lambda *_: None)
    state = SimpleNamespace(votes=())
    own = SimpleNamespace(store=SimpleNamespace(options={"hosts": ["127.0.0.1:2379"]}))
    assert HostCare(shared_services(published_state=state, own=SimpleNamespace(read=lambda: own))).read_votes() == pause
    assert state.votes == votes
