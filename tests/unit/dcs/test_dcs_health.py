"""How the health and the hosts of a DCS's servers are judged, where real servers cannot show it in a test."""

import pytest

from pgctl.dcs import etcd_health, placement, relay
from pgctl.dcs.consul import health as consul_health
from pgctl.dcs.etcd_health import ListedMember, MemberMetrics, Samples
from pgctl.dcs.store import Snapshot
from pgctl.dcs.zookeeper import health as zookeeper_health
from pgctl.dcs.zookeeper.health import Answer, Voter
from pgctl.model.members.member import Member
from pgctl.model.reports.dcs_servers import Contradiction, DcsServer, DcsServers, Health
from pgctl.model.stored.cluster import Cluster

MEMBERS = [ListedMember(name, name, (f"http://{name}:2379",), ()) for name in "abc"]


def metrics(name, *, received=None, connected="abc", **fields):
    """Those of a follower, unless its name is a."""
    sound = MemberMetrics(name, True, name == "a", False, 7, {peer: peer in connected for peer in "abc"}, received or {})
    return sound._replace(**fields)


def judged(first, last=None, answered=None):
    samples = Samples({each.id: each for each in first}, {each.id: each for each in last or first})
    return etcd_health.judge(MEMBERS, samples, answered or {})


@pytest.mark.parametrize(
    ("first", "last", "health"),
    [
        ([metrics("a"), metrics("c")], None, Health.UP),
        ([metrics("a"), metrics("c", has_leader=False)], None, Health.DOWN),
        ([metrics("a"), metrics("c", committed=6)], None, Health.UNCHECKED),
        ([metrics("a"), metrics("c", committed=6)], [metrics("a"), metrics("c", committed=6)], Health.IN_DOUBT),
        ([metrics("a"), metrics("c", committed=6)], [metrics("a", committed=9), metrics("c")], Health.UP),
        ([metrics("a", connected="b"), metrics("c")], None, Health.IN_DOUBT),
        ([metrics("a", connected="b")], None, Health.DOWN),
        ([metrics("a")], None, Health.UNCHECKED),
        ([metrics("a")], [metrics("a", received={"c": 1})], Health.UP),
        ([metrics("a", received={"c": 1})], [metrics("a", received={"b": 1, "c": 1})], Health.IN_DOUBT),
        ([metrics("b")], [metrics("b", received={"a": 1})], Health.UNCHECKED),
        ([], None, Health.UNCHECKED),
    ],
)
def test_a_member_of_etcd_is_up_only_by_its_own_answer_or_by_what_another_receives_from_it(first, last, health):
    assert judged(first, last).servers[2].health is health


def test_silence_at_a_configured_address_is_never_dropped():
    silent = {"http://c:2379": ()}
    assert judged([metrics("b")], answered=silent).servers[2].health is Health.IN_DOUBT
    heard = judged([metrics("a")], [metrics("a", received={"c": 1})], silent).servers[2]
    assert heard.health is Health.UP and "does not answer this host" in heard.why


def test_a_configured_address_of_another_etcd_is_a_contradiction():
    (contradiction,) = judged([metrics("a")], answered={"http://lb:2379": (metrics("a"), metrics("f00"))}).contradictions
    assert contradiction.problem == "http://lb:2379 leads to another etcd cluster" and contradiction.is_split


@pytest.mark.parametrize(
    ("second", "is_split"),
    [
        (metrics("a", started=1.01), True),
        (metrics("a", started=1), False),
        (metrics("a", started=9, is_leader=False), False),
    ],
)
def test_one_id_at_two_addresses_is_a_split_only_if_two_processes_lead(second, is_split):
    answered = {"http://a:2379": [metrics("a", started=1)], "http://alias:2379": [second]}
    assert bool(judged([metrics("a")], answered=answered).contradictions) is is_split


def test_a_learner_has_no_vote():
    assert [each.name for each in judged([metrics("b", is_learner=True)]).servers] == ["a", "c"]


