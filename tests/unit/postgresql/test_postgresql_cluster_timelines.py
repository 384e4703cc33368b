"""Which history files a standby finds when it starts."""

import pytest

from pgctl.model.server.server_config import KnownTimelines
from pgctl.model.server.server_state import UNKNOWN_END, ControlData, WalEnd
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql.wal import cluster_timelines, waldump
from pgctl.postgresql.wal.timeline_history import PLACEHOLDER_TEXT
from pgctl.primitives.errors import ServerError

LINE = TimelineHistory(4, (Switch(1, Lsn(0x100), "first"), Switch(3, Lsn(0x300), "third")))


@pytest.fixture
def wal(instance):
    path = instance.data_dir / "pg_wal"
    path.mkdir()
    return path


def bring(instance, own, reached, line=LINE, newest=0):
    control = ControlData("shut down in recovery", "7", Lsn(reached), own)
    cluster_timelines.write_history_files(instance, control, KnownTimelines(line, newest or line.timeline))
    return {path.name: path.read_text() for path in (instance.data_dir / "pg_wal").glob("*.history")}


def test_every_number_up_to_the_clusters_has_its_history(instance, wal):
    """Timeline 2 was skipped. PostgreSQL looks for one number after the other, and reads the last that there is."""
    first, third = "1\t0/100\tfirst\n", "3\t0/300\tthird\n"
    found = bring(instance, 1, 0x80)
    assert found == {"00000002.history": PLACEHOLDER_TEXT, "00000003.history": first, "00000004.history": first + third}
    assert bring(instance, 1, 0x80) == found


def test_a_history_that_the_store_does_not_know_goes(instance, wal):
    """That of a restored backup, left by an earlier start; but not the one that a leader may just have opened."""
    (wal / "00000002.history").write_text("1\t0/50\tno recovery target specified\n")
    (wal / "00000005.history").write_text("1\t0/100\tx\n3\t0/200\tno recovery target specified\n")
    assert bring(instance, 1, 0x80)["00000002.history"] == PLACEHOLDER_TEXT
    assert not (wal / "00000005.history").exists()
    opened = "1\t0/100\tfirst\n3\t0/300\tthird\n4\t0/400\tjust now\n"
    (wal / "00000005.history").write_text(opened)
    assert bring(instance, 1, 0x80, newest=5)["00000005.history"] == opened
    assert "00000005.history" not in bring(instance, 1, 0x80)


@pytest.mark.parametrize(("own", "reached"), [(1, 0x200), (2, 0x80), (5, 0x80)])
def test_data_that_has_left_the_clusters_line_is_left_alone(instance, wal, own, reached):
    assert bring(instance, own, reached) == {}


def test_the_end_of_the_wal_decides_and_not_the_checkpoint(instance, wal, monkeypatch):
    assert "00000004.history" in bring(instance, 1, 0x80)
    monkeypatch.setattr(
        waldump, "read_end", lambda instance, deadline, timeline: WalEnd(1, Lsn(0x108)) if timeline == 1 else None
    )
    assert bring(instance, 1, 0x80) == {}


def test_an_end_that_was_not_found_is_no_agreement(instance, wal, monkeypatch):
    monkeypatch.setattr(waldump, "read_end", lambda *_: UNKNOWN_END)
    with pytest.raises(ServerError, match="could not find the end of the WAL"):
        bring(instance, 1, 0x80)


def test_what_the_store_has_forgotten_stands_beside_the_data(instance, wal):
    """max_timelines_history keeps the last lines alone."""
    (wal / "00000003.history").write_text("1\t0/100\tfirst\n")
    shortened = LINE._replace(switches=LINE.switches[1:])
    assert bring(instance, 3, 0x280, shortened)["00000004.history"] == "1\t0/100\tfirst\n3\t0/300\tthird\n"


def test_the_command_is_told_from_its_guard():
    guarded = cluster_timelines.guarded("cp /archive/%f %p")
    assert guarded != "cp /archive/%f %p" == cluster_timelines.unguarded(guarded)
    assert cluster_timelines.unguarded("cp /archive/%f %p") == "cp /archive/%f %p"
    assert cluster_timelines.guarded("") == ""
