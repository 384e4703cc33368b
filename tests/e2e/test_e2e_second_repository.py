"""A second repository never stops the primary, catches up by itself, and serves where the first cannot."""

import shutil
import signal
import time

import pytest

from tests.e2e import storage
from tests.e2e.backups import LONG, archive_all, backup, data_dir, listing, own_directory, rows, settings
from tests.e2e.recovery import fail_over, moment_after_backup, passphrase, rebuilt
from tests.e2e.writer import Writer

__all__ = ["passphrase"]

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]

OUTAGE = 600
FEW_SEGMENTS = {"wal_keep_size": "0", "min_wal_size": "32MB", "max_wal_size": "32MB"}


@pytest.fixture
def near(tmp_path):
    (tmp_path / "near").mkdir()
    return tmp_path / "near"


@pytest.fixture
def far(tmp_path):
    (tmp_path / "far").mkdir()
    return tmp_path / "far"


def wait_for_segment(cluster, directory, segment, seconds=LONG):
    cluster.wait(f"{directory.name} has {segment}", lambda: any(directory.rglob(f"{segment}-*.zst")), seconds)


def switch_wal(cluster, leader):
    cluster.query(leader, "INSERT INTO t VALUES (1)")
    return cluster.query(leader, "SELECT pg_walfile_name(pg_switch_wal())")[0][0]


def test_the_second_repository_catches_up_with_wal_that_the_primary_no_longer_has(build, near, far, passphrase):
    cluster = build(nodes=1, settings=settings(**FEW_SEGMENTS)).start()
    leader = cluster.leader()
    backup(cluster, "enable", near, *passphrase)
    assert "is there already" in backup(cluster, "enable", "--second", near, *passphrase, code=1)
    assert "The full backup" in backup(cluster, "enable", "--second", far, "--retention", "90d")
    away = far.rename(far.with_name("away"))
    missed = archive_all(cluster)

    def recycled():
        archive_all(cluster)
        cluster.query(leader, "CHECKPOINT")
        return not (data_dir(cluster, leader) / "pg_wal" / missed).exists()

    cluster.wait("pg_wal does not keep the segment", recycled)
    shown = listing(cluster, code=1)
    assert [text.partition(":")[0] for text in shown["problems"]] == ["second repository"] and shown["second"]["problems"]
    away.rename(far)
    wait_for_segment(cluster, far, archive_all(cluster))
    assert any(far.rglob(f"{missed}-*"))
    shown = listing(cluster)
    assert shown["second"]["repository"] == str(far) and len(shown["second"]["backups"]) == 1
    assert cluster.read().settings.backup_second_retention == 90 * 86400


def test_an_emptied_repository_is_not_called_restorable_and_the_advised_command_helps(build, near, far, passphrase):
    cluster = build(nodes=1, settings=settings()).start()
    backup(cluster, "enable", near, *passphrase)
    backup(cluster, "enable", "--second", far, *passphrase)
    (first,) = near.glob("backup/pgctl/*F")
    shutil.rmtree(first)
    assert first.name not in cluster.pgctl("backup", "list", timeout=LONG).stdout, "pgBackRest still lists it"

    def is_replaced():
        state = cluster.read().backup.first
        return state.last_backup is not None and state.last_backup.label != first.name and state.running is None

    cluster.wait("another backup has taken its place", is_replaced, LONG)
    for directory in (*near.iterdir(), *far.iterdir()):
        directory.rename(near.with_name(f"lost-{directory.parent.name}-{directory.name}"))
    cluster.query(cluster.leader(), "CREATE TABLE t (id int)")
    switch_wal(cluster, cluster.leader())
    cluster.wait(
        "both are known to be empty",
        lambda: all("is empty" in each.repository_error for each in cluster.read().backup),
        LONG,
    )
    status = cluster.pgctl("status", "-f", "json").stdout
    assert "restorable from" not in status and f"pgctl backup enable {far} demo --second" in status
    assert f"pgctl backup enable {near} demo" in backup(cluster, "now", code=1)
    backup(cluster, "enable", near, "demo", *passphrase)
    backup(cluster, "enable", far, "demo", "--second", *passphrase)
    assert all(any(each.glob("backup/pgctl/*F/backup.manifest")) for each in (near, far))


