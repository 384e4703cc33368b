"""Keeps what was true of each member, and when. Statements are compared with that. It changes nothing in the world."""

from collections import defaultdict
from typing import Any

from pgctl.dcs import keys
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import drains
from tests.sim import recovery_model, stored
from tests.sim.agent import LOOP
from tests.sim.logical_model import FEED
from tests.sim.postgres_model import RECORD, Server
from tests.sim.record import LeaseEndedEarly
from tests.sim.record_statements import BEHIND, MemberTruth, Truth


class TruthLog:
    """It must see a member whenever the agent probes its server, or it would miss a short state that the agent reports."""

    def __init__(self, world: Any) -> None:
        self._world = world
        self._last_seen: dict[str, dict[MemberTruth, float]] = defaultdict(dict)
        self._present: dict[str, MemberTruth] = {}
        self._last_holder: str | None = None
        self._last_primary: str | None = None
        self._cycle = 0.0
        self._ttl = 0.0
        # A lock may be lost between two probes. The store tells of a change before it has the new value.
        world.shared_store.listeners.append(lambda changed: keys.LEADER in changed and world.at(0.0, self._note_holder))

    def _note_holder(self) -> None:
        self._last_holder = stored.holder(self._world.shared_store) or self._last_holder

    def note_all(self) -> None:
        for node in self._world.nodes.values():
            self.note(node)

    def note(self, node: Any) -> None:
        """Notes the member's state. The one before it counts as true until now."""
        self._note_holder()
        if node.server.writable and node.name == self._last_holder:
            self._last_primary = node.name
        state = self._state_of(node)
        last_seen = self._last_seen[node.name]
        last_seen[self._present.get(node.name, state)] = self._world.now
        last_seen[state] = self._world.now
        self._present[node.name] = state
        if state.has_lock and node.alive and (cluster := node.agent.shown.cluster) and cluster.config:
            self._cycle = max(self._cycle, cluster.settings.loop_wait + cluster.settings.retry_timeout)
            self._ttl = max(self._ttl, cluster.settings.ttl)

    def read(self) -> Truth:
        world = self._world
        self.note_all()
        members = {name: {state: world.now - at for state, at in seen.items()} for name, seen in self._last_seen.items()}
        is_paused = stored.paused(world.shared_store)
        is_broken = any(
            isinstance(each, LeaseEndedEarly) and world.now - each.at < self._ttl for each in world.record.events
        )
        return Truth(members, self._cycle, self._ttl, _lags(world), etcd_members(world), is_paused, is_broken)

    def _state_of(self, node: Any) -> MemberTruth:
        world = self._world
        server = node.server
        missing = _end_of_wal(world) - server.flushed
        upstream = world.servers.get(server.upstream)
        marks = world.shared_store.rows.get(keys.DRAINS)
        return MemberTruth(
            phase=server.phase,
            timeline=server.timeline,
            streams=server.standby and server.streams,
            has_silent_upstream=upstream is not None and world.replication.is_silent(server, upstream),
            is_behind=missing * RECORD > BEHIND or bool(server.unreplayed or server.backlog or server.held_back),
            follows_archive=server.standby and server.follows_archive,
            commits=commits(world, server),
            has_lock=stored.holder(world.shared_store) == node.name,
            had_lock_last=node.name in (self._last_holder, self._last_primary),
            is_in_sync_key=node.name in stored.sync(world.shared_store).standbys,
            agent_answers=node.listens and not node.frozen,
            reaches_dcs=node.reaches_dcs,
            has_key=f"members/{node.name}" in world.shared_store.rows,
            loop_hangs=node.alive and world.now < node.agent.process.held_until.get(LOOP, 0.0),
            has_logical_slot=FEED in server.logical,
            has_job=node.alive and node.agent.services.jobs.running is not None,
            is_drained=marks is not None and node.name in drains.read(marks.value),
            is_restored=bool(recovery_model.target_of(node)),
            has_fault=node.has_fault
            or server.changes.has_failed
            or bool(node.slow_store or world.cut_links or world.cut_ways),
        )


def etcd_members(world: Any) -> dict[str, bool]:
    """Returns whether each member of the cluster's own etcd runs, and is part of a quorum."""
    return {name: world.dcs_server_answers(name, name) for name in world.voters}


def commits(world: Any, server: Server) -> bool:
    """Returns whether a commit on that server would be acknowledged."""
    if not server.writable or server.still or server.disk_hangs or server.postmaster_hangs:
        return False
    followers = world.replication.followers(server)
    confirms = {each.name: int(not each.stalled and not world.replication.is_silent(each, server)) for each in followers}
    return not server.names.names or bool(server.names.confirmed(confirms))


def _end_of_wal(world: Any) -> int:
    """Returns the position that a standby should reach. A former primary may have more WAL, which the leader never had."""
    leader = world.servers.get(stored.holder(world.shared_store))
    if leader is not None and leader.writable:
        return leader.flushed
    return max(server.flushed for server in world.servers.values())


def _lags(world: Any) -> dict[str, int]:
    positions = {name: found for name, node in world.nodes.items() if (found := node.server.positions())}
    ends = [each.lsn for each in positions.values() if each.phase is Phase.PRIMARY]
    if len(ends) != 1:
        return {}
    return {name: max(0, ends[0] - each.replay_lsn) for name, each in positions.items() if each.replay_lsn}
