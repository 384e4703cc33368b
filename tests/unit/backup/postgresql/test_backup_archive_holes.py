"""What a promoted server does about segments that its former primary has not archived. The commands really run."""

from pathlib import Path

import pytest

from pgctl.backup.agent.archive_watch import ArchiveCompleter, with_archive_hole
from pgctl.backup.postgresql import archive_holes
from pgctl.config.sections import PostgresSection
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.postgresql import files, pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import archive_backlog
from pgctl.primitives.clock import SystemClock

SIZE = 1 << 12
REFUSES = "test ! -f {0}/%f && cp %p {0}/%f"
OVERWRITES = "cp %p {0}/%f"
KEEPS = "test -f {0}/%f || cp %p {0}/%f"
HISTORY = "00000002.history"


def name(number, timeline=1):
    return f"{timeline:08X}{number:016X}"


class Later(SystemClock):
    ahead = 0.0

    def now(self):
        return super().now() + self.ahead


class Promoted:
    """A server that was promoted within segment 9. It has the segments `here`, and the archive those `archived`."""

    def __init__(self, place: Path, command, *, here=range(3, 9), archived=range(1, 6), restores=True):
        self.archive, self.wal = place / "archive", place / "data/pg_wal"
        self.status = self.wal / "archive_status"
        self.archive.mkdir()
        self.status.mkdir(parents=True)
        (place / "data/PG_VERSION").write_text("15")
        self.use(command)
        section = {"recovery_conf": {"restore_command": f"cp {self.archive}/%f %p"}} if restores else {}
        options, environment = pg_options.merge(section, {}), {"PATH": "/usr/bin:/bin"}
        self.instance = Instance(PostgresSection(str(place / "data")), "prod", "b", Later(), environment, options=options)
        for each in (*map(name, here), name(9), name(9, 2)):
            (self.wal / each).write_bytes(b"x" * SIZE)
        for each in (*map(name, here), name(9), HISTORY):
            (self.status / f"{each}.done").touch()
        for each in archived:
            (self.archive / name(each)).write_bytes(b"x" * SIZE)
        for directory in (self.wal, self.archive):
            (directory / HISTORY).write_text(f"1\t0/{9 * SIZE + 40:X}\tno recovery target specified\n")
        archive_backlog.hold(self.instance, 2)

    def use(self, command):
        text = f"archive_mode = on\narchive_command = '{command.format(self.archive)}'\n"
        (self.wal.parent / "postgresql.conf").write_text(text)

    def rounds(self, count=3, role=ArchiveCompleter.run_as_primary):
        """Those of a new agent."""
        watch = ArchiveCompleter()
        for _ in range(count):
            role(watch, self.instance)
            self.instance.clock.ahead += 100

    @property
    def archived(self):
        return sorted(int(path.name[8:], 16) for path in self.archive.glob("0" * 7 + "1*") if path.stat().st_size == SIZE)

    @property
    def hole(self):
        return with_archive_hole(ServerState(phase=Phase.PRIMARY), self.instance.data_dir).archive_hole

    def marked(self, state):
        return sorted(int(path.stem[8:], 16) for path in self.status.glob(f"00000001*.{state}"))


@pytest.mark.parametrize("restores", [True, False])
@pytest.mark.parametrize("command", [REFUSES, OVERWRITES, KEEPS])
def test_the_hole_is_filled_with_any_command(tmp_path, command, restores):
    server = Promoted(tmp_path, command, restores=restores)
    assert server.marked("done") == [9], "a checkpoint removes none, and the unfinished segment is never archived"
    (server.status / f"{name(3)}.ready").touch()  # as a checkpoint does
    server.rounds(1)
    assert server.archived == list(range(1, 9))
    assert (server.marked("done"), server.marked("ready"), server.hole) == (list(range(3, 10)), [], "")
    assert archive_backlog.read(server.instance.data_dir) == archive_backlog.Backlog()


def test_only_what_is_missing_is_archived_also_between_others(tmp_path):
    server = Promoted(tmp_path, f"echo %f >>{tmp_path}/told; {OVERWRITES}", archived=(1, 2, 3, 4, 6, 8))
    server.rounds()
    assert (tmp_path / "told").read_text().split() == [name(5), name(7)]


@pytest.mark.parametrize("restores", [True, False])
def test_an_archive_that_is_away_is_not_taken_for_one_that_has_all(tmp_path, restores):
    server = Promoted(tmp_path, "false", restores=restores)
    (server.status / f"{HISTORY}.done").rename(server.status / f"{HISTORY}.ready")
    server.rounds()
    server.use(REFUSES)
    (server.status / f"{HISTORY}.ready").rename(server.status / f"{HISTORY}.done")
    server.rounds()
    assert server.archived == list(range(1, 9))


