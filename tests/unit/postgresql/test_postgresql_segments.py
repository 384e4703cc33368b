"""The timeline that a running standby is on, by its WAL files."""

import os
from pathlib import Path

import pytest

from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments


def test_a_segment_that_a_rewind_left_tells_no_timeline(instance: Instance) -> None:
    """pg_rewind removes the history of the timeline that it takes back, and may leave a segment of it."""
    wal = Path(instance.data_dir, "pg_wal")
    wal.mkdir(parents=True, exist_ok=True)
    for name in ("000000010000000000000003", "000000020000000000000003"):
        (wal / name).write_bytes(bytes(16 * 1024**2))
    assert segments.timeline_at(instance, Lsn(0x301AEC8)) == 1
    (wal / "00000002.history").write_text("1\t0/3000108\tno recovery target specified\n", encoding="utf-8")
    assert segments.timeline_at(instance, Lsn(0x301AEC8)) == 2
    assert segments.timeline_at(instance, Lsn(0x3000100)) == 1


@pytest.mark.parametrize(("control", "expected"), [(900, 1000), (1000, None), (1001, None)])
def test_the_wal_of_a_start_is_no_sign_of_a_commit(instance, control, expected):
    for name, written in ("pg_wal/000000010000000000000003", 1000), ("global/pg_control", control):
        path = instance.data_dir / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        os.utime(path, (written, written))
    assert segments.last_write(instance) == expected


def test_the_files_that_follow_each_other_end_before_a_gap(instance: Instance) -> None:
    wal = Path(instance.data_dir, "pg_wal")
    wal.mkdir(parents=True, exist_ok=True)
    for number in (0xFFE, 0xFFF, 0x1000, 0x1002):
        (wal / f"00000002{number // 0x1000:08X}{number % 0x1000:08X}").write_bytes(bytes(1024**2))
    assert segments.end_of_files(instance, 2, Lsn(0xFFE_FF000)) == 0x1001_00000
    assert segments.end_of_files(instance, 1, Lsn(0xFFE_FF000)) == 0xFFE_FF000


@pytest.mark.parametrize(
    ("lsn", "megabytes", "name"),
    [
        ("0/5000060", 16, "0000000000000005"),
        ("2/FF000000", 16, "00000002000000FF"),
        ("3/0", 16, "0000000300000000"),
        ("0/5000060", 1, "0000000000000050"),
        ("1/C0000000", 1024, "0000000100000003"),
    ],
)
def test_a_position_is_in_one_segment(lsn: str, megabytes: int, name: str) -> None:
    assert segments.suffix(lsns.parse(lsn), megabytes * 1024**2) == name
