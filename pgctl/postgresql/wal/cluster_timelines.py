"""Makes a standby follow only the timelines that the DCS names or its upstream sends, never those of the archive.

With `recovery_target_timeline = latest` PostgreSQL follows every history file in the archive. That includes the file of a
restored backup which archives to the same place by mistake. A fixed number instead of `latest` would need a restart at each
failover. So restore_command returns no history file (`guarded`). A streaming standby gets history files from its upstream,
before their WAL. For one that starts, or follows only through the archive, `write_history_files` writes those that the
DCS knows into pg_wal. `model.wal.history_files` decides which files those are.

Source: PostgreSQL 15, timeline.c; xlogrecovery.c (rescanLatestTimeLine); walreceiver.c (WalRcvFetchTimeLineHistoryFiles).
"""

from collections.abc import Callable

from pgctl.model.server.server_config import KnownTimelines
from pgctl.model.server.server_state import UNKNOWN_END, ControlData, WalEnd
from pgctl.model.wal import history_files, timelines
from pgctl.model.wal.history_files import HistoryFiles
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.config import recovery_target
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata
from pgctl.postgresql.wal import segments, timeline_history, waldump
from pgctl.primitives.errors import ServerError

_GUARD = "case %f in *.history) exit 1;; esac; "
_FIND_END_WITHIN = 15.0


def guarded(command: str) -> str:
    """Returns the restore_command with a prefix that makes it fetch WAL, but no history file."""
    return _GUARD + command if command else ""


def unguarded(command: str) -> str:
    """Returns the restore_command without the prefix that `guarded` has added."""
    return command.removeprefix(_GUARD)


def write_history_files(instance: Instance, control: ControlData | None, known: KnownTimelines | None) -> None:
    """Writes and removes history files, so that a standby follows the cluster's timeline if it can. Raises ServerError."""
    if control is None:
        return
    present = timeline_history.all_local(instance)
    newest = max((*present, known.history.timeline if known else 0))
    has_later_timeline = newest > control.last_timeline
    end = _end_of_wal(instance, control, present) if has_later_timeline else _position_in_control_file(control)
    wanted = history_files.for_start(present, end, known)
    # The newest comes first, so that a running standby never takes a placeholder for its target.
    for timeline in sorted({*present, *wanted}, reverse=True):
        path = timeline_history.local_path(instance, timeline)
        if timeline not in wanted:
            files.remove_if_there(path)
        elif wanted[timeline] != present.get(timeline):
            files.write(path, timelines.show(wanted[timeline]) or timeline_history.PLACEHOLDER_TEXT)


def history_for_promotion(instance: Instance, lsn: Lsn | None, is_archived: Callable[[str], bool]) -> TimelineHistory | None:
    """Returns the history with which this standby must start again before its promotion, or None. Raises ServerError.

    `lsn` is how far its WAL is known to go, and `is_archived` says whether the archive has the segment of that name.
    """
    present = timeline_history.all_local(instance)
    timeline_by_segments = segments.timeline_at(instance, lsn) if lsn else None
    # This is the usual case. It is told without running a program, because clients wait for the promotion.
    if max(present, default=1) <= (timeline_by_segments or 1):
        return None
    control = controldata.read(instance)
    if control is None or recovery_target.target_time(instance.data_dir):
        return None  # a point-in-time recovery has chosen its own timeline

    def has_archived_beginning(history: TimelineHistory) -> bool:
        return is_archived(segments.name_of(history.timeline, history.switches[-1].lsn, control.wal_segment_size))

    return history_files.for_promotion(present, _end_of_wal(instance, control, present), has_archived_beginning)


def _position_in_control_file(control: ControlData) -> WalEnd:
    """Returns a position that the data have reached. Their WAL may go much further."""
    return WalEnd(control.last_timeline, Lsn(max(control.checkpoint_lsn, control.minimum_recovery_lsn or 0)))


def _end_of_wal(instance: Instance, control: ControlData, present: HistoryFiles) -> WalEnd:
    """Returns how far the data get by replaying the WAL in pg_wal. Raises ServerError."""
    reached = _position_in_control_file(control)
    if recovery_target.target_time(instance.data_dir):
        return reached  # the WAL beyond a recovery target is not replayed
    # A segment alone does not show that the data get onto its timeline. pg_rewind may have left it, or its stream may have
    # ended before the switch point.
    later = [history for history in present.values() if history.timeline > reached.timeline]
    beginnings = [
        WalEnd(history.timeline, history.switches[-1].lsn) for history in later if timelines.can_follow(history, *reached)
    ]
    for beginning in sorted((reached, *beginnings), reverse=True):
        end = waldump.read_end(instance, instance.after(_FIND_END_WITHIN), beginning.timeline)
        if end == UNKNOWN_END:
            raise ServerError(
                "could not find the end of the WAL in time",
                detail="so it is unknown which timeline these data can follow",
                hint="Check the disk of pg_wal.",
            )
        if end is not None and end > beginning:
            return end
    return reached
