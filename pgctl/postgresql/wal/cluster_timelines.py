"""Makes a standby follow only the timelines that the DCS names or its upstream sends, never those of the archive.

With `recovery_target_timeline = latest` PostgreSQL follows every history file in the archive. That includes the file of a
restored backup which archives to the same place by mistake. A fixed number instead of `latest` would need a restart at each
failover. So restore_command returns no history file (`guarded`). A streaming standby gets history files from its upstream,
before their WAL. For one that starts, or follows only through the archive, `write_history_files` writes those that the
DCS knows into pg_wal. `model.server.history_files` decides which files those are.

Source: PostgreSQL 15, timeline.c; xlogrecovery.c (rescanLatestTimeLine); walreceiver.c (WalRcvFetchTimeLineHistoryFiles).
"""

from collections.abc import Callable

from pgctl.model.server import history_files
from pgctl.model.server.server_config import KnownTimelines
from pgctl.model.server.server_state import UNKNOWN_END, ControlData, WalEnd
from pgctl.model.wal import timelines
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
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


def write_history_files(
    instance: Instance, control: ControlData | None, known: KnownTimelines | None, *, has_recovery_target: bool = False
) -> None:
    """Writes and removes history files, so that a standby follows the cluster's timeline if it can. Raises ServerError.

    With a recovery target the WAL is not replayed to its end, so pg_control decides.
    """
    if control is None:
        return
    present = timeline_history.local_since(instance, control.last_timeline)  # earlier files stay as they are
    newest = max((*present, known.history.timeline if known else 0))
    end_matters = newest > control.last_timeline and not has_recovery_target
    end = end_of_wal(instance, control) if end_matters else _position_in_control_file(control)
    wanted = history_files.for_start(present, end, known)
    # The newest comes first, so that a running standby never takes a placeholder for its target.
    for timeline in sorted({*present, *wanted}, reverse=True):
        path = timeline_history.local_path(instance, timeline)
        if timeline not in wanted:
            files.remove_if_there(path)
        elif wanted[timeline] != present.get(timeline):
            files.write(path, timelines.show(wanted[timeline]) or timeline_history.PLACEHOLDER_TEXT)


def may_await_later_timeline(instance: Instance, lsn: Lsn | None) -> bool:
    """Returns whether pg_wal has a history file beyond the timeline at `lsn`. It runs no program."""
    timeline = segments.timeline_at(instance, lsn) if lsn else None
    return max(timeline_history.local_numbers(instance), default=1) > (timeline or 1)


def history_for_promotion(
    instance: Instance, control: ControlData, is_archived: Callable[[str], bool]
) -> TimelineHistory | None:
    """Returns the history with which this standby must start again before its promotion, or None. Raises ServerError.

    `is_archived` says whether the archive has the segment of that name.
    """

    def has_archived_beginning(history: TimelineHistory) -> bool:
        return is_archived(segments.name_of(history.timeline, history.switches[-1].lsn, control.wal_segment_size))

    present = timeline_history.local_since(instance, control.last_timeline)
    return history_files.for_promotion(present, end_of_wal(instance, control), has_archived_beginning)


def _position_in_control_file(control: ControlData) -> WalEnd:
    """Returns a position that the data have reached. Their WAL may go much further."""
    return WalEnd(control.last_timeline, Lsn(max(control.checkpoint_lsn, control.minimum_recovery_lsn or 0)))


def end_of_wal(instance: Instance, control: ControlData) -> WalEnd:
    """Returns how far the data get by replaying the WAL in pg_wal. Raises ServerError."""
    reached = _position_in_control_file(control)
    # A segment alone does not show that the data get onto its timeline. pg_rewind may have left it, or its stream may have
    # ended before the switch point.
    later = timeline_history.local_since(instance, reached.timeline + 1).values()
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
