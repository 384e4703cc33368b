"""Describes base backups, and chooses the one that a point-in-time recovery begins from. Pure."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_codec, json_values
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory


class BackupEnd(NamedTuple):
    """The place in the WAL at which a backup ended. Its files may have any change up to there."""

    timeline: int
    lsn: Lsn


class Backup(NamedTuple):
    """A complete base backup."""

    label: str
    ended: float
    """When the backup ended, in seconds since 1970. That is the earliest recovery target that it can reach."""
    timeline: int
    end_lsn: Lsn
    size: int = 0
    """Bytes once restored; 0: not known."""
    identifier: str = ""
    """The system identifier of the data; empty if unknown."""
    start_lsn: Lsn = Lsn(0)
    """The backup needs archived WAL from this LSN on. It is 0 if the backup includes that WAL, or its start is unknown."""
    builds_on: tuple[BackupEnd, ...] = ()
    """The backups from which an incremental one of PostgreSQL takes the blocks that the WAL has not changed since."""


class BackupList(NamedTuple):
    """The backups in an archive. `archive` is its name for display."""

    archive: str
    backups: tuple[Backup, ...] = ()
    history: TimelineHistory | None = None
    """The history that leads to the recovery target, if one was named."""


def current_history(cluster: Cluster) -> TimelineHistory:
    """Returns the history of the cluster's current timeline. The timeline is 0 if it is unknown."""
    leader = cluster.leader_member
    leader_timeline = leader.timeline if leader is not None else None
    timeline = leader_timeline or cluster.history.timeline
    return cluster.history.timeline_history._replace(timeline=timeline)


def choose(backups: Sequence[Backup], to: datetime, history: TimelineHistory) -> Backup | None:
    """Returns the newest backup that was complete at the recovery target `to`, and belongs to this timeline history."""
    usable = [backup for backup in backups if backup.ended <= to.timestamp() and is_in_history(backup, history)]
    return max(usable, key=lambda backup: backup.ended, default=None)


def oldest(backups: Sequence[Backup], history: TimelineHistory) -> Backup | None:
    """Returns the oldest backup in this timeline history. Its end is the earliest possible recovery target."""
    return min(
        (backup for backup in backups if is_in_history(backup, history)), key=lambda backup: backup.ended, default=None
    )


def is_in_history(backup: Backup, history: TimelineHistory) -> bool:
    """Whether recovery from the backup can follow this timeline history. Any backup can if the timeline is unknown.

    The history comes from the DCS's key `/history`, which may lack the oldest timelines. So a backup of any timeline before
    the first listed one is accepted too.

    That must also hold for each backup that it builds on. PostgreSQL may take an incremental backup on one that had begun
    before a failover, and then copied changes which the failover has lost.
    """
    oldest_known = min((switch.timeline for switch in history.switches), default=history.timeline)
    ordered = timelines.with_ordered_switches(history)
    ends = (*backup.builds_on, BackupEnd(backup.timeline, backup.end_lsn))
    return not history.timeline or all(
        end.timeline < oldest_known or timelines.can_follow(ordered, end.timeline, end.lsn) for end in ends
    )


def write_backup(backup: Backup) -> dict[str, object]:
    """Returns a backup as answers have it. Only an incremental one has `builds_on`."""
    return {name: value for name, value in json_codec.write_plain(backup).items() if value or name != "builds_on"}


def write_backups(backup_list: BackupList) -> dict[str, object]:
    """Returns the body of the answer to `POST /backups`."""
    history_fields = (
        {"timeline": backup_list.history.timeline, "history": timelines.show(backup_list.history)}
        if backup_list.history
        else {}
    )
    return {
        "archive": backup_list.archive,
        "backups": [write_backup(backup) for backup in backup_list.backups],
        **history_fields,
    }


def read_backups(body: Mapping[str, object]) -> BackupList | None:
    """Parses the answer that `write_backups` makes; None for any other answer."""
    archive = json_values.text(body.get("archive"))
    listed = body.get("backups")
    if archive is None or not isinstance(listed, list):
        return None
    timeline = json_values.timeline(body.get("timeline"))
    history = timelines.parse(timeline, json_values.text(body.get("history")) or "") if timeline else None
    return BackupList(archive, tuple(json_codec.read_stored(Backup, row) for row in json_values.rows(listed)), history)
