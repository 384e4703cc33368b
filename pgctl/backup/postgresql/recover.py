"""Point-in-time recovery: replaces the data with the last base backup before the target, and replays archived WAL up to it.

Recovery runs to its end while clients cannot connect (`restored`); then the server starts as a standby. If it paused at its
target instead, it would hold the locks of the transactions open at that moment. The lock of a DROP TABLE to be undone would
make that table unreadable. So the data get a new timeline, whose number the caller has claimed. That timeline is archived
only if this member is promoted. The server is a primary for a moment at the end of the recovery, while the cluster still
runs. So it gets no background workers: they would start the subscriptions and the scheduled jobs.

Source: PostgreSQL 15, 26.3.4 Recovering Using a Continuous Archive Backup; 27.4.2 Handling Query Conflicts.
"""

import logging
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from pgctl.backup import continuity
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.backup.rules.catalog import Backup
from pgctl.model.server import clone_plan, outside_links
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.config import config_text, own_file, parameters, recovery_target, settings_copy
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import disk_space, restored, script, staging, tablespaces
from pgctl.postgresql.operations import remove_data as data_removal
from pgctl.postgresql.process import controldata
from pgctl.postgresql.sql import connection, roles
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_ASK_WITHIN = 10.0
_COMMANDS = ("restore_command", "recovery_end_command")
"""Settings that a restore may leave in postgresql.auto.conf for its own use."""


def restore(instance: Instance, wanted: Restore, reason: str, permission: Permission | None) -> None:
    """Replaces the data with the backup. Raises ServerError; the data are then unchanged, or gone and can be cloned again.

    The old data are removed when the backup is complete. If both do not fit on the disk, they are removed as soon as its
    first files arrive. Only a restore into an empty directory needs no `permission`.
    """
    data_dir = instance.data_dir
    with files.writing(data_dir), ExitStack() as at_the_end:
        at_the_end.callback(discard_unfinished_restore, data_dir)
        staged = staging.prepare(data_dir, [], 0)
        staged.mkdir(mode=0o700)
        tablespaces.put_aside(data_dir)
        measured = script.measuring(disk_space.guarded_in_place(instance), staged, wanted.backup.size)
        both_fit = _has_room_for_both(data_dir, wanted.backup)

        def free_space_and_poll() -> bool:
            if not both_fit and any(staged.iterdir()):
                _remove_replaced_data(staged, reason, permission)
            return measured.cancelled()

        what = f"the restore of the backup {wanted.backup.label}"
        for command in wanted.source.restore(wanted.backup, staged):
            script.run_command(replace(instance, cancelled=free_space_and_poll), what, command, {}, wanted.explain)
        _prepare_for_recovery(instance, wanted, staged)
        _remove_replaced_data(staged, reason, permission)
        staging.finish(staged)
        files.remove_if_there(data_dir / "standby.signal")


def discard_unfinished_restore(data_dir: Path) -> None:
    """Removes an unfinished restore, and gives the old data their tablespaces back. Raises OSError.

    If the restore has destroyed those, the old data are removed.
    """
    staging.discard(data_dir, [])
    if not tablespaces.take_back(data_dir):
        data_removal.remove_remains(data_dir, "a restore that failed has replaced its tablespaces")


def _has_room_for_both(data_dir: Path, backup: Backup) -> bool:
    room = files.disk_space(data_dir)
    return room is not None and backup.size > 0 and room.free - clone_plan.reserved_bytes(room.total) > 1.1 * backup.size


def _remove_replaced_data(staged: Path, reason: str, permission: Permission | None) -> None:
    """Removes the data that the backup replaces, if it is still there. Raises ServerError."""
    if {path.name for path in staged.parent.iterdir()} - {staged.name, data_removal.WAL_LINK, *data_removal.NEVER_REMOVED}:
        tablespaces.remove(staged.parent, permission)
        data_removal.remove(staged.parent, reason, permission, keep=staged.name)


