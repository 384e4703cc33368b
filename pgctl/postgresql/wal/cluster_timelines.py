"""Makes a standby follow only the timelines that the DCS names or its upstream sends, never those of the archive.

With `recovery_target_timeline = latest` PostgreSQL follows every history file in the archive. That includes the file of a
restored backup which archives to the same place by mistake. A fixed number instead of `latest` would need a restart at each
failover. So restore_command returns no history file (`guarded`). A streaming standby gets history files from its upstream,
before their WAL. For one that starts, or follows only through the archive, `bring` writes those that the DCS knows into
pg_wal.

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
    """A restore_command that brings WAL, but no history file."""
    return _GUARD + command if command else ""


def unguarded(command: str) -> str:
    """The restore_command without the prefix that `guarded` added."""
    return command.removeprefix(_GUARD)


def write_history_files(instance: Instance, control: ControlData | None, known: KnownTimelines) -> None:
    """Writes the history files from the local timeline up to the cluster's into pg_wal. Raises ServerError.

    It removes the files of later timelines, as an upstream sends the real ones again, but keeps one that a leader may have
    just begun. Diverged data are left alone: what happens to them depends on the leader.
    """
    line = known.line
    if control is None:
        return
    own, reached = control.last_timeline, Lsn(max(control.checkpoint_lsn, control.minimum_recovery_lsn or 0))
    history = timeline_history.local(instance, own) or TimelineHistory(own)
    if not timelines.agree(history, line) or not timelines.can_follow(line, own, reached):
        return
    wal = instance.wal_dir
    for path in wal.glob("????????.history"):
        found = timelines.parse(int(path.stem, 16), files.read_text(path) or "")
        real = found.timeline <= known.newest and timelines.agree(found, line) and timelines.can_follow(found, own, reached)
        if found.timeline > line.timeline and not real:
            files.remove_if_there(path)
    switches = {switch.timeline: switch for switch in (*line.switches, *history.switches)}
    for timeline in range(own, line.timeline + 1):
        before = [switches[each] for each in sorted(switches) if each < timeline]
        path = wal / f"{timeline:08X}.history"
        found = timelines.parse(timeline, files.read_text(path) or "")
        if before and not (found.switches and timelines.agree(found, line)):
            files.write(path, timelines.show(TimelineHistory(timeline, tuple(before))))
