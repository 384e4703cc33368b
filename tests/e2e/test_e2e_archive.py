"""The WAL archive stays continuous when the primary changes."""

import shutil
from functools import partial
from pathlib import Path

import pytest

from pgctl.backup import continuity
from pgctl.model.wal import timelines
from tests.e2e import archive
from tests.e2e.editing import edit
from tests.e2e.recovery import drop_a_table, open_socket

pytestmark = pytest.mark.e2e


def test_the_new_primary_archives_what_the_lost_one_had_not(build, tmp_path):
    """With the command of PostgreSQL's manual, which refuses duplicates, and no WAL kept beyond a checkpoint."""
    settings, wal = archive.settings(tmp_path / "archive"), tmp_path / "archive/wal"
    settings["postgresql"]["use_slots"] = False
    command = f"test ! -e ../away && test ! -f {wal}/%f && cp %p {wal}/.part && mv {wal}/.part {wal}/%f"
    settings["postgresql"]["parameters"] |= {"archive_command": command, "wal_keep_size": "16MB"}
    cluster = build(nodes=2, settings=settings).start()
    former, (name,) = cluster.leader(), cluster.replicas()
    cluster.query(former, "CREATE TABLE t (id int)")

    def fill_segment(on):
        cluster.query(on, "INSERT INTO t VALUES (1)")
        return cluster.query(on, "SELECT pg_walfile_name(pg_switch_wal())")[0][0]

    first = fill_segment(former)
    cluster.wait("it is archived", (wal / first).exists)
    Path(cluster.plan.data_dir(cluster.plan.node(former)), "../away").touch()
    behind = [fill_segment(former) for _ in range(3)]
    cluster.query(former, "INSERT INTO t VALUES (2)")
    cluster.wait("the standby has all", lambda: cluster.query(name, "SELECT count(*) FROM t") == [(5,)])
    assert not (wal / behind[0]).exists()
    cluster.lose_host(former)
    cluster.end_lease(former)
    cluster.wait_leader(other_than=former)
    cluster.query(name, "CHECKPOINT")  # which gives the archiver duplicates
    last = fill_segment(name)
    cluster.wait("the archiver continues", (wal / last).exists)

    line = continuity.Wal(timelines.parse(2, (wal / "00000002.history").read_text()))
    needed = [line.name(number) for number in range(line.number(first), line.number(last))]
    assert set(behind) <= set(needed)
    cluster.wait("there is no hole", lambda: all((wal / each).exists() for each in needed))


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("pgbackrest") is None, reason="pgBackRest is not installed")
def test_asynchronous_pgbackrest_gets_them_too_and_a_recovery_crosses_the_switch(build, tmp_path):
    backrest = archive.PgBackRest(tmp_path / "archive")
    settings = backrest.settings
    push = backrest.call('--pg1-path="$PWD"', '--spool-path="$PWD.spool"', "--archive-async", "archive-push", "%p")
    # An asynchronous push and stanza-create need the same lock, and a push that loses it waits for all of archive-timeout.
    ready = f"test -e {backrest.has_stanza} && test ! -e ../away"
    settings["postgresql"]["parameters"]["archive_command"] = f"{ready} && {' '.join(push)}"
    cluster = build(nodes=2, settings=settings)
    for name in cluster.names:
        edit(cluster.plan, name, partial(open_socket, cluster.plan.path(name)))
    cluster.start()
    former, (name,) = cluster.leader(), cluster.replicas()
    backrest.back_up(cluster, former)
    Path(cluster.plan.data_dir(cluster.plan.node(former)), "../away").touch()
    for table in ("a", "b"):
        cluster.query(former, f"CREATE TABLE {table} ()")
        cluster.query(former, "SELECT pg_switch_wal()")
    assert cluster.pgctl("switchover", "--force").returncode == 0
    backlog = Path(cluster.plan.data_dir(cluster.plan.node(name)), "pg_wal/pgctl.backlog.json")
    cluster.wait("the hole is filled", lambda: "archived a segment" in cluster.log(name) and not backlog.exists())
    found = cluster.pgctl("recover", "--to", drop_a_table(cluster), "--member", former, "--only", "--dry-run")
    assert found.returncode == 0 and "checked the backup, and the WAL" in found.stdout, found
