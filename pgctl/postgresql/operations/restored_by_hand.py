"""Recovers a backup that an operator restored into the data directory.

recovery.signal marks such a backup. Its target is in the configuration: pgBackRest writes postgresql.auto.conf, other tools
write the main file. Recovery runs to its end while clients cannot connect (`restored`). It begins a new timeline, whose
number the caller has claimed. That timeline is archived at once, as the caller holds the leader lock. Source: PostgreSQL 15,
26.3.4 Recovering Using a Continuous Archive Backup.
"""

from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import RestoredBackup
from pgctl.postgresql import kept_files
from pgctl.postgresql.config import config_files, own_file, parameters, paths, recovery_target
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import restored
from pgctl.postgresql.process import controldata
from pgctl.postgresql.wal import cluster_timelines

_TARGET_PARAMETERS = (
    "recovery_target",
    "recovery_target_time",
    "recovery_target_xid",
    "recovery_target_lsn",
    "recovery_target_name",
)


def configured_recovery(instance: Instance) -> RestoredBackup | None:
    """Returns the recovery that an operator has configured in the data directory, or None. Raises ServerError."""
    data_dir = instance.data_dir
    if not (data_dir / "recovery.signal").exists() or (data_dir / "standby.signal").exists():
        return None
    if recovery_target.target_time(data_dir):
        return None  # pgctl has begun this point-in-time recovery itself
    if kept_files.exists(data_dir, agent_files.UNFINISHED) and not kept_files.exists(data_dir, agent_files.RECOVERY_BEGUN):
        return None  # a bootstrap method has restored this backup
    settings = _recovery_settings(instance)
    targets = (f"{name} = '{settings[name]}'" for name in _TARGET_PARAMETERS if name in settings)
    return RestoredBackup(next(targets, None))


def recover(instance: Instance, conf: ServerConfig, timeline: int) -> None:
    """Runs the recovery and begins `timeline`. Continues an interrupted attempt, and leaves the server stopped.

    Raises ServerError, for example if the archive lacks WAL.
    """
    recovery = _recovery_settings(instance)
    data_dir = instance.data_dir
    recovery.setdefault("restore_command", config_files.restore_command(instance))
    recovery.setdefault("recovery_target_timeline", "latest")
    # The archive's latest timeline may be that of another restored copy, so the one that the DCS names is used instead.
    if recovery["recovery_target_timeline"] == "latest" and conf.timelines is not None:
        cluster_timelines.write_history_files(instance, controldata.read(instance), conf.timelines)
        recovery["recovery_target_timeline"] = str(conf.timelines.history.timeline)
    kept_files.write(data_dir, agent_files.RECOVERY_BEGUN)
    restored.replay(instance, recovery, conf, timeline)
    restored.remove_unfinished_mark(instance)
    kept_files.remove(data_dir, agent_files.RECOVERY_BEGUN)


def _recovery_settings(instance: Instance) -> dict[str, str]:
    """Returns the recovery settings in effect, without empty ones. postgresql.auto.conf overrides the main file."""
    settings = own_file.values(paths.main(instance)) | own_file.values(instance.data_dir / "postgresql.auto.conf")
    # The agent may have prefixed the command so that it fetches no history files, but this recovery needs them.
    settings["restore_command"] = cluster_timelines.unguarded(settings.get("restore_command", ""))
    names = {*parameters.RECOVERY} - {"primary_conninfo", "primary_slot_name"}
    return {name: value for name, value in settings.items() if value and name in names}
