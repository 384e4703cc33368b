"""Who could serve clients now, judged from outside by the faults that are at work. The invariant of liveness rests on it.

A member is *sound* if its agent runs and reaches a quorum of the DCS, however slowly, and nothing is wrong with its host.
Its server need not run. It is *absent* if its host or its agent is gone, or cut off from the DCS. Anything between the two,
such as a full disk, may delay the cluster for as long as the settings allow, so nothing is claimed meanwhile.
"""

from dataclasses import replace
from itertools import combinations

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Seconds
from tests.sim import spread
from tests.sim.node import Node
from tests.sim.record import ActBegan, Reachable
from tests.sim.world import World

EVERY = 0.5
"""Seconds between two looks."""


class Reachability:
    """Notes each change in the record. `admin` reads the DCS."""

    def __init__(self, world: World, admin: ClusterStore) -> None:
        self._world = world
        self._admin = admin
        self._cluster = admin.read(budget=Seconds(1))
        self._last: tuple[object, ...] = ()
        self._outage: int | None = None
        """The place in the record of the loss of the quorum that is under way."""

    def look(self) -> None:
        world = self._world
        if self._admin.revision != world.shared_store.revision or self._cluster.config is None:
            self._cluster = self._admin.read(budget=Seconds(1), event_history=False)
        self._note_lost_quorum()
        present = [node for node in world.nodes.values() if not _absent(node)]
        sound = all(map(self._sound, present)) and all(_linked(*pair) for pair in combinations(present, 2))
        names = frozenset(node.name for node in present)
        now = (names, sound and _can_serve(world, self._cluster, names), self._cluster.settings.ttl)
        if now != self._last:
            self._last = now
            world.note(Reachable(world.now, *now))
        world.at(EVERY, self.look)

    def _sound(self, node: Node) -> bool:
        server, world = node.server, self._world
        of_another_cluster = server.identifier not in (None, self._cluster.known_identifier)
        foreign = of_another_cluster or server.timeline in world.foreign_timelines
        return not (node.has_fault or foreign or self._awaits_operator(node))

    def _awaits_operator(self, node: Node) -> bool:
        """A standby that was promoted by hand may wait for `pgctl failover`.

        It leads by itself only if its agent saw the promotion, and reads a timeline history that the model does not show.
        `test_dead_ends` plays that case.
        """
        return node.server.timeline == node.timeline_by_hand > self._cluster.history.timeline

    def _note_lost_quorum(self) -> None:
        """A DCS on the members' hosts fails with them. To the other invariants that is a fault like any other."""
        world, events = self._world, self._world.record.events
        if all(world.dcs_server_answers(name, name) for name in world.voters if world.host_runs(name)):
            self._outage = None
        elif self._outage is None:
            self._outage = len(events)
            world.note(ActBegan(world.now, "cut store from all", "", world.now + EVERY))
        else:
            events[self._outage] = replace(events[self._outage], until=world.now + EVERY)


def _absent(node: Node) -> bool:
    return not node.alive or node.frozen or not node.reaches_dcs


def _linked(one: Node, other: Node) -> bool:
    return one.world.reaches(one.name, other.name) and one.world.reaches(other.name, one.name)


def _can_serve(world: World, cluster: Cluster, present: frozenset[str]) -> bool:
    """Whether one of these members has every commit, can know that, and is allowed to commit without the others."""
    settings, sync, record = cluster.settings, cluster.sync, world.record
    if settings.pause or settings.standby_cluster is not None or cluster.upgrade.open or cluster.upgrade.keeper:
        return False
    able = (spread.of(world)[0] or frozenset()) & present - record.nofailover
    drained = {name for name, drain in cluster.drains.items() if drain.complete}
    able = {name for name in able - drained if world.servers[name].timeline >= cluster.history.timeline}
    if settings.failsafe_mode and cluster.failsafe is not None:
        able &= cluster.failsafe.keys()
    if not settings.synchronous:
        return bool(able)
    # The vote of a member that lacks what it has confirmed proves nothing.
    stale = {name for name, node in world.nodes.items() if node.forgotten and not node.forgotten <= {*node.server.wal}}
    enough_votes = len(present.intersection(sync.standbys) - stale) > sync.quorum
    able = {name for name in able if sync.leads(name) or (sync.is_standby(name) and enough_votes)}
    standbys = present.difference(cluster.drains)
    return any(not settings.synchronous_mode_strict or record.may_confirm(name, standbys) for name in able)
