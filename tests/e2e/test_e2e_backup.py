"""A backup that somebody restores into the data directory by hand: the cluster goes on with it."""

import shutil
import signal
from contextlib import suppress
from pathlib import Path

import psycopg2
import pytest

from tests.e2e import archive

pytestmark = [pytest.mark.e2e, pytest.mark.expiry]


def rows(cluster, name):
    with suppress(psycopg2.Error):
        return cluster.query(name, "SELECT count(*) FROM lost")[0][0]
    return None


def restore(cluster, name, backup, *settings):
    """As pgBackRest leaves it: recovery.signal, and how to recover in postgresql.auto.conf."""
    data = Path(cluster.plan.data_dir(cluster.plan.node(name)))
    shutil.rmtree(data)
    shutil.copytree(backup, data)
    data.chmod(0o700)
    (data / "recovery.signal").touch()
    with (data / "postgresql.auto.conf").open("a") as file:
        file.writelines(f"{line}\n" for line in settings)


def pair_with_newer_rows(build, place):
    """A leader and a standby, a backup, and 100 rows that the backup lacks."""
    cluster = build(nodes=2, settings=archive.settings(place)).start()
    former, (standby,) = cluster.leader(), cluster.replicas()
    archive.back_up(cluster, former, place / "backups/monday")
    cluster.query(former, "CREATE TABLE lost AS SELECT generate_series(1, 100) AS id")
    return cluster, former, standby


@pytest.mark.parametrize("within_lease", [pytest.param(False, marks=pytest.mark.slow), True])
def test_a_backup_restored_by_hand_is_recovered_and_leads(build, tmp_path, within_lease):
    """All agents were stopped, and its own starts first; or the leader's host was lost, and is back within its lease."""
    place = tmp_path / "archive"
    settings = {**archive.settings(place), **({"ttl": 60} if within_lease else {})}
    command = settings["postgresql"].pop("recovery_conf")["restore_command"]  # it stands with the backup alone
    cluster = build(nodes=2, settings=settings).start()
    former, (standby,) = cluster.leader(), cluster.replicas()
    archive.back_up(cluster, former, place / "backups/monday")
    cluster.query(former, "CREATE TABLE lost AS SELECT generate_series(1, 100) AS id")
    ((moment,),) = cluster.query(former, "SELECT clock_timestamp()::text")
    cluster.query(former, "DROP TABLE lost")
    archive.switch_and_wait(cluster, former)
    name = former if within_lease else standby
    if within_lease:
        cluster.lose_host(name)
    else:
        for each in (standby, former):
            cluster.signal_agent(each, signal.SIGTERM)
            cluster.agents[each].wait(60)
    restore(cluster, name, place / "backups/monday", f"restore_command = '{command}'", f"recovery_target_time = '{moment}'")
    cluster.start_agent(name)
    cluster.wait("it has the leader lock", lambda: cluster.leader() == name)
    if not within_lease:
        cluster.start_agent(former)
    cluster.wait("the restored member leads", lambda: cluster.leader() == name and cluster.writable(name))
    assert rows(cluster, name) == 100
    cluster.wait_healthy(90)
    assert cluster.leader() == name
    assert [rows(cluster, each) for each in cluster.names] == [100, 100]
    assert "backup.40" in cluster.log(name)
    assert "recovery_target_time" in cluster.pgctl("history", "--events").stdout


def test_a_backup_whose_wal_is_missing_lets_another_member_lead(build, tmp_path):
    """All agents were stopped, and the restored member's own starts first."""
    place = tmp_path / "archive"
    cluster, former, standby = pair_with_newer_rows(build, place)
    for each in (standby, former):
        cluster.signal_agent(each, signal.SIGTERM)
        cluster.agents[each].wait(60)
    restore(cluster, standby, place / "backups/monday", "restore_command = 'false'")
    for segment in Path(cluster.plan.data_dir(cluster.plan.node(standby)), "pg_wal").glob("0*"):
        segment.unlink()
    cluster.start_agent(standby)
    cluster.wait("it has the leader lock", lambda: cluster.leader() == standby)
    cluster.start_agent(former)
    cluster.wait("the member with the rows leads", lambda: cluster.leader() == former and cluster.writable(former))
    cluster.wait_healthy(90)
    assert [rows(cluster, each) for each in cluster.names] == [100, 100]
    assert "backup.25" in cluster.log(standby)


