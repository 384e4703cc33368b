"""This module remembers what the last probes of the local server showed: whether its WAL grows, and whether it must stop."""

from typing import NamedTuple

from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Instant


class Progress(NamedTuple):
    """Remembers when the server was seen in each state. A field that ends in `since` is None outside its state."""

    lsn: int | None = None
    """The server's WAL position at the last probe."""
    wal_grew_at: Instant | None = None
    """When a probe last found that the WAL position had advanced."""
    streamed_at: Instant | None = None
    """When this standby was last seen to stream from a leader."""
    seen_primary: bool = False
    """This agent has seen its server as a primary, and has not seen it stream from a leader since."""
    restarted: bool = False
    """The server has been down, or its WAL position has moved back, since it last streamed from a leader."""
    stalled_since: Instant | None = None
    """Since when this standby has neither streamed nor advanced its WAL position."""
    ending_since: Instant | None = None
    """Since when the server has been stopping, or in need of a stop.

    It needs one if it has lost its data directory, or if it hangs and may be a deposed primary.
    """
    remote_lost_since: Instant | None = None
    """Since when this standby leader has had no stream from the remote primary."""


def observe(view: View) -> Progress:
    previous = view.recall(Progress)
    server = view.server
    wal_grew = server.lsn is not None and previous.lsn is not None and server.lsn > previous.lsn
    wal_moved_back = server.lsn is not None and previous.lsn is not None and server.lsn < previous.lsn
    restarts = server.phase in (Phase.DOWN, Phase.STARTING) or wal_moved_back
    streams = server.replication_state == "streaming"
    may_be_deposed = server.phase is Phase.HUNG and view.another_leads and not server.standby_signal
    is_ending = server.phase is Phase.STOPPING or server.lost_data or may_be_deposed
    is_stalled = server.phase is Phase.STANDBY and not (streams or wal_grew)
    return Progress(
        lsn=server.lsn,
        wal_grew_at=view.now if wal_grew else previous.wal_grew_at,
        streamed_at=view.now if view.follows else previous.streamed_at,
        seen_primary=not view.follows and (previous.seen_primary or server.phase is Phase.PRIMARY),
        restarted=not view.follows and (previous.restarted or restarts),
        stalled_since=view.began(previous.stalled_since) if is_stalled else None,
        ending_since=view.began(previous.ending_since) if is_ending else None,
        remote_lost_since=view.began(previous.remote_lost_since) if remote_primary.is_stream_lost(view) else None,
    )
