"""Going back to an earlier moment: a table that was dropped is there again."""

import json
import shutil
import signal
from functools import partial
from pathlib import Path

import pytest

from tests.e2e import archive
from tests.e2e.editing import edit
from tests.e2e.recovery import drop_a_table, now, open_socket, rows

pytestmark = pytest.mark.e2e


def assert_serves(cluster):
    status = cluster.pgctl("status")
    if len(cluster.names) == 1:
        assert "accepts writes, but no member could take over from pg1.\n" in status.stdout, status
    else:
        assert status.returncode == 0, status
    cluster.query(cluster.leader(), "CREATE TABLE right_after ()")


@pytest.fixture
def archived(build, tmp_path):
    """A running cluster with a plain archive, and a moment after its backup, before a table was dropped.

    A recovery to a target gets no WAL while there is a file `held`.
    """
    settings = archive.settings(tmp_path / "archive")
    recovery = settings["postgresql"]["recovery_conf"]
    wait = f"while test -e recovery.signal && test -e {tmp_path}/held; do sleep 0.1; done"
    recovery["restore_command"] = f"{wait}; {recovery['restore_command']}"
    cluster = build(nodes=2, settings=settings).start()
    archive.back_up(cluster, cluster.leader(), tmp_path / "archive/backups/monday")
    return cluster, drop_a_table(cluster)


def test_rows_are_fetched_back_beside_the_running_cluster(archived, tmp_path):
    cluster, moment = archived
    leader, (name,) = cluster.leader(), cluster.replicas()
    too_late = cluster.pgctl("recover", "--to", "2020-01-31", "--member", name, "--only", "--force")
    assert too_late.returncode == 1 and "earliest possible recovery target" in too_late.stderr
    to_come = cluster.pgctl("recover", "--to", "+1h", "--force")
    assert to_come.returncode == 2 and "not in the past" in to_come.stderr

    def restored():
        return cluster.pgctl("recover", "--to", moment, "--member", name, "--only", "--force")

    unreadable = tmp_path / "archive/backups/monday/PG_VERSION"
    mark = Path(cluster.plan.data_dir(cluster.plan.node(name)), "mark")
    unreadable.chmod(0)
    mark.touch()
    refused = restored()
    assert refused.returncode == 1 and "the backup monday is damaged" in refused.stderr, refused
    cluster.wait_healthy()
    assert mark.exists(), "it goes on with its data, and is not copied again"
    unreadable.chmod(0o600)

    (tmp_path / "held").touch()  # or the recovery could end before the signal
    begun = cluster.begin("recover", "--to", moment, "--member", name, "--only", "--force")
    assert any(line.startswith(f"{name}: ") for line in begun.stdout)  # it has begun
    begun.send_signal(signal.SIGINT)
    assert "--only` continues it" in begun.communicate(timeout=60)[1] and begun.returncode == 3
    (tmp_path / "held").unlink()

    assert restored().returncode == 0
    assert rows(cluster, name) == 100
    assert cluster.query(name, "SELECT to_regclass('later')") == [(None,)]
    assert cluster.query(leader, "SELECT to_regclass('lost')") == [(None,)]
    assert "monday" in cluster.pgctl("recover", "--to", "1s", "--member", name, "--only", "--dry-run").stdout
    (row,) = [row for row in json.loads(cluster.pgctl("list", "-f", "json").stdout) if row["Member"] == name]
    assert row["State"] == "restored"

    cluster.kill_agent(name)  # neither a new agent nor a new server takes it further
    cluster.kill_server(name)
    cluster.start_agent(name)
    cluster.wait("it is there again", lambda: rows(cluster, name) == 100)
    assert restored().returncode == 0  # the same once more does nothing

    assert cluster.pgctl("reinit", name, "--force", "--wait").returncode == 0
    cluster.wait_healthy()
    assert cluster.query(name, "SELECT to_regclass('later')") == [("later",)]


def test_the_whole_cluster_goes_back_and_todays_data_is_kept(build, tmp_path):
    """A synchronous one: the member that is restored has no vote, and leads all the same."""
    settings = {**archive.settings(tmp_path / "archive"), "synchronous_mode": True}
    cluster = build(nodes=3, settings=settings).start()
    former = cluster.leader()
    archive.back_up(cluster, former, tmp_path / "archive/backups/monday")
    moment = drop_a_table(cluster)
    found = cluster.pgctl("recover", "--to", moment, "--force", timeout=120)
    assert found.returncode == 0, found
    assert_serves(cluster)
    name = cluster.leader()
    assert name != former
    cluster.wait_healthy()
    for each in cluster.names:
        assert rows(cluster, each) == 100
        assert cluster.query(each, "SELECT to_regclass('later')") == [(None,)]
    cluster.query(name, "INSERT INTO lost VALUES (101)")
    cluster.wait("the former leader has it", lambda: rows(cluster, former) == 101)
    again = cluster.pgctl("recover", "--to", moment, "--force", timeout=120)
    assert again.returncode == 1 and "was already recovered" in again.stderr and rows(cluster, name) == 101, again
    data = Path(cluster.plan.data_dir(cluster.plan.node(former)))
    (kept,) = data.parent.glob(f"{data.name}.diverged-*")
    assert (kept / "global/pg_control").exists()
    assert cluster.pgctl("list", "--check").returncode == 0