@pytest.mark.slow
def test_a_running_member_leads_when_those_with_every_commit_lost_their_data(build, tmp_path):
    """A backup is restored on the leader's host, and the synchronous standby's host is replaced."""
    place = tmp_path / "archive"
    cluster = build(nodes=3, settings={**archive.settings(place), "synchronous_mode": True}).start()
    former = cluster.leader()
    archive.back_up(cluster, former, place / "backups/monday")
    cluster.query(former, "CREATE TABLE lost AS SELECT generate_series(1, 100) AS id")
    ((standby,),) = cluster.query(former, "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'")
    (other,) = {*cluster.names} - {former, standby}
    cluster.wait("it has the rows", lambda: rows(cluster, other) == 100)
    for name in (former, standby):
        cluster.lose_host(name)
    restore(cluster, former, place / "backups/monday", "restore_command = 'false'")
    shutil.rmtree(cluster.plan.data_dir(cluster.plan.node(standby)))
    for name in (former, standby):
        cluster.start_agent(name)
    cluster.wait("the member with the rows leads", lambda: cluster.leader() == other and cluster.writable(other))
    cluster.wait_healthy(90)
    assert [rows(cluster, each) for each in cluster.names] == [100, 100, 100]


@pytest.mark.slow
def test_a_restart_in_a_pause_does_not_drop_the_recovery(build, tmp_path):
    """The backup is on the former leader's host, and the standby has newer data."""
    place = tmp_path / "archive"
    cluster, former, standby = pair_with_newer_rows(build, place)
    cluster.wait("it has the rows", lambda: rows(cluster, standby) == 100)
    assert cluster.pgctl("pause", "--wait").returncode == 0
    cluster.lose_host(former)
    restore(cluster, former, place / "backups/monday", "restore_command = 'false'")
    cluster.start_agent(former)
    cluster.wait("it has released the leader lock", lambda: cluster.leader() is None and cluster.member(former))
    refused = cluster.pgctl("restart", former, "--force")
    assert refused.returncode == 1 and "a backup was restored here" in refused.stdout + refused.stderr
    assert cluster.pgctl("resume").returncode == 0
    cluster.wait_healthy(90)
    assert [rows(cluster, each) for each in cluster.names] == [100, 100]


@pytest.mark.slow
def test_a_backup_does_not_pass_for_the_synchronous_standby(build, tmp_path):
    """The leader's host is off, and its key lasts. The position in the store is older than the backup."""
    place = tmp_path / "archive"
    settings = {**archive.settings(place), "synchronous_mode": True, "ttl": 20}
    cluster = build(nodes=2, settings=settings).start()
    former, (standby,) = cluster.leader(), cluster.replicas()
    cluster.wait("the standby is synchronous", lambda: bool((state := cluster.read()) and state.sync.standbys))
    status = cluster.raw_get("status")
    archive.back_up(cluster, former, place / "backups/monday")
    cluster.query(former, "CREATE TABLE lost AS SELECT generate_series(1, 100) AS id")
    for name in (former, standby):
        cluster.lose_host(name)
    cluster.raw_put("status", status)
    restore(cluster, standby, place / "backups/monday", "restore_command = 'false'")
    cluster.start_agent(standby)
    cluster.wait("it decides", lambda: "backup.90" in cluster.log(standby) or cluster.writable(standby))
    cluster.start_agent(former)
    cluster.wait_healthy(90)
    assert [rows(cluster, each) for each in cluster.names] == [100, 100]


@pytest.mark.slow
def test_a_backup_waits_for_newer_data_in_a_store_that_lost_the_cluster(build, tmp_path):
    """All hosts lost power. The member with the backup starts first, and the other needs two ttl to record the cluster."""
    place = tmp_path / "archive"
    cluster, former, standby = pair_with_newer_rows(build, place)
    for name in (standby, former):
        cluster.lose_host(name)
    cluster.wait("all keys have ended", lambda: (state := cluster.read()) and not state.members and not state.leader)
    for key in ("initialize", "status"):
        cluster.raw_delete(key)
    restore(cluster, standby, place / "backups/monday", "restore_command = 'false'")
    cluster.start_agent(standby)
    cluster.wait("it decides", lambda: "backup." in cluster.log(standby))
    cluster.start_agent(former)
    cluster.wait_healthy(90)
    assert [rows(cluster, each) for each in cluster.names] == [100, 100]
