"""`files` and `removal`: atomic writes, what is empty, what is removed."""

import errno
import os
import subprocess
from pathlib import Path

import pytest

from pgctl.postgresql import files
from pgctl.postgresql.operations import remove_data as data_removal
from pgctl.primitives.errors import ServerError
from tests.permissions import FOR_PRESENT_DATA


def test_a_write_replaces_the_file_and_its_mode(tmp_path: Path) -> None:
    path = tmp_path / "a"
    assert files.write_if_changed(path, "one", 0o600)
    os.link(path, tmp_path / "reader")
    assert not files.write_if_changed(path, "one", 0o600)
    assert files.write_if_changed(path, "one", 0o640) and path.stat().st_mode & 0o777 == 0o640
    assert files.write_if_changed(path, "two", 0o640)
    assert (path.read_text(), (tmp_path / "reader").read_text()) == ("two", "one")
    assert sorted(os.listdir(tmp_path)) == ["a", "reader"]


def test_bytes_that_are_no_text_survive(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"caf\xe9")
    text = files.read_text(tmp_path / "a")
    assert text is not None
    files.write(tmp_path / "b", text, 0o600)
    assert (tmp_path / "b").read_bytes() == b"caf\xe9"


def test_a_file_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    with pytest.raises(ServerError) as caught:
        files.write(tmp_path / "missing" / "a", "x", 0o600)
    assert "missing/a" in caught.value.message and caught.value.hint
    with pytest.raises(ServerError) as caught, files.writing(tmp_path):
        raise OSError(errno.ENOSPC, "No space left on device")
    assert "Free space" in caught.value.hint


def test_removing_what_is_not_there_is_done_already(tmp_path: Path) -> None:
    (tmp_path / "a").touch()
    assert files.remove_if_there(tmp_path / "a")
    assert not files.remove_if_there(tmp_path / "a")


def test_a_file_in_memory_lives_in_its_block_only() -> None:
    """Other processes of this user can read it, any number of times."""
    with pytest.raises(ZeroDivisionError), files.memory_file("pw\n") as path:
        assert [subprocess.check_output(["cat", path]) for _ in range(2)] == [b"pw\n"] * 2
        assert (path.is_file(), path.stat().st_mode & 0o777) == (True, 0o600)
        raise ZeroDivisionError
    assert not path.exists()


@pytest.mark.parametrize(
    ("names", "empty"),
    [([], True), ([".hidden", "lost+found"], True), (["PG_VERSION"], False), ([".x", "global/pg_control"], False)],
)
def test_what_counts_as_empty(tmp_path: Path, names: list[str], empty: bool) -> None:
    for name in names:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert files.is_empty(tmp_path) is empty
    assert files.is_empty(tmp_path / "missing")


def test_modes_follow_the_data_directory(tmp_path: Path) -> None:
    tmp_path.chmod(0o750)
    assert files.default_file_mode(tmp_path) == 0o640
    tmp_path.chmod(0o700)
    assert files.default_file_mode(tmp_path) == files.default_file_mode(tmp_path / "missing") == 0o600


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A data directory with pg_wal and a tablespace elsewhere."""
    (tmp_path / "wal" / "archive_status").mkdir(parents=True)
    (tmp_path / "space" / "PG_15_202209061").mkdir(parents=True)
    (tmp_path / "space" / "foreign").touch()
    data = tmp_path / "data"
    (data / "pg_tblspc").mkdir(parents=True)
    (data / "PG_VERSION").write_text("15\n")
    (data / "pg_wal").symlink_to(tmp_path / "wal")
    (data / "pg_tblspc" / "16384").symlink_to(tmp_path / "space")
    return data


def test_removal_takes_what_belongs_to_it_and_no_more(data: Path, caplog: pytest.LogCaptureFixture) -> None:
    data_removal.remove(data, "empty.30: reinitialize was asked for", FOR_PRESENT_DATA)
    assert (os.listdir(data), os.listdir(data.parent / "wal")) == ([".pg_wal"], [])
    assert os.listdir(data.parent / "space") == ["foreign"]
    assert "empty.30: reinitialize was asked for" in caplog.text


def test_what_was_there_before_stays(data: Path) -> None:
    (data / ".keep").touch()
    data_removal.remove_new_files(data, frozenset({".keep"}))
    assert os.listdir(data) == [".keep"]
    data_removal.remove_new_files(data, None)
    assert not data.exists()
    data_removal.remove_new_files(data, None)


def test_setting_aside_takes_the_links_targets_along(data: Path) -> None:
    (data.parent / "data.failed").mkdir()
    (data.parent / "data.failed" / "older").touch()
    data_removal.set_aside(data)
    failed = data.parent / "data.failed"
    assert not data.exists() and (failed / "PG_VERSION").exists() and not (failed / "older").exists()
    assert not (failed / "pg_wal").is_symlink() and os.listdir(failed / "pg_wal") == ["archive_status"]
    assert (failed / "pg_tblspc" / "16384" / "PG_15_202209061").is_dir()
    assert (os.listdir(data.parent / "wal"), os.listdir(data.parent / "space")) == ([], ["foreign"])
    data_removal.set_aside(data)


def test_a_copy_that_does_not_say_its_version_is_removed_where_that_is_clear(data: Path) -> None:
    (data / "PG_VERSION").unlink()
    data_removal.remove(data, "it was cut short", FOR_PRESENT_DATA)
    assert os.listdir(data.parent / "space") == ["foreign"]


def test_what_may_be_another_versions_stays(data: Path) -> None:
    (data / "PG_VERSION").unlink()
    (data.parent / "space" / "PG_13_1").mkdir()
    data_removal.remove(data, "it was cut short", FOR_PRESENT_DATA)
    assert sorted(os.listdir(data.parent / "space")) == ["PG_13_1", "PG_15_202209061", "foreign"]


def test_disk_room_needs_a_directory(tmp_path: Path) -> None:
    found = files.disk_space(tmp_path)
    assert found is not None and 0 < found.free <= found.total == found.wal_total
    assert files.disk_space(tmp_path / "missing") is None
