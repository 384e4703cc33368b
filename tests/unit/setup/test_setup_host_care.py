"""The agent knows of etcd's members before an alert is due, and has its server use a renewed certificate."""

from types import SimpleNamespace

import pytest

from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.setup.agent import host_care
from pgctl.setup.agent.host_care import HostCare
from pgctl.setup.certificates import admission
from pgctl.setup.etcd import etcd_members
from pgctl.setup.system import host
from tests.unit.agent.fakes import FakeClock, SteppedTasks, shared_services
from tests.unit.setup.first_host import FirstHost

A, B, C = (EtcdStatus(name, f"https://{name}:2379") for name in "abc")


@pytest.mark.parametrize(("votes", "pause"), [((A, B), 5), ((A, B, C._replace(problem="timed out")), 5), ((A, B, C), 60)])
def test_etcd_is_asked_often_only_while_it_could_not_lose_a_member(monkeypatch, votes, pause):
    monkeypatch.setattr(etcd_members.EtcdMembers, "poll", lambda *_: votes)
    monkeypatch.setattr(admission, "update_etcd_hosts", lambda *_: None)
    state = SimpleNamespace(etcd_members=())
    own = SimpleNamespace(store=SimpleNamespace(options={"hosts": ["127.0.0.1:2379"]}))
    assert (
        HostCare(shared_services(published_state=state, own=SimpleNamespace(read=lambda: own))).read_etcd_members() == pause
    )
    assert state.etcd_members == votes


def test_one_reload_follows_the_renewal_of_the_certificate(tmp_path):
    first = FirstHost(tmp_path)
    reloaded = []
    own = SimpleNamespace(read=lambda: first.own, ask_reload=lambda: reloaded.append(host.text_of(first.layout.certificate)))
    care = HostCare(shared_services(own=own, clock=first.clock))
    old = host.text_of(first.layout.certificate)
    care.renew()
    assert reloaded == []
    first.clock.ahead = 790 * 86400
    care.renew()
    care.renew()
    assert reloaded == [host.text_of(first.layout.certificate)] != [old]


def test_the_certificate_is_checked_as_soon_as_the_clock_is_set(tmp_path, monkeypatch):
    checks = []
    monkeypatch.setattr(HostCare, "repair", lambda _: None)
    monkeypatch.setattr(HostCare, "renew", lambda care: checks.append(care))
    first = FirstHost(tmp_path)
    services = shared_services(own=SimpleNamespace(read=lambda: first.own), published_state=SimpleNamespace())
    tasks = SteppedTasks(FakeClock())
    tasks.start(task for task in host_care.tasks(services) if task.name == "certificate")
    checks.clear()
    tasks.see(SimpleNamespace(now=10, wall=86400 + 40), 10)
    assert len(checks) == 1
    tasks.see(SimpleNamespace(now=20, wall=50), 1)
    assert len(checks) == 2
