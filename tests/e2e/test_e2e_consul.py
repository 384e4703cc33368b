"""Consul as people run it: each member asks the agent on its own host, which is stopped, upgraded and lost."""

import json
import uuid
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import psycopg2
import pytest

from tests.contract import services_consul
from tests.contract.services import wait_for
from tests.contract.services_consul import Consul
from tests.e2e import cluster as clusters
from tests.e2e import fork_server
from tests.e2e.cluster import PATIENCE, STEADY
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


RULES = """
key_prefix "service/demo/" { policy = "write" }
session_prefix ""          { policy = "write" }
node "pgctl-sessions"      { policy = "write" }
service "demo"             { policy = "write" }
"""
"""Those of docs/reference/dcs.md."""


@pytest.fixture
def registered(tmp_path: Path) -> Iterator[ServedCluster]:
    """Two members that register their services, in a Consul that denies what their token does not allow."""
    if reason := clusters.why_not("sqlite"):
        pytest.skip(reason)
    master = str(uuid.uuid4())
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": master, "agent": master}}
    with services_consul.deployed(tmp_path, settings={"acl": acl}, token=master) as consul:
        policy = consul.ask("PUT", "/v1/acl/policy", json.dumps({"Name": "members", "Rules": RULES}).encode())
        token = consul.ask("PUT", "/v1/acl/token", json.dumps({"Policies": [{"ID": policy["ID"]}]}).encode())
        options = {"port": consul.port, "token": token["SecretID"], "register_service": True, "service_check_interval": "1s"}
        store = Outside("consul", consul, options)
        with ServedCluster(str(tmp_path / "cluster"), store, settings=STEADY, nodes=2, head_start=True).running() as cluster:
            yield cluster


def primaries(cluster: ServedCluster) -> tuple[str, ...]:
    """Returns the members to whose ports the catalog sends a client that asks for the primary."""
    entries = cluster.server_of_store.ask("GET", "/v1/health/service/demo?tag=primary&passing")
    ports = {entry["Service"]["Port"] for entry in entries}
    return tuple(node.name for node in cluster.plan.nodes if node.port in ports)


def registrations(cluster: ServedCluster) -> dict[str, int]:
    """Returns a number for each service that changes if it is removed and registered again."""
    entries = cluster.server_of_store.ask("GET", "/v1/catalog/service/demo")
    return {entry["ServiceID"]: entry["CreateIndex"] for entry in entries}


class CatalogWriter(Writer):
    """Asks the catalog before each row."""

    def _members(self) -> tuple[str, ...]:
        return primaries(self._cluster)

    def _write(self, cursor) -> None:
        if self._member not in self._members():
            raise psycopg2.OperationalError(f"the catalog no longer names {self._member}")
        super()._write(cursor)


def test_a_client_of_the_catalog_keeps_writing_while_commands_run_on_the_primarys_host(registered: ServedCluster) -> None:
    cluster = registered
    (candidate,) = cluster.replicas()

    def run(*words: str) -> int:
        """Returns how often the client was interrupted."""
        before = writer.failed
        done = cluster.pgctl(*words, on=cluster.wait_leader())
        assert done.returncode == 0, done.stdout + done.stderr
        writer.wait_more(20)
        return writer.failed - before

    with CatalogWriter(cluster) as writer:
        assert run("list") == 0
        run("switchover", "--candidate", candidate, "--force")
        assert writer.acknowledged[-1].member == candidate
        assert run("history") == 0
        second_agent = fork_server.run(fork_server.AGENT, [cluster.plan.agent_file(cluster.plan.node(candidate))], PATIENCE)
        assert second_agent.returncode == 1 and primaries(cluster) == (candidate,)
        assert run("edit-config", "--pg", "shared_buffers=24MB", "--force") == 0
        run("restart", "--pending", "--force")
        assert all(cluster.query(name, "SHOW shared_buffers") == [("24MB",)] for name in cluster.names)
        assert not any("no longer has the service" in cluster.log(name) for name in cluster.names)

        leader = cluster.wait_leader()
        before = registrations(cluster)
        cluster.kill_agent(leader)
        logged = len(cluster.log(leader))
        cluster.start_agent(leader)
        cluster.wait("a new agent has taken over the server", lambda: "lead.90" in cluster.log(leader)[logged:])
        writer.wait_more(20)
        assert registrations(cluster)[f"demo/{leader}"] == before[f"demo/{leader}"]

        cluster.server_of_store.ask("PUT", f"/v1/agent/service/deregister/demo/{leader}")
        cluster.wait("the agent misses its service", lambda: "no longer has the service" in cluster.log(leader))
        writer.wait_more(20)
    assert writer.lost() == ()
