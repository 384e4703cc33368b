"""The work that a batch job leaves to a server: dirty buffers for its checkpointer, and WAL for a standby to replay.

Without a batch job both take no time. An immediate checkpoint keeps the checkpointer from reading its configuration, and
only the checkpointer turns the waiting for standbys on or off. A checkpoint recycles the WAL that no slot retains.
Source: PostgreSQL 15, checkpointer.c (CheckpointWriteDelay, UpdateSharedMemoryConfig), xlog.c (KeepLogSeg).
"""

from typing import Any

from tests.sim.postgres_model import Server
from tests.sim.record_agents import WaitingDelayed

TICK = 0.25
"""Seconds between two steps of a checkpoint, or of replay."""


def run_batch_job(world: Any, primary: Server, seconds: float, lasts: float) -> bool:
    """Leaves `seconds` of work for each checkpointer, right after a checkpoint. A spread one ends after `lasts`."""
    if not primary.writable:
        return False
    for server in (primary, *world.replication.followers(primary)):
        if server.redo is None:
            server.redo = primary.flushed
            server.dirty = seconds
            world.at(lasts, lambda server=server: end_spread_checkpoint(world, server))
    return True


def end_spread_checkpoint(world: Any, server: Server) -> None:
    server.dirty = 0.0
    if server.running:
        server.recycle()
    else:
        world.at(5.0, lambda: end_spread_checkpoint(world, server))


def delay_replay(world: Any, primary: Server, seconds: float) -> bool:
    """Gives every standby of that primary so many seconds of WAL to replay."""

    def replay(server: Server) -> None:
        server.backlog = max(0.0, server.backlog - TICK)
        if server.backlog:
            world.at(TICK, lambda: replay(server))

    standbys = [server for server in world.replication.followers(primary) if not server.backlog]
    for server in standbys:
        server.backlog = seconds
        replay(server)
    return bool(standbys)


def force_checkpoint(world: Any, server: Server) -> None:
    """Begins an immediate checkpoint, unless one runs. It ends with the server."""
    run = server.starts
    unapplied_for = 0.0

    def write() -> None:
        nonlocal unapplied_for
        if server.starts != run or not server.running:
            return
        if server.dirty:
            server.dirty = max(0.0, server.dirty - TICK)
            unapplied_for += TICK if server.names.names and not server.waits else 0.0
            world.at(TICK, write)
            return
        server.checkpointing = False
        server.apply_names()
        if server.writable:
            server.checkpoint()
        if unapplied_for:
            world.note(WaitingDelayed(world.now, server.name, unapplied_for))

    if not server.checkpointing:
        server.checkpointing = True
        write()
