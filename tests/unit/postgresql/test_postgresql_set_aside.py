"""Data that may hold what no other member has: renamed with all that belongs to it, and bounded."""

import os

import pytest

from pgctl.postgresql.operations import remove_data, set_aside
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Wall
from tests.permissions import FOR_PRESENT_DATA
from tests.unit.postgresql.data_directory import NOW, data

__all__ = ["data"]


def test_all_that_belongs_to_it_comes_along(data):
    kept = set_aside.rename(data, "it has diverged", NOW)
    assert kept.name == "data.diverged-20261218T140500"
    assert (kept / "pg_wal" / "000000010000000000000001").read_text() == "a record"
    assert (kept / "pg_tblspc" / "16384" / "PG_15_1" / "1").read_text() == "rows"
    assert os.listdir(data) == [".pg_wal"] and (data / ".pg_wal").resolve() == data.parent / "wal"
    assert os.listdir(data.parent / "wal") == ["lost+found"]
    assert os.listdir(data.parent / "space") == ["PG_13_1"]


def test_there_is_a_bound_and_the_data_stays(data):
    for day in range(set_aside.MOST_KEPT):
        (data / "global").mkdir(exist_ok=True)
        set_aside.rename(data, "it has diverged", Wall(NOW + day))
    (data / "global").mkdir()
    with pytest.raises(NotBegun, match="3 data directories that diverged are kept already"):
        set_aside.rename(data, "it has diverged", Wall(NOW + 9))
    assert (data / "global").is_dir()


def test_what_cannot_be_renamed_stays_as_it_was(data, monkeypatch):
    def refuse(self, target):
        raise OSError(16, "Device or resource busy", str(self))

    monkeypatch.setattr("pathlib.Path.rename", refuse)
    with pytest.raises(ServerError, match="could not set the data directory"):
        set_aside.rename(data, "it has diverged", NOW)
    assert (data / "PG_VERSION").exists()
    assert (data / "pg_wal" / "000000010000000000000001").exists()


@pytest.mark.parametrize("volume", ["data", "pg_wal"])
def test_a_volume_is_not_renamed_and_that_is_known_before(data, monkeypatch, volume):
    monkeypatch.setattr("os.path.ismount", lambda path: str(path).endswith(f"/{volume}"))
    with pytest.raises(NotBegun, match="cannot be set aside"):
        set_aside.check(data)


def test_wal_without_its_data_is_kept(data):
    """Also where pg_wal is a volume, which is only emptied."""
    wal = data.parent / "wal"
    set_aside.keep_wal(data, wal, NOW)
    kept = data.parent / "data.diverged-20261218T140500" / "pg_wal"
    assert (kept / "000000010000000000000001").read_text() == "a record" and os.listdir(wal) == ["lost+found"]
    set_aside.keep_wal(data, wal, Wall(NOW + 1))
    assert set_aside.kept_directories(data) == [kept.parent]


def test_another_versions_files_are_not_removed(data):
    remove_data.remove(data, "an order", FOR_PRESENT_DATA)
    assert os.listdir(data.parent / "space") == ["PG_13_1"]
