"""This module detects that a standby's replay hangs: it has WAL to replay, does not advance, and PostgreSQL knows no reason.

Such a standby receives and confirms WAL, and may be only a few bytes behind. But queries on it see stale data, and its
promotion would never finish. Paused replay, recovery_min_apply_delay and a recovery conflict do not count as hanging: they
are intended, and a promotion ends them.

Replay also stops before a record of which only a part has arrived, and then reports that it waits for WAL. A startup process
that was frozen during that wait reports the same. So the report is believed only until more WAL arrives and is not replayed.

Known weakness: one record that takes longer than HANGS_AFTER, as the copy of a large database, looks the same until it ends.
"""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import lsns, replay
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, show_duration

HANGS_AFTER = 20.0
"""Replay counts as hanging once it has not advanced for this many seconds."""


class Standstill(NamedTuple):
    """Remembers where replay has stopped, and since when."""

    replay_lsn: Lsn | None = None
    backlog: int = 0
    """The bytes of WAL that were left to replay when replay was first seen at `replay_lsn`."""
    stuck_since: Instant | None = None
    """Since when replay has had a whole record to replay, and has not advanced. It is None if the record may be partial."""
    hangs: bool = False
    """Replay has been stuck for at least HANGS_AFTER seconds."""


def observe(view: View) -> Standstill:
    """Returns the standstill, updated by this cycle's probe. Any advance of the replay begins a new standstill."""
    server = view.server
    standstill = view.recall(Standstill)
    if server.phase is Phase.HUNG or (server.phase is Phase.STANDBY and server.problem):
        return standstill  # the server was not queried
    backlog = replay.backlog(server.lsn, server.replay_lsn)
    has_known_reason = server.replay_paused or server.delayed_by or server.replay_blockers or server.restored_to
    if server.phase is not Phase.STANDBY or not backlog or has_known_reason:
        return Standstill()
    if standstill.replay_lsn != server.replay_lsn:
        standstill = Standstill(server.replay_lsn, backlog)
    if not _has_whole_record(view, standstill, backlog):
        return standstill._replace(stuck_since=None, hangs=False)
    stuck_since = view.now if standstill.stuck_since is None else standstill.stuck_since
    return standstill._replace(stuck_since=stuck_since, hangs=view.now - stuck_since >= HANGS_AFTER)


def _has_whole_record(view: View, standstill: Standstill, backlog: int) -> bool:
    """Returns whether replay, which stands still with `backlog` bytes left, evidently has a whole record to replay."""
    more_wal_has_arrived = backlog > standstill.backlog
    if more_wal_has_arrived:
        return True
    if view.server.awaits_wal:
        return False
    # The startup process seems busy. Without a stream it may only be trying its sources for the rest of a record, so
    # that is no evidence. But a replay that was already stuck when the stream ended is still stuck.
    is_streaming = view.server.replication_state == "streaming"
    was_already_stuck = standstill.stuck_since is not None
    return is_streaming or was_already_stuck


def hangs(view: View) -> bool:
    return view.recall(Standstill).hangs


def problem(view: View) -> str | None:
    """Returns the problem to publish in the member key if replay hangs, or None."""
    replay_lsn = view.recall(Standstill).replay_lsn
    if replay_lsn is None or not hangs(view):
        return None
    return (
        f"its replay hangs at {lsns.show(replay_lsn)}, for more than {show_duration(HANGS_AFTER)} and with WAL at hand: "
        "see what its startup process waits for in pg_stat_activity, and read the server's log"
    )
