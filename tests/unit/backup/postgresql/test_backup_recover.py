"""What is known before anything is restored, and what a restore leaves for the next start."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pgctl.backup.postgresql import recover, recover_beside
from pgctl.backup.postgresql.archives import programs
from pgctl.backup.postgresql.archives.directory import Directory
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.backup.postgresql.wal_check import CheckedWal
from pgctl.backup.repository import Repository
from pgctl.backup.rules.catalog import Backup
from pgctl.config.sections import PostgresSection
from pgctl.model.server import agent_files
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files, kept_files, pg_options
from pgctl.postgresql.config import recovery_target
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import remove_data, script, set_aside
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import NotBegun, ServerError
from tests.permissions import FOR_PRESENT_DATA

TO = datetime(2026, 12, 18, 14, 5, tzinfo=UTC)


def test_nothing_is_restored_where_the_running_server_has_its_tablespaces(tmp_path):
    (tmp_path / "pg_tblspc").mkdir()
    recover_beside.require_no_tablespaces(tmp_path)
    (tmp_path / "pg_tblspc/16385").symlink_to(tmp_path)
    with pytest.raises(NotBegun, match="has tablespaces"):
        recover_beside.require_no_tablespaces(tmp_path)


def test_the_mark_of_an_earlier_moment(tmp_path):
    assert (recovery_target.target_time(tmp_path), recovery_target.recovery_settings(tmp_path)) == ("", {})
    recovery_target.write(tmp_path, TO, {"restore_command": "cp"})
    assert recovery_target.target_time(tmp_path) == TO.isoformat()
    assert recovery_target.recovery_settings(tmp_path) == {"restore_command": "cp"}
    assert [kept_files.remove(tmp_path, agent_files.RECOVERY_TARGET) for _ in range(2)] == [True, False]
    assert recovery_target.target_time(tmp_path) == ""


@pytest.mark.parametrize("moved", [-1, 0, 1, 2])
def test_todays_data_come_back_where_a_crash_kept_the_restored_ones_from_their_place(tmp_path: Path, moved: int) -> None:
    """Before there is a directory for them, before any moved, when all are in it, and when some are in their places."""
    instance = Instance(PostgresSection(data_dir=str(tmp_path / "data")), "prod", "a", SystemClock(), {})
    data, restored = tmp_path / "data", tmp_path / "data.recovered"
    for directory, text in ((data, "today"), (restored, "earlier")):
        (directory / "global").mkdir(parents=True)
        (directory / "global/pg_control").write_text(text, encoding="utf-8")
        (directory / "PG_VERSION").write_text("15", encoding="utf-8")
    recover_beside.clean_up_after_crash(instance)
    assert restored.is_dir(), "it goes with the next attempt"
    kept_files.write(data, agent_files.BEING_REPLACED)
    set_aside.rename(data, "it is to be that of yesterday", instance.clock.wall())
    if moved < 0:
        data.rmdir()
    elif moved:
        staged = restored.rename(data / ".pgctl-clone-recovered")
        if moved == 2:
            (staged / "PG_VERSION").rename(data / "PG_VERSION")
    recover_beside.clean_up_after_crash(instance)
    assert (data / "global/pg_control").read_text("utf-8") == "today" and set_aside.kept_directories(data) == []
    set_aside.rename(data, "it diverged", instance.clock.wall())
    recover_beside.clean_up_after_crash(instance)
    assert len(set_aside.kept_directories(data)) == 1, "what was set aside for another reason stays there"


def test_a_size_is_that_of_all_files(tmp_path):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/b").write_bytes(b"x" * 30)
    (tmp_path / "c").write_bytes(b"x" * 12)
    assert files.size_of(tmp_path) == 42


class Archive(Directory):
    """One whose restore is this command."""

    command = ""

    def commands_to_restore(self, backup, place):
        return (["sh", "-c", self.command.format(place=place, former=place.parent)],)


def restored(place: Path, command: str, size: int, space: Path | None = None) -> set[str]:
    """What is in the data directory after a restore by `command` of a backup of that size. `space`: for a tablespace."""
    data = place / "data"
    (data / "global").mkdir(parents=True)
    if space is not None:
        (data / "pg_tblspc").mkdir()
        (data / "pg_tblspc" / "16384").symlink_to(space)
    for name in ("global/pg_control", "PG_VERSION", "today", "standby.signal"):
        (data / name).write_text("15", encoding="utf-8")
    instance = Instance(PostgresSection(data_dir=str(data), pgpass=f"{place}/pgpass"), "prod", "a", SystemClock(), {})
    options = pg_options.merge({"recovery_conf": {"restore_command": "cp"}}, {})
    archive = Archive(place)
    type(archive).command = command
    wanted = Restore(archive, Backup("monday", 0.0, 1, Lsn(1), size), TO, TimelineHistory(1), CheckedWal(None, 1, 1), "cp")
    try:
        recover.restore(replace(instance, options=options), wanted, "it is to be older", FOR_PRESENT_DATA)
    except ServerError as error:
        assert "monday" in str(error)
    assert not list(data.glob(".pgctl*"))
    return {path.name for path in data.iterdir()}


COPIES = "mkdir -p {place}/global {place}/pg_wal {place}/pg_tblspc && touch {place}/global/pg_control {place}/earlier"
THERE = "test -f {former}/today"


@pytest.mark.parametrize("size", [0, 1])
def test_the_data_stays_until_the_backup_that_replaces_it_comes(tmp_path: Path, size: int) -> None:
    """With room for both until it is whole; else, or where its size is not known, until its first file is here."""
    gone = "until ! test -f {former}/today; do sleep 0.05; done"
    found = restored(tmp_path / "done", f"{THERE} && {COPIES} && {THERE if size else gone}", size)
    assert {"earlier", "recovery.signal"} <= found and not {"today", "standby.signal"} & found
    assert "today" in restored(tmp_path / "refused", "exit 1", size)
    assert "today" in restored(tmp_path / "empty", "exit 0", size), "it is no data directory"
    cut_short = restored(tmp_path / "cut-short", f"{COPIES} && {'true' if size else gone} && exit 1", size)
    assert ("today" in cut_short) is bool(size)


@pytest.mark.parametrize("size", [0, 1])
def test_tablespaces_stay_until_those_of_the_backup_take_their_places(tmp_path: Path, size: int) -> None:
    """A program that empties their directories, as Barman does, leaves none of today's data when it fails."""

    def after(name: str, command: str) -> tuple[bool, set[str]]:
        (space := tmp_path / name / "space" / "PG_15_1").mkdir(parents=True)
        (space / "rows of today").touch()
        found = restored(
            tmp_path / name, command.format(space=space, top=space.parent, former="{former}"), size, space.parent
        )
        return "today" in found, {str(path.relative_to(space.parent)) for path in space.parent.rglob("*")}

    copies = f"mkdir {{space}} && touch {{space}}/earlier && {COPIES} && ln -s {{top}} {{place}}/pg_tblspc/16384"
    copies = copies.replace("{place}", "{{place}}")
    assert after("refused", "exit 1") == (True, {"PG_15_1", "PG_15_1/rows of today"})
    assert after("done", copies) == (False, {"PG_15_1", "PG_15_1/earlier"})
    gone = "true" if size else "until ! test -f {former}/today; do sleep 0.05; done"
    assert after("cut-short", f"{copies} && {gone} && exit 1") == (
        (True, {"PG_15_1", "PG_15_1/rows of today"}) if size else (False, set())
    )
    assert after("emptied", "rm -r {top}/*; exit 1") == (False, set())


