"""The WAL archive stays continuous when the primary changes."""

from pathlib import Path

import pytest

from pgctl.backup import continuity
from pgctl.model import timeline as timelines
from tests.e2e import archive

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
    last = fill_segment(name)
    cluster.wait("the archiver continues", (wal / last).exists)

    line = continuity.Wal(timelines.parse(2, (wal / "00000002.history").read_text()))
    needed = [line.name(number) for number in range(line.number(first), line.number(last))]
    assert set(behind) <= set(needed)
    cluster.wait("there is no hole", lambda: all((wal / each).exists() for each in needed))
