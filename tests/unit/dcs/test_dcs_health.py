"""How the health and the hosts of a DCS's servers are judged, where real servers cannot show it in a test."""

import pytest

from pgctl.dcs import etcd_health, placement, relay
from pgctl.dcs.etcd_health import ListedMember, MemberMetrics
from pgctl.dcs.store import Snapshot
from pgctl.dcs.zookeeper import health as zookeeper_health
from pgctl.dcs.zookeeper.health import Answer, Voter
from pgctl.model.members.member import Member
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.stored.cluster import Cluster

MEMBERS = [ListedMember(name, name, (f"http://{name}:2379",), ()) for name in "ab"]


@pytest.mark.parametrize(
    ("views", "known_urls", "health"),
    [
        ([MemberMetrics("a", True, False, {"b": True})], [], Health.UP),
        ([MemberMetrics("a", True, False, {"b": True})], ["http://b:2379"], Health.IN_DOUBT),
        ([MemberMetrics("a", True, False, {"b": False})], [], Health.DOWN),
        ([MemberMetrics("a", True, False, {"c": True})], [], Health.DOWN),
        ([MemberMetrics("b", False, False, {})], [], Health.DOWN),
        ([MemberMetrics("of another etcd", True, False, {"c": True})], [], Health.UNCHECKED),
        ([], ["http://b:2379"], Health.UNCHECKED),
    ],
)
def test_a_member_of_etcd_is_down_only_by_its_own_word_or_that_of_its_peers(views, known_urls, health):
    assert etcd_health.judge(MEMBERS, views, known_urls).servers[1].health is health


def test_a_learner_has_no_vote():
    assert [each.name for each in etcd_health.judge(MEMBERS, [MemberMetrics("b", True, True, {})], []).servers] == ["a"]


def test_the_voters_of_zookeeper_are_read_without_observers():
    config = (
        "server.1=zk1:2888:3888:participant\n"
        "server.2=[2001:db8::2]:2888:3888:participant;[::]:2182\n"
        "server.3=zk3:2888:3888:observer;0.0.0.0:2181\n"
        "server.4=zk4:2888:3888|zk4b:2888:3888:participant;2184\n"
        "version=0"
    )
    voters = [Voter("server.1", "zk1", None), Voter("server.2", "2001:db8::2", 2182), Voter("server.4", "zk4", 2184)]
    assert zookeeper_health.read_voters(config) == voters


def test_a_zookeeper_that_takes_no_four_letter_words_is_not_down():
    voter = Voter("server.1", "zk1", None)
    (server,) = zookeeper_health.judge([voter], {voter: (("zk1", 2181), Answer(problem="connection reset"))}).servers
    assert server.health is Health.UNCHECKED


@pytest.mark.parametrize(
    ("hosts_of_members", "server", "members"),
    [
        (("192.0.2.1", "192.0.2.2"), ("etcd", "192.0.2.2", "localhost"), ("b",)),
        (("192.0.2.1", "192.0.2.2"), ("a", "198.51.100.1"), ("a",)),
        (("192.0.2.1", "192.0.2.2"), ("etcd", "192.0.2.3"), ()),
        (("192.0.2.1", "192.0.2.1", "192.0.2.2"), ("etcd", "192.0.2.1"), ("a", "b")),
        (("192.0.2.1", "192.0.2.1"), ("etcd", "192.0.2.1"), ()),
        (("127.0.0.1", "127.0.0.2"), ("etcd", "127.0.0.1"), ()),
    ],
)
def test_a_server_is_on_the_host_of_the_members_with_its_address_or_name(hosts_of_members, server, members):
    named = zip("abc", hosts_of_members, strict=False)
    cluster = Cluster("prod", members=tuple(Member(name, conn_url=f"postgres://{host}:5432") for name, host in named))
    name, *hosts = server
    dcs = DcsServers("etcd", (DcsServer(name, "", Health.UP, hosts=tuple(hosts)),))
    assert placement.locator(dcs)(cluster).servers[0].members == members


def test_an_agent_passes_the_servers_on_and_an_earlier_one_leaves_them_unknown():
    dcs = DcsServers("Consul", (DcsServer("n1", "192.0.2.1:8300", Health.DOWN, "it has failed", ("192.0.2.1",), ("a",)),))
    assert relay.read(relay.write(relay.RelayedReading("prod", Snapshot({}, 0), dcs=dcs))).dcs == dcs
    assert relay.read('{"scope": "prod", "keys": {}}').dcs.unknown
