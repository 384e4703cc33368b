"""The data that a clone replaces come back whole, wherever their files lie and whenever the agent is killed."""

import itertools
import os
import shutil
from pathlib import Path

import pytest

from pgctl.model.lsn import Lsn
from pgctl.model.server import WalEnd
from pgctl.postgresql import files
from pgctl.postgresql.operations import replaced_data, staging
from pgctl.postgresql.process import rewinding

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
    replaced_data.shelter(data, END)
    assert files.is_empty(data) and staging.wal_place(data) == top / "wal" and not list(top.glob("space/PG_15*"))
    assert replaced_data.read(data) is None
    (data / ".pg_wal").unlink()
    write_data(top, "new")
    replaced_data.note_complete_clone(data)
    replaced_data.recover(data)
    assert replaced_data.read(data).wal_end == END and "old" in snapshot(top).values()
    replaced_data.remove(data)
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
                replaced_data.shelter(data, END)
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
    replaced_data.shelter(data, None)
    write_data(top, "new")
    assert not rewinding.cut_short(data)
    replaced_data.put_back(data)
    assert rewinding.cut_short(data)


def test_a_record_that_came_with_another_members_data_is_ignored(top, tmp_path):
    data = write_data(top, "old")
    replaced_data.shelter(data, END)
    other = tmp_path / "other"
    shutil.copytree(top, other, symlinks=True)
    before = snapshot(tmp_path)
    replaced_data.recover(other / "data")
    assert snapshot(tmp_path) == before


def test_a_file_system_without_room_for_both_is_named(top, monkeypatch):
    data = write_data(top, "old")
    assert replaced_data.lack_of_room(data) is None
    (top / "space/PG_15_1/5/6").write_bytes(bytes(1 << 20))
    monkeypatch.setattr(shutil, "disk_usage", lambda path: shutil._ntuple_diskusage(1 << 30, 0, 1 << 20))
    assert "free, and the data there take 1" in replaced_data.lack_of_room(data)
