"""Chooses the base backup for a point-in-time recovery, and makes sure that the archive has all that it needs.

This happens before anything is changed. The newest WAL is only on the leader, and only a commit after the target shows that
the WAL reaches it. So the leader commits a transaction and archives all its WAL, if the archive has no such commit yet.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

from pgctl.backup import continuity
from pgctl.backup.postgresql import pgbackrest, wal_check
from pgctl.backup.postgresql.archives import sources
from pgctl.backup.postgresql.archives import wal as archived_wal
from pgctl.backup.postgresql.archives.source import Source
from pgctl.backup.postgresql.archives.sources import OwnRepository
from pgctl.backup.postgresql.archives.wal import Fetcher
from pgctl.backup.postgresql.wal_check import CheckedWal
from pgctl.backup.rules import catalog, served
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.rules.served import Goal
from pgctl.model.features.backups import Ordinal
from pgctl.model.server import clone_plan
from pgctl.model.server.server_config import Upstream
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.postgresql.process import controldata
from pgctl.postgresql.run import Finished
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import segments, timeline_history
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Instant, Seconds, show_bytes

log = logging.getLogger(__name__)

_ASK_WITHIN = Seconds(60.0)
_ARCHIVED_WITHIN = Seconds(60.0)
_COMMITTED_WITHIN = Seconds(5.0)
_POLL_INTERVAL = Seconds(0.2)
_ARCHIVER_SQL = """
SELECT current_setting('archive_mode') <> 'off', coalesce(left(last_archived_wal, 24) >= %s, false), last_archived_time
FROM pg_stat_archiver
"""
"""Returns whether archiving is on, whether the given segment is archived, and when the last one was."""


class Restore(NamedTuple):
    """This is a checked plan of what to restore, and up to which recovery target."""

    source: Source
    backup: Backup
    to: datetime
    history: TimelineHistory
    """The timeline history that leads to the target."""
    wal: CheckedWal
    restore_command: str
    """The command that fetched the WAL when it was checked."""
    redact: Callable[[str], str] = str
    """Takes the repository's secrets out of a text."""

    def explain(self, lines: Sequence[str]) -> str:
        """Returns why the restore that printed these lines failed, without secrets; empty if that is not known."""
        return self.source.explain([self.redact(line) for line in lines])


def has_archive(options: Options) -> bool:
    """Whether an archive is configured, as far as the files show."""
    try:
        return sources.first_configured(options) is not None
    except ServerError:
        # Something is configured, although it is invalid.
        return True


def read_backups(instance: Instance, source: Source | None = None) -> tuple[Source, tuple[Backup, ...]]:
    """Returns `source` or else the first archive, with its backups, including those of other clusters.

    Raises ServerError, also if no archive is configured.
    """
    source = source or sources.all_configured(instance)[0]
    return source, source.backups(partial(_ask, instance, f"{source} did not list its backups"))


def _ask(instance: Instance, failure: str, command: Sequence[str]) -> tuple[str, ...]:
    return instance.run_script(command, instance.after(_ASK_WITHIN)).require(failure)


def prepare(instance: Instance, goal: Goal, source: Source | None = None, *, dry_run: bool = False) -> Restore:
    """Chooses the backup in `source` or the first archive, and checks it and the WAL up to the target. Raises NotBegun.

    The backup's files are verified here too, unless its program does that during the restore. A `dry_run` restores nothing,
    so it always verifies them.
    """
    try:
        instance.progress("looking for a backup")
        source, backups = read_backups(instance, source)
        keys = pgbackrest.read_keys(instance, source.ordinal if isinstance(source, OwnRepository) else Ordinal.FIRST)
        history = find_history(instance, goal, backups, source)
        backup = choose(instance, goal, source, backups, history)
        source.commands_to_restore(backup, instance.data_dir)  # raises now if this backup cannot be restored
        _require_disk_space(instance.data_dir, backup)
        if not (command := archived_wal.restore_command(instance, source)):
            hint = "Set postgresql.recovery_conf.restore_command, with which WAL comes from the archive."
            raise ServerError("there is no restore_command", hint=hint)
        with archived_wal.fetching(instance, command) as fetcher:
            wal = _check_wal(fetcher, source, backup, backups, history, goal)
        if dry_run or not source.restore_verifies:
            _verify_backup(instance, source, backup)
        if not dry_run and goal.leader is not None:
            _try_commit_on_leader(instance, goal.leader)
    except ServerError as error:
        raise NotBegun(error.message, detail=error.detail, hint=error.hint) from error
    return Restore(
        source=source,
        backup=backup,
        to=goal.to,
        history=history,
        wal=wal,
        restore_command=command,
        redact=keys.redact if keys else str,
    )


