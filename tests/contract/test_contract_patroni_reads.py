"""Real Patroni reads what pgctl writes, on every DCS, with every optional field set.

Each DCS has its own way to store a document, so a field that is harmless in one may hide the others in another.
"""

import json
import os
import re
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import urllib3

from pgctl.dcs import keys
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import ABSENT, Applied, Store
from pgctl.primitives.units import Seconds
from tests.contract import full_documents as full
from tests.contract.conftest import served
from tests.contract.launchers import LAUNCHERS
from tests.contract.services import free_ports, wait_for
from tests.e2e import patroni_peer

SOON = Seconds(30)
TTL = Seconds(600)
SHARED_KEYS = {
    keys.LEADER,
    keys.INITIALIZE,
    keys.CONFIG,
    keys.STATUS,
    keys.HISTORY,
    keys.FAILOVER,
    keys.SYNC,
    keys.FAILSAFE,
}
ALL_KEYS = {value for name, value in vars(keys).items() if name.isupper()} - {keys.MEMBERS, keys.OPTIME}


def test_every_optional_field_is_set():
    """If this fails, set the new field in `full_documents`, so that Patroni is shown it on every DCS."""
    unset = {
        name for each in (full.STATUS, full.SYNC, full.HISTORY, full.STANDBY) for name in full.unset_fields(each)
    } | set.intersection(*(set(full.unset_fields(request)) for request in full.REQUESTS))
    assert unset == full.NOT_STORED


@pytest.mark.contract
@pytest.mark.pg(">= 13")
@pytest.mark.timeout(300)
@pytest.mark.parametrize("kind", [*LAUNCHERS, "kubernetes with endpoints"])
def test_patroni_reads_every_document(kind, servers, tmp_path):
    if why := patroni_peer.why_not():
        pytest.skip(why)
    section_name = kind.split()[0]
    server = servers.get(section_name)
    more = {"use_endpoints": True} if kind.endswith("endpoints") else {}
    backend = served(section_name, server, server.port, uuid.uuid4().hex, more)
    if admit := LAUNCHERS[section_name].admit:
        admit(server, backend.section.options, full.SCOPE, "reader")
    with closing(backend):
        store = backend.open()
        ours = ClusterStore(store, full.SCOPE)
        _write_all(store, ours)
        with _patroni(backend.section, tmp_path) as patroni:
            for request in full.REQUESTS:
                assert isinstance(ours.write_failover_request(request, budget=SOON), Applied)
                assert ours.read(budget=SOON).failover_request == request
                expected = {"at": full.LATER, "from": "pg1"} | ({"to": request.candidate} if request.candidate else {})
                patroni.awaits("/cluster", lambda cluster, it=expected: cluster.get("scheduled_switchover") == it)
            _shows_the_members(patroni.get("/cluster"))
            assert patroni.get("/config") == full.CONFIG
            assert patroni.get("/history") == [list(full.HISTORY.lines[0][:5])]
            assert patroni.get("/failsafe") == full.FAILSAFE
            assert re.search(rf"Cluster: {full.SCOPE} \({full.SYSTEM_ID}\)", patroni.command("list"))
        cluster = ours.read(budget=SOON)
        assert (cluster.status, cluster.sync, cluster.history) == (full.STATUS, full.SYNC, full.HISTORY)
        assert (cluster.member("pg1"), cluster.member("pg2")) == (full.LEADER, full.STANDBY)


def _write_all(store: Store, ours: ClusterStore) -> None:
    outcomes = [
        ours.write_initialize(full.SYSTEM_ID, expect=ABSENT, budget=SOON),
        ours.write_config(full.CONFIG, budget=SOON),
        ours.hold_leader("pg1", ttl=TTL, budget=SOON),
        ours.write_member(full.LEADER, ttl=TTL, budget=SOON),
        ours.write_member(full.STANDBY, ttl=TTL, budget=SOON),
        ours.write_status(full.STATUS, budget=SOON),
        ours.write_sync(full.SYNC, expect=ABSENT, budget=SOON),
        ours.write_history(full.HISTORY, budget=SOON),
        ours.write_failsafe(full.FAILSAFE, expect=ABSENT, budget=SOON),
        ours.write_failover_request(None, budget=SOON),
    ]
    # No DCS looks into the keys that only pgctl has. They must just not be taken for one of Patroni's.
    outcomes += [store.put(key, '{"leader":"pg9","optime":1}', budget=SOON) for key in ALL_KEYS - SHARED_KEYS]
    assert all(isinstance(outcome, Applied) for outcome in outcomes), outcomes
    assert store.snapshot(budget=SOON).items.keys() >= ALL_KEYS


def _shows_the_members(cluster: dict) -> None:
    """The standby's lag rests on the leader's position in `status`, and its role on `sync`."""
    members = {member["name"]: member for member in cluster["members"]}
    assert members["pg1"]["role"] == "leader"
    expected = {
        "role": "quorum_standby",
        "state": "streaming",
        "api_url": full.STANDBY.api_url,
        "port": 5402,
        "timeline": 2,
        "lag": full.LAG,
        "tags": full.TAGS,
        "pending_restart": True,
    }
    assert {name: members["pg2"].get(name) for name in expected} == expected
    assert members["pg2"]["scheduled_restart"]["schedule"] == full.LATER
    assert members["pg2"]["pending_restart_reason"]["max_connections"]["new_value"] == "200"


class _Patroni:
    def __init__(self, file: Path, port: int, environment: dict[str, str]) -> None:
        self._file = file
        self._port = port
        self._environment = environment

    def get(self, path: str) -> object:
        with urllib3.PoolManager() as http:
            return http.request("GET", f"http://127.0.0.1:{self._port}{path}", timeout=SOON, retries=False).json()

    def awaits(self, path: str, holds) -> None:
        """On Kubernetes and ZooKeeper, Patroni answers from a copy that follows the DCS a moment later."""

        def is_shown() -> bool:
            try:
                return holds(self.get(path))
            except (urllib3.exceptions.HTTPError, ValueError):  # it has not started yet
                return False

        wait_for(is_shown, what=f"Patroni to show it at {path}")

    def command(self, *arguments: str) -> str:
        command = [Path(patroni_peer.program()).with_name("patronictl"), "-c", self._file, *arguments]
        return subprocess.run(command, env=self._environment, capture_output=True, text=True, check=True).stdout


@contextmanager
def _patroni(section, directory: Path) -> Iterator[_Patroni]:
    """Runs a member without data. The cluster is in maintenance mode, so it starts no server, and only reads."""
    port, server_port = free_ports(2)
    options = dict(section.options)
    environment = dict(os.environ)
    namespace = {"namespace": section.namespace}
    if section.kind == "kubernetes":
        environment["KUBECONFIG"] = options.pop("kubeconfig")
        options |= {"context": "lab", "pod_ip": "10.0.0.9"}
        namespace = {}
    document = {
        "scope": full.SCOPE,
        "name": "reader",
        **namespace,
        section.kind: options,
        "restapi": {"listen": f"127.0.0.1:{port}", "connect_address": f"127.0.0.1:{port}"},
        "postgresql": {
            "listen": f"127.0.0.1:{server_port}",
            "data_dir": str(directory / "data"),
            "pgpass": str(directory / "pgpass"),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
        },
    }
    file = directory / "patroni.yml"
    file.write_text(json.dumps(document))
    with subprocess.Popen([patroni_peer.program(), file], env=environment, stdin=subprocess.DEVNULL) as process:
        try:
            yield _Patroni(file, port, environment)
        finally:
            process.kill()
