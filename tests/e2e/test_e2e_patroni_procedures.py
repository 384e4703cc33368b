"""Cron's line on a cluster of Patroni with a delayed standby, and two runs of it with a value that no server starts with."""

import json
import subprocess
from contextlib import suppress

import pytest

from tests.e2e.editing import edit, section
from tests.e2e.patroni_peer import PATRONI, PatroniCluster, use_release

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3"), pytest.mark.timeout(900)]

SETTINGS = {"ttl": 300, "loop_wait": 1, "retry_timeout": 30}
CRON = ("restart", "--pending", "--all", "--force")
DELAYED = "pg3"


def delay(document):
    section(document, "postgresql")["recovery_conf"] = {"recovery_min_apply_delay": "1h"}
    document["tags"] = {"nofailover": True, "noloadbalance": True}


@pytest.mark.parametrize("series", ["4", pytest.param("3.0", marks=pytest.mark.slow)])
def test_restarts_on_patroni(series, tmp_path, monkeypatch):
    use_release(series, monkeypatch)
    cluster = PatroniCluster(str(tmp_path / "cluster"), (PATRONI,) * 3, SETTINGS)
    cluster.gate_starts()
    edit(cluster.plan, DELAYED, delay)
    with cluster.running():
        _a_delayed_standby_holds_nothing_up(cluster)
        _overlapping_runs_spare_the_primary(cluster)


def _configure(cluster, **settings):
    """Changes the settings as Patroni's own command does, without any check."""
    config = cluster.document("config") | settings
    cluster.raw_put("config", json.dumps(config))


def _make_pending(cluster, **parameters):
    postgresql = cluster.document("config")["postgresql"]
    _configure(cluster, postgresql=postgresql | {"parameters": postgresql["parameters"] | parameters})
    cluster.wait("every key shows a pending restart", lambda: all(each.pending_restart for each in cluster.read().members))


def _streaming(cluster):
    return {name for (name,) in cluster.query(cluster.leader(), "SELECT application_name FROM pg_stat_replication")}


def _a_delayed_standby_holds_nothing_up(cluster):
    """It stops streaming in the first run, and so does not stream when the second one and the switchover begin."""
    cluster.query("pg1", "CREATE TABLE held_back ()")
    ((end,),) = cluster.query("pg1", "SELECT pg_current_wal_lsn()")
    has_commit = f"SELECT pg_last_wal_receive_lsn() >= '{end}'"
    cluster.wait("the delayed standby has the commit", lambda: cluster.query(DELAYED, has_commit) == [(True,)])
    for size in ("20MB", "24MB"):
        _make_pending(cluster, shared_buffers=size)
        result = cluster.pgctl(*CRON, timeout=300)
        assert (result.returncode, result.stdout + result.stderr) == (0, "")
        assert [cluster.query(name, "SHOW shared_buffers") for name in cluster.names] == [[(size,)]] * 3
        assert _streaming(cluster) == {"pg2"}
        cluster.wait(
            "no key shows a pending restart", lambda: not any(each.pending_restart for each in cluster.read().members)
        )
    result = cluster.pgctl("switchover", "--force", timeout=300)
    assert result.returncode == 0, result.stdout + result.stderr
    assert cluster.writable("pg2") and _streaming(cluster) == {"pg1"}
    assert cluster.query(DELAYED, "SELECT to_regclass('held_back')") == [(None,)]


def _overlapping_runs_spare_the_primary(cluster):
    """The second run begins while the standby's key says "running", and its REST API that no restart is pending."""
    standby = "pg1"
    others = {name: cluster.server(name) for name in ("pg2", DELAYED)}
    _make_pending(cluster, shared_preload_libraries="no_such_library")
    _configure(cluster, loop_wait=30)
    cluster.wait("the standby's cycles have become rare", lambda: cluster.has_no_cycle(standby, 3.0))
    with cluster.held_in_start(standby):
        runs = [cluster.begin(*CRON)]
        cluster.wait("the standby starts", lambda: cluster.api_document(standby, "/patroni")["state"] == "starting")
        runs.append(cluster.begin(*CRON))
        with suppress(subprocess.TimeoutExpired):
            runs[1].wait(8.0)  # time enough to do harm
    said = ["".join(run.communicate(timeout=300)) for run in runs]
    later = cluster.pgctl(*CRON, timeout=300)
    assert {name: cluster.server(name) for name in others} == others and cluster.writable("pg2"), said
    assert [run.returncode for run in (*runs, later)] == [1, 1, 1], said
    assert all(standby in text for text in (*said, later.stdout + later.stderr)), said
