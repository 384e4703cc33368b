"""Point-in-time recovery: replaces the data with the last base backup before the target, and replays archived WAL up to it.

Recovery runs to its end while clients cannot connect; then the server starts as a standby. If it paused at its
target instead, it would hold the locks of the transactions open at that moment. The lock of a DROP TABLE to be undone would
make that table unreadable. So the data get a new timeline, whose number the caller has claimed. That timeline is archived
only if this member is promoted. The server is a primary for a moment at the end of the recovery, while the cluster still
runs. So it gets no background workers: they would start the subscriptions and the scheduled jobs.

Source: PostgreSQL 15, 26.3.4 Recovering Using a Continuous Archive Backup; 27.4.2 Handling Query Conflicts.
"""

import logging
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from pgctl.backup import origin
from pgctl.backup.postgresql import wal_check
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.backup.rules.catalog import Backup
from pgctl.model.server import agent_files, clone_plan, outside_links
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import config_text, own_file, parameters, recovery_target
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import disk_space, restored, script, staging, tablespaces
from pgctl.postgresql.operations import remove_data as data_removal
from pgctl.postgresql.process import controldata
from pgctl.postgresql.sql import connection, roles
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_ASK_WITHIN = 10.0
_RECOVERY_COMMANDS = ("restore_command", "recovery_end_command")
"""Settings that a restore may leave in postgresql.auto.conf for its own use."""


def restore(
    instance: Instance,
    plan: Restore,
    reason: str,
    permission: Permission | None,
    before_removal: Callable[[], None] = lambda: None,
) -> None:
    """Replaces the data with the backup. Raises ServerError; the data are then unchanged, or gone and can be cloned again.

    The old data are removed when the backup is complete. If both do not fit on the disk, they are removed as soon as its
    first files arrive. Only a restore into an empty directory needs no `permission`. `before_removal` may raise to keep
    the old data.
    """
    data_dir = instance.data_dir
    with files.writing(data_dir), ExitStack() as cleanup:
        cleanup.callback(discard_unfinished_restore, data_dir)
        # The backup is restored into `staged`, a subdirectory of the data directory, and moved up when it is complete.
        staged = staging.prepare(data_dir, tablespaces=[], major=0)
        staged.mkdir(mode=0o700)
        tablespaces.put_aside(data_dir)
        measuring_instance = script.measuring(disk_space.with_full_disk_guard(instance), staged, plan.backup.size)
        both_fit = _has_room_for_both(data_dir, plan.backup)

        def free_space_and_poll() -> bool:
            """Is called while the restore runs, and returns whether to cancel it. It removes the old data if need be."""
            if not both_fit and any(staged.iterdir()):
                _remove_replaced_data(staged, reason, permission, before_removal)
            return measuring_instance.cancelled()

        description = f"the restore of the backup {plan.backup.label}"
        for command in plan.source.commands_to_restore(plan.backup, staged):
            script.run_command(replace(instance, cancelled=free_space_and_poll), description, command, {}, plan.explain)
        _prepare_for_recovery(instance, plan, staged)
        _remove_replaced_data(staged, reason, permission, before_removal)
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
    """Returns whether the backup fits on the disk beside the present data, with 10% to spare. A size of 0 is unknown."""
    disk = files.disk_space(data_dir)
    return disk is not None and backup.size > 0 and disk.free - clone_plan.reserved_bytes(disk.total) > 1.1 * backup.size


def _remove_replaced_data(
    staged: Path, reason: str, permission: Permission | None, before_removal: Callable[[], None]
) -> None:
    """Removes the data that the backup replaces, if it is still there. Raises ServerError."""
    entries = {path.name for path in staged.parent.iterdir()}
    if entries - {staged.name, agent_files.WAL_LINK.name, *data_removal.NEVER_REMOVED}:
        before_removal()
        tablespaces.remove(staged.parent, permission)
        data_removal.remove(staged.parent, reason, permission, keep=staged.name)


def _prepare_for_recovery(instance: Instance, plan: Restore, staged: Path) -> None:
    """Prepares the restored files for recovery, before they become the data directory. Raises ServerError, OSError."""
    if not (staged / files.PG_CONTROL).is_file():
        raise ServerError(f"the backup {plan.backup.label} holds no data directory")
    data_dir = instance.data_dir
    commands = _take_recovery_commands(staged, data_dir)
    if plan.source.restore_command:
        commands = {"restore_command": plan.source.restore_command}
    if not commands.get("restore_command"):
        commands["restore_command"] = plan.restore_command
    staged.chmod(staged.stat().st_mode & 0o750)  # PostgreSQL refuses a data directory with wider permissions
    kept_files.remove_copied(staged)
    recovery_target.write(staged, plan.to, commands | wal_check.prepare_recovery(plan.wal, plan.history, staged))
    kept_files.write(staged, agent_files.UNFINISHED)
    files.write(staged / "recovery.signal", "")
    files.remove_if_there(staged / "standby.signal")
    (staged / "log" / instance.start_log.name).unlink(missing_ok=True)


def replay(instance: Instance, conf: ServerConfig, timeline: int, server_options: tuple[str, ...] = ()) -> set[str]:
    """Recovers restored data to their target, and begins `timeline`. Continues an interrupted attempt.

    Returns the databases that are invalid there. Raises ServerError, for example if the archive lacks WAL.
    """
    recovery = recovery_target.recovery_settings(instance.data_dir)
    recovery_signal = instance.data_dir / "recovery.signal"
    target_timeline = recovery.get("recovery_target_timeline", "")
    control = controldata.read(instance)
    # A missing recovery.signal does not prove that the recovery has ended, because a start as a standby removes it too.
    # Only a checkpoint on a later timeline than the target's proves that.
    is_short_of_target = (
        target_timeline.isdigit() and control is not None and control.checkpoint_timeline <= int(target_timeline)
    )
    invalid: set[str] = set()

    def at_target(host: str) -> None:
        invalid.update(restored.invalid_databases(instance, host))
        _set_current_passwords(instance, host)

    if is_short_of_target or recovery_signal.exists():
        files.write(recovery_signal, "")
        files.remove_if_there(instance.data_dir / "standby.signal")
        server_options = ("--archive_mode=off", *outside_links.NO_WORKERS, *server_options)
        restored.replay(instance, recovery, conf, timeline, server_options, at_target)
    return invalid


def _set_current_passwords(instance: Instance, host: str) -> None:
    """Gives the agents' roles today's passwords. After a target before their last change, no agent could log in."""
    deadline = instance.after(_ASK_WITHIN)
    try:
        with connection.local(instance, "recovery", deadline, host=host) as conn:
            conn.keep_unlogged(deadline)
            roles.set_passwords(conn, instance.section, deadline)
    except ServerError as error:
        log.warning("the agent's roles keep the passwords of the recovery target  why=%s", error)


def require_valid(invalid: set[str], to: datetime) -> None:
    """Raises ServerError if there are invalid databases."""
    if invalid:
        raise origin.invalid_databases_error(invalid, to)


def _take_recovery_commands(staged: Path, data_dir: Path) -> dict[str, str]:
    """Takes the restore's recovery settings out of postgresql.auto.conf, where they would override ours.

    Returns the commands among them, with the final path of the data.
    """
    path = staged / "postgresql.auto.conf"
    settings = own_file.values(path)
    text, _ = config_text.without_settings(files.read_text(path) or "", parameters.RECOVERY)
    files.write(path, text)
    return {name: settings[name].replace(str(staged), str(data_dir)) for name in _RECOVERY_COMMANDS if name in settings}
