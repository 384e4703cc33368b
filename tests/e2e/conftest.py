"""Clusters for the end-to-end tests. Each test gets a new one, so none depends on what ran before it."""

import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e import cluster as clusters
from tests.e2e.cluster import QUICK, STEADY, Cluster

Build = Callable[..., Cluster]


_BESIDE_ETCD = [pytest.mark.slow] if shutil.which("etcd") else []
STORES = [
    pytest.param("sqlite", marks=[pytest.mark.store("sqlite"), *_BESIDE_ETCD]),
    pytest.param("etcd3", marks=pytest.mark.store("etcd3")),
]


@pytest.fixture(params=STORES)
def each_store(request: pytest.FixtureRequest) -> str:
    """Runs a test once on each store; `pytest.mark.usefixtures("each_store")` for a whole file."""
    return str(request.param)


@pytest.fixture
def timing(request: pytest.FixtureRequest) -> Mapping[str, object]:
    """A short lease for a test with the marker `expiry`, else one that never ends by itself."""
    return QUICK if request.node.get_closest_marker("expiry") else STEADY


@pytest.fixture
def build(request: pytest.FixtureRequest, tmp_path: Path, bin_dir: Path, timing: Mapping[str, object]) -> Iterator[Build]:
    """Makes a cluster, not started, on the DCS and the PostgreSQL that the test's markers name; it is stopped afterwards."""
    marker = request.node.get_closest_marker("store")
    dcs = str(marker.args[0]) if marker else "sqlite"
    if reason := clusters.why_not(dcs):
        pytest.skip(reason)
    with ExitStack() as stack:

        def make(settings: Mapping[str, object] | None = None, **arguments: object) -> Cluster:
            settings = {**timing, **(settings or {})}
            arguments.setdefault("head_start", request.node.get_closest_marker("from_scratch") is None)
            made = Cluster(str(tmp_path / "cluster"), dcs=dcs, settings=settings, bin_dir=str(bin_dir), **arguments)
            stack.callback(made.stop)
            return made

        yield make


@pytest.fixture
def cluster(build: Build) -> Cluster:
    """A healthy cluster of three, whose agents know that."""
    made = build().start()
    made.wait_settled()
    return made


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """The report of a failure has the end of each agent's log, and of Kubernetes' API server, for CI keeps no files."""
    report = yield
    if report.failed and (place := getattr(item, "funcargs", {}).get("tmp_path")):
        for log in sorted((*place.glob("*/*/agent.log"), *place.rglob("apiserver.log"))):
            lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
            report.sections.append((str(log.relative_to(place)), "\n".join(lines[-60:])))
    return report
