"""What watches a Patroni cluster watches this one: a real Prometheus with our alerts and dashboard, and check_patroni."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import urllib3
import yaml

from tests.contract.services import find, free_ports
from tests.e2e.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

MONITORING = Path(__file__).parents[2] / "monitoring"
PROMETHEUS = find("prometheus")
CHECK_PATRONI = Path(sys.executable).with_name("check_patroni")


class Prometheus:
    """Its HTTP API."""

    def __init__(self, port: int) -> None:
        self._url = f"http://127.0.0.1:{port}/api/v1"

    def ask(self, path: str, **fields: str) -> object:
        """The answer's data. Raises AssertionError with the reason when there is none."""
        answer = urllib3.request("GET", f"{self._url}/{path}", fields=fields, timeout=5, retries=False)
        assert answer.status == 200, answer.data
        return answer.json()["data"]

    def up(self, members: int) -> bool:
        with suppress(urllib3.exceptions.HTTPError, AssertionError):
            return len(self.ask("query", query="up == 1")["result"]) == members
        return False


@contextmanager
def prometheus(cluster: Cluster, directory: Path) -> Iterator[Prometheus]:
    """One that reads every member each second, and has our alerts."""
    (port,) = free_ports(1)
    targets = [f"127.0.0.1:{node.rest_port}" for node in cluster.plan.nodes]
    job = {"job_name": "pgctl", "static_configs": [{"targets": targets}]}
    document = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(MONITORING / "alerts.yml")],
        "scrape_configs": [job],
    }
    (directory / "prometheus.yml").write_text(yaml.safe_dump(document))
    words = [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/data"]
    with (directory / "prometheus.log").open("w") as log:
        process = subprocess.Popen(
            [PROMETHEUS, *words, f"--web.listen-address=127.0.0.1:{port}"], cwd=directory, stdout=log, stderr=log
        )
    try:
        yield Prometheus(port)
    finally:
        process.kill()
        process.wait(timeout=10)


@pytest.mark.skipif(not PROMETHEUS, reason="needs Prometheus: make services, or apt-get install prometheus")
def test_each_panel_of_the_dashboard_shows_something(cluster: Cluster, tmp_path: Path) -> None:
    dashboard = json.loads((MONITORING / "dashboard.json").read_text())
    scope = cluster.plan.scope
    with prometheus(cluster, tmp_path) as server:
        cluster.wait("Prometheus reads every member", lambda: server.up(len(cluster.names)))
        assert server.ask("label/scope/values", **{"match[]": "patroni_version"}) == [scope]

        def empty() -> list[str]:
            """Titles of panels without data. Grafana fills in the variables, as this does."""
            asked = [(panel["title"], target["expr"]) for panel in dashboard["panels"] for target in panel["targets"]]
            filled = [(title, query.replace("$scope", scope).replace("$__range", "1m")) for title, query in asked]
            return [title for title, query in filled if not server.ask("query", query=query)["result"]]

        with suppress(AssertionError):  # what counts over time needs two readings
            cluster.wait("each panel has data", lambda: not empty())
        assert empty() == []

        def raised() -> list[str]:
            rules = [rule for group in server.ask("rules")["groups"] for rule in group["rules"]]
            assert rules
            return [rule["name"] for rule in rules if rule["health"] == "err" or rule["state"] != "inactive"]

        with suppress(AssertionError):  # a member's verdict follows the others' keys by a cycle
            cluster.wait("no alert is pending", lambda: not raised())
        assert raised() == []


def test_check_patroni_agrees(cluster: Cluster) -> None:
    """Each of its services, on a healthy cluster: 0 is OK, 2 is critical."""
    if not CHECK_PATRONI.exists():
        pytest.skip("needs check_patroni in the virtual environment: pip install check_patroni")
    addresses = {node.name: f"http://127.0.0.1:{node.rest_port}" for node in cluster.plan.nodes}
    leader, replica = cluster.wait_leader(), cluster.replicas()[0]

    def check(where: str, *words: str) -> int:
        command = [CHECK_PATRONI, "-e", where, *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        assert "UNKNOWN" not in done.stdout and done.stderr == "", done
        return done.returncode

    everyone = ",".join(addresses.values())
    timeline = str(cluster.member(leader).timeline)
    found = {
        "leader": check(everyone, "cluster_has_leader"),
        "replicas": check(everyone, "cluster_has_replica", "--warning", "2:", "--critical", "1:", "--max-lag", "10MB"),
        "missing replica": check(everyone, "cluster_has_replica", "--critical", "3:"),
        "nodes": check(everyone, "cluster_node_count", "--critical", "3:", "--healthy-critical", "3:"),
        "maintenance": check(everyone, "cluster_is_in_maintenance"),
        "scheduled": check(everyone, "cluster_has_scheduled_action"),
        "alive": check(addresses[replica], "node_is_alive"),
        "primary": check(addresses[leader], "node_is_primary"),
        "no primary": check(addresses[replica], "node_is_primary"),
        "standby": check(addresses[replica], "node_is_replica", "--max-lag", "10MB"),
        "no standby": check(addresses[leader], "node_is_replica"),
        "restart": check(addresses[leader], "node_is_pending_restart"),
        "timeline": check(addresses[leader], "node_tl_has_changed", "--timeline", timeline),
        "version": check(addresses[leader], "node_patroni_version", "--patroni-version", "4.1.0"),
    }
    wrong = {"missing replica", "no primary", "no standby"}
    assert found == {name: 2 if name in wrong else 0 for name in found}
