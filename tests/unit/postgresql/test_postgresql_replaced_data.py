"""The data that a clone replaces come back whole, wherever their files lie and whenever the agent is killed."""

import itertools
import os
import shutil
from contextlib import nullcontext, suppress
from pathlib import Path

import pytest

from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_state import WalEnd
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.postgresql.operations import kept_data, remove_data, replaced_data, set_aside, staging, tablespaces
from pgctl.postgresql.process import rewinding
from pgctl.primitives.errors import NotBegun, ServerError
from tests.permissions import FOR_PRESENT_DATA, FOR_REPLACED_DATA

NOW = 1_797_602_700.0
END = WalEnd(3, Lsn(0x5000000))


class Killed(BaseException):
    pass


def write_data(top, content):
    """Writes a data directory with an external pg_wal and a tablespace."""
    data = top / "data"
    own = ("data/global/pg_control", "data/base/1/2", f"data/{content}", f"wal/{content}", "space/PG_15_1/5/6")
    for name in own:
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(content)
    (data / "PG_VERSION").write_text("15\n")
    (data / "pg_wal").symlink_to(top / "wal")
    (data / "pg_tblspc").mkdir()
    (data / "pg_tblspc" / "16384").symlink_to(top / "space")
    return data


def snapshot(top):
    paths = (Path(directory, name) for directory, folders, names in os.walk(top) for name in (*folders, *names))
    return {path: os.readlink(path) if path.is_symlink() else path.is_dir() or path.read_text() for path in paths}


@pytest.fixture(params=["directories", "volumes"])
def top(request, tmp_path, monkeypatch):
    if request.param == "volumes":
        monkeypatch.setattr(os.path, "ismount", lambda path: Path(path).parent.name == "host")
    for name in ("wal/lost+found", "space/PG_9.6_1"):
        (tmp_path / "host" / name).mkdir(parents=True)
    return tmp_path / "host"


def test_the_clone_finds_the_places_empty_and_the_old_data_go_last(top):
    data = write_data(top, "old")
    replaced_data.shelter(data, END, NOW)
    assert files.is_empty(data) and staging.external_wal(data) == top / "wal" and not list(top.glob("space/PG_15*"))
    assert replaced_data.read(data) is None
    (data / ".pg_wal").unlink()
    write_data(top, "new")
    replaced_data.note_complete_clone(data)
    replaced_data.recover(data)
    assert replaced_data.read(data).wal_end == END and "old" in snapshot(top).values()
    replaced_data.remove(data, FOR_REPLACED_DATA)
    assert replaced_data.read(data) is None and "old" not in snapshot(top).values()
    assert not list(top.rglob("*replaced*")) and (top / "space/PG_9.6_1").is_dir()


def test_the_data_come_back_after_a_kill_at_any_step(top, monkeypatch):
    data = write_data(top, "old")
    before = snapshot(top)
    for fatal_step in itertools.count():
        steps = itertools.count()

        def or_killed(call, steps=steps, fatal_step=fatal_step):
            def step(*arguments, **more):
                if next(steps) == fatal_step:
                    raise Killed
                return call(*arguments, **more)

            return step

        with monkeypatch.context() as patch:
            for owner, name in ((Path, "rename"), (files, "write"), (shutil, "rmtree")):
                patch.setattr(owner, name, or_killed(getattr(owner, name)))
            try:
                replaced_data.shelter(data, END, NOW)
                write_data(top, "new")
                replaced_data.put_back(data)
                break
            except Killed:
                pass
        replaced_data.recover(data)
        assert before.items() <= snapshot(top).items() and "new" not in snapshot(top).values(), fatal_step
        for left in list(top.rglob("*replaced*")):
            assert not any(path.is_file() for path in left.rglob("*")), fatal_step
            shutil.rmtree(left)
    assert fatal_step > 20 and snapshot(top) == before


def test_half_rewound_data_are_still_marked_when_they_come_back(top):
    data = write_data(top, "old")
    rewinding.mark(data, 4)
    replaced_data.shelter(data, None, NOW)
    write_data(top, "new")
    assert not rewinding.was_interrupted(data)
    replaced_data.put_back(data)
    assert rewinding.was_interrupted(data)


