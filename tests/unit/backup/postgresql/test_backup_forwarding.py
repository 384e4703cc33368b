"""Which WAL the second repository gets, and which repository a recovery uses."""

import shutil
import subprocess
from pathlib import PurePath
from types import SimpleNamespace

import pytest

from pgctl.backup import repository
from pgctl.backup.contents import Archive, StoredBackup
from pgctl.backup.postgresql import forwarding
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import WalFiles
from pgctl.model.features.backups import Run
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.errors import NotBegun, ServerError

SIZE = 1 << 20


def name(number, timeline=1):
    return f"{timeline:08X}{number:016X}"


def test_only_complete_segments_of_the_servers_own_history_are_taken_from_pg_wal(tmp_path):
    (marks := tmp_path / "pg_wal/archive_status").mkdir(parents=True)
    marked = (name(3), name(4), f"{name(5)}.partial", name(5), name(5, 2), f"{name(3)}.00000028.backup")
    for each in (*marked, name(6, 2), "00000002.history", "00000007.history"):
        with open(marks.parent / each, "wb") as file:
            file.truncate(SIZE)
    for each in (*marked, name(2)):
        (marks / f"{each}.{'ready' if each == name(4) else 'done'}").touch()
    instance = SimpleNamespace(data_dir=tmp_path, wal_dir=marks.parent)
    line = TimelineHistory(2, (Switch(1, 5 * SIZE + 9),))
    assert forwarding.local_files(instance, line) == {name(3), name(4), name(5, 2), "00000002.history"}


def begin(data_dir, monkeypatch):
    """Returns the forwarding of a server that has completed segment 3, and the list of what it pushes."""
    (marks := data_dir / "pg_wal/archive_status").mkdir(parents=True)
    (marks / f"{name(3)}.done").touch()
    (marks.parent / name(3)).write_bytes(b"local".ljust(SIZE))
    pushed = []
    tool = SimpleNamespace(
        instance=SimpleNamespace(data_dir=data_dir, wal_dir=marks.parent),
        directory=data_dir,
        read_current=lambda: Archive("15-1", "1", (), SIZE),
        fetch_wal=lambda _, path: path.write_bytes(b"archived"),
        push_wal=lambda path: pushed.append((path.name, path.read_bytes().strip())),
    )
    monkeypatch.setattr(forwarding.PgBackRest, "of", lambda *_: tool)
    empty = SimpleNamespace(files=WalFiles(), unread=set(), read=lambda _: False)
    return forwarding.Forwarding(tool, TimelineHistory(1), "1", lambda *_: empty), pushed


@pytest.mark.parametrize(("is_recycled", "forwarded"), [(False, b"local"), (True, b"archived")])
def test_a_segment_that_is_recycled_during_the_copy_comes_from_the_archive(tmp_path, monkeypatch, is_recycled, forwarded):
    def copy_during_checkpoint(source, target):
        with source.open("rb") as opened:
            source.rename(source.with_name(name(9))).write_bytes(b"later WAL")
            target.write_bytes(opened.read())

    if is_recycled:
        monkeypatch.setattr(shutil, "copyfile", copy_during_checkpoint)
    running, pushed = begin(tmp_path, monkeypatch)
    list(running.forward())
    assert pushed == [(name(3), forwarded)]


def test_segments_that_are_completed_and_recycled_between_two_rounds_are_forwarded_once(tmp_path, monkeypatch):
    running, pushed = begin(tmp_path, monkeypatch)
    list(running.forward())
    (tmp_path / "pg_wal" / name(3)).rename(tmp_path / "pg_wal" / name(6))
    list(running.forward())
    list(running.forward())
    assert pushed == [(name(3), b"local"), (name(4), b"archived"), (name(5), b"archived")]


def test_history_files_go_first_and_wal_from_before_the_oldest_backup_stays_behind():
    stored = WalFiles.of([f"{name(4)}-{'0' * 40}.zst", f"{name(5)}.partial-{'0' * 40}.zst"])
    offered = [name(6, 2), name(2), name(5), "00000002.history", name(4), name(3)]
    assert forwarding.in_wal_order((WalFiles.of(offered) - stored).since(name(3))) == [
        "00000002.history",
        name(3),
        name(5),
        name(6, 2),
    ]


def test_where_the_wal_of_a_repository_begins():
    empty = Archive("15-1", "1", (), SIZE)
    backup = StoredBackup(Backup("F", 0, 1, 4 * SIZE + 9, start_lsn=3 * SIZE + 9), Run("full"), {})
    local = WalFiles.of([name(8), name(9), "00000002.history"])
    assert forwarding.oldest_needed(empty._replace(stored_backups=(backup,)), WalFiles.of([name(1)]), local) == name(3)
    assert forwarding.oldest_needed(empty, WalFiles.of([name(6), name(7)]), local) == name(6), (
        "its first backup may be running"
    )
    assert forwarding.oldest_needed(empty, WalFiles(), local) == name(9)


@pytest.mark.parametrize(("first", "second", "status"), [(0, 103, 0), (1, 0, 1), (103, 0, 0), (103, 1, 1), (103, 103, 255)])
def test_a_recovery_asks_the_other_repository_only_if_this_one_fails(first, second, status):
    stand_in = f"pgbackrest() {{ case $1 in *=/one/*) return {first};; *) return {second};; esac; }}"
    command = repository.restore_command(PurePath("/one"), PurePath("/other"))
    assert subprocess.run(["sh", "-c", f"{stand_in}; {command}"], check=False).returncode == status


def test_the_first_repository_that_can_serve_is_used_and_a_failure_names_both():
    instance = SimpleNamespace(cancelled=lambda: False)
    failures = {"near": NotBegun("no answer"), "far": ServerError("damaged")}

    def attempt(archive):
        if archive in failures:
            raise failures[archive]
        return archive

    assert sources.try_in_order(instance, ["near", "good", "far"], attempt) == "good"
    with pytest.raises(ServerError, match="near: no answer; far: damaged") as raised:
        sources.try_in_order(instance, ["near", "far"], attempt)
    assert not isinstance(raised.value, NotBegun), "the second attempt has changed something"
