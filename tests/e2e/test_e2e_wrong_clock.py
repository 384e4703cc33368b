"""A primary whose clock is ahead expires no good backup, and backups continue once the clock is right."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.e2e.backups import LONG, backup, settings, state

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(not (shutil.which("pgbackrest") and shutil.which("cc")), reason="pgBackRest or cc is not installed"),
]
YEAR = 365 * 24


@pytest.fixture
def start(build, tmp_path, monkeypatch):
    """Returns a function that starts a cluster with two full backups, in which each member has a clock of its own."""
    library = tmp_path / "shifted_clock.so"
    source = Path(__file__).with_name("shifted_clock.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True, timeout=120)

    def start(nodes, **own_settings):
        cluster = build(nodes=nodes, settings=settings(wal_sender_timeout=0) | own_settings)
        start_agent = cluster.start_agent

        def start_with_own_clock(name):
            with monkeypatch.context() as patch:
                patch.setenv("LD_PRELOAD", str(library))
                patch.setenv("SHIFTED_CLOCK", str(tmp_path / f"{name}.hours"))
                patch.setattr(cluster, "head_start", False)
                start_agent(name)

        cluster.start_agent = start_with_own_clock
        cluster.start()
        (tmp_path / "repository").mkdir()
        backup(cluster, "enable", tmp_path / "repository", "--retention", "1d")
        backup(cluster, "now", "--full")
        return cluster

    return start


def set_ahead(tmp_path, name, hours):
    with (tmp_path / f"{name}.hours").open("ab") as file:
        file.truncate(hours)


def labels(tmp_path):
    return {path.name for path in tmp_path.glob("repository/backup/pgctl/2*")}


def test_backups_expire_only_on_a_clock_that_the_other_member_shares(start, tmp_path):
    cluster = start(2, backup_full_interval=0, backup_incremental_interval=0)
    leader, (standby,) = cluster.leader(), cluster.replicas()
    good = labels(tmp_path)
    set_ahead(tmp_path, leader, YEAR)
    assert "ahead of the other members'" in backup(cluster, "now", code=1)
    assert labels(tmp_path) == good

    set_ahead(tmp_path, standby, 20)
    set_ahead(tmp_path, leader, 30)
    backup(cluster, "now")
    assert labels(tmp_path) > good

    set_ahead(tmp_path, standby, 30)
    backup(cluster, "now")
    assert good - labels(tmp_path) == {min(good)}


def test_a_backup_from_the_future_expires_none_and_is_reported_with_advice_that_works(start, tmp_path):
    cluster = start(1)
    (name,) = cluster.names
    good = labels(tmp_path)
    set_ahead(tmp_path, name, YEAR)
    backup(cluster, "now")
    assert labels(tmp_path) > good

    set_ahead(tmp_path, name, 0)
    cluster.wait("the schedule tries a backup", lambda: state(cluster).last_attempt.error, LONG)
    report = backup(cluster, "list", code=1)
    patterns = re.search(r"delete\s+(\S+)\s+and\s+(\S+)", report).groups()
    subprocess.run(f"rm -r {' '.join(patterns)}", shell=True, cwd=tmp_path / "repository", check=True)
    backup(cluster, "now")
    backup(cluster, "verify")
    assert labels(tmp_path) > good and not state(cluster).problems
