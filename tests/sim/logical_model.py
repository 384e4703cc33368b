"""The logical slots of a simulated server, as PostgreSQL 16 has them.

A standby makes slots of its own, once its leader says which transactions run, and the server moves none past what it has
replayed. Slots that are copied (15) or kept in step by the server (17) are not modelled.
"""

from typing import Any

from pgctl.model.server.server_config import LogicalPlan
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.wal.lsns import Lsn

FEED = "feed"
BEHIND = 20
"""Records that a slot's consumer is behind its server."""


def shown(server: Any, position: Any) -> tuple[Slot, ...]:
    """Rows of pg_replication_slots."""
    return tuple(
        Slot(name, "logical", False, position(at), position(at), "postgres", "pgoutput")
        for name, at in sorted(server.logical.items())
    )


def consume(server: Any) -> None:
    """The consumer of a primary's slots goes on."""
    for name, at in server.logical.items():
        server.logical[name] = max(at, server.flushed - BEHIND)


def maintain(server: Any, plan: LogicalPlan, records: Any, *, hears_leader: bool) -> None:
    """Creates and advances slots. `records` turns a position into a count of records."""
    if server.hung or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return
    for slot in plan.create:
        if server.writable or hears_leader:
            server.logical.setdefault(slot.name, server.flushed)
    for slot, at in plan.advance:
        if slot.name in server.logical:
            server.logical[slot.name] = max(server.logical[slot.name], min(records(Lsn(at)), server.flushed))
