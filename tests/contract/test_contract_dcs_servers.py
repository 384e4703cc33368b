"""Each DCS says which of its servers count for the quorum, and which of them work."""

from contextlib import closing

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.reports.dcs_servers import Health
from pgctl.primitives.clock import SystemClock
from tests.contract import services, services_consul, services_zookeeper
from tests.contract.services import wait_for

pytestmark = pytest.mark.contract

UP, DOWN, UNCHECKED = Health.UP, Health.DOWN, Health.UNCHECKED


def poll(kind, options):
    with closing(factory.open_store(StoreSection(kind, options, "service", "prod"), SystemClock())) as store:
        return ClusterStore(store, "prod").servers(budget=10)


def await_healths(kind, options, *wanted):
    def are_shown():
        return sorted(each.health.name for each in poll(kind, options).servers) == sorted(each.name for each in wanted)

    wait_for(are_shown, what=f"the servers of {kind} to be {wanted}")
    return poll(kind, options)


@pytest.mark.store("etcd3")
def test_etcd_names_its_lost_member_by_both_apis_and_through_a_proxy(tmp_path):
    with services.etcd(tmp_path, 3, "--enable-v2") as nodes:
        direct = {"hosts": [node.url for node in nodes]}
        by_proxy = {"hosts": [nodes[0].url], "use_proxies": True}
        callers = [(kind, options) for kind in ("etcd3", "etcd") for options in (direct, by_proxy)]
        for kind, options in callers:
            await_healths(kind, options, UP, UP, UP)
        nodes[2].kill()
        for kind, options in callers:
            (lost,) = await_healths(kind, options, UP, UP, DOWN).with_health(DOWN)
            assert (lost.name, lost.address) == ("n2", nodes[2].url)


@pytest.mark.store("consul")
def test_consul_names_its_lost_server(tmp_path):
    with services_consul.ensemble(tmp_path, 3) as servers:
        options = {"url": servers[0].url}
        servers[0].ask(
            "PUT",
            "/v1/operator/autopilot/configuration",
            b'{"CleanupDeadServers": false, "MaxTrailingLogs": 250, "LastContactThreshold": "5s"}',
        )
        await_healths("consul", options, UP, UP, UP)
        servers[2].kill()
        assert [each.name for each in await_healths("consul", options, UP, UP, DOWN).with_health(DOWN)] == ["n2"]


@pytest.mark.store("consul")
@pytest.mark.parametrize(
    ("rule", "health"), [("", UNCHECKED), ('operator = "read"', UP), ('node_prefix "" { policy = "read" }', UP)]
)
def test_consul_shows_the_health_only_to_a_token_with_the_right(guarded_consul, rule, health):
    token = services_consul.token(guarded_consul, services_consul.PATRONI_POLICY + rule)
    (server,) = await_healths("consul", {"url": guarded_consul.url, "token": token}, health).servers
    assert ("operator" in server.why) is (health is UNCHECKED)


@pytest.fixture(scope="module")
def guarded_consul(tmp_path_factory):
    directory = tmp_path_factory.mktemp("consul")
    with services_consul.consul(directory, settings=services_consul.ACL, token=services_consul.MASTER) as server:
        yield server


@pytest.mark.store("zookeeper")
def test_zookeeper_names_its_lost_server_and_knows_of_one_that_is_not_configured(tmp_path):
    with services_zookeeper.ensemble(tmp_path, 3, "4lw.commands.whitelist=srvr") as servers:
        hosts = [f"127.0.0.1:{server.port}" for server in servers]
        await_healths("zookeeper", {"hosts": hosts}, UP, UP, UP)
        await_healths("zookeeper", {"hosts": hosts[:2]}, UP, UP, UNCHECKED)
        servers[2].kill()
        assert [
            each.address for each in await_healths("zookeeper", {"hosts": hosts}, UP, UP, DOWN).with_health(DOWN)
        ] == hosts[2:]