def _prepare_for_recovery(instance: Instance, wanted: Restore, staged: Path) -> None:
    """Prepares the restored files for recovery, before they become the data directory. Raises ServerError, OSError."""
    if not (staged / files.PG_CONTROL).is_file():
        raise ServerError(f"the backup {wanted.backup.label} holds no data directory")
    data_dir = instance.data_dir
    commands = _take_recovery_commands(staged, data_dir)
    if wanted.source.restore_command:
        commands = {"restore_command": wanted.source.restore_command}
    if not commands.get("restore_command"):
        commands["restore_command"] = wanted.restore_command
    staged.chmod(staged.stat().st_mode & 0o750)
    stop_lsn = wanted.wal.stop
    timeline = wanted.wal.timeline
    history = TimelineHistory(timeline, tuple(switch for switch in wanted.history.switches if switch.timeline < timeline))
    target = {"recovery_target_lsn": lsns.show(stop_lsn)} if stop_lsn else {"recovery_target": "immediate"}
    target |= {"recovery_target_inclusive": "on", "recovery_target_timeline": str(history.timeline)}
    if history.switches:  # PostgreSQL reads it here if the archive lacks it
        files.write(staged / "pg_wal" / continuity.history_name(history.timeline), timelines.show(history))
    recovery_target.write(staged, wanted.to, commands | target)
    for mark in (files.unfinished_marker(staged), staged / "recovery.signal"):
        files.write(mark, "")
    files.remove_if_there(staged / "standby.signal")
    (staged / "log" / instance.start_log.name).unlink(missing_ok=True)
    settings_copy.remove(staged)


def replay(instance: Instance, conf: ServerConfig, timeline: int, extra: tuple[str, ...] = ()) -> set[str]:
    """Recovers restored data to their target, and begins `timeline`. Continues an interrupted attempt.

    Returns the databases that are invalid there. Raises ServerError, for example if the archive lacks WAL.
    """
    recovery = recovery_target.recovery_settings(instance.data_dir)
    signal = instance.data_dir / "recovery.signal"
    target_timeline = recovery.get("recovery_target_timeline", "")
    control = controldata.read(instance)
    # Only the end of the recovery begins a timeline. The signal is also gone after a start as a standby.
    is_short_of_target = (
        target_timeline.isdigit() and control is not None and control.checkpoint_timeline <= int(target_timeline)
    )
    invalid: set[str] = set()

    def at_target(host: str) -> None:
        invalid.update(invalid_databases(instance, host))
        _set_current_passwords(instance, host)

    if is_short_of_target or signal.exists():
        files.write(signal, "")
        files.remove_if_there(instance.data_dir / "standby.signal")
        extra = ("--archive_mode=off", *outside_links.NO_WORKERS, *extra)
        restored.replay(instance, recovery, conf, timeline, extra, at_target)
    return invalid


def _set_current_passwords(instance: Instance, host: str) -> None:
    """Gives the agents' roles today's passwords. After a target before their last change, no agent could log in."""
    until = instance.after(_ASK_WITHIN)
    try:
        with connection.local(instance, "recovery", until, host=host) as conn:
            conn.keep_unlogged(until)
            roles.set_passwords(conn, instance.section, until)
    except ServerError as error:
        log.warning("the agent's roles keep the passwords of the recovery target  why=%s", error)


def invalid_databases(instance: Instance, host: str = "") -> set[str]:
    """Returns the databases whose DROP DATABASE has begun and not ended; none if the server cannot be asked."""
    until = instance.after(_ASK_WITHIN)
    with suppress(ServerError), connection.local(instance, "recovery", until, host=host) as conn:
        return {name for (name,) in conn.rows("SELECT datname FROM pg_database WHERE datconnlimit = -2", None, until)}
    return set()


def require_valid(invalid: set[str], to: datetime) -> None:
    """Raises ServerError if there are invalid databases."""
    if invalid:
        raise ServerError(
            f"at {to.isoformat()} DROP DATABASE had already begun for {', '.join(sorted(invalid))}",
            detail="that takes a checkpoint's time, so choose an earlier target",
        )


def _take_recovery_commands(staged: Path, data_dir: Path) -> dict[str, str]:
    """Takes the restore's recovery settings out of postgresql.auto.conf, where they would override ours.

    Returns the commands among them, with the final path of the data.
    """
    path = staged / "postgresql.auto.conf"
    found = own_file.values(path)
    files.write(path, config_text.without_settings(files.read_text(path) or "", parameters.RECOVERY)[0])
    return {name: found[name].replace(str(staged), str(data_dir)) for name in _COMMANDS if name in found}
