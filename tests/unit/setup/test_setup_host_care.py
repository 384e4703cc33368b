"""A member of etcd that is back, or has joined, must be known before an alert about it is due."""

from types import SimpleNamespace

import pytest

from pgctl.model.values.etcd_status import EtcdStatus
from pgctl.setup import etcd_members
from pgctl.setup.agent.host_care import HostCare

A, B, C = (EtcdStatus(name, f"https://{name}:2379") for name in "abc")
NOW = (A._replace(leads=True), B, C)


@pytest.mark.parametrize(
    ("known", "read_again"), [((A, B), True), ((A, B, C._replace(problem="timed out")), True), ((A, B, C), False)]
)
def test_etcd_is_asked_often_only_while_it_could_not_lose_a_member(monkeypatch, known, read_again):
    monkeypatch.setattr(etcd_members.EtcdMembers, "poll", lambda *_: NOW)
    state, own = SimpleNamespace(votes=known), SimpleNamespace(store=SimpleNamespace(options={"hosts": ["127.0.0.1:2379"]}))
    HostCare(lambda: own, state, None, lambda: None)._recheck_votes()
    assert state.votes == (NOW if read_again else known)
