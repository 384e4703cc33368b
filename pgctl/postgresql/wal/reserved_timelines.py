"""This module writes placeholder history files, so that a promotion skips timeline numbers that others have claimed.

At a promotion PostgreSQL chooses the first timeline for which it finds no history file. A *placeholder* is a history file
that holds only a comment, so no standby can follow its timeline.

After the promotion a placeholder must stay, because a standby on an older timeline asks for the history file of every number
in between. If the promotion did not happen, the placeholder must go, because another member may really use that timeline.
So a placeholder is removed if no later history file exists.

A standby that follows only through the archive needs the placeholders too. But if the archive holds a real history file of
that name, archiving the placeholder would block the archiver. So a placeholder is archived only if restore_command finds no
such file. Without a restore_command none is archived, and such a standby needs the new timeline's number in
recovery_target_timeline. The repository of `pgctl backup enable` gets its placeholders later (`backup.plain_restore`).

Source: PostgreSQL 15, timeline.c, findNewestTimeLine; 26.3 Continuous Archiving.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from pgctl.model.server import agent_files
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import archive, cluster_timelines, timeline_history
from pgctl.postgresql.wal.timeline_history import PLACEHOLDER_TEXT
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_ARCHIVE_TIMEOUT = 10.0
"""The archive gets this many seconds to say whether it has a file. The promotion has to wait for the archive anyway."""
_PROBE_FILE = agent_files.ASKED_WAL.name
_COMMANDS = "SELECT current_setting('archive_mode'), current_setting('restore_command')"


def missing_files(instance: Instance, current_timeline: int, timeline: int) -> tuple[str, ...]:
    """Returns the names of the placeholders that are still needed for a promotion from `current_timeline` to `timeline`.

    There are none if `timeline` is 0, which leaves the choice to PostgreSQL.
    """
    names = (f"{skipped:08X}.history" for skipped in range(current_timeline + 1, timeline))
    return tuple(name for name in names if not (instance.wal_dir / name).exists())


def first_free_timeline(instance: Instance, restore_command: str, timeline: int, deadline: Instant) -> int:
    """Returns the first number from `timeline` on that has no history file in the archive, which others may use too.

    The search ends if the archive does not answer in time. `restore_command` is empty if there is no archive.
    """
    until = Instant(min(deadline, instance.clock.now() + _ARCHIVE_TIMEOUT))
    while restore_command and instance.clock.now() < until:
        if not _may_be_in_archive(instance, restore_command, f"{timeline:08X}.history", until):
            break
        timeline += 1
    return timeline


def missing_in_archive(instance: Instance, names: Sequence[str], deadline: Instant) -> tuple[str, ...]:
    """Returns the files of `names` that must be archived: the server archives, and restore_command does not find them.

    The result is empty if the server cannot be asked for its commands.
    """
    archive_mode = "off"
    restore_command = ""
    if names:
        with suppress(ServerError), connection.local(instance, "promotion", deadline) as conn:
            archive_mode, restore_command = conn.row(_COMMANDS, None, deadline)
    until = Instant(min(deadline, instance.clock.now() + _ARCHIVE_TIMEOUT))
    if archive_mode == "off" or not restore_command:
        return ()
    return tuple(name for name in names if not _may_be_in_archive(instance, restore_command, name, until))


def is_archived(instance: Instance, restore_command: str, name: str) -> bool:
    """Returns whether there is an archive that has this file, or that does not answer in time."""
    return bool(restore_command) and _may_be_in_archive(instance, restore_command, name, instance.after(_ARCHIVE_TIMEOUT))


def _may_be_in_archive(instance: Instance, restore_command: str, name: str, until: Instant) -> bool:
    """Returns whether restore_command finds the file. If it does not answer in time, the file counts as present.

    That is the safe guess, because a placeholder must never replace a real history file.
    """
    path = instance.data_dir / _PROBE_FILE
    command = cluster_timelines.unguarded(restore_command)
    shell_command = archive.expand_placeholders(command, path=_PROBE_FILE, name=name, r="0" * 24)  # %r: no restartpoint
    try:
        result = instance.run(["/bin/sh", "-c", shell_command], until, cwd=instance.data_dir)
        return result.ok and path.exists()
    except ServerError:
        return True
    finally:
        with suppress(OSError):
            path.unlink(missing_ok=True)


def write_files(instance: Instance, names: Iterable[str], to_archive: Iterable[str]) -> None:
    """Writes the files, and marks those `to_archive` as ready for the archiver. Raises ServerError."""
    for name in names:
        files.write(instance.wal_dir / name, PLACEHOLDER_TEXT)
    for name in to_archive:
        files.write(instance.wal_dir / "archive_status" / f"{name}.ready", "")


def remove_unneeded(instance: Instance) -> None:
    """Removes the placeholders that no later history file follows, as their timelines may be real."""
    for timeline in reversed(timeline_history.local_numbers(instance)):
        path = timeline_history.local_path(instance, timeline)
        if files.read_text(path) != PLACEHOLDER_TEXT:
            return
        files.remove_if_there(path)
        for state in ("ready", "done"):
            files.remove_if_there(path.parent / "archive_status" / f"{path.name}.{state}")
