"""Closes the holes that a change of the primary leaves in the WAL archive. A hole is a segment that nobody has archived.

The *held* segments are those that a promoted server has received from its former primary, and keeps until they are known to
be archived. The agent runs archive_command for them itself: many commands refuse a file that the archive has, and
PostgreSQL's archiver would then try that file forever, and archive nothing else. Where a restore_command can read the
archive, only what is missing is archived. Without one, every segment is tried, oldest first, and the refusals before the
first success count as duplicates.

The *backlog* is the stored list of the held segments (see `archive_backlog`). A file's `.ready` mark in archive_status asks
the archiver to archive it, and its `.done` mark lets PostgreSQL recycle it.
"""

import logging
import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import takewhile

from pgctl.backup import continuity
from pgctl.backup.postgresql import base_backup
from pgctl.backup.postgresql.archives import wal as archived_wal
from pgctl.backup.postgresql.archives.wal import Fetcher
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, postmasters
from pgctl.postgresql.wal import archive, archive_backlog, segments, timeline_history
from pgctl.postgresql.wal.archive_backlog import Backlog, status_file
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_ENOUGH_IN_A_ROW = 16
"""So many consecutive segments in the archive show that it has the earlier ones, also if it is filled in parallel."""


def archive_command(instance: Instance) -> str:
    """Returns the command in the server's files, also one of ALTER SYSTEM; empty if none is used. Raises ServerError."""
    parameters = config_files.read_parameters(instance)
    return "" if parameters.get("archive_library") else archive.archive_command(parameters)


def pending_segments(instance: Instance) -> tuple[str, ...]:
    """Returns the inherited segments that are about to be archived, and so are no hole yet."""
    with suppress(ServerError):
        backlog = archive_backlog.read(instance.data_dir)
        return () if backlog.missing else backlog.held
    return ()


def unblock_archiver(instance: Instance, backlog: Backlog) -> None:
    """Removes the `.ready` marks that a checkpoint has put on held segments, which would block the archiver.

    Raises ServerError.
    """
    ready = [name for name in backlog.held if status_file(instance, name, "ready").exists()]
    if ready and archive_command(instance):
        archive_backlog.remove_marks(instance, ready, "ready")
        wake_archiver(instance)


def wake_archiver(instance: Instance) -> None:
    """Wakes the archiver, which would otherwise pause for a minute after a file that it had to leave to the agent.

    The process is found by its title. A session may happen to have a similar title, but the signal only sets a latch and
    does it no harm. Source: PostgreSQL 15, pgarch.c.
    """
    for pid, title in postmasters.titles(postmasters.find(instance)).items():
        if ": archiver" in title:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGUSR1)


def fill(instance: Instance, backlog: Backlog, *, is_first_attempt: bool) -> Backlog:
    """Archives the held segments that the archive lacks, and returns the backlog that is left. Raises ServerError.

    If a restore_command can ask the archive again later, a failure of the first attempt is not reported as `missing`: the
    former primary may be archiving the same file.

    A hole remains if a held segment cannot be archived, or if the archive lacks `backlog.before`: the newest inherited
    segment that is no longer in pg_wal.

    The result has the segments that are still held, and in `missing` the newest segment of the hole, if there is one.
    """
    if not status_file(instance, continuity.history_name(backlog.timeline), "done").exists():
        return backlog  # the archiver begins with this file, so the archive is unreachable, and a refusal would mean nothing
    in_pg_wal = (name for name in backlog.held if (instance.wal_dir / name).exists())
    held = [name for name in in_pg_wal if not status_file(instance, name, "done").exists()]
    with archived_wal.fetching(instance, archived_wal.restore_command(instance)) as fetcher:
        tolerates_failure = is_first_attempt and bool(fetcher.command)
        with _waking_archiver(instance):
            remaining, lacking_before = _archive_held(fetcher, backlog, held, tolerates_failure=tolerates_failure)
    if not archive_command(instance):  # an archive_library, which only the archiver can call
        # The `.ready` segments are now queued for the archiver, and must not be marked as done below.
        held = [name for name in held if not status_file(instance, name, "ready").exists()]
    missing = remaining[-1] if remaining else lacking_before
    if missing and not tolerates_failure and _has_backup_after(instance, missing):  # the hole no longer matters
        remaining = []
        lacking_before = ""
        missing = ""
    archive_backlog.mark_done(instance, set(held) - set(remaining))
    return Backlog(
        backlog.timeline, held=tuple(remaining), before=lacking_before, missing="" if tolerates_failure else missing
    )


def _archive_held(
    fetcher: Fetcher, backlog: Backlog, held: Sequence[str], *, tolerates_failure: bool
) -> tuple[list[str], str]:
    """Archives the `held` segments, and returns what the archive may still lack.

    The first result has the segments that stay held. The second is `backlog.before` if that may be missing, or else empty.
    """
    instance = fetcher.instance
    can_read_archive = bool(fetcher.command) and fetcher.history(backlog.timeline) is not None
    if can_read_archive:
        # Only what the archive lacks is archived. If it has one of the held segments, the former primary had come that far,
        # and so had archived the earlier WAL too.
        unarchived = _find_unarchived(fetcher, held)
        has_earlier_wal = len(unarchived) < len(held) or not backlog.before or _is_archived(fetcher, backlog.before)
        remaining = [name for name in unarchived if not _archive_and_verify(fetcher, name)]
        return remaining, ("" if has_earlier_wal else backlog.before)

    # The archive cannot be read, so the answers of archive_command are the only evidence.
    refused = [name for name in held if not _try_archiving(instance, name)]
    if backlog.missing or tolerates_failure:
        # A hole is known already, or the archive may be readable next time. So no refusal is taken for a duplicate.
        return refused, backlog.before
    # The refusals before the first success are taken for duplicates. Only they have the same index in both lists.
    refused_after_success = [name for index, name in enumerate(refused) if name != held[index]]
    return refused_after_success, ""


