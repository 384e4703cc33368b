"""Chooses the base backup for a point-in-time recovery, and makes sure that the archive has the WAL.

This happens before anything is changed. The newest WAL is only on the leader, and recovery ends only at a commit after its
target. So the leader commits a transaction and archives all its WAL.
"""

import logging
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from pgctl.backup.postgresql.archives import sources
from pgctl.backup.postgresql.archives.source import Source
from pgctl.backup.rules import catalog as backup_lists
from pgctl.backup.rules.catalog import Backup
from pgctl.model.server_config import Upstream
from pgctl.model.timeline import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.options import Options
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Seconds, show_bytes

log = logging.getLogger(__name__)

_ASK_WITHIN = Seconds(60.0)
_ARCHIVED_WITHIN = Seconds(60.0)
_AGAIN = Seconds(0.2)
_ARCHIVER = """
SELECT current_setting('archive_mode') <> 'off', coalesce(left(last_archived_wal, 24) >= %s, false), last_archived_time
FROM pg_stat_archiver
"""


class Restore(NamedTuple):
    """What to restore, and up to which recovery target. `line` is the timeline history that leads there."""

    source: Source
    backup: Backup
    to: datetime
    line: TimelineHistory


def has_archive(options: Options) -> bool:
    """Whether an archive is configured, as far as the files show."""
    try:
        return sources.configured(options) is not None
    except ServerError:
        return True


def read_backups(instance: Instance) -> tuple[Source, tuple[Backup, ...]]:
    """The archive and its backups, of any cluster. Raises ServerError, also without an archive."""
    source = sources.configured(instance.options, instance.program)
    if source is None:
        raise ServerError(
            "no archive of base backups is configured on this member",
            hint="Set postgresql.backup_directory, or give a replica method a command that calls pgBackRest or Barman.",
        )

    def ask(command: Sequence[str]) -> tuple[str, ...]:
        return instance.run_script(command, instance.after(_ASK_WITHIN)).require(f"{source} did not list its backups")

    return source, source.backups(ask)


def prepare(instance: Instance, to: datetime, line: TimelineHistory, leader: Upstream | None, identifier: str) -> Restore:
    """Chooses the backup, and checks that the archive has all that is needed. Raises NotBegun."""
    try:
        instance.progress("looking for a backup")
        source, found = read_backups(instance)
        own = [backup for backup in found if backup.identifier in ("", identifier) or not identifier]
        backup = backup_lists.choose(own, to, line)
        if backup is None:
            raise ServerError(f"{source} has no backup from before {to}", detail=_what_there_is(own, line))
        source.restore(backup, instance.data_dir)  # refuses what it could not restore
        _check_room(instance.data_dir, backup)
        if leader is not None:
            instance.progress("waiting for the leader to archive its newest WAL")
            _have_archived(instance, leader, to)
    except ServerError as error:
        raise NotBegun(error.message, detail=error.detail, hint=error.hint) from error
    return Restore(source, backup, to, line)


def _what_there_is(found: list[Backup], line: TimelineHistory) -> str:
    first = backup_lists.oldest(found, line)
    if first is None:
        return "there is none of this cluster's data"
    return (
        f"the earliest possible recovery target is {datetime.fromtimestamp(first.ended, UTC).isoformat(timespec='seconds')}"
    )


def _check_room(data_dir: Path, backup: Backup) -> None:
    """Raises if there is too little disk space. The present data may be removed."""
    room = files.disk_room(data_dir)
    if room is not None and backup.size > room.free and backup.size > room.free + files.size_of(data_dir):
        raise ServerError(
            f'the backup does not fit on the disk of "{data_dir}"',
            detail=f"it has {show_bytes(backup.size)}, and {show_bytes(room.free)} are free",
        )


def _have_archived(instance: Instance, leader: Upstream, to: datetime) -> None:
    """Raises ServerError if the archive lacks WAL for the recovery."""
    until = instance.after(_ARCHIVED_WITHIN)
    with connection.remote(instance, leader, instance.section.superuser, until) as conn:
        conn.row("SELECT set_config('synchronous_commit', 'local', false)", None, until)
        conn.row("SELECT txid_current()", None, until)
        segment = conn.row("SELECT pg_walfile_name(pg_switch_wal())", None, until)[0]
        while True:
            archives, done, last = conn.row(_ARCHIVER, (segment,), until)
            if done:
                return
            if not archives:
                log.warning("%s does not archive its WAL: the newest may be missing in the archive", leader.name)
                return
            if instance.cancelled() or instance.clock.now() > until - 1:
                break
            instance.clock.sleep(_AGAIN)
    if last is None or last < to:
        raise ServerError(
            f"{leader.name} does not archive its WAL up to the recovery target",
            detail=f"it has archived the last segment at {last}" if last else "it has archived none",
            hint="Read its server's log: archive_command says there why it fails.",
        )