def _verify_backup(instance: Instance, source: Source, backup: Backup) -> None:
    """Reads the whole backup. Raises ServerError if it is damaged."""
    instance.progress(f"verifying the backup {backup.label}")
    if damage := source.verify(backup, partial(_run_without_deadline, instance)):
        hint = "Remove it from the archive: the recovery then begins with the backup before it."
        raise ServerError(f"the backup {backup.label} is damaged", detail=damage, hint=hint)


def _try_commit_on_leader(instance: Instance, leader: Upstream) -> None:
    """Commits a transaction on the leader, if it answers, before the recovery gives up the leader's history.

    The operator may find the target too early, and recover again to a later one. That target needs a commit after it too.
    """
    deadline = instance.after(_COMMITTED_WITHIN)
    with suppress(ServerError), connection.remote(instance, leader, instance.section.superuser, deadline) as conn:
        _commit(conn, deadline)


def find(
    instance: Instance, goal: Goal, source: Source, backups: Sequence[Backup], history: TimelineHistory
) -> Backup | None:
    """Returns the backup that the recovery begins with, if one is old enough. Raises ServerError if it cannot be read."""
    backup = catalog.choose(_backups_of_this_cluster(instance, backups), goal.to, history)
    if backup is not None:
        source.check_program(backup, partial(_ask, instance, f"{source} did not say whether it can restore {backup.label}"))
    return backup


def choose(instance: Instance, goal: Goal, source: Source, backups: Sequence[Backup], history: TimelineHistory) -> Backup:
    """Returns the backup that the recovery begins with. Raises ServerError as `find` does, and if none is old enough."""
    backup = find(instance, goal, source, backups, history)
    if backup is None:
        cluster_backups = _backups_of_this_cluster(instance, backups)
        raise ServerError(
            f"{source} has no backup from before {goal.to}", detail=_describe_earliest_target(cluster_backups, history)
        )
    return backup


def find_history(instance: Instance, goal: Goal, backups: Sequence[Backup], source: Source | None = None) -> TimelineHistory:
    """Returns the timeline history that leads to the recovery target. Raises ServerError."""
    current_timeline = goal.current_history.timeline or segments.newest_timeline(instance) or 1
    current_history = goal.current_history._replace(timeline=current_timeline)
    with archived_wal.fetching(instance, archived_wal.restore_command(instance, source)) as fetcher:
        history_of = partial(_read_history, instance, fetcher)
        history = served.history_at_target(
            goal._replace(current_history=current_history), _backups_of_this_cluster(instance, backups), history_of
        )
    if history is None:
        raise ServerError(f"the archive lacks the history file of the timeline that served at {goal.to}")
    return history


def _read_history(instance: Instance, fetcher: Fetcher, timeline: int) -> TimelineHistory | None:
    """Returns a timeline's history from pg_wal, or else from the archive. Returns None if neither has it."""
    local_history = timeline_history.local_if_readable(instance, timeline)
    if timeline == 1:  # the first timeline has no history file to fetch
        return local_history
    if local_history and local_history.switches:  # a file without a timeline switch is of no use
        return local_history
    has_restore_command = bool(fetcher.command)
    return fetcher.history(timeline) if has_restore_command else local_history


def _backups_of_this_cluster(instance: Instance, backups: Sequence[Backup]) -> list[Backup]:
    """Returns the backups with the local system identifier. If either identifier is unknown, a backup counts."""
    identifier = controldata.identifier(instance)
    return [backup for backup in backups if backup.identifier in ("", identifier) or not identifier]


def _run_without_deadline(instance: Instance, command: Sequence[str]) -> Finished:
    """Runs a program without a deadline, and keeps all its lines."""
    lines: list[str] = []
    return Finished(instance.run_script(command, None, on_line=lines.append).status, tuple(lines))


