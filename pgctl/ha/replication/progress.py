"""How the server here has fared over the last probes: whether it is about to end, and whether its WAL grows. Pure."""

from typing import NamedTuple

from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Instant


class Progress(NamedTuple):
    """The fields that end in `since` are None while their condition does not hold."""

    lsn: int | None = None
    wal_grew_at: Instant | None = None
    """The last probe that found the position further on than the one before."""
    streamed_at: Instant | None = None
    """When this standby was last seen to stream from a leader."""
    seen_primary: bool = False
    """This agent has seen its server as a primary."""
    stalled_since: Instant | None = None
    """This standby neither streams nor makes progress."""
    ending_since: Instant | None = None
    """The server is stopping, or must not run on: it has lost its data directory, or hangs and may be a deposed primary."""
    remote_lost_since: Instant | None = None
    """This standby leader gets no stream from the remote primary."""


def observe(view: View) -> Progress:
    last, server = view.recall(Progress), view.server
    grew = server.lsn is not None and last.lsn is not None and server.lsn > last.lsn
    streams = server.replication_state == "streaming"
    may_be_deposed = server.phase is Phase.HUNG and view.another_leads and not server.standby_signal
    is_to_end = server.phase is Phase.STOPPING or server.lost_data or may_be_deposed
    return Progress(
        lsn=server.lsn,
        wal_grew_at=view.now if grew else last.wal_grew_at,
        streamed_at=view.now if view.follows else last.streamed_at,
        seen_primary=last.seen_primary or server.phase is Phase.PRIMARY,
        stalled_since=view.began(last.stalled_since) if server.phase is Phase.STANDBY and not (streams or grew) else None,
        ending_since=view.began(last.ending_since) if is_to_end else None,
        remote_lost_since=view.began(last.remote_lost_since) if remote_primary.stream_lost(view) else None,
    )