def test_a_hole_is_found_before_anything_is_removed_and_a_dropped_database_comes_back(archived, tmp_path):
    cluster, _ = archived
    leader, (name,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "CREATE DATABASE shop")
    ((segment,),) = cluster.query(leader, "SELECT pg_walfile_name(pg_switch_wal())")
    moment = now(cluster, leader)
    cluster.query(leader, "DROP DATABASE shop")
    file = tmp_path / "archive/wal" / segment
    cluster.wait("it is archived", file.exists)
    whole, started = file.read_bytes(), cluster.query(name, "SELECT pg_postmaster_start_time()")

    def recovered(option):
        return cluster.pgctl("recover", "--to", moment, "--member", name, "--only", option, timeout=120)

    file.write_bytes(whole[:9000] + bytes(8 * [255]) + whole[9008:])
    found = recovered("--dry-run")
    assert found.returncode == 1 and f"damaged, in or after {segment}" in found.stderr, found
    file.unlink()
    found = recovered("--force")
    assert found.returncode == 1 and f"lacks the WAL segment {segment}" in found.stderr, found
    assert cluster.query(name, "SELECT pg_postmaster_start_time()") == started
    file.write_bytes(whole)
    found = recovered("--force")
    assert found.returncode == 0, found
    assert cluster.query(name, "SELECT current_database()", "shop") == [("shop",)]


@pytest.mark.slow
def test_a_target_within_drop_database_is_no_success(archived):
    cluster, _ = archived
    leader, (name,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "CREATE DATABASE shop")
    cluster.query(leader, "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'shop'")  # its first step
    words = ("recover", "--to", now(cluster, leader), "--member", name, "--only", "--force")
    found = cluster.pgctl(*words, timeout=120)
    assert found.returncode == 1 and "DROP DATABASE had already begun for shop" in found.stderr, found
    assert cluster.pgctl(*words, timeout=120).returncode == 0


@pytest.mark.slow
def test_a_second_recovery_follows_the_timeline_that_served_then(archived):
    cluster, early = archived
    assert cluster.pgctl("switchover", "--force").returncode == 0
    cluster.wait_healthy()
    cluster.query(cluster.leader(), "INSERT INTO later VALUES (1)")
    late = now(cluster, cluster.leader())
    for moment, sql, expected in ((early, "SELECT count(*) FROM lost", 100), (late, "SELECT count(*) FROM later", 1)):
        found = cluster.pgctl("recover", "--to", moment, "--force", timeout=180)
        assert found.returncode == 0, found
        cluster.wait_healthy()
        assert cluster.query(cluster.leader(), sql) == [(expected,)]
    assert "of timeline 2, which served then" in found.stdout


@pytest.mark.slow
def test_a_command_that_is_interrupted_late_and_repeated_recovers_once(archived):
    cluster, moment = archived
    (name,) = set(cluster.names) - {cluster.leader()}
    words = ("recover", "--to", moment, "--force")
    begun = cluster.begin(*words)
    assert any("has acquired the leader lock" in line for line in begun.stdout)
    begun.send_signal(signal.SIGINT)
    begun.communicate(timeout=60)
    again = cluster.pgctl(*words, timeout=120)
    assert again.returncode == 1 and "was already recovered" in again.stderr, again
    cluster.wait_healthy()
    assert cluster.leader() == name and rows(cluster, name) == 100


@pytest.mark.slow
def test_a_cluster_of_one_goes_back_beside_its_running_server(build, tmp_path):
    cluster = build(nodes=1, settings=archive.settings(tmp_path / "archive")).start()
    (name,) = cluster.names
    archive.back_up(cluster, name, tmp_path / "archive/backups/monday", "-Ft", "-z")
    secret = "SELECT rolpassword FROM pg_authid WHERE rolname = 'replicator'"
    cluster.query(name, "ALTER ROLE replicator PASSWORD 'that of the recovery target'")
    moment, former = drop_a_table(cluster), cluster.query(name, secret)
    found = cluster.pgctl("recover", "--to", moment, "--force", timeout=120)
    assert found.returncode == 0, found
    assert_serves(cluster)
    assert rows(cluster, name) == 100 and cluster.writable(name)
    assert cluster.query(name, secret) != former, "the agents' roles have the passwords of today's files"
    data = Path(cluster.plan.data_dir(cluster.plan.node(name)))
    assert len(list(data.parent.glob(f"{data.name}.diverged-*"))) == 1
    cluster.query(name, "INSERT INTO lost VALUES (101)")
    again = cluster.pgctl("recover", "--to", moment, "--force", timeout=120)
    assert again.returncode == 1 and "was already recovered" in again.stderr and rows(cluster, name) == 101, again
    cluster.query(name, "SELECT pg_switch_wal()")
    cluster.wait("it archives on its new timeline", lambda: any((tmp_path / "archive/wal").glob("00000002????????????????")))


