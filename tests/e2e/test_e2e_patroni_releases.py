"""The command line on an untouched cluster of each supported release of Patroni, on each kind of DCS.

Nothing of pgctl runs on the members. What a command shows or claims is compared with the servers, and with patronictl.
"""

import json
from collections.abc import Iterator
from itertools import product

import pytest

from tests.contract.certificates import Authority
from tests.e2e.patroni_peer import PATRONI, PatroniCluster, use_release
from tests.e2e.secured_dcs import secured
from tests.e2e.served import outside

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

SETTINGS = {"ttl": 120, "loop_wait": 1, "retry_timeout": 30}
SECURED = {("3.0", "etcd3"), ("3.0", "consul"), ("3.3", "etcd"), ("3.3", "zookeeper"), ("4", "etcd3"), ("4", "consul")}
"""These have TLS and logins for the DCS and the REST API, and synchronous replication."""
IN_CI = {("3.0", "etcd3")}
MATRIX = [
    pytest.param(case, id="-".join(case), marks=[pytest.mark.store(case[1]), *([] if case in IN_CI else [pytest.mark.slow])])
    for case in product(("3.0", "3.3", "4"), ("etcd", "etcd3", "consul", "zookeeper"))
]


@pytest.fixture(params=MATRIX)
def patroni(request, tmp_path, monkeypatch) -> Iterator[PatroniCluster]:
    series, kind = request.param
    use_release(series, monkeypatch)
    is_secured = request.param in SECURED
    authority = Authority(tmp_path / "ca")
    with secured(tmp_path / "dcs", kind, authority) if is_secured else outside(tmp_path / "dcs", kind, "", {}) as dcs:
        settings = {**SETTINGS, "synchronous_mode": is_secured}
        cluster = PatroniCluster(str(tmp_path / "cluster"), (PATRONI, PATRONI), settings, dcs)
        cluster.head_start = True  # for the commands
        if is_secured:
            cluster.use_tls(authority)
        with cluster.running():
            assert cluster.member("pg1").version.startswith(f"{series}.")
            yield cluster


def test_the_everyday_commands(patroni: PatroniCluster) -> None:
    _status_becomes_healthy(patroni)
    _list_agrees_with_patronictl(patroni)
    _change_leader(patroni, "switchover", "pg2")
    _restart_for(patroni, "--all", max_connections=40)
    _restart_for(patroni, max_connections=60, max_worker_processes=6)
    _change_leader(patroni, "failover", "pg1")
    _history_has(patroni, ["pg2", "pg1"])
    _status_names_patroni_without(patroni, "pg2")


def _document(result):
    assert result.returncode == 0, result.stdout + result.stderr
    return json.loads(result.stdout)


def _status_becomes_healthy(cluster: PatroniCluster) -> None:
    mode = "synchronous" if cluster.plan.dcs_settings["synchronous_mode"] else "asynchronous"

    def is_healthy() -> bool:
        result = cluster.pgctl("status")
        print(result.stdout, result.stderr)  # noqa: T201 - for the report of a failure
        return result.returncode == 0 and f"ready, to {cluster.replicas()[0]} ({mode}" in result.stdout

    cluster.wait("status finds the cluster healthy", is_healthy)


def _list_agrees_with_patronictl(cluster: PatroniCluster) -> None:
    def rows(run) -> list:
        columns = ("Cluster", "Member", "Host", "Role", "State", "TL")
        return [[row.get(column) for column in columns] for row in _document(run("list", "-f", "json"))]

    cluster.wait("both list the same", lambda: rows(cluster.pgctl) == rows(cluster.patronictl))
    for command in ("list", "status"):
        (row,) = json.loads(cluster.pgctl(command, "--all", "-f", "json").stdout)
        assert cluster.plan.scope in row.values()


def _change_leader(cluster: PatroniCluster, command: str, candidate: str) -> None:
    _document(cluster.pgctl(command, "--candidate", candidate, "--force", "-f", "json", timeout=240))
    assert [name for name in cluster.names if cluster.writable(name)] == [candidate]
    _status_becomes_healthy(cluster)


def _restart_for(cluster: PatroniCluster, *options: str, **parameters: int) -> None:
    """Cron's line brings the values into effect in one run, and the next run restarts nothing."""

    def on_all(sql: str) -> list:
        return [cluster.query(name, sql)[0][0] for name in cluster.names]

    def pending() -> list[bool]:
        return ["Pending restart" in row for row in _document(cluster.pgctl("list", "-f", "json"))]

    def run_cron() -> None:
        result = cluster.pgctl("restart", "--pending", "--force", *options, timeout=240)
        assert (result.returncode, result.stdout + result.stderr) == (0, "")

    changes = [f"-p{name}={value}" for name, value in parameters.items()]
    _document(cluster.pgctl("edit-config", "--force", "-f", "json", *changes))
    cluster.wait("list shows the pending restarts", lambda: pending() == [True, True])
    run_cron()
    for name, value in parameters.items():
        assert on_all(f"SHOW {name}") == [str(value)] * 2
    started = on_all("SELECT pg_postmaster_start_time()")
    cluster.wait("list shows no pending restart", lambda: pending() == [False, False])
    run_cron()
    assert on_all("SELECT pg_postmaster_start_time()") == started
    _status_becomes_healthy(cluster)


def _history_has(cluster: PatroniCluster, leaders: list[str]) -> None:
    cluster.wait("Patroni has written the history", lambda: len(cluster.read().history.lines) == len(leaders))
    rows = _document(cluster.pgctl("history", "-f", "json"))
    assert [row["New Leader"] for row in rows] == leaders
    assert rows == _document(cluster.patronictl("history", "-f", "json"))
    assert len(_document(cluster.pgctl("history", "--all", "--since", "24h", "-f", "json"))) == len(leaders)


def _status_names_patroni_without(cluster: PatroniCluster, standby: str) -> None:
    cluster.lose_host(standby)
    result = cluster.pgctl("status")
    assert result.returncode == 1 and "ready, to" not in result.stdout
    assert "journalctl -u patroni" in result.stdout and "pgctl-agent" not in result.stdout
