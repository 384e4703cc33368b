"""Performs a point-in-time recovery in a second directory while the server runs, and then swaps the data.

This is how the only member of a cluster recovers. `restore` fills a sibling of the data directory, where a *second server*
replays the WAL. The caller then stops the real server, marks the old data, sets them aside, and calls `move_in`.

The old data are kept. If the agent dies before the new ones are in place, `clean_up_after_crash` puts the old ones back.
"""

import logging
from pathlib import Path

from pgctl.backup.postgresql import recover
from pgctl.backup.postgresql.base_backup import Restore
from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import remove_data as data_removal
from pgctl.postgresql.operations import restored, set_aside, staging
from pgctl.postgresql.process import controldata, postmasters
from pgctl.postgresql.wal import archive
from pgctl.primitives.errors import NotBegun, ServerError

log = logging.getLogger(__name__)

_STAGED = f"{staging.PREFIX}-recovered"
"""The subdirectory of the data directory through which the recovered data are moved in."""


def require_no_tablespaces(data_dir: Path) -> None:
    """Raises NotBegun if a restore beside the running server would write over its files.

    Tablespaces are restored to their original locations, which the running server uses.
    """
    if any((data_dir / "pg_tblspc").glob("*")):
        raise NotBegun(
            "the server has tablespaces, and point-in-time recovery cannot run beside it",
            hint="Add a member on another host: then the recovery runs there.",
        )


def restore(instance: Instance, plan: Restore, conf: ServerConfig, timeline: int) -> None:
    """Recovers beside the running server. The second server listens nowhere, and uses little memory. Raises ServerError."""
    second = _second_instance(instance)
    server_options = (f"--data_directory={second.data_dir}", "--shared_buffers=32MB")
    _remove_second_instance(instance)
    try:
        recover.restore(second, plan, reason="it is made again", permission=None)
        invalid_databases = recover.replay(second, conf, timeline, server_options)
        if invalid_databases:
            # A database that is invalid on the running server too was not lost by the recovery, and is no reason to fail.
            newly_invalid = invalid_databases - restored.invalid_databases(instance)
            recover.require_valid(newly_invalid, plan.to)
    except ServerError:
        _remove_second_instance(instance)
        raise


def clean_up_after_crash(instance: Instance) -> None:
    """Cleans up after a crash. Raises ServerError.

    It kills the second server, whose data the next attempt removes. If the crash interrupted the swap, it puts the old
    data back, which are still complete. It also removes an unfinished restore from the data directory.
    """
    _kill_second_server(instance)
    data_dir = instance.data_dir
    marked_old_data = [
        path for path in set_aside.kept_directories(data_dir) if kept_files.exists(path, agent_files.BEING_REPLACED)
    ]
    # pg_control is the sign of a complete data directory, whether it holds the old data or the new ones.
    if marked_old_data and not (data_dir / files.PG_CONTROL).exists():
        set_aside.take_back(data_dir, marked_old_data[-1])
        log.warning("point-in-time recovery was interrupted: the server keeps its current data")
    kept_files.remove(data_dir, agent_files.BEING_REPLACED)
    if (data_dir / files.PG_CONTROL).exists():
        with files.writing(data_dir):
            recover.discard_unfinished_restore(data_dir)


def _kill_second_server(instance: Instance) -> None:
    second = _second_instance(instance)
    postmasters.kill_tree(second, postmasters.find(second))


def _remove_second_instance(instance: Instance) -> None:
    """Kills the second server, and removes its data directory. Raises ServerError."""
    _kill_second_server(instance)
    if (data_dir := _second_instance(instance).data_dir).is_dir():
        files.remove_if_there(data_dir / files.PG_CONTROL)
        data_removal.remove_remains(data_dir, "the restore beside the data was cut short")


def move_in(instance: Instance) -> None:
    """Moves the recovered data into the empty data directory, ready to start as a primary. Raises ServerError."""
    staged = instance.data_dir / _STAGED
    with files.writing(instance.data_dir):
        _second_instance(instance).data_dir.rename(staged)
        kept_files.remove(staged, agent_files.UNFINISHED)
        kept_files.remove(staged, agent_files.RECOVERY_TARGET)
        staging.finish(staged)
    for path in set_aside.kept_directories(instance.data_dir):
        kept_files.remove(path, agent_files.BEING_REPLACED)
    config_files.write_signal_files(instance, standby=False)
    # The recovery has begun a new timeline, whose history file and finished segments are not in the archive yet.
    archive.archive_own_timeline(instance, controldata.read(instance), keeps_timeline=True)


def _second_instance(instance: Instance) -> Instance:
    """Returns the same instance with its data in the second directory."""
    return instance.at(kept_files.path(instance.data_dir, agent_files.RECOVERED))
