"""Moving WAL needs disk space only if it goes to another file system."""

import shutil

import pytest

from pgctl.postgresql.operations import disk_space
from pgctl.primitives.errors import NotBegun

MB = 1024**2


@pytest.mark.parametrize(("is_elsewhere", "free", "fits"), [(False, 0, True), (True, 0, False), (True, 500 * MB, True)])
def test_wal_is_refused_only_by_another_file_system_that_is_full(tmp_path, monkeypatch, is_elsewhere, free, fits):
    wal = tmp_path / "pg_wal"
    wal.mkdir()
    (wal / "segment").write_bytes(b"x" * MB)
    monkeypatch.setattr(disk_space, "_COMPRESSING", frozenset())
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (1000 * MB, 1000 * MB - free, free))
    if is_elsewhere:
        monkeypatch.setattr(disk_space, "_device", lambda directory: int(directory == wal))
    if fits:
        disk_space.require_for_wal(wal, tmp_path / "kept")
    else:
        with pytest.raises(NotBegun, match="does not fit into"):
            disk_space.require_for_wal(wal, tmp_path / "kept")
