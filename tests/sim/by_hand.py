"""What a person does to a member behind its agent's back: with pg_ctl, with SQL, or with the snapshots of its host."""

from pgctl.model.server.server_state import Phase
from tests.sim import modes, stored
from tests.sim.generators import Act
from tests.sim.node import Node
from tests.sim.orders import Strike
from tests.sim.postgres_model import records
from tests.sim.record import GuardsReleased
from tests.sim.record_agents import AlteredByHand, DataReverted, OpenedByHand

CRASH_RECOVERY = 3.0
"""Seconds that a server needs if it is started by hand after a crash."""
AGENT_FOLLOWS = 1.0
"""Seconds from that start until the start of the agent, on a host that was off."""
REACTION = 1.0
"""Seconds from an agent's look at its server until what it then does has taken effect."""


def strikes(act: Act, node: Node) -> dict[str, Strike]:
    """Returns what an act on a member comes to, by its kind."""
    return {
        modes.START_BY_HAND: lambda: _start(node),
        modes.PROMOTE_BY_HAND: lambda: _promote(node),
        modes.ALTER_SYSTEM: lambda: _alter_system(node),
        modes.TAKE_SNAPSHOT: lambda: _take_snapshot(node),
        modes.REVERT: lambda: _revert(node, act.lasts),
    }


def _start(node: Node) -> bool:
    """Starts a stopped server as what its files say. A host that is off is switched on for that."""
    world, server = node.world, node.server
    if server.phase is not Phase.DOWN or server.restored or node.lasting_fault == "lose host":
        return False
    if not node.host_up:
        node.host_up = True
        server.appear()
        world.at(AGENT_FOLLOWS, node.start_agent)
    recovers_for = 0.1 if server.shut_down else CRASH_RECOVERY
    node.postmaster_began = node.clock.now()
    server.apart = server.apart or (server.closed_to_clients and not server.recovers)
    server.start(standby=server.recovers)
    run = server.starts
    if not server.recovers:
        _note_opening(node, recovers_for)
    world.at(recovers_for, lambda: server.come_up() if server.starts == run else None)
    return True


def _promote(node: Node) -> bool:
    world, server = node.world, node.server
    if not server.standby or server.still:
        return False
    _note_opening(node, 0.0)
    server.promote(how="promoted by hand")
    node.timeline_by_hand = server.timeline
    run = server.starts
    world.at(0.5, lambda: server.checkpoint() if server.starts == run and server.writable else None)
    return True


def _note_opening(node: Node, delay: float) -> None:
    """Notes that the server is about to accept writes. No invariant counts it until an agent can have stopped it."""
    world = node.world
    run = node.server.starts
    excused_for = delay + _time_to_notice(node)
    world.note(OpenedByHand(world.now, node.name, world.now + excused_for, node.server.names_text))
    world.note(GuardsReleased(world.now, node.name, True))

    def end_excuse() -> None:
        is_paused = node.agent.settings.pause
        if not is_paused and (node.server.starts == run or not node.server.writable):
            world.note(GuardsReleased(world.now, node.name, False))

    world.at(excused_for, end_excuse)


def _time_to_notice(node: Node) -> float:
    """No event tells an agent what a person has done. It finds out in its next cycle, which may first wait for the DCS."""
    settings = node.agent.settings
    return settings.loop_wait + settings.retry_timeout + REACTION


def _alter_system(node: Node) -> bool:
    """Empties synchronous_standby_names in postgresql.auto.conf and reloads, as one does to release waiting commits."""
    server = node.server
    if server.phase not in (Phase.PRIMARY, Phase.STANDBY) or server.still:
        return False
    node.world.note(AlteredByHand(node.world.now, node.name, node.world.now + _time_to_notice(node)))
    server.altered_names = ""
    server.reload()
    return True


def _take_snapshot(node: Node) -> bool:
    if node.server.phase is Phase.EMPTY:
        return False
    node.snapshot = node.server.snapshot()
    node.snapshot.copy_configuration(node.server)
    return True


def _revert(node: Node, off_for: float) -> bool:
    """The host loses its power, and boots from its latest snapshot. If it is never off, only the server crashes."""
    world, server = node.world, node.server
    if node.snapshot is None:
        return False
    if off_for:
        node.lose_host()
    else:
        node.crash_server()
    node.forgotten = frozenset(server.wal).difference(node.snapshot.wal)
    copies = {name: node.forgotten.intersection(other.server.wal) for name, other in node.peers.items()}
    is_shown = records(stored.known_position(world.shared_store, node.name)) > len(node.snapshot.wal)
    world.note(DataReverted(world.now, node.name, node.forgotten, copies, is_shown))
    server.replaced, server.cloning = None, False
    server.put_back(node.snapshot)
    server.copy_configuration(node.snapshot)
    if off_for:
        world.at(off_for, node.boot)
    return True
