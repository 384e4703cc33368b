"""A standby keeps the commits that pg_resetwal has discarded on its primary."""

import signal
import subprocess
from pathlib import Path

import pytest

from tests.contract.pg_fixtures import archiving_to

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]


class Operator:
    """An operator works on the primary of a paused cluster with PostgreSQL's own programs."""

    def __init__(self, cluster, programs):
        self.cluster = cluster
        self.programs = programs
        self.primary = cluster.wait_leader()
        (self.standby,) = cluster.replicas()
        self.data = Path(cluster.plan.data_dir(cluster.plan.node(self.primary)))
        assert cluster.pgctl("pause", "--wait").returncode == 0

    def standby_has_upstream(self):
        return self.cluster.query(self.standby, "SHOW primary_conninfo") != [("",)]

    def stop(self):
        subprocess.run([self.programs / "pg_ctl", "-D", self.data, "-m", "immediate", "stop"], check=True)
        self.cluster.wait("the standby has no upstream", lambda: not self.standby_has_upstream())

    def start(self):
        subprocess.run([self.programs / "pg_ctl", "-D", self.data, "-l", self.data / "by-hand.log", "start"], check=True)
        self.cluster.wait_leader()

    def commit_and_reset(self):
        """The new WAL begins in the segment that has the commit."""
        cluster = self.cluster
        for statement in ("CHECKPOINT", "SELECT pg_switch_wal()", "CREATE TABLE kept AS SELECT generate_series(1, 100)"):
            cluster.query(self.primary, statement)
        cluster.wait_replayed(self.primary)
        self.stop()
        for segment in self.data.glob("pg_wal/0*"):
            segment.unlink()
        subprocess.run([self.programs / "pg_resetwal", "-f", self.data], check=True)
        self.start()
        cluster.wait("the standby names the reset", lambda: "pg_resetwal" in "".join(cluster.member(self.standby).problems))
        assert cluster.pgctl("resume", "--wait").returncode == 0


@pytest.mark.pg(">= 14")
def test_a_standby_gets_no_wal_from_a_reset_primary_or_from_its_archive(build, pg_bindir, tmp_path):
    archive = tmp_path / "archive"
    archive.mkdir()
    parameters = {"archive_mode": "on", "archive_command": archiving_to(archive)}
    postgresql = {"parameters": parameters, "recovery_conf": {"restore_command": f"cp {archive}/%f %p"}}
    cluster = build({"postgresql": postgresql}, nodes=2).start()
    operator = Operator(cluster, pg_bindir)
    operator.stop()
    operator.start()  # a primary that was only restarted is followed again
    operator.commit_and_reset()
    ((segment,),) = cluster.query(operator.primary, "SELECT pg_walfile_name(pg_switch_wal())")
    cluster.wait("the new WAL is archived", (archive / segment).exists)

    cluster.lose_host(operator.primary)
    cluster.end_lease(operator.primary)
    cluster.pgctl("failover", "--candidate", operator.standby, "--force")
    assert cluster.wait_leader(other_than=operator.primary) == operator.standby
    assert cluster.query(operator.standby, "SELECT count(*) FROM kept") == [(100,)]


@pytest.mark.slow
def test_a_standby_that_is_held_back_follows_again_after_reinit(build, pg_bindir):
    cluster = build(nodes=2).start()
    operator = Operator(cluster, pg_bindir)
    operator.commit_and_reset()
    assert cluster.pgctl("reinit", cluster.plan.scope, operator.standby, "--force", "--wait").returncode == 0
    cluster.wait_healthy()


@pytest.mark.slow
def test_an_agent_that_ends_gives_its_standby_the_upstream_back(build, pg_bindir):
    cluster = build(nodes=2).start()
    operator = Operator(cluster, pg_bindir)
    operator.stop()
    cluster.signal_agent(operator.standby, signal.SIGTERM)
    cluster.wait("the standby has its upstream again", operator.standby_has_upstream)
