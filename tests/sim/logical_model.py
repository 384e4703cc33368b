"""The logical slots of a simulated server, as PostgreSQL 16 has them.

A standby makes slots of its own, once its leader says which transactions run, and the server moves none past what it has
replayed. Slots that are copied (15) or kept in step by the server (17) are not modelled. The consumer gets
each record as soon as the primary has flushed it, and confirms it later.
"""

from collections.abc import Iterable
from typing import Any

from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import LogicalPlan, SlotPlan, StreamsToStop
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
    ) + tuple(Slot(name, "physical", False) for name in sorted(server.placeholders))


def consume(server: Any) -> None:
    """The consumer of a primary's slots goes on."""
    for name, at in server.logical.items():
        if not name.startswith(saved_slots.PREFIX):
            server.logical[name] = max(at, server.flushed - BEHIND)
    if FEED in server.logical and server.flushed:
        server.sent = (server.timeline, server.flushed, server.wal[server.flushed - 1])


def stop(server: Any, streams: StreamsToStop, fork: Lsn) -> None:
    """A promotion replaces these slots by placeholders."""
    for name in streams.slots:
        at = server.logical.pop(name, None)
        if at is not None and name in streams.saved:
            server.logical[saved_slots.name(name, streams.timeline, fork)] = at
        server.placeholders.add(name)


def resume(server: Any, plan: SlotPlan) -> bool:
    """Saved copies replace their placeholders. Returns whether there was any."""
    copies = {slot.name: copy for slot, copy in plan.resume if copy in server.logical}
    for name, copy in copies.items():
        server.logical[name] = server.logical.pop(copy)
        server.placeholders.discard(name)
    return bool(copies)


def gap(promoted: Any, servers: Iterable[Any]) -> str | None:
    """Returns the gap after which the consumer continues on this server, "" if none, and None if it gets an error."""
    _timeline, count, record = max(server.sent for server in servers)
    if FEED not in promoted.logical or not count:
        return None
    if promoted.wal[count - 1 : count] != [record]:
        return f"it has got {count} records, and the server has {len(promoted.wal)}, or others"
    return f"it has got {count} records, and the slot begins later" if promoted.logical[FEED] > count else ""


def maintain(server: Any, plan: LogicalPlan, records: Any, *, hears_leader: bool) -> None:
    """Creates and advances slots. `records` turns a position into a count of records."""
    if server.hung or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
        return
    for slot in plan.create:
        if (server.writable or hears_leader) and slot.name not in server.placeholders:
            server.logical.setdefault(slot.name, server.flushed)
    for slot, at in plan.advance:
        if slot.name in server.logical:
            server.logical[slot.name] = max(server.logical[slot.name], min(records(Lsn(at)), server.flushed))
