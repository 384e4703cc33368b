"""Finds where the recovery of a new cluster stops, by the same search of the WAL as `pgctl recover` (`wal_check`).

The command that plans the restore has no server programs. So its bootstrap method leaves the target in the restored data
(`origin.Target`), and the agent searches the WAL before it starts the server.
"""

from datetime import datetime

from pgctl.backup.continuity import Wal
from pgctl.backup.origin import Target
from pgctl.backup.postgresql import wal_check
from pgctl.backup.postgresql.archives import wal as archived_wal
from pgctl.backup.rules.catalog import Backup
from pgctl.model.server import agent_files
from pgctl.model.values import json_codec, json_values
from pgctl.model.wal import timelines
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import config_text
from pgctl.postgresql.instance import Instance


def set_target(instance: Instance) -> None:
    """Turns the time that a bootstrap method has asked for, if any, into recovery settings. Raises ServerError."""
    text = kept_files.read(instance.data_dir, agent_files.RESTORE_TARGET)
    if text is None:
        return
    document = json_values.fields(json_values.load(text))
    target = json_codec.read_stored(Target, document, backup=json_codec.read_stored(Backup, document.get("backup")))
    history = timelines.with_ordered_switches(timelines.parse(target.timeline, target.history))
    wal = Wal(history, target.segment_size)
    with archived_wal.fetching(instance, target.restore_command) as fetcher:
        checked = wal_check.check(
            fetcher,
            wal,
            target.backup,
            datetime.fromisoformat(target.to),
            target.backup.identifier,
            archive_newest=lambda: None,  # the cluster that has written the archive is not ours to ask
            last_segment=wal.number(target.last_segment) if target.last_segment else None,
        )
    settings = wal_check.prepare_recovery(checked, history, instance.data_dir)
    if checked.timeline == target.backup.timeline:
        # A number needs a history file, which the archive lacks if backups began only after that timeline did.
        settings["recovery_target_timeline"] = "current"
    # The agent removes recovery settings from this file when the recovery has ended.
    auto_conf = instance.data_dir / "postgresql.auto.conf"
    other_lines, _ = config_text.without_settings(files.read_text(auto_conf) or "", {"recovery_target_time", *settings})
    files.write(auto_conf, other_lines + config_text.assignments(settings))
    kept_files.remove(instance.data_dir, agent_files.RESTORE_TARGET)
