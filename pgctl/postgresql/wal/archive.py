"""Archives WAL of a stopped server by its own archive_command.

A failure is only logged, as a dead archive must not keep a member from rejoining. Source: PostgreSQL 15, 26.3.1.
"""

import logging
import re
from pathlib import Path

from pgctl.model.server import ControlData
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.options import Options
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import parse_bool

log = logging.getLogger(__name__)

_ARCHIVE = 60.0


def archive_ready_segments(instance: Instance) -> None:
    """Archives the rest of a crashed primary's WAL, which pg_rewind removes and point-in-time recovery may need. Ends with
    the first failure.
    """
    command = _command(instance.options)
    for mark in sorted(_status(instance).glob("*.ready")) if command else ():
        if not _archived(instance, command, mark.stem):
            return
        mark.rename(mark.with_suffix(".done"))


def archive_last_segment(instance: Instance, control: ControlData | None) -> None:
    """Archives the segment with the shutdown checkpoint of a primary.

    The server does not, as the segment is not full. Members that follow only through the archive need this record: nothing
    else shows them that other WAL continues from here.
    """
    if control is None:
        return
    command, segment = _command(instance.options), control.redo_wal_file
    done = _status(instance) / f"{segment}.done"
    if not command or control.state != "shut down" or not segment or done.exists():
        return
    if _archived(instance, command, segment):
        log.info("archived the last WAL segment  segment=%s", segment)
        files.write(done, "")
        files.remove_if_there(_status(instance) / f"{segment}.ready")


def _status(instance: Instance) -> Path:
    return instance.wal_dir / "archive_status"


def _command(options: Options) -> str:
    """The archive_command of a server that archives; empty otherwise."""
    mode = options.parameters.get("archive_mode")
    on = str(mode or "off").lower() == "always" or parse_bool(mode)
    return str(options.parameters.get("archive_command") or "") if on else ""


def _archived(instance: Instance, command: str, segment: str) -> bool:
    try:
        done = instance.run(
            ["/bin/sh", "-c", with_names(command, path=f"pg_wal/{segment}", name=segment)],
            instance.after(_ARCHIVE),
            cwd=instance.data_dir,
            own_locale=True,
        )
    except ServerError as error:
        log.error("could not archive %s: %s", segment, error)
        return False
    if not done.ok:
        log.error("could not archive %s: archive_command ended with status %d", segment, done.status)
    return done.ok


def with_names(command: str, *, path: str, name: str, **others: str) -> str:
    """archive_command or restore_command: %p is the path, %f the name, %% a percent sign. Source: PostgreSQL 15, 26.3.1."""
    values = {"%p": path, "%f": name, "%%": "%"} | {f"%{letter}": value for letter, value in others.items()}
    return re.sub("%.", lambda match: values.get(match[0], match[0]), command)


def archive_own_timeline(instance: Instance, control: ControlData | None, *, goes_on: bool = False) -> None:
    """Marks the WAL of the recovery's own timeline for archiving, now that this member is the leader. Raises ServerError.

    With `goes_on` the server stays on this timeline, and archives the last segment itself when it is full.
    """
    wal, last = instance.wal_dir, control.redo_wal_file if control else ""
    for path in wal.glob(f"{segments.newest_timeline(instance) or 0:08X}*"):
        if path.suffix == ".history" or path.name < last or (path.name == last and not goes_on):
            files.write(wal / "archive_status" / f"{path.name}.ready", "")
