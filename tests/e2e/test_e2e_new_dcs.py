"""The steps of docs/how-to/move-the-dcs.md get writes back where the last leader cannot resume without the DCS."""

from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.agent.shared.leader_record import LeaderRecordFile
from pgctl.model.stored.leader_record import checksum
from tests.e2e import patroni_peer
from tests.e2e.cluster import QUICK, START
from tests.e2e.editing import edit
from tests.e2e.patroni_peer import PATRONI, PGCTL, MixedCluster
from tests.e2e.served import outside
from tests.e2e.split_brain import SplitBrainDetector

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.expiry,
    pytest.mark.store("etcd3"),
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(patroni_peer.why_not()), reason=patroni_peer.why_not()),
]

MODES = {"failsafe_mode": True, "synchronous_mode": True}


def await_records(cluster):
    """Waits until pg2 is the synchronous standby, and each agent of pgctl has recorded the present state of the DCS."""
    if "pg2" in cluster.names:
        cluster.wait("pg2 is synchronous", lambda: (cluster.document("sync") or {}).get("sync_standby") == "pg2")

    def is_recorded(name):
        record = LeaderRecordFile(cluster.plan.data_dir(cluster.plan.node(name))).load()
        return record and set(record.members) == set(cluster.names) and record.state == checksum(cluster.read(), "pg1")

    cluster.wait("the members are recorded", lambda: all(map(is_recorded, cluster.of_kind(PGCTL))))


def start_with(cluster, name, dcs):
    edit(cluster.plan, name, lambda document: document.update(etcd3=dict(dcs.options)))
    cluster.start_agent(name)


def await_status(cluster, name, *phrases):
    def says_so():
        text = " ".join(cluster.pgctl("status", on=name).stdout.split())
        return all(phrase in text for phrase in phrases)

    cluster.wait(f"status says {phrases}", says_so, START)


@pytest.mark.parametrize(
    ("kinds", "lost", "reason"),
    [
        pytest.param((PGCTL, PGCTL, PGCTL), "pg2", "because pg2 does not answer", id="synchronous standby lost"),
        pytest.param((PGCTL, PGCTL, PGCTL), "pg1", "bring pg1 back", id="primary lost"),
        pytest.param((PGCTL, PATRONI), "", "the agent of pg2 is Patroni", id="standby of Patroni"),
        pytest.param((PATRONI, PGCTL), "", "no standby can be promoted without the DCS", id="primary of Patroni"),
        pytest.param((PGCTL,), "", "there is no other member", id="one member"),
    ],
)
def test_a_new_dcs_brings_writes_back_and_the_old_one_may_return(tmp_path, kinds, lost, reason):
    settings = {**(patroni_peer.SETTINGS if PATRONI in kinds else QUICK), **MODES}
    with (
        outside(tmp_path / "old", "etcd3", "", {}) as old,
        outside(tmp_path / "new", "etcd3", "", {}) as new,
        MixedCluster(str(tmp_path / "cluster"), kinds, settings, old).running() as cluster,
        SplitBrainDetector(cluster) as detector,
    ):
        assert cluster.pgctl("edit-config", "--force", "-p", "work_mem=7MB").returncode == 0
        copies = [Path(cluster.plan.data_dir(node), "patroni.dynamic.json") for node in cluster.plan.nodes]
        cluster.wait("all have saved the setting", lambda: all("7MB" in copy.read_text() for copy in copies))
        await_records(cluster)
        old.server.kill()
        cluster.query("pg1", "CREATE TABLE kept AS SELECT 1 AS n")
        cluster.lose_host(lost or "pg1")
        if not lost:
            cluster.start_agent("pg1")
        first, *others = remaining = [name for name in cluster.names if name != lost]
        asked = next(name for name in remaining if cluster.kinds[name] == PGCTL)
        await_status(cluster, asked, "down. No writes", reason, "move all members to a new DCS")

        for name in remaining:
            cluster.end_agent(name)
        cluster.plan = replace(cluster.plan, outside={"etcd3": dict(new.options)})
        cluster.reopen_store()
        start_with(cluster, first, new)
        if len(kinds) > 1 and cluster.kinds[first] == PGCTL:
            cluster.wait("it awaits a vote", lambda: getattr(cluster.member(first), "problems", ()), START)
            await_status(cluster, first, f"pgctl failover demo --candidate {first}")
            promoted = cluster.pgctl("failover", "--candidate", first, "--force", on=first, timeout=START)
            assert promoted.returncode == 0, promoted.stdout + promoted.stderr
        assert cluster.wait_leader(timeout=START) == first
        for name in others:
            start_with(cluster, name, new)
        cluster.wait_healthy(START, remaining)
        cluster.query(first, "INSERT INTO kept VALUES (2)")
        assert cluster.document("config")["postgresql"]["parameters"]["work_mem"] == "7MB"

        old.server.start()
        cluster.wait("the old DCS is back", old.server.healthy)
        if lost:
            start_with(cluster, lost, new)
        cluster.wait_healthy(START)
        removed = cluster.pgctl("remove", "demo", "--yes", "--confirm-leader", "pg1")  # its file names the old DCS
        assert removed.returncode == 0, removed.stderr
        cluster.query(first, "INSERT INTO kept VALUES (3)")
        cluster.wait_replayed(first)
        assert all(cluster.query(name, "SELECT sum(n) FROM kept") == [(6,)] for name in cluster.names)
    assert detector.overlaps == ()
