"""The clients that a switchover disconnects because they would hold it up. Pure.

`postgresql.process.holdups` finds and ends them.
"""

from collections.abc import Sequence

from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase, ServerState
from pgctl.primitives.units import show_seconds

CONFIRM_WITHIN = 1.0
"""Seconds that a stopping primary gives logical consumers to confirm the last changes."""
_NAMED = 3


def of_server(server: ServerState) -> tuple[str, ...]:
    """On a standby the sessions that its replay waits for; on a primary the consumers that have something to confirm."""
    if server.phase is not Phase.PRIMARY:
        return server.replay_blockers
    read = (slot for slot in server.slots if slot.active and slot.type == "logical")
    return tuple(
        f"the logical consumer of the slot {slot.name}"
        for slot in read
        if (slot.confirmed_flush_lsn or 0) < (server.lsn or 0)
    )


def show(clients: Sequence[str]) -> str:
    """The first few of them."""
    more = len(clients) - _NAMED
    return ", ".join(clients[:_NAMED]) + (f" and {more} more" if more > 0 else "")


def forecast(leader: PeerStatus | None, candidate: PeerStatus | None) -> tuple[str, ...]:
    """What becomes of them in a switchover between these members, a sentence each."""
    lines = []
    if leader is not None and leader.holdups:
        within = show_seconds(CONFIRM_WITHIN)
        lines.append(f"Disconnected from {leader.name} unless all is confirmed within {within}: {show(leader.holdups)}.")
    if candidate is not None and candidate.holdups:
        lines.append(f"Disconnected from {candidate.name}, whose replay waits: {show(candidate.holdups)}.")
    return tuple(lines)
