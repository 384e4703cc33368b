"""What a running agent takes of a configuration that was read again."""

from types import SimpleNamespace

import pytest

from pgctl.agent import reload
from pgctl.agent.wiring import Agent
from pgctl.config.sections import (
    AgentSection,
    BootstrapSection,
    Configuration,
    CtlSection,
    PostgresSection,
    RestSection,
    StoreSection,
)
from pgctl.model.members.member import Tags
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError

LAST = Configuration(
    AgentSection("a", "prod", "/run/a"), StoreSection("etcd3"), RestSection(), CtlSection(), PostgresSection("/data")
)


def test_the_rest_is_named_until_a_new_agent_takes_it() -> None:
    agent = LAST.agent._replace(name="b", tags=Tags(nofailover=True))
    fresh = LAST._replace(agent=agent, postgres=PostgresSection("/other", port=5433))
    taken, fixed = reload.split_reloadable(fresh, LAST)
    assert (taken.agent.name, taken.agent.tags.nofailover) == ("a", True)
    assert (taken.postgres.data_dir, taken.postgres.port) == ("/data", 5433)
    assert fixed == ("name, scope or run_dir", "data_dir or config_dir") == reload.split_reloadable(fresh, taken)[1]


@pytest.mark.parametrize(
    ("options", "same"), [({"hosts": "h", "password": "new"}, True), ({"hosts": "h"}, True), ({"hosts": "i"}, False)]
)
def test_another_password_means_the_same_store(options: dict[str, object], same: bool) -> None:
    last = StoreSection("etcd3", {"hosts": "h", "password": "old", "cert": "/c"})
    assert reload.is_same_dcs(StoreSection("etcd3", options), last) is same


def test_a_host_of_etcd_that_comes_or_goes_leaves_it_the_same_store() -> None:
    last = StoreSection("etcd3", {"hosts": ["a:1", "b:1"]})
    assert reload.is_same_dcs(StoreSection("etcd3", {"hosts": ["b:1", "c:1"]}), last)
    assert not reload.is_same_dcs(StoreSection("etcd3", {"hosts": ["c:1"]}), last)
    assert not reload.is_same_dcs(StoreSection("etcd3", {"hosts": ["b:1"], "protocol": "https"}), last)


def test_an_agent_whose_files_were_replaced_keeps_the_configuration_that_it_has() -> None:
    def needs_more() -> None:
        raise ImportError("No module named 'yaml'")

    agent = Agent.__new__(Agent)
    agent._environment, agent.services, agent._reload = {}, SimpleNamespace(clock=SystemClock()), needs_more
    with pytest.raises(ConfigError, match="cannot be loaded") as raised:
        agent.reload()
    assert "restart it" in raised.value.hint


def test_hosts_of_etcd_that_the_agent_writes_itself_need_no_reload() -> None:
    last, more, others = (LAST._replace(store=StoreSection("etcd3", {"hosts": list(hosts)})) for hosts in ("a", "ab", "c"))
    assert not reload.has_other_values(more, last)
    assert reload.has_other_values(others, last)


def test_a_change_of_bootstrap_is_named_once_the_cluster_exists() -> None:
    last, new = (LAST._replace(bootstrap=BootstrapSection(dcs={"ttl": ttl})) for ttl in (30, 20))
    existing = Cluster("prod", initialize="7000000000000000001")
    assert "`pgctl edit-config`" in reload.too_late(new, last, existing)[0]
    assert not reload.too_late(last, last, existing)
    assert not reload.too_late(new, last, Cluster("prod")) and not reload.too_late(new, last, None)
