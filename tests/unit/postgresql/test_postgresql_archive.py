"""WAL segments that archive_command is given after the server has stopped."""

from dataclasses import replace
from pathlib import Path

from pgctl.model.server.server_state import ControlData
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import archive


def test_archive_command_is_filled_in() -> None:
    assert archive.expand_placeholders("get %f %p %r", path="x", name="1", r="0") == "get 1 x 0"
    assert archive.expand_placeholders("cp %p /a/%f 100%% %r", path="pg_wal/1", name="1") == "cp pg_wal/1 /a/1 100% %r"


def test_ready_wal_is_archived_until_the_first_failure(instance: Instance, tmp_path: Path) -> None:
    status = tmp_path / "pg_wal" / "archive_status"
    status.mkdir(parents=True)
    for name in ("A", "B", "C"):
        (tmp_path / "pg_wal" / name).write_text(name)
        (status / f"{name}.ready").touch()
    given = {"archive_mode": "on", "archive_command": f"test %f != B && cp %p {tmp_path}/%f"}
    archive.archive_ready_segments(
        replace(instance, options=pg_options.merge({"parameters": {**given, "archive_mode": "off"}}, {}))
    )
    assert not (tmp_path / "A").exists()
    archive.archive_ready_segments(replace(instance, options=pg_options.merge({"parameters": given}, {})))
    assert sorted(path.name for path in status.iterdir()) == ["A.done", "B.ready", "C.ready"]
    assert (tmp_path / "A").read_text() == "A" and not (tmp_path / "C").exists()


def test_the_segment_in_which_a_primary_ended_is_archived_once(instance: Instance, tmp_path: Path) -> None:
    status = tmp_path / "pg_wal" / "archive_status"
    status.mkdir(parents=True)
    (tmp_path / "pg_wal" / "0A").write_text("log")
    given = pg_options.merge({"parameters": {"archive_mode": "on", "archive_command": f"echo %f >>{tmp_path}/told"}}, {})
    ended = ControlData("shut down", "1", Lsn(0x5000028), 1, redo_wal_file="0A")
    archive.archive_last_segment(replace(instance, options=given), replace(ended, state="in production"))
    archive.archive_last_segment(
        replace(instance, options=pg_options.merge({"parameters": {"archive_mode": "on"}}, {})), ended
    )
    assert not (tmp_path / "told").exists()
    archive.archive_last_segment(replace(instance, options=given), ended)
    archive.archive_last_segment(replace(instance, options=given), ended)
    assert (tmp_path / "told").read_text() == "0A\n"
    assert [path.name for path in status.iterdir()] == ["0A.done"]
