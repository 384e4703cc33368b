"""What a member left outside of its data directory, and whose it is once that is gone."""

import os
import shutil
import subprocess

import pytest

from pgctl.model.server import agent_files
from pgctl.postgresql.operations import outside
from pgctl.primitives.units import Wall

NOW = Wall(1797602700)  # 2026-12-18 14:05:00 UTC
LEFT = "left-20261218T140500"
SEGMENT = "000000010000000000000001"


def wal_of(cluster: int) -> bytes:
    return bytes(24) + cluster.to_bytes(8, "little") + bytes(100)


@pytest.fixture
def data(tmp_path):
    """A data directory whose WAL and tablespace lie elsewhere; version 13 has files in that place, too."""
    data, wal, space = tmp_path / "data", tmp_path / "wal", tmp_path / "space"
    for path in (data / "pg_tblspc", wal, space / "PG_15_1" / "5", space / "PG_13_1"):
        path.mkdir(parents=True)
    (data / "PG_VERSION").write_text("15\n")
    (wal / SEGMENT).write_bytes(wal_of(7))
    (data / "pg_wal").symlink_to(wal)
    (data / "pg_tblspc" / "16384").symlink_to(space)
    outside.record_locations(data)
    return data


def test_what_is_left_of_data_that_is_gone_is_moved_away(data):
    shutil.rmtree(data)
    outside.move_orphans_away(data, NOW)
    assert os.listdir(data.parent / "space") == ["PG_13_1"]
    assert (data.parent / f"space.{LEFT}" / "PG_15_1" / "5").is_dir()
    assert os.listdir(data.parent / "wal") == [] and (data / agent_files.WAL_LINK.name).resolve() == data.parent / "wal"
    assert (data.parent / "data.diverged-20261218T140500" / "pg_wal" / SEGMENT).exists()


def test_in_a_place_that_is_a_volume_it_stays_there(data, monkeypatch):
    shutil.rmtree(data)
    rename = outside.Path.rename

    def within_a_volume(path, goal):
        if path.parent != goal.parent:
            raise OSError(18, "Invalid cross-device link")
        return rename(path, goal)

    monkeypatch.setattr(outside.Path, "rename", within_a_volume)
    outside.move_orphans_away(data, NOW)
    assert sorted(os.listdir(data.parent / "space")) == ["PG_13_1", f"{LEFT}.PG_15_1"]
    assert not (data.parent / f"space.{LEFT}").exists()


def test_what_somebody_else_has_put_there_is_left_alone(data):
    """Another directory of the same name, and another cluster's WAL."""
    shutil.rmtree(data)
    (data.parent / "space" / "PG_15_1").rename(data.parent / "gone")
    (data.parent / "space" / "PG_15_1").mkdir()
    (data.parent / "wal" / SEGMENT).write_bytes(wal_of(8))
    outside.move_orphans_away(data, NOW)
    assert sorted(os.listdir(data.parent)) == ["data.places", "gone", "space", "wal"]
    assert sorted(os.listdir(data.parent / "space")) == ["PG_13_1", "PG_15_1"]
    assert os.listdir(data.parent / "wal") == [SEGMENT]


def test_what_a_server_uses_whose_data_was_moved_is_left_alone(data):
    moved = data.rename(data.with_name("moved"))
    (moved / "postmaster.pid").touch()
    with subprocess.Popen(["sleep", "60"], cwd=moved) as server:
        outside.move_orphans_away(data, NOW)
        server.kill()
    assert os.listdir(data.parent / "wal") == [SEGMENT]
    assert sorted(os.listdir(data.parent / "space")) == ["PG_13_1", "PG_15_1"]


def test_what_data_links_to_that_is_kept_beside_is_left_alone(data):
    """As after a major upgrade that can be taken back."""
    data.rename(data.with_name("data.pg15-20261218T140500"))
    outside.move_orphans_away(data, NOW)
    assert os.listdir(data.parent / "wal") == [SEGMENT]
    assert sorted(os.listdir(data.parent / "space")) == ["PG_13_1", "PG_15_1"]


def test_a_tablespace_is_forgotten_once_it_is_gone_and_not_with_its_link(data):
    noted = (data.parent / "data.places").read_text()
    (data / "pg_tblspc" / "16384").unlink()
    outside.record_locations(data)
    assert (data.parent / "data.places").read_text() == noted
    shutil.rmtree(data.parent / "space" / "PG_15_1")
    outside.record_locations(data)
    assert '"tablespaces": {}' in (data.parent / "data.places").read_text()


def test_without_a_note_nothing_is_touched(data):
    shutil.rmtree(data)
    (data.parent / "data.places").write_text("[]")
    outside.move_orphans_away(data, NOW)
    assert os.listdir(data.parent / "wal") == [SEGMENT] and not data.exists()


def test_a_data_directory_that_links_nowhere_has_no_note(tmp_path):
    (tmp_path / "data").mkdir()
    outside.record_locations(tmp_path / "data")
    assert os.listdir(tmp_path) == ["data"]


def test_kept_data_is_found_if_the_data_directory_is_a_link(data):
    data.rename(data.with_name("data.pg15-20261218T140500"))
    data.mkdir()
    (link := data.with_name("link")).symlink_to(data)
    outside.move_orphans_away(link, NOW)
    assert os.listdir(data.parent / "wal") == [SEGMENT]
    assert sorted(os.listdir(data.parent / "space")) == ["PG_13_1", "PG_15_1"]
