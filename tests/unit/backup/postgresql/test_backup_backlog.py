"""WAL that waits for the archive."""

from types import SimpleNamespace

from pgctl.backup.postgresql import pgbackrest


def test_a_stalled_archive_says_how_long_the_disk_lasts(tmp_path, monkeypatch):
    (tmp_path / "archive_status").mkdir()
    for name in ("000000010000000000000001", "000000010000000000000002"):
        (tmp_path / name).write_bytes(bytes(1024))
        (tmp_path / f"archive_status/{name}.ready").touch()
    monkeypatch.setattr(pgbackrest.shutil, "disk_usage", lambda place: SimpleNamespace(free=20480))
    waiting = pgbackrest.read_unarchived_files(SimpleNamespace(wal_dir=tmp_path))

    def error(after):
        clock = SimpleNamespace(wall=lambda: min(waiting.values()) + after)
        return pgbackrest.backlog_error(SimpleNamespace(wal_dir=tmp_path, clock=clock), waiting)

    assert not error(60)
    assert error(300).endswith("for 5 min: 2 files waiting (2 kB). At this rate the disk is full in 50 min")


def test_a_full_directory_is_named_as_such(monkeypatch):
    tool = pgbackrest.PgBackRest(None, pgbackrest.Repository("/r", "", {}), None)
    for said in (
        "unable to write '/r/1': [2] No such file or directory",
        "WAL segment 8 was not archived before the timeout",
    ):
        for free, message in ((0, "the repository is full"), (1 << 40, "pgBackRest failed")):
            monkeypatch.setattr(pgbackrest.shutil, "disk_usage", lambda place, free=free: SimpleNamespace(free=free))
            assert tool._error_from_output([f"ERROR: [064]: {said}"]).message == message
