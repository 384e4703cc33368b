"""Backups that the cluster takes by itself, and proves by restoring them."""

import json
import os
import re
import shutil
import signal
import stat
import subprocess

import pytest

from pgctl.backup import contents, origin
from pgctl.backup import repository as repositories
from pgctl.backup import service as services
from pgctl.model.features.backups import pgbackrest_needed
from pgctl.postgresql.config import own_file
from tests.e2e import storage
from tests.e2e.backups import LONG, archive_all, backup, data_dir, listing, own_directory, rows, settings, state
from tests.e2e.cluster import STEADY, Cluster
from tests.e2e.upgrading import let_pg_upgrade_in

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]


def restored_as_by_setup(own, data):
    """Runs the bootstrap method of `setup --from-backup`, with a member's keys."""
    directory = data.with_suffix(".pgbackrest")
    directory.mkdir()
    keys = repositories.read(json.loads((own / repositories.KEYS_FILE).read_text()))
    for name, text in repositories.render_files(keys, directory, {"pg1-path": data}).items():
        (directory / name).write_text(text)

    def ask(words, _seconds):
        return subprocess.check_output([*repositories.base_command(directory, stanza=False), *words], text=True).splitlines()

    method = origin.bootstrap_method(origin.choose(ask, None, None), directory, data)
    subprocess.run(method["command"], shell=True, check=True)
    return data


def stored_services(own, passphrase):
    """Label → what `setup --from-backup` would find there."""

    def ask(words, _seconds):
        return subprocess.check_output([*repositories.base_command(own, stanza=False), *words], text=True).splitlines()

    return {
        label: services.unseal(value, passphrase)
        for label, value in services.sealed_by_label(contents.read_archives(ask)).items()
    }


@pytest.fixture
def repository(tmp_path):
    (tmp_path / "repository").mkdir()
    return tmp_path / "repository"


def test_backups_are_proved_and_a_new_member_is_restored_from_them(build, repository):
    cluster = build(nodes=2, settings=settings()).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    told = backup(cluster, "enable", repository)
    passphrase = re.search(r"\n    (\S{43})\n", told)[1]
    assert "The full backup" in told
    (kept,) = stored_services(own_directory(cluster, standby), passphrase).values()
    assert kept.settings["restore_test_interval"] == 0 and kept.accounts.keys() <= {"restapi.reader"}
    assert cluster.pgctl("edit-config", "--force", "-s", "backup_offset=7").returncode == 0
    cluster.wait("the change is stored", lambda: cluster.log(leader).count("stored the settings") == 2)
    (kept,) = stored_services(own_directory(cluster, standby), passphrase).values()
    assert kept.settings["backup_offset"] == 7
    archive_all(cluster), archive_all(cluster)
    assert f"checked on {standby}" in backup(cluster, "verify")
    assert not (own_directory(cluster, standby) / "scratch").exists()
    found = listing(cluster)
    assert found["restorable_from"] <= found["restorable_to"] and found["last_test"]["seconds"] > 0
    assert not list(repository.rglob("0*.history")), "the test has archived nothing"

    first = restored_as_by_setup(own_directory(cluster, leader), repository.with_name("first"))
    assert (first / "backup_label").exists() and not list(first.glob("*.signal"))
    assert not own_file.values(first / "postgresql.auto.conf"), "nothing overrides the agent's recovery settings"

    in_pod, passphrase_file = repository.with_name("in-pod"), repository.with_name("passphrase")
    passphrase_file.write_text(passphrase)
    backup(cluster, "bootstrap", repository, "--passphrase-file", passphrase_file, "--datadir", in_pod, "--take-over")
    keys = re.search(r"--config=(\S+)/pgbackrest.conf", (in_pod / "postgresql.auto.conf").read_text())[1]
    shutil.rmtree(keys)
    assert [path.name for path in in_pod.glob("*.signal")] == ["recovery.signal"]

    cluster.lose_host(standby)
    cluster.end_lease(standby)
    shutil.rmtree(data_dir(cluster, standby))
    shutil.rmtree(own_directory(cluster, standby))
    cluster.start_agent(standby)
    cluster.wait_healthy(LONG)
    cluster.wait("the new member has the rows", lambda: rows(cluster, standby) == 2)
    assert "pgBackRest" in (data_dir(cluster, standby) / "backup_label.old").read_text(), cluster.log(standby)
    assert cluster.query(standby, "SHOW restore_command") == [("",)] and not list(repository.glob("pgctl-probe*"))

    public = [cluster.raw_get(key) for key in ("backup", "config", "events")] + list(map(cluster.log, cluster.names))
    assert not any(passphrase in text for text in public)
    for name in (leader, standby):
        secret = [path for path in own_directory(cluster, name).glob("*.*") if passphrase in path.read_text()]
        assert secret and all(stat.S_IMODE(path.stat().st_mode) == 0o600 for path in secret)


