"""Which timelines a standby believes in: those that the store names and its upstream sends, never those of the archive.

With `recovery_target_timeline = latest` PostgreSQL follows every history file that the archive holds, also that of a
restored backup which archives to the same place by mistake. A number in place of `latest` could be changed only with a
restart, at each failover. So restore_command gives out no history file (`guarded`). A server that streams gets them from its
upstream, before any WAL of theirs. One that starts, or follows by the archive alone, finds in pg_wal those that the store
knows (`bring`).

Source: PostgreSQL 15, timeline.c; xlogrecovery.c (rescanLatestTimeLine); walreceiver.c (WalRcvFetchTimeLineHistoryFiles).
"""

from pgctl.model import lsn as lsns
from pgctl.model import timeline as timelines
from pgctl.model.lsn import Lsn
from pgctl.model.server import ControlData
from pgctl.model.server_config import KnownTimelines
from pgctl.model.timeline import TimelineHistory
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import timeline_history

_GUARD = "case %f in *.history) exit 1;; esac; "


def guarded(command: str) -> str:
    """A restore_command that brings WAL, but no history file."""
    return _GUARD + command if command else ""


def unguarded(command: str) -> str:
    """The configured command."""
    return command.removeprefix(_GUARD)


def bring(instance: Instance, control: ControlData | None, known: KnownTimelines) -> None:
    """Puts the history files that lead from the timeline of the data here to the cluster's into pg_wal.

    Others of later numbers are removed, for an upstream sends again what is real; but for one that a leader may have opened
    just now. Data that has left the cluster's line is left alone: the leader tells what becomes of it. Raises ServerError.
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
            files.write(path, "".join(f"{each.timeline}\t{lsns.show(each.lsn)}\t{each.reason}\n" for each in before))
