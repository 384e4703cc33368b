"""Each DCS that limits the length of a lease says so for a `ttl` beyond its limits."""

from contextlib import closing

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Applied
from pgctl.primitives.clock import SystemClock
from tests.contract import services, services_consul

pytestmark = pytest.mark.contract

SOON = 30


def opened(kind, **options):
    return closing(factory.open_store(StoreSection(kind, options, "service", "prod"), SystemClock()))


def warning(store, ttl):
    return ClusterStore(store, "prod").ttl_warning(ttl, budget=SOON)


@pytest.mark.store("consul")
def test_consul_names_its_shortest_session(tmp_path):
    acl = {"settings": services_consul.ACL, "token": services_consul.MASTER}
    with services_consul.deployed(tmp_path, least_ttl="10s", **acl) as agent:
        with opened("consul", url=agent.url, token=services_consul.MASTER) as store:
            assert warning(store, 10).startswith("ttl = 10 does not take full effect: Consul keeps a lost leader's lock")
            assert "20 s" in warning(store, 19) and warning(store, 20) is None
            assert agent.ask("GET", "/v1/session/list") == []
            assert isinstance(store.hold("a", ttl=10, budget=SOON), Applied)
            assert "20 s" in store.failover_delay(10, has_members_login=True, budget=SOON).problem
            assert store.failover_delay(20, has_members_login=True, budget=SOON) is None
        for rules, words in (
            ('session "client" { policy = "write" }', "20 s"),
            ('key "" { policy = "read" }', "not checked"),
        ):
            with opened("consul", url=agent.url, token=services_consul.token(agent, rules)) as store:
                assert words in warning(store, 10)


@pytest.mark.store("zookeeper")
def test_zookeeper_names_its_longest_session(servers):
    with opened("zookeeper", hosts=[f"127.0.0.1:{servers.get('zookeeper').port}"]) as store:
        assert [warning(store, ttl) for ttl in (5, 19, 31, 600)] == [None] * 4
        assert "maxSessionTimeout" in warning(store, 601)
        for ttl, granted in ((900, 600), (31, 31), (5, 5)):
            assert isinstance(store.hold("a", ttl=ttl, budget=SOON), Applied)
            assert store.granted_ttl(ttl) == granted


@pytest.mark.store("etcd3")
def test_etcd_names_its_shortest_lease(tmp_path):
    with services.etcd(tmp_path, 1, "--election-timeout", "5000") as (node,), opened("etcd3", hosts=[node.url]) as store:
        assert "8 s" in warning(store, 5) and warning(store, 8) is None
        assert "leases" not in node.post("/v3/lease/leases", {})


@pytest.mark.store("consul")
@pytest.mark.parametrize(("checks", "granted"), [([], 300), (["serfHealth"], 60)])
def test_consul_protects_a_session_with_checks_for_a_minute_at_most(servers, checks, granted):
    section = StoreSection("consul", {"url": servers.get("consul").url, "checks": checks}, "limits", f"prod{granted}")
    with closing(factory.open_store(section, SystemClock())) as store:
        assert store.granted_ttl(300) == granted
        assert store.hold("a", ttl=300, budget=SOON).deadline <= store.clock.now() + granted