def test_a_backup_holds_up_no_failover_and_the_next_primary_makes_up_for_it(build, repository):
    cluster = build(nodes=2, settings=settings()).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    passphrase = re.search(r"\n    (\S{43})\n", backup(cluster, "enable", repository))[1]
    # A backup begins with a checkpoint, so it stands still with the checkpointer.
    ((checkpointer,),) = cluster.query(leader, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    os.kill(checkpointer, signal.SIGSTOP)
    with cluster.begin("backup", "now", "--full") as command:
        try:
            started = "SELECT count(*) FROM pg_stat_activity WHERE wait_event LIKE 'Checkpoint%' AND query LIKE '%backup%'"
            cluster.wait("the backup runs", lambda: cluster.query(leader, started) == [(1,)], LONG)
            cluster.lose_host(leader)
            os.kill(checkpointer, signal.SIGKILL)
            cluster.end_lease(leader)
            out, errors = command.communicate(timeout=LONG)
        finally:
            command.kill()
    assert command.returncode == 0 and f"{standby}: full backup" in out, (out, errors, cluster.last_words())
    found = listing(cluster)
    assert [each["kind"] for each in found["backups"]] == ["full", "full"] and not found["problems"]
    assert list(stored_services(own_directory(cluster, standby), passphrase)) == [state(cluster).last_backup.label]


@pytest.mark.slow
def test_a_restore_test_that_a_power_cut_has_ended_is_repeated(build, repository):
    cluster = build(nodes=2, settings=settings()).start()
    leader, (tester,) = cluster.leader(), cluster.replicas()
    backup(cluster, "enable", repository)
    # The test waits until its own server has come as far as the archive.
    cluster.query(tester, "SELECT pg_wal_replay_pause()")
    archive_all(cluster), archive_all(cluster)
    backup(cluster, "verify", "--no-wait")
    cluster.wait("the test runs", (own_directory(cluster, tester) / "scratch").exists, LONG)
    for name in (tester, leader):
        cluster.lose_host(name)
    for name in (tester, leader):
        cluster.end_lease(name)
    assert state(cluster).testing.member == tester
    cluster.start_agent(tester)
    assert cluster.wait_leader(timeout=LONG) == tester
    cluster.start_agent(leader)
    cluster.wait("the test has ended", lambda: state(cluster).last_test is not None, LONG)
    assert not state(cluster).last_test.error and not state(cluster).testing


@pytest.mark.slow
def test_a_deleted_segment_and_a_damaged_backup_are_found_and_replaced(build, repository):
    cluster = build(nodes=2, settings=settings()).start()
    backup(cluster, "enable", repository)
    lost, _ = archive_all(cluster), archive_all(cluster)
    next(repository.rglob(f"{lost}-*")).unlink()
    # A problem, or a gap if the leader's own check and its backup have come first.
    assert f"lacks WAL {lost}" in cluster.pgctl("backup", "list", timeout=LONG).stderr
    cluster.wait("a backup has passed the hole", lambda: state(cluster).gaps and not state(cluster).running, LONG)
    assert not listing(cluster)["problems"] and lost in cluster.pgctl("doctor").stdout

    for bundle in repository.glob("backup/pgctl/*F/bundle/*"):
        bundle.write_bytes(bundle.read_bytes()[:-4000] + bytes(4000))
    assert "the backup is damaged" in backup(cluster, "verify", code=1)
    assert cluster.pgctl("list", "--check").returncode == 1
    assert cluster.pgctl("edit-config", "-s", "restore_test_interval=7d", "--force").returncode == 0
    cluster.wait("a new full backup has passed the test", lambda: not state(cluster).last_test.error, LONG)
    assert [each["kind"] for each in listing(cluster)["backups"]] == ["full", "incremental", "full"]


@pytest.mark.slow
def test_a_cluster_with_its_own_archive_and_a_new_tablespace(build, repository, tmp_path):
    cluster = build(nodes=1, settings=settings(archive_command="test -e %p")).start()
    leader = cluster.leader()
    assert "there is no directory" in backup(cluster, "enable", tmp_path / "none", code=1)
    assert "archive_command of its own" in backup(cluster, "enable", repository, code=1)
    assert cluster.query(leader, "SHOW archive_command") == [("test -e %p",)]
    backup(cluster, "enable", repository, "--replace-archive-command")
    (tmp_path / "space").mkdir()
    cluster.query(leader, f"CREATE TABLESPACE space LOCATION '{tmp_path}/space'")
    cluster.query(leader, "CREATE TABLE t (id int) TABLESPACE space")
    archive_all(cluster), archive_all(cluster)
    cluster.query(leader, "INSERT INTO t VALUES (1); CHECKPOINT")
    before = {path: path.stat().st_mtime_ns for path in (tmp_path / "space").rglob("*")}
    assert re.search(r"The backup \S+I ", backup(cluster, "verify")), "a backup with the tablespace came first"
    assert before == {path: path.stat().st_mtime_ns for path in (tmp_path / "space").rglob("*")}
    backup(cluster, "disable", "--force")
    assert not state(cluster).repository
    cluster.wait("it archives no more", lambda: cluster.query(leader, "SHOW archive_command") == [("/bin/true",)])
    assert "takes no backups" in backup(cluster, "now", code=1)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("rclone"), reason="there is no S3 server: make services")
