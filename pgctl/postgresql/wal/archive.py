"""Archives WAL of a stopped server by its own archive_command.

A failure is only logged, as a dead archive must not keep a member from rejoining. Source: PostgreSQL 15, 26.3.1.
"""

import logging
import re
from collections.abc import Mapping
from pathlib import Path

from pgctl.model.server.server_state import ControlData
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import segments
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import parse_bool

log = logging.getLogger(__name__)

_COMMAND_TIMEOUT = 60.0


def archive_ready_segments(instance: Instance) -> None:
    """Archives the segments that a crashed primary had marked `.ready`, and stops at the first failure.

    pg_rewind would remove these segments, and a point-in-time recovery may need them.
    """
    command = archive_command(instance.options.parameters)
    if not command:
        return
    for mark in sorted(_status_dir(instance).glob("*.ready")):
        if not _try_to_archive(instance, command, mark.stem):
            return
        mark.rename(mark.with_suffix(".done"))


def archive_last_segment(instance: Instance, control: ControlData | None) -> None:
    """Archives the segment with the shutdown checkpoint of a primary.

    The server does not archive it, as the segment is not full. Members that follow only through the archive need that
    checkpoint: nothing else shows them that the next timeline continues from there.
    """
    if control is None:
        return
    command = archive_command(instance.options.parameters)
    segment = control.redo_wal_file
    done = _status_dir(instance) / f"{segment}.done"
    if not command or control.state != "shut down" or not segment or done.exists():
        return
    # Asynchronous pgBackRest takes only files with a `.ready` mark, which an incomplete segment must not get.
    if _try_to_archive(instance, f"export PGBACKREST_ARCHIVE_ASYNC=n; {command}", segment):
        log.info("archived the last WAL segment  segment=%s", segment)
        files.write(done, "")
        files.remove_if_there(_status_dir(instance) / f"{segment}.ready")


def _status_dir(instance: Instance) -> Path:
    return instance.wal_dir / "archive_status"


def archives_as_standby(parameters: Mapping[str, object]) -> bool:
    """Returns whether a server with these parameters archives as a standby too."""
    return str(parameters.get("archive_mode")).lower() == "always"


def archive_command(parameters: Mapping[str, object]) -> str:
    """Returns the archive_command in these parameters, or an empty string if archive_mode is off."""
    is_archiving = archives_as_standby(parameters) or parse_bool(parameters.get("archive_mode"))
    return str(parameters.get("archive_command") or "") if is_archiving else ""


def run_command(instance: Instance, command: str, name: str) -> int:
    """Runs archive_command on a file of pg_wal as the server does, and returns its status. Raises ServerError."""
    shell_command = ["/bin/sh", "-c", expand_placeholders(command, path=f"pg_wal/{name}", name=name)]
    deadline = instance.after(_COMMAND_TIMEOUT)
    return instance.run(shell_command, deadline, cwd=instance.data_dir, own_locale=True, cancelled=instance.cancelled).status


def _try_to_archive(instance: Instance, command: str, segment: str) -> bool:
    try:
        status = run_command(instance, command, segment)
    except ServerError as error:
        log.error("could not archive %s: %s", segment, error)
        return False
    if status:
        log.error("could not archive %s: archive_command ended with status %d", segment, status)
    return not status


def expand_placeholders(command: str, *, path: str, name: str, **other_values: str) -> str:
    """Fills in an archive_command or restore_command: %p is the path, %f the name, and %% a percent sign.

    `other_values` has the values of further placeholders, by letter. Source: PostgreSQL 15, 26.3.1.
    """
    values = {"%p": path, "%f": name, "%%": "%"} | {f"%{letter}": value for letter, value in other_values.items()}
    return re.sub("%.", lambda match: values.get(match[0], match[0]), command)


def archive_own_timeline(instance: Instance, control: ControlData | None, *, keeps_timeline: bool = False) -> None:
    """Marks the newest timeline's history file and segments `.ready`, for the server's archiver. Raises ServerError.

    It is called once this member is the leader, after a recovery has begun that timeline. With `keeps_timeline` the last
    segment is not marked: the server continues to write it, and archives it when it is full.
    """
    wal_dir = instance.wal_dir
    # The WAL ends in the segment of the last checkpoint. Files with later names are only preallocated.
    last_segment = control.redo_wal_file if control else ""
    timeline = segments.newest_timeline(instance) or 0
    for path in wal_dir.glob(f"{timeline:08X}*"):
        is_finished = path.name < last_segment or (path.name == last_segment and not keeps_timeline)
        if path.suffix == ".history" or is_finished:
            files.write(wal_dir / "archive_status" / f"{path.name}.ready", "")
