"""Files that would stop a clone or a rewind are found, and a page is judged only if it can be."""

import os

import pytest

from pgctl.model.server.observations import Page
from pgctl.postgresql import data_check


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    """Root may read every file, so the owner's permission bits decide here."""
    bits = {os.R_OK: 0o400, os.W_OK: 0o200}
    monkeypatch.setattr(os, "access", lambda path, mode: bool(os.stat(path).st_mode & bits[mode]))
    for name in ("data/base/5", "data/pg_tblspc", "data/pg_replslot", "wal", "fast/PG_15_1"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "data/pg_wal").symlink_to(tmp_path / "wal")
    (tmp_path / "data/pg_tblspc/16384").symlink_to(tmp_path / "fast")
    return tmp_path / "data"


@pytest.mark.parametrize(
    ("name", "mode", "stops_clone"),
    [
        ("postgresql.conf.bak", 0o000, True),
        ("base/5/notes.txt", 0o000, True),
        ("pg_tblspc/16384/PG_15_1/notes.txt", 0o000, True),
        ("x" * 100, 0o600, True),
        ("postgresql.conf.bak", 0o400, False),
        ("pg_wal/lost+found", 0o000, False),
        ("pg_tblspc/16384/lost+found", 0o000, False),
        ("pg_replslot/notes.txt", 0o000, None),
        ("postgresql.conf.bak", 0o600, None),
    ],
)
def test_a_file_stops_a_clone_or_only_a_rewind(data_dir, name, mode, stops_clone):
    (data_dir / name).touch(mode)
    expected = [] if stops_clone is None else [(str(data_dir / name), stops_clone)]
    assert [(each.path, each.stops_clone) for each in data_check.obstacles(data_dir)] == expected


def test_a_page_that_is_absent_or_empty_is_neither_sound_nor_damaged(data_dir):
    (data_dir / "base/5/16385").write_bytes(bytes(8192) + b"\xde\xad" * 4096)
    (data_dir / "server.key").write_bytes(b"\xde\xad" * 4096)
    pages = (*(Page("base/5/16385", block) for block in (0, 1, 2, -1)), Page("base/5/7"), Page("server.key"))
    assert [data_check.is_sound(data_dir, page) for page in pages] == [None, False, None, None, None, None]