def test_a_bucket_with_all_that_can_be_wrong(build, tmp_path):
    cluster = build(nodes=2, settings=settings(archive_mode="off")).start()
    (wrong := tmp_path / "wrong").write_text("wrong")
    with storage.s3(tmp_path / "s3") as server:

        def enable(*more, location="s3://backups/prod", code=0):
            return backup(cluster, "enable", location, *server.options, *more, code=code)

        assert "refuses the key" in enable("--secret-file", wrong, code=1)
        assert "no such bucket" in enable(location="s3://none/prod", code=1)
        assert not state(cluster).configuration
        told = enable("--restart")
        assert not [path for path in (tmp_path / "s3").rglob("*.info*") if "pgctl-probe" in str(path)]
        (passphrase := tmp_path / "passphrase").write_text(re.search(r"\n    (\S{43})\n", told)[1])
        assert "passphrase is needed" in enable(code=2)
        assert "the passphrase is wrong" in enable("--passphrase-file", wrong, code=1)
        assert "incremental backup" in enable("--passphrase-file", passphrase, "--option", "process-max=2")

        leader, (standby,) = cluster.leader(), cluster.replicas()
        archive_all(cluster)
        ((moment,),) = cluster.query(leader, "SELECT clock_timestamp()::text")
        cluster.query(leader, "DROP TABLE t")
        restored = cluster.pgctl("recover", "--to", moment, "--member", standby, "--only", "--force", timeout=LONG)
        assert restored.returncode == 0 and rows(cluster, standby) == 1, restored
        assert cluster.pgctl("reinit", standby, "--force", "--wait", timeout=LONG).returncode == 0
        cluster.wait_healthy(LONG)

        server.process.send_signal(signal.SIGSTOP)
        cluster.query(leader, "CREATE TABLE t AS SELECT 1 AS id; SELECT pg_switch_wal()")
        assert "does not answer" in listing(cluster, code=1)["problems"][0]
        assert cluster.pgctl("switchover", "--force", "--no-wait", timeout=LONG).returncode == 0
        cluster.wait_leader(other_than=leader)
        server.process.send_signal(signal.SIGCONT)
        cluster.wait_healthy(LONG)
        archive_all(cluster)
        cluster.wait("the WAL is whole", lambda: cluster.pgctl("backup", "list", timeout=LONG).returncode == 0, LONG)
        backup(cluster, "verify")
        assert not any(storage.SECRET in cluster.log(name) for name in cluster.names)

        with Cluster(str(tmp_path / "other"), nodes=1, settings={**STEADY, **settings()}).running() as other:
            told = backup(other, "enable", "s3://backups/prod", *server.options, "--passphrase-file", passphrase, code=1)
        assert "belongs to another cluster" in told


@pytest.mark.slow
def test_backups_follow_an_upgrade_and_its_rollback_if_pgbackrest_knows_the_version(build, repository, monkeypatch, to):
    cluster = build(nodes=3, settings=settings(wal_level="logical"))
    let_pg_upgrade_in(cluster, monkeypatch)
    backup(cluster.start(), "enable", repository)
    installed = subprocess.run(["pgbackrest", "version"], capture_output=True, text=True, check=True).stdout.split()[-1]
    if pgbackrest_needed(installed, to):
        refused = cluster.pgctl("upgrade", "--check", "--to", str(to), timeout=LONG)
        assert refused.returncode == 1 and f"does not know PostgreSQL {to}" in refused.stdout, refused
        return
    cluster.query(cluster.leader(), "CREATE TABLE t (id int); ALTER TABLE t REPLICA IDENTITY FULL")
    for words in (("--to", str(to)), ("--back",)):
        before = state(cluster).last_backup.label
        done = cluster.pgctl("upgrade", *words, "--force", timeout=2 * LONG)
        assert done.returncode == 0, done

        def backed_up(before=before):
            now = cluster.read()
            first, last = now.backup.first, now.backup.first.last_backup
            return first.identifier == now.known_identifier and last and last.label != before and not first.running

        cluster.wait("these data have a backup", backed_up, LONG)
        archive_all(cluster), archive_all(cluster)
        assert re.search(r"The backup \d+-\d+F \(", backup(cluster, "verify"))
        assert not listing(cluster)["problems"]
