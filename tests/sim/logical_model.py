"""The logical slots of a simulated server, as PostgreSQL 16 and 17 have them.

A standby makes slots of its own, once its leader says which transactions run, and the server moves none past what it has
replayed. On 17 it synchronizes its upstream's failover slots instead. Slots that are copied (15) are not modelled. The
consumer gets each record as soon as the primary has flushed it, and confirms it later. Through a failover slot it gets only
what the slots in synchronized_standby_slots have reached.
"""

from collections.abc import Iterable
from typing import Any

from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import LogicalPlan, LogicalResult, SlotPlan, StreamsToStop
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.wal.lsns import Lsn

FEED = "feed"
BEHIND = 20
"""Records that a slot's consumer is behind its server."""


def shown(server: Any, position: Any) -> tuple[Slot, ...]:
    """Rows of pg_replication_slots."""
    return tuple(
        Slot(name, "logical", False, position(at), position(at), "postgres", "pgoutput",
             failover=name in server.failover_slots, synced=name in server.synced_slots)
        for name, at in sorted(server.logical.items())
    ) + tuple(Slot(name, "physical", False) for name in sorted(server.placeholders))  # fmt: skip


def consume(server: Any) -> None:
    """The consumer of a primary's slots goes on."""
    awaited = server.awaited_slots if FEED in server.failover_slots else ()
    count = min([server.flushed, *(server.slots.get(name, 0) for name in awaited)])
    for name, at in server.logical.items():
        if not name.startswith(saved_slots.PREFIX):
            server.logical[name] = max(at, count - BEHIND)
    if FEED in server.logical and count:
        sent = (server.timeline, count, server.wal[count - 1])
        server.sent = max(sent, server.sent) if count < server.flushed else sent


def synchronize(server: Any, source: Any) -> None:
    """The slot sync worker of a standby copies the failover slots of the primary from which it streams."""
    if not (server.conf and server.conf.sync_slots and source.writable):
        return
    theirs = source.failover_slots & source.logical.keys()
    for name in server.synced_slots - theirs:
        drop(server, name)
    for name in theirs - (server.logical.keys() - server.synced_slots) - server.placeholders:
        if source.logical[name] <= server.flushed:
            server.logical[name] = source.logical[name]
            server.failover_slots.add(name)
            server.synced_slots.add(name)


def drop(server: Any, name: str) -> int | None:
    """Removes a logical slot, and returns its position."""
    server.failover_slots.discard(name)
    server.synced_slots.discard(name)
    return server.logical.pop(name, None)


def stop(server: Any, streams: StreamsToStop, fork: Lsn) -> None:
    """A promotion replaces these slots by placeholders."""
    for name in streams.slots:
        at = drop(server, name)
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
            server.failover_slots.update([slot.name] if slot.failover else [])
    server.failover_slots.update(server.logical.keys() & set(plan.make_failover))
    for slot, at in plan.advance:
        if slot.name in server.logical:
            server.logical[slot.name] = max(server.logical[slot.name], min(records(Lsn(at)), server.flushed))


def compare(server: Any, leader: Any, plan: LogicalPlan) -> LogicalResult:
    """Reads the leader's slots, and lets the standby's own slots give way to synchronized ones."""
    for name in leader.failover_slots.intersection(plan.make_synced, server.logical):
        if server.standby and server.logical[name] <= leader.logical[name] <= server.flushed:
            server.failover_slots.add(name)
            server.synced_slots.add(name)
    names = [name for name in plan.check_failover if name in leader.logical]
    failover = tuple(name for name in names if name in leader.failover_slots)
    return LogicalResult(failover=failover, not_failover=tuple(name for name in names if name not in failover))
