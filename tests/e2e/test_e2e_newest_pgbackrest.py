"""Backups work with the newest pgBackRest too, which drops internal commands and checks more."""

import os
from pathlib import Path

import pytest

from tests.e2e.backups import LONG, NEWEST, backup, settings
from tests.e2e.recovery import now

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not NEWEST, reason="the newest pgBackRest is not there: make services")]


def test_a_backup_off_the_newest_timeline_is_restored(build, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{Path(NEWEST).resolve().parent}{os.pathsep}{os.environ['PATH']}")
    cluster = build(nodes=1, settings=settings()).start()
    (name,) = cluster.names
    (tmp_path / "repository").mkdir()

    def moment_after(*command):
        backup(cluster, *command)
        ended = int(cluster.clock.wall()) + 1
        cluster.wait("the backup's second is over", lambda: cluster.clock.wall() > ended)
        cluster.query(name, "CREATE TABLE IF NOT EXISTS t (id int); INSERT INTO t VALUES (1)")
        return now(cluster, name)

    early, late = moment_after("enable", tmp_path / "repository"), moment_after("now")
    cluster.query(name, "DROP TABLE t")
    for moment, rows in ((early, 1), (late, 2)):
        found = cluster.pgctl("recover", "--to", moment, "--force", timeout=LONG)
        assert found.returncode == 0, found
        cluster.wait_healthy(LONG)
        assert cluster.query(name, "SELECT count(*) FROM t") == [(rows,)]
