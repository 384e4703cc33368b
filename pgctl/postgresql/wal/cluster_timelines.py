"""Makes a standby follow only the timelines that the DCS names or its upstream sends, never those of the archive.

With `recovery_target_timeline = latest` PostgreSQL follows every history file in the archive. That includes the file of a
restored backup which archives to the same place by mistake. A fixed number instead of `latest` would need a restart at each
failover. So restore_command returns no history file (`guarded`). A streaming standby gets history files from its upstream,
before their WAL. For one that starts, or follows only through the archive, `write_history_files` writes those that the
DCS knows into pg_wal.

Source: PostgreSQL 15, timeline.c; xlogrecovery.c (rescanLatestTimeLine); walreceiver.c (WalRcvFetchTimeLineHistoryFiles).
"""

from pgctl.model.server.server_config import KnownTimelines
from pgctl.model.server.server_state import ControlData
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import timeline_history

_GUARD = "case %f in *.history) exit 1;; esac; "


def guarded(command: str) -> str:
    """Returns the restore_command with a prefix that makes it fetch WAL, but no history file."""
    return _GUARD + command if command else ""


def unguarded(command: str) -> str:
    """Returns the restore_command without the prefix that `guarded` has added."""
    return command.removeprefix(_GUARD)


def write_history_files(instance: Instance, control: ControlData | None, known: KnownTimelines) -> None:
    """Writes the history files from the local timeline up to the cluster's into pg_wal. Raises ServerError.

    It removes the history files of timelines after the cluster's, as an upstream sends the real ones again. It keeps the
    file of a timeline that a leader may have just begun. If the local data have diverged from the cluster's history, nothing
    is changed: what happens to them depends on the leader.
    """
    cluster_history = known.history
    if control is None:
        return
    own_timeline = control.last_timeline
    own_lsn = Lsn(max(control.checkpoint_lsn, control.minimum_recovery_lsn or 0))
    own_history = timeline_history.local(instance, own_timeline) or TimelineHistory(own_timeline)
    if not timelines.agree(own_history, cluster_history) or not timelines.can_follow(cluster_history, own_timeline, own_lsn):
        return
    _remove_foreign_history_files(instance, known, own_timeline, own_lsn)
    _write_missing_history_files(instance, own_history, cluster_history)


def _remove_foreign_history_files(instance: Instance, known: KnownTimelines, own_timeline: int, own_lsn: Lsn) -> None:
    """Removes the history files of timelines after the cluster's, except those that a leader may have just begun."""
    cluster_history = known.history
    for path in instance.wal_dir.glob("????????.history"):
        file_history = timelines.parse(int(path.stem, 16), files.read_text(path) or "")
        # `known.newest` is the highest timeline that a leader may have begun, according to the DCS.
        may_be_real = (
            file_history.timeline <= known.newest
            and timelines.agree(file_history, cluster_history)
            and timelines.can_follow(file_history, own_timeline, own_lsn)
        )
        if file_history.timeline > cluster_history.timeline and not may_be_real:
            files.remove_if_there(path)


def _write_missing_history_files(instance: Instance, own_history: TimelineHistory, cluster_history: TimelineHistory) -> None:
    """Writes each history file up to the cluster's timeline that is missing, empty, or contradicts the cluster's history."""
    switches = {switch.timeline: switch for switch in (*cluster_history.switches, *own_history.switches)}
    for timeline in range(own_history.timeline, cluster_history.timeline + 1):
        ancestors = [switches[ancestor] for ancestor in sorted(switches) if ancestor < timeline]
        path = instance.wal_dir / f"{timeline:08X}.history"
        file_history = timelines.parse(timeline, files.read_text(path) or "")
        # Timeline 1 has no ancestors, and no history file.
        if ancestors and not (file_history.switches and timelines.agree(file_history, cluster_history)):
            files.write(path, timelines.show(TimelineHistory(timeline, tuple(ancestors))))
