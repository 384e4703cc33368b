"""Whether the replay of this standby hangs: it stands still with WAL at hand, and PostgreSQL knows no reason. Pure.

Such a standby receives and confirms WAL, and may be only a few bytes behind. But its rows grow old, and its promotion would
not end. A pause, recovery_min_apply_delay and a recovery conflict are reasons: they are intended, and a promotion ends them.

Replay also stands before a record of which only a part has arrived, and then says that it waits for WAL. A process that was
stopped in that wait says the same, so it is believed only until more WAL arrives in vain.

Known weakness: one record that takes longer than HANGS_AFTER, as the copy of a large database, looks the same until it ends.
"""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import lsns, replay
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant, show_duration

HANGS_AFTER = 20.0
"""Seconds."""


class Standstill(NamedTuple):
    """The position at which replay stands, and the bytes that it had left when it was first seen there."""

    at: Lsn | None = None
    left: int = 0
    since: Instant | None = None
    """Since when it is known to have a whole record to replay."""
    hangs: bool = False


def observe(view: View) -> Standstill:
    server, last = view.server, view.recall(Standstill)
    if server.phase is Phase.HUNG or (server.phase is Phase.STANDBY and server.problem):
        return last  # the server was not queried
    left = replay.left(server.lsn, server.replay_lsn)
    explained = server.replay_paused or server.delayed_by or server.replay_blockers or server.restored_to
    if server.phase is not Phase.STANDBY or not left or explained:
        return Standstill()
    if last.at != server.replay_lsn:
        last = Standstill(server.replay_lsn, left)
    # Without a stream, replay tries its sources in turn for the rest of a record, and so seems busy.
    busy = not server.awaits_wal and (server.replication_state == "streaming" or last.since is not None)
    since = view.began(last.since) if busy or left > last.left else None
    return last._replace(since=since, hangs=view.since(since) >= HANGS_AFTER)


def hangs(view: View) -> bool:
    return view.recall(Standstill).hangs


def problem(view: View) -> str | None:
    at = view.recall(Standstill).at
    if at is None or not hangs(view):
        return None
    return (
        f"its replay hangs at {lsns.show(at)}, for more than {show_duration(HANGS_AFTER)} and with WAL at hand: "
        "see what its startup process waits for in pg_stat_activity, and read the server's log"
    )
