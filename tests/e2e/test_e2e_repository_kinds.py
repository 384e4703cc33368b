"""Backups work on every kind of repository. Each is a server on the loopback."""

import os
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.contract import services
from tests.e2e import storage
from tests.e2e.backups import (
    LONG,
    archive_all,
    backup,
    data_dir,
    listing,
    own_directory,
    rows,
    settings,
)
from tests.e2e.recovery import fail_over, moment_after_backup, passphrase, rebuilt

__all__ = ["passphrase"]

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]


def use_newest_pgbackrest(monkeypatch):
    newest = services.find("pgbackrest-newest") or pytest.skip("the newest pgBackRest is not there: make services")
    monkeypatch.setenv("PATH", f"{Path(newest).resolve().parent}{os.pathsep}{os.environ['PATH']}")


@pytest.mark.parametrize(
    ("serving", "everything"),
    [
        (storage.gcs, False),
        *(
            pytest.param(each, True, marks=pytest.mark.slow)
            for each in (storage.s3, storage.azure, storage.gcs, storage.sftp)
        ),
    ],
)
def test_a_cluster_is_recovered_and_rebuilt(build, tmp_path, monkeypatch, passphrase, serving, everything):
    if serving is storage.sftp:
        use_newest_pgbackrest(monkeypatch)
    with serving(tmp_path / "storage") as server:
        cluster = build(nodes=2, settings=settings()).start()
        assert "The full backup" in backup(cluster, "enable", *server.words, *passphrase)
        archive_all(cluster)
        lost, leader = fail_over(cluster)
        cluster.query(leader, "INSERT INTO t VALUES (2)")
        moment = moment_after_backup(cluster, leader)
        cluster.query(leader, "DROP TABLE t")
        if everything:
            shutil.rmtree(data_dir(cluster, lost))
            shutil.rmtree(own_directory(cluster, lost))
            cluster.query(leader, "SELECT pg_switch_wal()")
            cluster.start_agent(lost)
            cluster.wait_healthy(LONG)
            assert "pgBackRest" in (data_dir(cluster, lost) / "backup_label.old").read_text(), cluster.log(lost)
            cluster.wait_settled()  # the leader chooses the tester, and is a cycle behind the DCS
            backup(cluster, "verify")
        done = cluster.pgctl("recover", "--to", moment, "--force", timeout=LONG)
        assert done.returncode == 0, done
        assert rows(cluster, cluster.wait_leader()) == 2
        archive_all(cluster)
        if everything:
            assert "incremental backup" in backup(cluster, "now") and not listing(cluster)["problems"]
        with rebuilt(cluster, tmp_path / "new", *server.words, *passphrase).running() as new:
            assert rows(new, "pg1") == 3


@pytest.mark.slow
def test_an_sftp_server_must_show_its_host_key_and_accept_the_users(build, tmp_path, monkeypatch, passphrase):
    use_newest_pgbackrest(monkeypatch)
    with storage.sftp(place := tmp_path / "storage") as server:
        cluster = build(nodes=1, settings=settings()).start()
        told = backup(cluster, "enable", *server.words, "--secret-file", place / "host-ed25519", *passphrase, code=1)
        assert "refuses the key" in told
        name = (place / "known_hosts").read_text().split()[0]
        (place / "known_hosts").write_text(f"{name} {(place / 'secret.pub').read_text()}")
        assert "host key is not the known one" in backup(cluster, "enable", *server.words, *passphrase, code=1)
        assert not list((place / "files").iterdir())


@pytest.mark.slow
def test_a_deleted_repository_is_read_as_it_was(build, tmp_path, monkeypatch, passphrase):
    use_newest_pgbackrest(monkeypatch)
    with storage.versioned_s3(tmp_path / "storage") as (server, rclone):
        cluster = build(nodes=1, settings=settings()).start()
        backup(cluster, "enable", *server.words, *passphrase)
        archive_all(cluster), archive_all(cluster)
        before = int(cluster.clock.wall()) + 1
        cluster.wait("that second is over", lambda: cluster.clock.wall() > before + 1)
        rclone("delete", "s3:backups/prod")
        words = (*server.words, *passphrase)
        assert "has no backup" in backup(cluster, "bootstrap", *words, "--datadir", tmp_path / "none", code=1)
        with rebuilt(cluster, tmp_path / "new", *words, "--as-of", datetime.fromtimestamp(before, UTC)).running() as new:
            assert rows(new, "pg1") == 2