def _check_wal(
    fetcher: Fetcher, source: Source, backup: Backup, backups: Sequence[Backup], history: TimelineHistory, goal: Goal
) -> CheckedWal:
    """Checks the archived WAL up to the target, and has the leader archive its newest if some is missing."""
    instance = fetcher.instance

    def archive_newest() -> None:
        # The leader's newest WAL is of no use if the target lies on an earlier, abandoned history.
        if goal.leader is not None and history.timeline >= goal.current_history.timeline:
            instance.progress("waiting for the leader to archive its newest WAL")
            if source.gets_forwarded_wal:
                _await_forwarding(fetcher, goal.leader)
            else:
                _await_archiving(instance, goal.leader, goal.to)
        for command in source.wal_import_commands:
            instance.run_script(command, instance.after(_ASK_WITHIN))

    wal = continuity.Wal(history, segments.size(instance) or continuity.SEGMENT_SIZE)
    last_segment = wal.last_segment_of_backup_after(_backups_of_this_cluster(instance, backups), goal.to.timestamp())
    return wal_check.check(fetcher, wal, backup, goal.to, controldata.identifier(instance), archive_newest, last_segment)


def _describe_earliest_target(backups: list[Backup], history: TimelineHistory) -> str:
    oldest = catalog.oldest(backups, history)
    if oldest is None:
        return "there is none of this cluster's data"
    return (
        f"the earliest possible recovery target is {datetime.fromtimestamp(oldest.ended, UTC).isoformat(timespec='seconds')}"
    )


def _require_disk_space(data_dir: Path, backup: Backup) -> None:
    """Raises ServerError unless the backup fits on the disk, if need be after the present data are removed."""
    disk = files.disk_space(data_dir)
    if disk is None:
        return
    usable = disk.free - clone_plan.reserved_bytes(disk.total)
    fits_beside_present_data = backup.size <= usable
    if not fits_beside_present_data and backup.size > usable + files.size_of(data_dir):
        raise ServerError(
            f'the backup does not fit on the disk of "{data_dir}"',
            detail=f"it has {show_bytes(backup.size)}, and {show_bytes(disk.free)} are free",
        )


def _commit(conn: Connection, deadline: Instant) -> None:
    """Commits a transaction, whose record shows a recovery that the WAL reaches the present time."""
    conn.row("SELECT set_config('synchronous_commit', 'local', false)", None, deadline)
    conn.row("SELECT txid_current()", None, deadline)


def _switch_wal(conn: Connection, deadline: Instant) -> str:
    """Commits a transaction, switches to a new WAL segment, and returns the name of the completed one."""
    _commit(conn, deadline)
    return str(conn.row("SELECT pg_walfile_name(pg_switch_wal())", None, deadline)[0])


def _await_forwarding(fetcher: Fetcher, leader: Upstream) -> None:
    """Waits for a while until the leader's agent has forwarded its newest WAL. The caller reports what is missing."""
    instance = fetcher.instance
    deadline = instance.after(_ARCHIVED_WITHIN)
    with connection.remote(instance, leader, instance.section.superuser, deadline) as conn:
        segment = _switch_wal(conn, deadline)
    while fetcher.fetch(segment) is None and instance.clock.now() < deadline:
        instance.clock.sleep(Seconds(1.0))


def _await_archiving(instance: Instance, leader: Upstream, to: datetime) -> None:
    """Has the leader switch its WAL segment, and waits until that is archived.

    Raises ServerError if the archive then still lacks WAL for the recovery target `to`.
    """
    deadline = instance.after(_ARCHIVED_WITHIN)
    with connection.remote(instance, leader, instance.section.superuser, deadline) as conn:
        segment = _switch_wal(conn, deadline)
        previously_archived_at = None
        while True:
            is_archiving, is_archived, last_archived_at = conn.row(_ARCHIVER_SQL, (segment,), deadline)
            if is_archived:
                return
            if not is_archiving:
                log.warning("%s does not archive its WAL: the newest may be missing in the archive", leader.name)
                return
            if last_archived_at != previously_archived_at:  # the archiver is working off a backlog, so it gets more time
                previously_archived_at = last_archived_at
                deadline = instance.after(_ARCHIVED_WITHIN)
            if instance.cancelled() or instance.clock.now() > deadline - 1:  # another query would run into the deadline
                break
            instance.clock.sleep(_POLL_INTERVAL)
    # The wait was in vain. That does no harm if the archiver was still working after the target.
    if last_archived_at is None or last_archived_at < to:
        raise ServerError(
            f"{leader.name} does not archive its WAL up to the recovery target",
            detail=f"it has archived the last segment at {last_archived_at}" if last_archived_at else "it has archived none",
            hint="Read its server's log: archive_command says there why it fails.",
        )
