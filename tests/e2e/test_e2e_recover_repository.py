"""Point-in-time recovery needs nothing but `pgctl backup enable`."""

import os
import shutil
import signal
from datetime import datetime

import pytest

from tests.e2e.archive import switch_and_wait
from tests.e2e.backups import LONG, archive_all, backup, listing, settings
from tests.e2e.recovery import drop_a_table, moment_after_backup, rows

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [2, 1])
def test_the_cluster_goes_back_and_stays_restorable(build, tmp_path, nodes):
    cluster = build(nodes=nodes, settings=settings()).start()
    (tmp_path / "repository").mkdir()
    backup(cluster, "enable", tmp_path / "repository")
    ended = cluster.read().backup.first.restorable_from
    cluster.wait("the backup's second is over", lambda: cluster.clock.wall() > ended)
    moment = drop_a_table(cluster)
    fetch = [("--member", name, "--only", "--force") for name in cluster.replicas()]
    for options in (("--dry-run",), *fetch, ("--force",)):
        found = cluster.pgctl("recover", "--to", moment, *options, timeout=LONG)
        assert found.returncode == 0, found
    cluster.wait_healthy(LONG)
    assert [rows(cluster, name) for name in cluster.names] == nodes * [100]
    archive_all(cluster)
    found = listing(cluster)
    assert not found["problems"] and not cluster.read().backup.first.gaps
    backup(cluster, "verify")


def test_the_period_before_a_hole_ends_where_a_recovery_can(build, tmp_path):
    """A segment is archived seconds after its last commit, and the next one is lost."""
    cluster = build(nodes=2, settings=settings()).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    (tmp_path / "repository").mkdir()
    backup(cluster, "enable", tmp_path / "repository")
    moment_after_backup(cluster, leader)
    cluster.query(leader, "CREATE TABLE lost AS SELECT 1 FROM pg_sleep(1)")
    ((committed,),) = cluster.query(leader, "SELECT clock_timestamp()")
    cluster.query(leader, "SELECT pg_sleep(2)")
    switch_and_wait(cluster, leader)
    ((checkpointer,),) = cluster.query(leader, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    os.kill(checkpointer, signal.SIGSTOP)  # so that no new backup passes the hole
    try:
        segment, _ = archive_all(cluster), archive_all(cluster)
        next((tmp_path / "repository").rglob(f"{segment}-*")).unlink()
        found = listing(cluster, code=1)
        assert found["restorable_from"] < found["restorable_to"]
        assert datetime.fromisoformat(found["restorable_to"]) <= committed
        words = ("--to", found["restorable_to"], "--member", standby, "--only", "--dry-run")
        done = cluster.pgctl("recover", *words, timeout=LONG)
        assert done.returncode == 0, done
    finally:
        os.kill(checkpointer, signal.SIGCONT)