@pytest.mark.slow
def test_the_second_repository_serves_where_the_first_cannot(build, near, far, passphrase):
    cluster = build(nodes=2, settings=settings()).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    assert "no first repository" in backup(cluster, "enable", "--second", far, code=1)
    backup(cluster, "enable", near, *passphrase)
    backup(cluster, "enable", "--second", far)
    ended = cluster.read().backup.second.restorable_from
    cluster.wait("the backup's second is over", lambda: cluster.clock.wall() > ended)
    archive_all(cluster)
    backup(cluster, "verify", "--second")
    assert cluster.read().backup.first.last_test is None, "each is tested alone"

    def recover(moment):
        done = cluster.pgctl("recover", "--to", moment, "--member", standby, "--only", "--force", timeout=LONG)
        assert done.returncode == 0, (done, cluster.last_words())
        return " ".join((done.stdout + done.stderr).split())

    for bundle in near.glob("backup/pgctl/*F/bundle/*"):
        bundle.write_bytes(bundle.read_bytes()[:-4000] + bytes(4000))
    told = recover(moment_after_backup(cluster, leader))
    assert "in the first repository" in told and "restored from the second repository" in told
    assert rows(cluster, standby) == 1

    shutil.rmtree(near)
    wait_for_segment(cluster, far, switch_wal(cluster, leader))
    assert "in the second repository" in recover(moment_after_backup(cluster, leader)) and rows(cluster, standby) == 2

    cluster.lose_host(standby)
    cluster.end_lease(standby)
    shutil.rmtree(data_dir(cluster, standby))
    shutil.rmtree(own_directory(cluster, standby))
    cluster.start_agent(standby)
    cluster.wait_healthy(LONG)
    assert "pgBackRest" in (data_dir(cluster, standby) / "backup_label.old").read_text(), cluster.log(standby)
    assert "cloned from the second repository" in cluster.log(standby)

    backup(cluster, "disable", "--second", "--force")
    cluster.wait("the document says so", lambda: not cluster.read().backup.second.repository)
    assert "second" not in listing(cluster, code=1)


def largest_pg_wal(cluster, leader, seconds):
    """The most segments that pg_wal has in that time."""
    largest, until = 0, time.monotonic() + seconds
    while time.monotonic() < until:
        largest = max(largest, len(list((data_dir(cluster, leader) / "pg_wal").glob("?" * 24))))
        time.sleep(1)
    return largest


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_after_a_long_outage_with_a_failover_the_second_alone_has_every_row(
    build, near, tmp_path, passphrase, record_property
):
    parameters = settings(archive_timeout="15s", checkpoint_timeout="30s", **FEW_SEGMENTS)
    cluster = build(nodes=2, settings={**parameters, "synchronous_mode": True, "member_slots_ttl": 0}).start()
    with storage.s3(tmp_path / "storage") as server:
        backup(cluster, "enable", near)
        backup(cluster, "enable", "--second", *server.words, *passphrase)
        with Writer(cluster, pause=0.05) as writer:
            acknowledged = writer.acknowledged
            server.process.send_signal(signal.SIGSTOP)
            sizes = [largest_pg_wal(cluster, cluster.leader(), OUTAGE / 2)]
            _, leader = fail_over(cluster)
            before = len(acknowledged)
            sizes.append(largest_pg_wal(cluster, leader, OUTAGE / 2))
            assert len(acknowledged) > before > 1
            assert max(sizes) < 16, f"of {OUTAGE / 15:.0f} segments"
            assert "second repository" in cluster.pgctl("status").stdout
            assert all(text.startswith("second repository") for text in listing(cluster, code=1)["problems"])
            server.process.send_signal(signal.SIGCONT)
        wait_for_segment(cluster, tmp_path / "storage/objects", archive_all(cluster), LONG + OUTAGE)
        cluster.wait("all is well", lambda: cluster.pgctl("backup", "list", timeout=LONG).returncode == 0, LONG)
        second = listing(cluster)["second"]
        assert not second["gaps"] and len(second["backups"]) == 1, "it has caught up, and needed no new backup"
        shutil.rmtree(near)
        with rebuilt(cluster, tmp_path / "new", *server.words, *passphrase).running() as new:
            restored = {number for (number,) in new.query("pg1", "SELECT id FROM load")}
    record_property("figures", f"{len(acknowledged)} rows acknowledged, {len(restored)} restored, pg_wal at most {sizes}")
    assert not {row.id for row in acknowledged} - restored
