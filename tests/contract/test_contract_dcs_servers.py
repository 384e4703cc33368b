"""Each DCS says which of its servers count for the quorum, and which of them work."""

import json
import signal
import socket
import time
from contextlib import closing, contextmanager

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.reports.dcs_servers import Health
from pgctl.primitives.clock import SystemClock
from pgctl.setup.certificates import ca, x509
from pgctl.setup.etcd import etcd_members
from tests.contract import services, services_consul, services_zookeeper
from tests.contract.hanging_disk import hanging_disk
from tests.contract.proxy import proxy
from tests.contract.services import wait_for

pytestmark = pytest.mark.contract

UP, DOWN, IN_DOUBT, UNCHECKED = Health.UP, Health.DOWN, Health.IN_DOUBT, Health.UNCHECKED


def poll(kind, options, budget=10):
    with closing(factory.open_store(StoreSection(kind, options, "service", "prod"), SystemClock())) as store:
        return ClusterStore(store, "prod").servers(budget=budget)


def await_healths(kind, options, *wanted, budget=10):
    """Returns the first poll that shows these healths."""
    polls = []

    def are_shown():
        polls.append(poll(kind, options, budget))
        return sorted(each.health for each in polls[-1].servers) == sorted(wanted)

    wait_for(are_shown, what=f"the servers of {kind} to be {wanted}")
    return polls[-1]


@contextmanager
def frozen(server):
    """It keeps its connections and sends nothing, like a host that has gone dark."""
    server.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        server.signal(signal.SIGCONT)


def assert_never_up(kind, options, name):
    """A single poll must do, however soon after the fault."""
    assert name not in [each.name for each in poll(kind, options).with_health(UP)]


@pytest.fixture(params=["oldest", "newest"])
def etcd_program(request):
    return services.etcd_program() if request.param == "oldest" else services.newer_etcd_program()


@pytest.mark.store("etcd3")
def test_etcd_shows_a_dark_and_a_killed_member_by_both_apis_and_through_a_proxy(tmp_path, etcd_program):
    with (
        services.etcd(tmp_path, 3, "--enable-v2", program=etcd_program) as nodes,
        proxy(nodes[0].port, *(node.port for node in nodes[1:])) as balancer,
    ):
        follower, lost, leader = sorted(nodes, key=services.Etcd.leads)
        name = lost.data_dir.name
        direct = {"hosts": [node.url for node in nodes]}
        by_leader, by_follower, by_balancer = (
            {"hosts": [f"127.0.0.1:{each.port}"], "use_proxies": True} for each in (leader, follower, balancer)
        )
        callers = [("etcd3", direct), ("etcd", direct), ("etcd3", by_leader), ("etcd", by_leader)]
        for kind, options in (*callers, ("etcd3", by_balancer)):
            await_healths(kind, options, UP, UP, UP)
        await_healths("etcd3", by_follower, UP, UP, UNCHECKED)  # a follower hears only from the leader
        with frozen(lost):
            time.sleep(0.2)  # what it has sent is still on its way
            for options in (by_leader, by_follower):
                assert_never_up("etcd3", options, name)
            wait_for(lambda: poll("etcd3", by_leader).with_health(IN_DOUBT, DOWN), what="the dark member to be reported")
        lost.kill()
        for kind, options in (*callers, ("etcd3", by_balancer)):
            (down,) = await_healths(kind, options, UP, UP, DOWN).with_health(DOWN)
            assert (down.name, down.address) == (name, lost.url)


