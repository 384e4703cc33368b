"""Two clusters that are paired as two sites, and what each reports of the other."""

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import urllib3

from tests.e2e import cluster as clusters
from tests.e2e.cluster import Cluster


@contextmanager
def paired(tmp_path: Path, shared: Mapping[str, object]) -> Iterator[tuple[Cluster, Cluster]]:
    """Two clusters of one member each, paired by hand as `pgctl setup --standby-of` would."""
    if reason := clusters.why_not("sqlite"):
        pytest.skip(reason)
    with ExitStack() as stack:
        main = stack.enter_context(Cluster(str(tmp_path / "main"), nodes=1, settings=shared, head_start=True).running())
        main.query("pg1", "CREATE TABLE told (what text)")
        remote = {"host": "127.0.0.1", "port": main.plan.node("pg1").port}
        settings = {**shared, "pair": record(main), "standby_cluster": remote}
        standby = Cluster(str(tmp_path / "dr"), nodes=1, settings=settings, beside=main, head_start=True)
        main.raw_put("config", json.dumps({**json.loads(main.raw_get("config")), "pair": record(standby, first=True)}))
        yield main, stack.enter_context(standby.running())


def record(partner: Cluster, *, first: bool = False) -> dict[str, object]:
    (node,) = partner.plan.nodes
    address = {
        "api_url": f"http://127.0.0.1:{node.rest_port}/patroni",
        "conn_url": f"postgres://127.0.0.1:{node.port}/postgres",
    }
    return {
        "id": "e2e",
        "partner": partner.plan.scope,
        "first": first,
        "term": {"number": 1},
        "members": {node.name: address},
    }


def verdict(cluster: Cluster) -> dict:
    try:
        return cluster.api_document(cluster.names[0], "/overview")["verdict"]
    except urllib3.exceptions.NewConnectionError:  # the agent is starting
        return {"findings": [], "lines": {}}


def await_ready(*both: Cluster) -> None:
    for cluster in both:
        cluster.wait("a switch would work", lambda: "ready for a switchover" in str(verdict(cluster)["lines"]))  # noqa: B023


def succeeds(cluster: Cluster, *words: str) -> str:
    done = cluster.pgctl(*words)
    assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words(30)
    return done.stdout


def changes_once(cluster: Cluster, *words: str) -> None:
    """Runs the command twice, as a playbook does. Only the first run changes anything."""
    assert [json.loads(succeeds(cluster, *words, "-f", "json"))["changed"] for _ in range(2)] == [True, False], words


def rows(cluster: Cluster) -> set[str]:
    return {what for (what,) in cluster.query(cluster.names[0], "SELECT what FROM told")}


def tell(cluster: Cluster, what: str) -> None:
    cluster.query(cluster.names[0], f"INSERT INTO told VALUES ('{what}')")
