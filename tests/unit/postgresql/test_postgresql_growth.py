"""What a promotion, a crash and a cycle do with files and sessions does not grow with the cluster's age or size."""

import errno
import os
import random
import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.model.server.server_config import KnownTimelines, SlotPlan
from pgctl.model.server.server_state import ControlData, Postmaster
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.operations import promote
from pgctl.postgresql.process import os_processes
from pgctl.postgresql.process.os_processes import Process
from pgctl.postgresql.slots import physical_slots
from pgctl.postgresql.wal import cluster_timelines, listing, reserved_timelines, segments
from pgctl.primitives import linux

SEGMENT = 1 << 20
HISTORY = TimelineHistory(100, tuple(Switch(number, Lsn(number), "a promotion") for number in range(1, 100)))
END = Lsn(300 * SEGMENT + 8)


def noted_calls(monkeypatch, module, name):
    """Returns a list that gets the first argument of each call of that function."""
    arguments = []
    function = getattr(module, name)

    def noting(first, *others, **options):
        arguments.append(first)
        return function(first, *others, **options)

    monkeypatch.setattr(module, name, noting)
    return arguments


@pytest.fixture
def old(instance):
    """A server with 100 timelines and 300 segments."""
    instance.wal_dir.mkdir()
    for history in timelines.lineage(HISTORY)[1:]:
        (instance.wal_dir / f"{history.timeline:08X}.history").write_text(timelines.show(history))
    for number in range(1, 301):
        with open(instance.wal_dir / segments.name_of(100, Lsn(number * SEGMENT), SEGMENT), "wb") as file:
            file.truncate(SEGMENT)
    return instance


def test_a_promotion_reads_only_the_history_of_its_own_timeline(old, monkeypatch):
    read = noted_calls(monkeypatch, files, "read_text")
    assert promote.history_to_restart_with(old, END) is None
    assert [path.name for path in read] == ["00000064.history"]


def test_a_standbys_configuration_reads_no_earlier_history_and_keeps_them_all(old, monkeypatch):
    read = noted_calls(monkeypatch, files, "read_text")
    control = ControlData("shut down in recovery", "7", END, 100)
    cluster_timelines.write_history_files(old, control, KnownTimelines(HISTORY, 100))
    reserved_timelines.remove_unneeded(old)
    assert {path.name for path in read} == {"00000064.history"}
    assert len(list(old.wal_dir.glob("*.history"))) == 99


def test_the_last_write_before_a_crash_is_looked_for_from_the_last_checkpoint_on(old, monkeypatch):
    control = old.data_dir / files.PG_CONTROL
    control.parent.mkdir()
    control.touch()
    os.utime(control, (0, 0))
    looked_at = noted_calls(monkeypatch, Path, "stat")
    assert segments.last_write(old, segments.name_of(100, Lsn(END - SEGMENT), SEGMENT))
    assert sum(segments.is_name(path.name) for path in looked_at) == 2


@pytest.fixture
def followed(old, monkeypatch):
    """The same server, whose listing of pg_wal is kept."""
    monkeypatch.setattr(listing, "LONG", 300)
    assert segments.newest_timeline(old) == 100
    return old


def as_listed_anew(instance):
    names = sorted(path.name for path in instance.wal_dir.iterdir())
    histories = (int(name[:8], 16) for name in names if name.endswith(".history"))
    return tuple(filter(segments.is_name, names)), tuple(histories)


def test_a_long_listing_follows_every_change_without_being_made_again(followed, monkeypatch):
    draw = random.Random(1)
    names = [*listing.read(followed).segments[-5:], segments.name_of(101, END, SEGMENT), "00000065.history", "xlogtemp.7"]
    for _ in range(200):
        for _ in range(draw.randrange(4)):
            path, other = (followed.wal_dir / draw.choice(names) for _ in range(2))
            with suppress(FileNotFoundError, FileExistsError):
                draw.choice([path.touch, path.unlink, partial(path.rename, other), partial(path.hardlink_to, other)])()
        expected = as_listed_anew(followed)
        with monkeypatch.context() as patches:
            patches.delattr(os, "listdir")
            assert listing.read(followed) == expected


@pytest.mark.parametrize("remove", [shutil.rmtree, lambda path: path.rename(path.with_name("former"))])
def test_a_listing_is_not_that_of_a_former_directory(followed, remove):
    remove(followed.wal_dir)
    followed.wal_dir.mkdir()
    (followed.wal_dir / segments.name_of(7, END, SEGMENT)).touch()
    assert listing.read(followed) == as_listed_anew(followed)


def test_a_listing_is_made_again_after_more_changes_than_the_kernel_queues(followed):
    here, there = followed.wal_dir / "00000064.history", followed.wal_dir / "elsewhere"
    for _ in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()) // 4 + 1):
        here.rename(there).rename(here)
    (followed.wal_dir / segments.name_of(101, END, SEGMENT)).touch()
    assert segments.newest_timeline(followed) == 101


def test_a_long_directory_is_listed_each_time_if_it_cannot_be_watched(old, monkeypatch):
    monkeypatch.setattr(listing, "LONG", 300)
    monkeypatch.setattr(linux, "watch_directory", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    assert segments.newest_timeline(old) == 100
    (old.wal_dir / segments.name_of(101, END, SEGMENT)).touch()
    assert segments.newest_timeline(old) == 101


def test_the_timelines_of_a_segment_are_found_among_those_of_others(old):
    for timeline, lsn in ((3, END), (4, END - SEGMENT), (101, END), (101, END + SEGMENT), (102, END + SEGMENT)):
        (old.wal_dir / segments.name_of(timeline, lsn, SEGMENT)).touch()
    assert segments.timelines_with(old, segments.suffix(END, SEGMENT)) == [3, 100, 101]


def test_the_end_of_the_files_is_found_without_a_list_of_all(old, monkeypatch):
    listed = noted_calls(monkeypatch, os, "listdir")
    assert segments.end_of_files(old, 100, END) == 301 * SEGMENT
    assert not listed


@pytest.mark.parametrize(
    ("postmaster", "startup", "sessions", "most_read"),
    [
        (100, 104, range(105, 600), 1),
        (100, 104, range(2, 99), 1),
        (32000, 7, range(8, 600), 1),
        (100, 700, range(105, 600), 496),
    ],
)
def test_the_startup_process_is_found_before_the_later_sessions(monkeypatch, postmaster, startup, sessions, most_read):
    titles = dict.fromkeys(sessions, "postgres: prod: app app [local] startup") | {startup: "postgres: prod: startup"}
    with monkeypatch.context() as patches:
        patches.setattr(os, "listdir", lambda _: ["self", *map(str, titles)])
        patches.setattr(os_processes, "title", titles.get)
        patches.setattr(os_processes, "_read_process", lambda pid: Process(pid, "postgres", "S", postmaster, 1.0))
        read = noted_calls(patches, os_processes, "_read_process")
        assert promote.startup_processes(Postmaster(postmaster, 1.0)) == [startup]
    assert len(read) == most_read


def test_one_statement_advances_all_slots(instance):
    statements = []

    class Session:
        def rows(self, sql, parameters, deadline):
            statements.append(sql)

    plan = SlotPlan(advance=tuple((f"feed{number}", END) for number in range(1000)))
    physical_slots.apply(instance, Session, plan, instance.after(60))
    assert len(statements) == 1
