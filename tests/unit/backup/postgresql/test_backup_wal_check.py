"""Where a recovery stops, and when the archive falls short. A script plays pg_waldump; real servers are in the e2e tests."""

import struct
from datetime import UTC, datetime

import pytest

from pgctl.backup.continuity import Wal
from pgctl.backup.postgresql import wal_check
from pgctl.backup.postgresql.archives import wal as archived_wal
from pgctl.backup.postgresql.wal_check import CheckedWal
from pgctl.backup.rules.catalog import Backup
from pgctl.config.sections import PostgresSection
from pgctl.model.wal import lsns
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError

SIZE = 1 << 16
WAL = Wal(TimelineHistory(2, (Switch(1, 8 * SIZE + 500),)), SIZE)
BACKUP = Backup("monday", 0, 1, 3 * SIZE + 200, start_lsn=2 * SIZE)


def segment(number, identifier=77):
    """One commit, in the minute of its number."""
    at, time = lsns.show(number * SIZE + 100), f"2026-12-18 14:{number:02}:00.000000 UTC"
    line = f"rmgr: Transaction len (rec/tot):     34/    34, tx:  7, lsn: {at}, prev 0/0, desc: COMMIT {time}"
    return (struct.pack("=24xQ", identifier) + f"\n{line}; inval msgs\n".encode()).ljust(SIZE, b"\0")


@pytest.fixture
def check(tmp_path):
    """The archive has the segments 2 to 12, and the leader has 13."""
    (tmp_path / "pg_waldump").write_text('#!/bin/sh\ncat "${1#--path=}"/0* | grep -a ^rmgr\n')
    (tmp_path / "pg_waldump").chmod(0o755)
    section = PostgresSection(str(tmp_path), bin_dir=str(tmp_path))
    instance = Instance(section, "prod", "b", SystemClock(), {"PATH": "/usr/bin:/bin"})
    for number in range(2, 13):
        (tmp_path / WAL.name(number)).write_bytes(segment(number))

    def run(minute, second=30, last_segment=None):
        to = datetime(2026, 12, 18, 14, minute, second, tzinfo=UTC)
        with archived_wal.fetching(instance, "cp %f %p") as fetcher:
            return wal_check.check(
                fetcher, WAL, BACKUP, to, "77", lambda: (tmp_path / WAL.name(13)).write_bytes(segment(13)), last_segment
            )

    return run


def test_it_stops_at_the_last_commit_on_the_timeline_of_its_file(check, tmp_path):
    assert check(3) == CheckedWal(None, 1, 2), "that commit is within the backup"
    assert check(7) == CheckedWal(7 * SIZE + 100, 1, 6)
    assert check(8) == CheckedWal(8 * SIZE + 100, 2, 7)
    assert not (tmp_path / WAL.name(13)).exists(), "the leader is left alone"
    assert check(12) == CheckedWal(12 * SIZE + 100, 2, 11)


def test_wal_that_ends_before_the_target_is_no_success(check):
    with pytest.raises(ServerError, match=f"lacks the WAL segment {WAL.name(14)}.*14:13:00.000000"):
        check(13)
    assert check(13, 0).stop == 13 * SIZE + 100, "the target that the error names is possible"


def test_wal_up_to_the_end_of_a_later_backup_needs_no_later_commit(check, tmp_path):
    assert check(20, last_segment=12).stop == 13 * SIZE + 100, "the leader is asked first"
    (tmp_path / WAL.name(12)).unlink()
    with pytest.raises(ServerError, match=f"lacks the WAL segment {WAL.name(12)}"):
        check(20, last_segment=12)


def test_a_backup_that_ended_after_the_target_shows_how_far_the_wal_is_needed():
    later, abandoned = Backup("later", 20, 2, 9 * SIZE + 1), Backup("abandoned", 30, 1, 10 * SIZE + 1)
    found = [WAL.last_segment_of_backup_after([BACKUP, later, abandoned], moment) for moment in (0, 1, 20, 21)]
    assert found == [3, 9, 9, None]


@pytest.mark.parametrize(("content", "words"), [(None, "lacks"), (b"half", "incomplete"), (segment(6, 5), "not of this")],
                         ids=["missing", "incomplete", "foreign"])  # fmt: skip
def test_a_hole_counts_only_before_the_target(check, tmp_path, content, words):
    path = tmp_path / WAL.name(6)
    path.unlink() if content is None else path.write_bytes(content)
    assert check(4).stop == 4 * SIZE + 100
    for minute in (5, 10):
        with pytest.raises(ServerError, match=words) as raised:
            check(minute)
        assert WAL.name(6) in raised.value.message
