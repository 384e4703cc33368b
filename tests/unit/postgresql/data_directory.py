"""A data directory to set aside, and the time at which that happens."""

import pytest

from pgctl.primitives.units import Wall

NOW = Wall(1797602700)  # 2026-12-18 14:05:00 UTC


@pytest.fixture
def data(tmp_path):
    """A data directory of version 15, with pg_wal and a tablespace elsewhere, where version 13 has files, too."""
    data, wal, space = tmp_path / "data", tmp_path / "wal", tmp_path / "space"
    for path in (data / "pg_tblspc", data / "global", wal / "lost+found", space / "PG_15_1", space / "PG_13_1"):
        path.mkdir(parents=True)
    (data / "PG_VERSION").write_text("15\n")
    (wal / "000000010000000000000001").write_text("a record")
    for version in ("PG_15_1", "PG_13_1"):
        (space / version / "1").write_text("rows")
    (data / "pg_wal").symlink_to(wal)
    (data / "pg_tblspc" / "16384").symlink_to(space)
    return data
