"""Backups work with the newest pgBackRest too, which drops internal commands and checks more."""

import os
import subprocess
from pathlib import Path

import pytest

from pgctl.backup import repository
from tests.e2e.backups import LONG, NEWEST, backup, own_directory, settings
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


def test_block_increments_and_options_of_single_commands_are_restored(build, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{Path(NEWEST).resolve().parent}{os.pathsep}{os.environ['PATH']}")
    cluster = build(nodes=1, settings=settings(autovacuum="off")).start()
    (name,) = cluster.names
    place = tmp_path / "repository"
    place.mkdir()
    cluster.query(name, "CREATE TABLE t AS SELECT id, md5(id::text) AS word FROM generate_series(1, 200000) id")
    cluster.query(name, "VACUUM FREEZE t")
    options = ["repo-block=y", "archive-push:process-max=8", "archive-push:archive-async=y", "archive-push:compress-type=gz"]
    options += ["archive-get:archive-async=y", "restore:process-max=3"]
    backup(cluster, "enable", place, *(f"--option={option}" for option in options))
    for command, has_eight in (("archive-push", True), ("backup", False)):
        words = [*repository.base_command(own_directory(cluster, name)), "help", command, "process-max"]
        assert ("current: 8" in subprocess.check_output(words, text=True)) == has_eight

    cluster.query(name, "UPDATE t SET word = 'in the increment' WHERE id = 1")
    backup(cluster, "now")
    full, increment = (sum(path.stat().st_size for path in place.glob(f"backup/pgctl/*{kind}/**/*.pgbi")) for kind in "FI")
    assert 0 < increment < full / 20 and list(place.glob("archive/**/*.gz"))
    backup(cluster, "verify")

    cluster.query(name, "UPDATE t SET word = 'in the WAL' WHERE id = 2")
    moment = now(cluster, name)
    cluster.query(name, "DROP TABLE t")
    recovery = cluster.pgctl("recover", "--to", moment, "--force", timeout=LONG)
    assert recovery.returncode == 0, recovery
    cluster.wait_healthy(LONG)
    assert cluster.query(name, "SELECT count(*), count(*) FILTER (WHERE word LIKE 'in the %') FROM t") == [(200000, 2)]
