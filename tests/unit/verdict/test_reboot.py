"""Which hosts may go down, and who sends the heartbeat."""

import json

import pytest

from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings import secret_settings
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import StoreUnreachable
from pgctl.verdict import heartbeat, judge, reboot
from tests.unit.agent import site
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.verdict.readings import healthy, read

STRICT = Settings(synchronous_mode=SyncMode.ON, synchronous_mode_strict=True)
VOTES = (EtcdStatus("a", ""), EtcdStatus("b", ""), EtcdStatus("c", ""))
PROXY = Settings(proxy=Proxy({"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}, "10.0.0.9"))
SORTS = {name: {"collations": {"de_DE": "2.36" if name == "a" else "2.41"}} for name in "abc"}
CASES = {
    "healthy": (read(healthy(), etcd_members=VOTES), ""),
    "a pair": (read(site.cluster("a", "b", leader="a")), ""),
    "maintenance mode": (read(healthy(settings=Settings(pause=True))), "a"),
    "no standby": (read(site.cluster("a", leader="a")), "a"),
    "the previous host is not back": (read(healthy(), lost="c"), "b"),
    "a strict pair": (read(site.cluster("a", "b", leader="a", settings=STRICT, sync=SyncState("a", ("b",)))), "ab"),
    "an etcd member is lost": (read(healthy(), etcd_members=(*VOTES[:2], EtcdStatus("c", "", "timed out"))), "ab"),
    "etcd does not list its members": (read(healthy(), own_etcd=True), "abc"),
    "one proxy is left": (read(healthy(settings=PROXY), own={"a": {"proxy": {"unreached": ["a", "c"]}}}), "b"),
    "the standbys sort differently": (read(healthy(), own=SORTS), "a"),
    "the standbys have just booted": (read(healthy(), own={name: {"may_lead_in_s": 6.5} for name in "bc"}), "a"),
    "no leader": (read(site.cluster("b", "c", leader=None)), "bc"),
    "no answer": (read(healthy(), lost="abc"), "abc"),
    "no DCS": (read(None, seen=healthy(), earlier_cluster=healthy(), store_error=StoreUnreachable("no etcd")), "abc"),
}


@pytest.mark.parametrize("case", CASES)
def test_which_hosts_must_stay_up(case):
    reading, needed = CASES[case]
    assert "".join(name for name in reading.answer_by_name if reboot.blockers(reading, name)) == needed


@pytest.mark.parametrize(
    ("case", "refused", "warned"),
    [
        ("healthy", "", ""),
        ("a pair", "", ""),
        ("the previous host is not back", "ab", ""),
        ("a strict pair", "", "ab"),
        ("an etcd member is lost", "ab", ""),
        ("etcd does not list its members", "abc", ""),
        ("one proxy is left", "", "b"),
    ],
)
def test_which_hosts_may_leave(case, refused, warned):
    reading, _ = CASES[case]
    assert "".join(name for name in reading.answer_by_name if any(reboot.departure_blockers(reading, name))) == refused
    assert "".join(name for name in reading.answer_by_name if any(reboot.departure_warnings(reading, name))) == warned


def test_one_of_two_members_of_etcd_may_leave_although_it_may_not_reboot():
    reading = read(site.cluster("a", "b", leader="a"), etcd_members=VOTES[:2])
    assert reboot.blockers(reading, "b") and not any(reboot.departure_blockers(reading, "b"))


def test_the_command_asks_for_this_host_or_a_named_one(tmp_path):
    prod = FakeCluster(tmp_path)
    try:
        prod.create({"pause": True})
        assert prod.run("may-reboot").exit_code == 2
        prod.configure("name: a\n")
        refused = prod.run("may-reboot")
        assert refused.exit_code == 1 and "maintenance mode" in refused.stdout
        assert json.loads(prod.run("may-reboot", "-m", "b", "-f", "json").stdout)["may_reboot"] is True
        assert "z is not a member" in prod.run("may-reboot", "-m", "z").stderr
    finally:
        prod.close()


def test_one_member_sends_the_heartbeat_and_only_while_clients_can_write():
    def senders(reading):
        return [name for name in "abc" if heartbeat.should_send(name, reading)]

    assert senders(read(site.cluster("a", "b", "c", leader="b"), lost="c")) == ["b"]
    assert senders(read(healthy(), lost="a")) == []
    assert senders(read(healthy(settings=PROXY), own={"a": {"proxy": {"leader": "a", "dead": ["10.0.0.9"]}}})) == []


def test_the_heartbeat_url_is_hidden_and_survives_a_write_back():
    stored = {"notify": {"heartbeat": "https://example.org/s3cr3t"}}
    shown = secret_settings.for_client(stored, is_trusted=True)
    assert "s3cr3t" not in str(shown) and secret_settings.restore(shown, stored) == stored


def test_a_poll_of_the_dcs_that_ran_out_of_time_allows_no_reboot():
    (reason,) = reboot.blockers(read(healthy(), dcs=DcsServers(unknown="timed out", is_unanswered=True)), "c")
    assert reason.endswith("its quorum is unknown: timed out")


def test_a_member_of_the_clusters_own_etcd_that_lags_is_reported_and_not_counted_on():
    reading = read(healthy(), etcd_members=tuple(EtcdStatus(name, "", lags=name == "c") for name in "abc"))
    assert [finding.problem for finding in judge.judge(reading).needs_person] == ["etcd on c is slow or lost"]
    assert reboot.blockers(reading, "b") and not reboot.blockers(reading, "c")


def test_the_only_standby_of_strict_mode_cannot_be_drained_even_without_its_stream():
    def without_stream(*names):
        cluster = site.cluster(*names, leader="a", settings=STRICT, sync=SyncState("a", ("b",)))
        return read(site.changed(cluster, "b", replication_state=None))

    assert not reboot.blockers(without_stream("a", "b"), "b")
    assert "would stay the synchronous standby" in reboot.drain_blockers(without_stream("a", "b"), "b")[0]
    assert not reboot.drain_blockers(without_stream("a", "b", "c"), "b")