@pytest.mark.parametrize("restores", [True, False])
def test_a_refused_segment_is_reported_and_tried_again_and_blocks_no_archiver(tmp_path, restores):
    server = Promoted(tmp_path, f"test %f != {name(7)} && {REFUSES}", restores=restores)
    assert name(7) in archive_holes.pending_segments(server.instance)
    server.rounds(1)
    assert not (restores and server.hole), "the former primary may be at it"
    (server.status / f"{name(7)}.ready").touch()
    server.rounds()
    assert (server.hole, server.marked("ready")) == (name(7), [])
    assert not archive_holes.pending_segments(server.instance), "the schedule is to take a backup"
    server.use(REFUSES)
    server.rounds(1)
    assert (server.hole, server.archived) == ("", list(range(1, 9)))


@pytest.mark.parametrize(("command", "hole"), [(REFUSES, name(6)), (KEEPS, name(6)), (OVERWRITES, "")])
def test_a_segment_that_the_lost_primary_left_half_copied(tmp_path, command, hole):
    server = Promoted(tmp_path, command)
    (server.archive / name(6)).write_text("half")
    server.rounds()
    assert server.hole == hole and (6 in server.archived) == (not hole)


def test_what_is_not_here_any_more_is_a_hole_until_a_later_backup(tmp_path):
    server = Promoted(tmp_path, REFUSES, here=range(6, 9), archived=range(1, 4))
    (server.wal / f"{name(2)}.00000028.backup").touch()
    server.rounds()
    assert (server.hole, server.archived) == (name(5), [1, 2, 3, 6, 7, 8])
    (server.wal / f"{name(10, 2)}.00000028.backup").touch()
    server.rounds(1)
    assert server.hole == ""


def test_wal_that_has_expired_from_the_archive_is_no_hole(tmp_path):
    server = Promoted(tmp_path, REFUSES, archived=(7, 8))
    server.rounds()
    assert server.hole == ""


def test_an_archive_library_gets_the_missing_segments_from_the_archiver(tmp_path):
    server = Promoted(tmp_path, "'\narchive_library = 'basic_archive")
    server.rounds()
    assert (server.marked("ready"), server.marked("done")) == ([6, 7, 8], [3, 4, 5, 9])


def test_a_former_primary_archives_its_rest_as_a_standby(tmp_path):
    server = Promoted(tmp_path, REFUSES, archived=(1, 2, 3, 6))
    for number in range(4, 10):
        (server.status / f"{name(number)}.ready").touch()
    server.rounds(1, ArchiveCompleter.run_as_standby)
    assert (server.archived, server.marked("ready")) == (list(range(1, 9)), [9])


@pytest.mark.parametrize("restores", [True, False])
def test_a_history_file_that_was_discarded_reaches_the_archive(tmp_path, restores):
    server = Promoted(tmp_path, REFUSES, archived=range(1, 9), restores=restores)
    (server.archive / HISTORY).unlink()
    server.rounds(1)
    assert (server.archive / HISTORY).exists() and not list(server.status.glob("*.ready"))


def test_writes_wait_for_no_more_work_however_many_segments_are_kept(tmp_path, monkeypatch):
    kept = 4 * archive_backlog.HELD_BEFORE_PROMOTION
    server = Promoted(tmp_path, REFUSES, here=(), archived=range(1, kept - 2))
    for number in range(1, kept):
        (server.wal / name(number)).write_bytes(b"x" * SIZE)
        (server.status / f"{name(number)}.done").touch()
    (server.wal / name(9, 2)).unlink()
    synced = []
    monkeypatch.setattr(files, "sync_directory", synced.append)

    archive_backlog.hold_before_promotion(server.instance, 2, kept * SIZE + 40)
    assert server.marked("done") == list(range(1, kept - archive_backlog.HELD_BEFORE_PROMOTION))
    for directory in (server.wal, server.archive):
        (directory / HISTORY).write_text(f"1\t0/{kept * SIZE + 40:X}\tno recovery target specified\n")
    archive_backlog.hold(server.instance, 2)
    assert server.marked("done") == []
    server.rounds()
    assert server.archived == server.marked("done") == list(range(1, kept))
    assert len(synced) < kept / 20


def test_a_second_promotion_keeps_what_the_first_has_held_without_looking_at_it(tmp_path, monkeypatch):
    monkeypatch.setattr(archive_backlog, "HELD_BEFORE_PROMOTION", 2)
    server = Promoted(tmp_path, REFUSES)
    first = archive_backlog.read(server.instance.data_dir)
    for number in range(10, 14):
        (server.wal / name(number, 2)).write_bytes(b"x" * SIZE)
    looked_at = []
    exists = Path.exists
    monkeypatch.setattr(Path, "exists", lambda path: looked_at.append(path.name[:24]) or exists(path))

    archive_backlog.hold_before_promotion(server.instance, 3, 13 * SIZE + 40)
    later = tuple(name(number, 2) for number in range(9, 13))
    assert archive_backlog.read(server.instance.data_dir) == first._replace(timeline=3, held=first.held + later)
    assert first.held and not set(first.held) & set(looked_at)