@pytest.mark.store("etcd3")
def test_etcd_shows_a_member_whose_disk_is_too_slow_although_it_answers(tmp_path, etcd_program):
    with services.etcd(tmp_path, 3, program=etcd_program, fsync=True) as nodes:
        slow, _, leader = sorted(nodes, key=services.Etcd.leads)
        options = {"hosts": [leader.url]}
        with hanging_disk(slow.pid):
            for _ in range(3):
                leader.post("/v3/kv/put", {"key": services.text("key")})
            assert_never_up("etcd3", options, slow.data_dir.name)
            await_healths("etcd3", options, UP, UP, IN_DOUBT)
            as_own_etcd = etcd_members.read_voting_members(options, SystemClock(), 10)
            # If the disk has stopped in a commit of etcd's database, and not in one of its log, `status` waits for that too.
            assert [each.url for each in as_own_etcd if each.lags or each.problem] == [slow.url]
        await_healths("etcd3", options, UP, UP, UP)
        as_own_etcd = etcd_members.read_voting_members(options, SystemClock(), 10)
        assert not any(each.lags or each.problem for each in as_own_etcd)


@pytest.mark.store("etcd3")
def test_a_poll_of_an_etcd_that_is_silent_says_so(etcd_node):
    with proxy(etcd_node.port) as between:
        between.deaf = True
        assert poll("etcd3", {"hosts": [f"127.0.0.1:{between.port}"]}, budget=0.5).is_unanswered


@pytest.mark.store("etcd3")
def test_an_address_of_another_etcd_is_a_contradiction(etcd_node, tmp_path):
    with services.etcd(tmp_path) as (other,):
        (contradiction,) = poll("etcd3", {"hosts": [etcd_node.url, other.url]}).contradictions
        assert "leads to another etcd" in contradiction.problem


@pytest.mark.store("etcd3")
def test_two_servers_of_etcd_that_were_never_joined_are_told_apart_although_their_ids_are_equal(tmp_path, etcd_program):
    peer_url = f"http://127.0.0.1:{services.free_ports(1)[0]}"
    same_ids = ("--enable-v2", "--initial-advertise-peer-urls", peer_url, "--initial-cluster", f"n0={peer_url}")
    (tmp_path / "other").mkdir()
    with (
        services.etcd(tmp_path, 1, *same_ids, program=etcd_program) as (one,),
        services.etcd(tmp_path / "other", 1, *same_ids, program=etcd_program) as (other,),
        proxy(one.port) as alias,
    ):
        for kind in ("etcd3", "etcd"):
            assert not poll(kind, {"hosts": [one.url, f"127.0.0.1:{alias.port}"]}).contradictions
            (contradiction,) = poll(kind, {"hosts": [one.url, other.url]}).contradictions
            assert "are not one cluster" in contradiction.problem


@pytest.mark.store("etcd3")
@pytest.mark.parametrize("witness", [True, False])
def test_the_certificate_of_a_member_of_etcd_shows_whether_it_is_a_witness(tmp_path, witness):
    ca_key, ca_certificate = x509.new_ca(time.time(), days=30)
    key, request = x509.new_request("n0")
    certificate = ca.sign(request, ca_certificate, ca_key, name="n0", address="127.0.0.1", now=time.time(), witness=witness)
    files = {}
    for name, text in (("cacert", ca_certificate), ("cert", certificate), ("key", key)):
        (tmp_path / name).write_text(text)
        files[name] = str(tmp_path / name)
    with services.etcd(tmp_path, 1, "--cert-file", files["cert"], "--key-file", files["key"], scheme="https") as (node,):
        options = {"hosts": [node.url], **files}
        etcd_members.await_quorum(options, SystemClock())
        with closing(etcd_members.EtcdMembers(options, SystemClock())) as etcd:
            for _ in ("a new connection", "the same again"):
                assert [(each.problem, each.expects_server) for each in etcd.poll(10)] == [("", not witness)]