@pytest.mark.pg(">= 17")
def test_an_incremental_backup_is_made_whole(build, tmp_path):
    settings, backups = archive.settings(tmp_path / "archive"), tmp_path / "archive/backups"
    settings["postgresql"]["parameters"]["summarize_wal"] = "on"
    cluster = build(nodes=2, settings=settings).start()
    leader, (name,) = cluster.leader(), cluster.replicas()
    archive.back_up(cluster, leader, backups / "sunday")
    cluster.query(leader, "CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id")
    archive.back_up(cluster, leader, backups / "monday", f"--incremental={backups}/sunday/backup_manifest")
    moment = drop_a_table(cluster)
    found = cluster.pgctl("recover", "--to", moment, "--member", name, "--only", "--force")
    assert found.returncode == 0 and "monday" in found.stdout, found
    assert rows(cluster, name) == 100 and cluster.query(name, "SELECT count(*) FROM kept") == [(1000,)]


@pytest.mark.skipif(shutil.which("pgbackrest") is None, reason="pgBackRest is not installed")
@pytest.mark.slow
def test_pgbackrest_brings_them_as_its_replica_method_is_configured(build, tmp_path):
    backrest = archive.PgBackRest(tmp_path / "archive")
    cluster = build(nodes=2, settings=backrest.settings)
    for name in cluster.names:
        edit(cluster.plan, name, partial(open_socket, cluster.plan.path(name)))
    cluster.start()
    backrest.back_up(cluster, cluster.leader())
    moment, (name,) = drop_a_table(cluster), cluster.replicas()
    found = cluster.pgctl("recover", "--to", moment, "--member", name, "--only", "--force", timeout=180)
    assert found.returncode == 0, found
    assert "in pgBackRest" in found.stdout and rows(cluster, name) == 100
    next((tmp_path / "archive/repo").glob("backup/demo/*F/pg_data/global/1262*")).write_text("damaged")
    found = cluster.pgctl("recover", "--to", now(cluster, cluster.leader()), "--member", name, "--only", "--dry-run")
    assert found.returncode == 1 and "is damaged" in found.stderr, found


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("barman") is None, reason="Barman is not installed")
def test_barman_brings_them_as_its_replica_method_is_configured(build, tmp_path):
    barman = archive.Barman(tmp_path / "archive")
    cluster = build(nodes=2, settings=barman.settings).start()
    leader, (name,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "SELECT pg_switch_wal()")
    cluster.wait("it gets WAL", lambda: any(barman.incoming.iterdir()))
    barman.back_up(cluster, leader)
    moment = drop_a_table(cluster)
    found = cluster.pgctl("recover", "--to", moment, "--member", name, "--only", "--force", timeout=180)
    assert found.returncode == 0, found
    assert "in Barman" in found.stdout and rows(cluster, name) == 100


@pytest.mark.slow
def test_a_replay_that_ends_short_is_no_success_and_continues(build, tmp_path):
    """The archive fails after it was checked. Without recovery.signal the data would start as they are."""
    settings, away = archive.settings(tmp_path / "archive"), tmp_path / "away"
    recovery = settings["postgresql"]["recovery_conf"]
    recovery["restore_command"] = f"case %p in pg_wal/*) test ! -e {away};; esac && {recovery['restore_command']}"
    cluster = build(nodes=2, settings=settings).start()
    leader, (name,) = cluster.leader(), cluster.replicas()
    archive.back_up(cluster, leader, tmp_path / "archive/backups/monday")
    moment = drop_a_table(cluster)
    away.touch()
    found = cluster.pgctl("recover", "--to", moment, "--force", timeout=120)
    assert found.returncode == 1 and f"pgctl reinit demo {name}" in found.stderr, found
    assert cluster.leader() == leader and cluster.writable(leader)
    cluster.signal_agent(name, signal.SIGTERM)  # after a kill its server might be starting, and miss the file
    cluster.agents[name].wait(timeout=60)
    assert cluster.server(name) is None
    Path(cluster.plan.data_dir(cluster.plan.node(name)), "recovery.signal").unlink()
    away.unlink()
    cluster.start_agent(name)
    cluster.wait("it goes on by itself", lambda: rows(cluster, name) == 100)