def _find_unarchived(fetcher: Fetcher, held: Sequence[str]) -> list[str]:
    """Returns those of `held` that are not in the archive, oldest first. Marks the others as archived."""
    lacking: list[str] = []
    in_a_row = 0
    for name in reversed(held):
        if in_a_row >= _ENOUGH_IN_A_ROW or _is_archived(fetcher, name):
            in_a_row += 1
        else:
            lacking.append(name)
            in_a_row = 0
    archive_backlog.mark_done(fetcher.instance, set(held) - set(lacking))
    return lacking[::-1]


def _is_archived(fetcher: Fetcher, name: str) -> bool:
    """Whether the segment is whole in the archive. A host that was lost while it copied one has left a part."""
    path = fetcher.fetch(name)
    return path is not None and path.stat().st_size == segments.size(fetcher.instance)


def _archive_and_verify(fetcher: Fetcher, name: str) -> bool:
    """Archives a segment, and returns whether that worked. Some commands report success, but keep an incomplete file."""
    if _try_archiving(fetcher.instance, name) and (_is_archived(fetcher, name) or not fetcher.file.exists()):
        log.info("archived a segment that the former primary had not  segment=%s", name)
        return True
    files.remove_if_there(status_file(fetcher.instance, name, "done"))
    return False


def _try_archiving(instance: Instance, name: str) -> bool:
    """Runs archive_command, and returns whether it accepts the file.

    Without such a command the file is marked `.ready` for the archiver, and counts as accepted.
    """
    command = archive_command(instance)
    ready = status_file(instance, name, "ready")
    with files.writing(ready):  # asynchronous programs archive the files that have this mark, whichever they are given
        ready.touch(files.default_file_mode(instance.wal_dir))
    if not command:
        return True
    try:
        accepted = archive.run_command(instance, command, name) == 0
        if accepted:
            archive_backlog.mark_done(instance, [name])
        return accepted
    finally:
        files.remove_if_there(ready)


@contextmanager
def _waking_archiver(instance: Instance) -> Iterator[None]:
    """Wakes the archiver after the block, as it may have taken one of the block's files too. New WAL wakes it meanwhile."""
    try:
        yield
    finally:
        wake_archiver(instance)


def _has_backup_after(instance: Instance, segment: str) -> bool:
    """Whether a base backup needs only later WAL. Each that is taken from this server leaves a `.backup` file in pg_wal."""
    wal = continuity.Wal(TimelineHistory(0), segments.size(instance))
    starts = [wal.number(path.name) for path in instance.wal_dir.glob("*.backup") if segments.is_name(path.name[:24])]
    with suppress(ServerError):
        our_identifiers = ("", controldata.identifier(instance))
        _source, backups = base_backup.read_backups(instance)
        starts += [wal.needed_by(backup)[0] for backup in backups if backup.identifier in our_identifiers]
    return max(starts, default=0) > wal.number(segment)


def archive_history(instance: Instance, timeline: int) -> bool:
    """Archives the history file of a primary's timeline if it is missing. Returns False if it must be tried again.

    The archiver offers it only once. Archiving may have been off then, or gone elsewhere. Without a restore_command, a
    refusal counts as a duplicate. Raises ServerError.
    """
    name = continuity.history_name(timeline)
    if status_file(instance, name, "ready").exists() and not status_file(instance, name, "done").exists():
        return False
    archive_backlog.mark_done(instance, [name])  # so that a `.ready` beside it is known as the agent's, if that is killed
    with archived_wal.fetching(instance, archived_wal.restore_command(instance)) as fetcher, _waking_archiver(instance):
        is_archived = bool(fetcher.command) and fetcher.history(timeline) is not None
        # Without a restore_command the archive could not be asked, so a refusal counts as a duplicate.
        return is_archived or _try_archiving(instance, name) or not fetcher.command


def unarchived_as_primary(instance: Instance) -> list[str]:
    """Returns the segments that this standby had yet to archive when it was the primary, oldest first."""
    ready = {path.stem for path in (instance.wal_dir / "archive_status").glob("*.ready") if segments.is_name(path.stem)}
    history = timeline_history.local_if_readable(instance, segments.newest_timeline(instance) or 1) if ready else None
    if history is None:
        return []
    oldest_position = min(name[8:] for name in ready)  # a name without its timeline
    recent = takewhile(
        lambda name: name[8:] >= oldest_position, archive_backlog.inherited_segments(history, segments.size(instance))
    )
    return sorted(ready.intersection(recent))


def archive_segments(instance: Instance, names: Sequence[str]) -> bool:
    """Archives segments in order, as the new primary may lack the oldest. Returns False if one fails. Raises ServerError."""
    command = archive_command(instance)
    with archived_wal.fetching(instance, archived_wal.restore_command(instance)) as fetcher:
        for name in names:
            is_archived = bool(fetcher.command) and _is_archived(fetcher, name)
            if not is_archived and (not command or archive.run_command(instance, command, name) != 0):
                return False
            archive_backlog.mark_done(instance, [name])
    return True