def test_large_counters_of_etcd_are_read_whole():
    text = (
        '\netcd_server_id{server_id="a1"} 1\netcd_server_proposals_committed_total 1.2345678e+07'
        '\netcd_network_peer_received_bytes_total{From="0"} 9\netcd_network_peer_received_bytes_total{From="b2"} 1e+06\n'
    )
    found = etcd_health.read_metrics(text + "process_start_time_seconds 1.79892289612e+09\n")
    assert found.started == 1798922896.12
    assert (found.committed, found.received_bytes) == (12345678, {"b2": 10**6})


def gossip(number, status=1, **tags):
    return {"Name": f"n{number}", "Addr": f"h{number}", "Status": status, "Tags": {"role": "consul", "port": "1", **tags}}


@pytest.mark.parametrize(
    ("others", "removed", "is_contradicted"),
    [
        ([gossip(9, status=3), gossip(1, expect="3")], [], False),  # it was retired
        ([gossip(9, status=3), gossip(1, expect="5")], ["n9"], False),
        ([gossip(9, status=4), gossip(1)], ["n9"], False),
        ([gossip(1, expect="5")], [], True),
        ([gossip(9, status=4, expect="5")], [], False),  # the agent's datacenter is another
    ],
)
def test_consul_misses_a_server_that_has_failed_or_that_it_expects(others, removed, is_contradicted):
    dcs = consul_health.judge(["h1:1", "h2:1", "h3:1"], None, others)
    assert ([each.name for each in dcs.removed], bool(dcs.contradictions)) == (removed, is_contradicted)


@pytest.mark.parametrize(
    ("rows", "reason"),
    [([], "node_prefix"), ([gossip(1)], "node_prefix"), ([gossip(9)], "datacenter"), (None, "did not list")],
)
def test_nodes_that_consul_hides_leave_it_unknown_whether_it_has_removed_a_server(rows, reason):
    assert reason in consul_health.judge(["h1:1", "h2:1"], None, rows).removed_unknown


@pytest.mark.parametrize(("peers", "is_split"), [(["h1:1"], True), (["h1:1", "h2:1"], False)])
def test_servers_of_consul_that_have_each_elected_themselves_are_not_one_cluster(peers, is_split):
    dcs = consul_health.judge(peers, None, [gossip(1, bootstrap="1"), gossip(2, bootstrap="1")])
    assert [each.is_split for each in dcs.contradictions] == [True] * is_split


def test_without_autopilot_consul_tells_only_who_is_down_or_a_read_replica():
    dcs = consul_health.judge(["h1:1", "h2:1", "h3:1"], None, [gossip(1), gossip(2, status=4), gossip(3, read_replica="1")])
    assert [each.health for each in dcs.servers] == [Health.UNCHECKED, Health.DOWN]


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
    (server,) = zookeeper_health.judge([voter], {voter: (("zk1", 2181), Answer("", "reset", Health.IN_DOUBT))}).servers
    assert server.health is Health.UNCHECKED


def test_a_zookeeper_outside_the_ensemble_is_not_up():
    voters = [Voter(f"server.{number}", f"zk{number}", None) for number in range(3)]
    modes = ("leader", "leader", "standalone")
    dcs = zookeeper_health.judge(
        voters, {voter: ((voter.host, 1), Answer(f"Mode: {mode}")) for voter, mode in zip(voters, modes, strict=True)}
    )
    assert dcs.servers[2].health is Health.DOWN and dcs.contradictions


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
    dcs = dcs._replace(
        removed=dcs.servers, contradictions=(Contradiction("a", "b", "c", True),), is_unanswered=True, removed_unknown="d"
    )
    assert relay.read(relay.write(relay.RelayedReading("prod", Snapshot({}, 0), dcs=dcs))).dcs == dcs
    assert relay.read('{"scope": "prod", "keys": {}}').dcs.unknown
