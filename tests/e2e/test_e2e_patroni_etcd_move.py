"""The guide's move from Patroni on etcd's v2 API to pgctl on its v3 API."""

import os
import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.e2e import patroni_peer
from tests.e2e.editing import edit
from tests.e2e.patroni_peer import PATRONI, PGCTL, MixedCluster
from tests.e2e.served import outside
from tests.e2e.split_brain import SplitBrainDetector

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.store("etcd"),
    pytest.mark.needs("etcdctl"),
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(patroni_peer.why_not()), reason=patroni_peer.why_not()),
]

GUIDE = Path(__file__).parents[2] / "docs/how-to/move-the-dcs.md"
SETTINGS = {"ttl": 120, "loop_wait": 1, "retry_timeout": 30, "synchronous_mode": True}


class MovingCluster(MixedCluster):
    def use_v3(self) -> None:
        """Renames the section in each member's file, and reads the v3 API from now on."""
        for name in self.names:
            edit(self.plan, name, lambda document: document.update(etcd3=document.pop("etcd")))
        self.plan = replace(self.plan, outside={"etcd3": self.plan.outside["etcd"]})
        self._raw().close()
        self._store = None
        self._state = None


def _succeeded(result) -> None:
    assert result.returncode == 0, result.stdout + result.stderr


def _copy_keys(scope: str, url: str) -> None:
    """Runs the guide's own lines."""
    (script,) = re.findall(r"for key in .*?done", GUIDE.read_text(), re.DOTALL)
    environment = {**os.environ, "ETCDCTL_ENDPOINTS": url}
    subprocess.run(["bash", "-c", script.replace("/prod/", f"/{scope}/")], env=environment, check=True, timeout=120)


def test_no_session_ends_and_settings_and_history_come_along(tmp_path) -> None:
    with (
        outside(tmp_path / "dcs", "etcd", "", {}) as dcs,
        MovingCluster(str(tmp_path / "cluster"), (PATRONI, PATRONI), SETTINGS, dcs).running() as cluster,
        SplitBrainDetector(cluster) as detector,
    ):

        def await_synchronous(name: str) -> None:
            cluster.wait(f"{name} is synchronous", lambda: (cluster.document("sync") or {}).get("sync_standby") == name)

        await_synchronous("pg2")
        _succeeded(cluster.patronictl("switchover", "--leader", "pg1", "--candidate", "pg2", "--force"))
        await_synchronous("pg1")
        _succeeded(
            cluster.patronictl("edit-config", "--force", "-q", "-p", "work_mem=7MB", "-s", "slots.barman.type=physical")
        )
        slots = "SELECT slot_name FROM pg_replication_slots ORDER BY 1"
        cluster.wait("the slot exists", lambda: cluster.query("pg2", slots) == [("barman",), ("pg1",)])
        writer = cluster.connect("pg2", timeout=60).cursor()
        reader = cluster.connect("pg1", timeout=60).cursor()
        writer.execute("CREATE TABLE moved (step text)")

        def commit(step: str) -> None:
            writer.execute("INSERT INTO moved VALUES (%s)", (step,))
            reader.execute("SELECT 1")

        _succeeded(cluster.patronictl("pause", "--wait"))
        kept = {key: cluster.document(key) for key in ("config", "history", "initialize")}
        for name in cluster.names:
            cluster.end_agent(name)
        commit("no agent runs")
        _copy_keys(cluster.plan.scope, dcs.server.url)
        cluster.use_v3()
        assert "pause: true" in cluster.pgctl("show-config", on="pg1").stdout
        for name in ("pg1", "pg2"):
            cluster.kinds[name] = PGCTL
            cluster.start_agent(name)
            cluster.wait(f"{name} is listed", lambda name=name: getattr(cluster.member(name), "state", "") == "running")
            commit(f"the agent of {name} runs")
        cluster.wait_healthy()
        assert {key: cluster.document(key) for key in kept} == kept
        _succeeded(cluster.pgctl("resume", "--wait", on="pg2"))
        await_synchronous("pg1")
        _succeeded(cluster.pgctl("remove", cluster.plan.scope, "--yes", "--confirm-leader", "pg2"))  # still by the v2 API
        commit("resumed")
        assert cluster.query("pg2", slots) == [("barman",), ("pg1",)]
        cluster.wait("the cluster is healthy", lambda: cluster.pgctl("status", on="pg2").returncode == 0)
        _succeeded(cluster.pgctl("switchover", "--force", on="pg2"))
        assert cluster.query("pg1", "SELECT count(*) FROM moved") == [(4,)]
    assert detector.overlaps == ()
