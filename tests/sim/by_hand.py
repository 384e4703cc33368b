"""What a person does to a member behind its agent's back: with pg_ctl, with SQL, or with the snapshots of its host."""

from pgctl.model.server.server_state import Phase
from tests.sim import modes
from tests.sim.generators import Act
from tests.sim.node import Node
from tests.sim.orders import Strike
from tests.sim.record_agents import DataReverted, OpenedByHand

CRASH_RECOVERY = 3.0
"""Seconds that a server needs if it is started by hand after a crash."""
AGENT_FOLLOWS = 1.0
"""Seconds from that start until the start of the agent, on a host that was off."""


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
    server.start(standby=server.recovers)
    run = server.starts
    if not server.recovers:
        world.note(OpenedByHand(world.now, node.name, world.now + recovers_for, server.names_text))
    world.at(recovers_for, lambda: server.come_up() if server.starts == run else None)
    return True


def _promote(node: Node) -> bool:
    world, server = node.world, node.server
    if not server.standby or server.still:
        return False
    world.note(OpenedByHand(world.now, node.name, world.now, server.names_text))
    server.promote()
    run = server.starts
    world.at(0.5, lambda: server.checkpoint() if server.starts == run and server.writable else None)
    return True


def _alter_system(node: Node) -> bool:
    """Empties synchronous_standby_names in postgresql.auto.conf and reloads, as one does to release waiting commits."""
    server = node.server
    if server.phase not in (Phase.PRIMARY, Phase.STANDBY) or server.still:
        return False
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
    """The host loses its power, and boots from its latest snapshot."""
    world, server = node.world, node.server
    if node.snapshot is None:
        return False
    node.lose_host()
    world.note(DataReverted(world.now, node.name, frozenset(server.wal) - frozenset(node.snapshot.wal)))
    server.replaced, server.cloning = None, False
    server.put_back(node.snapshot)
    server.copy_configuration(node.snapshot)
    world.at(off_for, node.boot)
    return True