def test_a_restore_that_was_killed_leaves_nothing(tmp_path: Path) -> None:
    instance = Instance(PostgresSection(data_dir=str(tmp_path)), "prod", "a", SystemClock(), {})
    for name in ("global", ".pgctl-clone-abc/base"):
        (tmp_path / name).mkdir(parents=True)
    recover_beside.clean_up_after_crash(instance)
    assert (tmp_path / ".pgctl-clone-abc").exists(), "the data directory is not whole, and is copied again"
    (tmp_path / "global/pg_control").touch()
    recover_beside.clean_up_after_crash(instance)
    assert [path.name for path in tmp_path.iterdir()] == ["global"]


def test_what_cannot_be_removed_is_renamed_without_what_replaces_it(tmp_path: Path, monkeypatch) -> None:
    data = tmp_path / "data"
    (data / "new").mkdir(parents=True)
    (data / "old").touch()

    def refuse(path, **_):
        raise PermissionError(13, "Permission denied", path) if Path(path).name == "old" else FileNotFoundError(path)

    monkeypatch.setattr(remove_data.os, "unlink", refuse)
    remove_data.remove(data, "it is old", FOR_PRESENT_DATA, keep="new")
    assert [path.name for path in data.iterdir()] == ["new"]
    assert [path.name for path in (tmp_path / "data.failed").iterdir()] == ["old"]


def test_the_reason_of_a_failed_restore_is_told_without_the_keys(tmp_path):
    source = programs.pgbackrest({"command": "sh -c 'echo ERROR: [058]: hush forked; exit 58' pgbackrest restore"})
    instance = Instance(
        PostgresSection(data_dir=f"{tmp_path}/data", pgpass=f"{tmp_path}/pgpass"), "p", "a", SystemClock(), {}
    )
    instance.data_dir.mkdir()
    backup, redact = Backup("monday", 0.0, 1, Lsn(1), 1), Repository("/r", "hush", {}).redact
    with pytest.raises(ServerError, match="<redacted> forked"):
        recover.restore(
            instance,
            Restore(source, backup, TO, TimelineHistory(1), CheckedWal(None, 1, 1), "cp", redact),
            "",
            FOR_PRESENT_DATA,
        )


@pytest.mark.parametrize(("expected", "said"), [(9, "3 MB of 9 MB restored"), (2, "3 MB restored"), (0, "3 MB restored")])
def test_no_more_is_reported_as_restored_than_the_whole(expected, said):
    assert script.describe_progress(3 * 1024**2, expected * 1024**2) == said
