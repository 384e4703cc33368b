"""When apply workers count as failing, what they are quoted with, and how progress is told."""

from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.upgrade.postgresql import column_marks
from pgctl.upgrade.postgresql.meter import Meter
from pgctl.upgrade.postgresql.watch import WorkerReading


def strikes(*polls: tuple[int | None, str, float]) -> int:
    last = WorkerReading(7, "0/1", 0)
    for poll in polls:
        last = WorkerReading(*poll).with_history(last)
    return last.failed_polls


def test_a_worker_is_failing_if_it_is_replaced_and_applies_nothing() -> None:
    failing = ((None, "0/1", 1), (8, "0/1", 2), (8, "0/1", 3), (9, "0/1", 4))
    assert strikes((7, "0/1", 1), (7, "0/1", 900)) == 0, "a large transaction, or none"
    assert strikes(*failing) == 3
    assert strikes(*failing, (10, "0/2", 5)) == 0
    assert strikes(*failing, (9, "0/1", 3000)) == 3 and strikes(*failing, (9, "0/1", 3000), (9, "0/1", 3700)) == 0


class Clock:
    time = 0.0

    def now(self) -> float:
        return self.time


def test_progress_is_reported_now_and_then_with_the_time_left() -> None:
    clock, told = Clock(), list[UpgradeProgress]()
    meter = Meter(clock, told.append)
    meter.begin("comparing", tables=3, size=4096)
    for clock.time in (1.0, 10.0):
        meter.count_table(512)
    meter.begin("cloning")
    for clock.time, line in ((15.0, "waiting for checkpoint"), (20.0, "1024/2048 kB (50%), 0/1 tablespace")):
        meter.read_basebackup_line(line)
    assert [str(each) for each in told] == [
        "comparing, 0 of 3 tables, 0 B of 4 kB",
        "comparing, 2 of 3 tables, 1 kB of 4 kB, about 30 s left",
        "cloning",
        "cloning, 1 MB of 2 MB, about 10 s left",
    ]


def test_the_mark_of_row_types_leaves_a_dump_as_long_as_it_was(tmp_path) -> None:
    dump, kept = tmp_path / "dump", b'\0ALTER COLUMN "c" SET (n_distinct=5);'
    text = b'ALTER COLUMN "a" SET (pg_attver=0);ALTER COLUMN "b" SET (pg_attver=22, n_distinct=5);' + kept
    dump.write_bytes(text)
    column_marks.remove_from_dump(dump)
    found = dump.read_bytes()
    assert len(found) == len(text) and b"pg_attver" not in found and found.endswith(kept)
