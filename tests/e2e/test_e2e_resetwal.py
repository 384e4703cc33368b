"""A standby keeps the commits that pg_resetwal has discarded on its primary."""

import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]


def test_a_standby_gets_no_wal_from_a_primary_that_was_reset_in_maintenance_mode(build, pg_bindir):
    cluster = build(nodes=2).start()
    first, (second,) = cluster.wait_leader(), cluster.replicas()
    data = Path(cluster.plan.data_dir(cluster.plan.node(first)))

    def stop_primary():
        subprocess.run([pg_bindir / "pg_ctl", "-D", data, "-m", "immediate", "stop"], check=True)
        cluster.wait("the standby has no upstream", lambda: cluster.query(second, "SHOW primary_conninfo") == [("",)])

    def start_primary():
        subprocess.run([pg_bindir / "pg_ctl", "-D", data, "-l", data / "by-hand.log", "start"], check=True)
        cluster.wait_leader()

    assert cluster.pgctl("pause", "--wait").returncode == 0
    stop_primary()
    start_primary()
    for statement in ("CHECKPOINT", "SELECT pg_switch_wal()", "CREATE TABLE kept AS SELECT generate_series(1, 100)"):
        cluster.query(first, statement)
    cluster.wait_replayed(first)  # so a primary that was only restarted is followed again

    stop_primary()
    for segment in data.glob("pg_wal/0*"):
        segment.unlink()
    subprocess.run([pg_bindir / "pg_resetwal", "-f", data], check=True)
    start_primary()
    cluster.wait("the standby names the reset", lambda: "pg_resetwal" in "".join(cluster.member(second).problems))

    assert cluster.pgctl("resume", "--wait").returncode == 0
    cluster.lose_host(first)
    cluster.end_lease(first)
    cluster.pgctl("failover", "--candidate", second, "--force")
    assert cluster.wait_leader(other_than=first) == second
    assert cluster.query(second, "SELECT count(*) FROM kept") == [(100,)]