@pytest.mark.store("consul")
def test_consul_counts_only_voters_and_shows_a_slow_a_dark_and_a_killed_one(tmp_path):
    with services_consul.ensemble(tmp_path, 3) as servers:
        leader_name = next(
            row["Node"] for row in servers[0].ask("GET", "/v1/operator/raft/configuration")["Servers"] if row["Leader"]
        )
        _, lost, leader = sorted(servers, key=lambda server: server.name == leader_name)
        options = {"url": leader.url}

        def set_autopilot(*, cleans_up=False, contact="5s"):
            settings = {"CleanupDeadServers": cleans_up, "LastContactThreshold": contact}
            body = json.dumps({**settings, "MaxTrailingLogs": 250, "ServerStabilizationTime": "1h"})
            leader.ask("PUT", "/v1/operator/autopilot/configuration", body.encode())

        set_autopilot()
        with services_consul.joined_server(tmp_path, leader):  # it has no vote for an hour
            wait_for(lambda: len(leader.ask("GET", "/v1/status/peers")) == 4, what="a fourth peer")
            await_healths("consul", options, UP, UP, UP)
            set_autopilot(contact="1ns")  # by that measure every follower is slow
            await_healths("consul", options, UP, IN_DOUBT, IN_DOUBT)
            set_autopilot()
            with frozen(lost):
                (down,) = await_healths("consul", options, UP, UP, DOWN).with_health(DOWN)
                assert down.name == lost.name
                lost.kill()
            set_autopilot(cleans_up=True)  # as by default
            dcs = await_healths("consul", options, UP, UP)
            assert ([each.name for each in dcs.removed], dcs.tolerated_failures) == ([lost.name], 0)


@pytest.mark.store("consul")
@pytest.mark.parametrize(
    ("rule", "health"), [("", UNCHECKED), ('operator = "read"', UP), ('node_prefix "" { policy = "read" }', UNCHECKED)]
)
def test_consul_shows_the_health_only_to_a_token_with_the_right(guarded_consul, rule, health):
    token = services_consul.token(guarded_consul, services_consul.PATRONI_POLICY + rule)
    dcs = await_healths("consul", {"url": guarded_consul.url, "token": token}, health)
    assert (dcs.removed_unknown is None) is ("node_prefix" in rule)
    (server,) = dcs.servers
    assert ("operator" in server.why) is (health is UNCHECKED)


@pytest.fixture(scope="module")
def guarded_consul(tmp_path_factory):
    directory = tmp_path_factory.mktemp("consul")
    with services_consul.consul(directory, settings=services_consul.ACL, token=services_consul.MASTER) as server:
        yield server


@pytest.mark.store("zookeeper")
def test_zookeeper_shows_a_slow_a_dark_and_a_killed_server_and_one_that_is_not_configured(tmp_path):
    with services_zookeeper.ensemble(tmp_path, 3, "4lw.commands.whitelist=srvr") as servers:
        *others, lost = sorted(servers, key=lambda server: "Mode: follower" in server.says("srvr"))
        hosts = [f"127.0.0.1:{server.port}" for server in (*others, lost)]
        await_healths("zookeeper", {"hosts": hosts}, UP, UP, UP)
        await_healths("zookeeper", {"hosts": hosts[:2]}, UP, UP, UNCHECKED)
        with proxy(lost.port) as slow:
            slow.delay = 1.0
            await_healths("zookeeper", {"hosts": [*hosts[:2], f"127.0.0.1:{slow.port}"]}, UP, UP, UP)
        with frozen(lost):
            await_healths("zookeeper", {"hosts": hosts}, UP, UP, IN_DOUBT, budget=3)
        with dark_port() as port:
            await_healths("zookeeper", {"hosts": [*hosts[:2], f"127.0.0.1:{port}"]}, UP, UP, DOWN)
        lost.kill()
        (down,) = await_healths("zookeeper", {"hosts": hosts}, UP, UP, DOWN).with_health(DOWN)
        assert down.address == hosts[2]


@contextmanager
def dark_port():
    """A port at which a connection gets no answer of any kind, because the kernel's queue for it is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, socket.create_connection(listener.getsockname()):
        yield listener.getsockname()[1]


@pytest.mark.store("zookeeper")
def test_a_standalone_zookeeper_among_several_hosts_is_a_contradiction(servers):
    address = f"127.0.0.1:{servers.get('zookeeper').port}"
    assert not poll("zookeeper", {"hosts": [address]}).contradictions
    assert poll("zookeeper", {"hosts": [address, f"127.0.0.1:{services.free_ports(1)[0]}"]}).contradictions