def test_a_record_that_came_with_another_members_data_is_ignored(top, tmp_path):
    data = write_data(top, "old")
    replaced_data.shelter(data, END, NOW)
    other = tmp_path / "other"
    shutil.copytree(top, other, symlinks=True)
    before = snapshot(tmp_path)
    replaced_data.recover(other / "data")
    assert snapshot(tmp_path) == before


def replace_by(top, content):
    replaced_data.shelter(top / "data", END, NOW)
    (top / "data/.pg_wal").unlink()
    write_data(top, content)
    replaced_data.note_complete_clone(top / "data")


@pytest.mark.parametrize("fatal_step", range(7))
def test_a_second_clone_keeps_what_the_first_has_replaced(top, monkeypatch, fatal_step):
    data = write_data(top, "first")
    replace_by(top, "second")
    steps = itertools.count()
    rename = Path.rename

    def rename_or_die(*paths):
        if next(steps) == fatal_step:
            raise Killed
        return rename(*paths)

    with monkeypatch.context() as patch, suppress(Killed):
        patch.setattr(Path, "rename", rename_or_die)
        replaced_data.vacate(data, NOW)
    replaced_data.recover(data)
    replaced_data.vacate(data, NOW)
    replace_by(top, "third")
    replaced_data.remove(data, FOR_REPLACED_DATA)

    (paths,) = kept_data.find(data)
    own = ("base/1/2", "pg_wal/first", "pg_tblspc/16384/PG_15_1/5/6")
    assert {(paths[0] / name).read_text() for name in own} == {"first"}
    for path in paths:
        shutil.rmtree(path)
    contents = list(snapshot(top).values())
    assert not {"first", "second"} & set(contents) and contents.count("third") == 5 and not list(kept_data.find(data))


def test_data_whose_record_is_damaged_are_kept(top):
    write_data(top, "first")
    replace_by(top, "second")
    next(top.rglob("record.json")).write_text("{")
    replace_by(top, "third")
    replaced_data.remove(top / "data", FOR_REPLACED_DATA)
    assert list(snapshot(top).values()).count("first") == 5


def test_a_late_removal_spares_the_data_of_a_running_clone(top):
    data = write_data(top, "old")
    replaced_data.shelter(data, END, NOW)
    replaced_data.remove(data, FOR_REPLACED_DATA)
    assert list(snapshot(top).values()).count("old") == 5


def test_no_rewind_begins_that_would_delete_kept_data(top):
    data = write_data(top, "old")
    replaced_data.check_rewind(data)
    replace_by(top, "new")
    with pytest.raises(NotBegun, match="would delete") if os.path.ismount(data) else nullcontext():
        replaced_data.check_rewind(data)


def test_diverged_data_are_listed_with_their_own_tablespace(tmp_path):
    data = write_data(tmp_path, "old")
    kept = set_aside.rename(data, "it has diverged", NOW)
    (kept / "pg_tblspc/2").symlink_to(tmp_path / "space")
    assert list(kept_data.find(data)) == [(kept, tmp_path / f"space{kept.suffix}")]


def test_nothing_is_removed_without_the_permission_for_it(top):
    data = write_data(top, "old")
    replace_by(top, "new")
    before = snapshot(top)
    for removal in (
        lambda: remove_data.remove(data, "a test", None),
        lambda: remove_data.remove(data, "a test", FOR_REPLACED_DATA),
        lambda: remove_data.remove_remains(data, "a test"),
        lambda: tablespaces.remove(data, None),
        lambda: replaced_data.remove(data, None),
        lambda: replaced_data.remove(data, FOR_PRESENT_DATA),
    ):
        with pytest.raises(ServerError):
            removal()
    assert snapshot(top) == before


def test_only_the_gate_makes_a_permission():
    with pytest.raises(TypeError):
        Permission()
    with pytest.raises(TypeError, match="issues a permission"):

        class Forged(Permission):
            pass
