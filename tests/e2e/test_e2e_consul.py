"""Consul as people run it: each member asks the agent on its own host, which is stopped, upgraded and lost."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.contract import services_consul
from tests.contract.services import wait_for
from tests.contract.services_consul import Consul
from tests.e2e import cluster as clusters
from tests.e2e.served import Outside, ServedCluster
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.store("consul")]

SETTINGS = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3}
"""A Consul agent takes some seconds to leave and to be back."""


class HostsWithConsul(ServedCluster):
    """`beside`: the Consul agent on the host of each member."""

    def __init__(self, directory: Path, server: Consul, beside: Mapping[str, Consul], options: Mapping[str, object]) -> None:
        store = Outside("consul", server, {"port": server.port, **options})
        super().__init__(str(directory), store, settings=SETTINGS, head_start=True)
        self.beside, self.options = beside, options
        for name, agent in beside.items():
            file = Path(self.plan.agent_file(self.plan.node(name)))
            file.write_text(file.read_text().replace(f"port: {server.port}", f"port: {agent.port}"))


def leave(agent: Consul) -> None:
    """As systemd stops a client of Consul."""
    agent.ask("PUT", "/v1/agent/leave", timeout=30)
    agent.kill()


@pytest.fixture(params=[{}, pytest.param({"checks": ["serfHealth"]}, marks=pytest.mark.slow)], ids=["", "with checks"])
def hosts(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[HostsWithConsul]:
    if reason := clusters.why_not("sqlite"):
        pytest.skip(reason)
    with ExitStack() as stack:
        server = stack.enter_context(services_consul.consul(tmp_path))
        names = ("pg1", "pg2", "pg3")
        beside = {name: stack.enter_context(services_consul.client_agent(tmp_path, [server])) for name in names}
        yield stack.enter_context(HostsWithConsul(tmp_path / "cluster", server, beside, request.param).running())


def test_a_new_start_of_the_consul_agent_beside_the_primary(hosts: HostsWithConsul) -> None:
    """It costs nothing, unless the lease depends on that agent's checks."""
    leader = hosts.wait_leader()
    with SplitBrainDetector(hosts) as detector, Writer(hosts) as writer:
        writer.wait_more(10)
        leave(hosts.beside[leader])
        hosts.beside[leader].start()
        wait_for(hosts.beside[leader].healthy, within=30, what="the agent of Consul")
        hosts.wait_healthy()
        writer.wait_more(10)
    note("consul: its agent started again", writer)
    assert detector.overlaps == ()
    if "checks" not in hosts.options:
        assert {span.member for span in detector.spans} == {leader}


def test_a_primary_whose_consul_agent_is_gone_is_replaced_once_it_has_stopped(hosts: HostsWithConsul) -> None:
    leader = hosts.wait_leader()
    with SplitBrainDetector(hosts) as detector, Writer(hosts) as writer:
        writer.wait_more(10)
        leave(hosts.beside[leader])
        hosts.wait_leader(other_than=leader)
        writer.wait_more(10)
        hosts.beside[leader].start()
        hosts.wait_healthy()
    note("consul: its agent gone", writer)
    assert detector.overlaps == () and writer.lost() == ()
