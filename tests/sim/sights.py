"""Looks at the true state of a cluster, and measures what it suffers while a command runs. It changes nothing."""

from bisect import bisect_left
from collections.abc import Mapping
from itertools import pairwise
from typing import Any

from pgctl.dcs import keys
from pgctl.ha.replication.remote_primary import NAME as REMOTE
from pgctl.model.documents import cluster_documents
from pgctl.model.server.server_state import Phase
from pgctl.model.settings import settings_document
from pgctl.model.stored import drains
from tests.sim import changes_model, recovery_model, stored, truth
from tests.sim.record import WritesEnded
from tests.sim.record_procedures import Cost, Effect, MemberSight, Sight
from tests.sim.world import World

EVERY = 0.25
"""Seconds between two looks of a meter."""


def look(world: World) -> Sight:
    world.catch_up()
    rows = world.shared_store.rows
    config = settings_document.read(cluster_documents.read_config(rows[keys.CONFIG].value if keys.CONFIG in rows else "{}"))[
        0
    ]
    leader = stored.holder(world.shared_store)
    drained = drains.read(rows[keys.DRAINS].value) if keys.DRAINS in rows else {}
    synchronous = stored.sync(world.shared_store).standbys if config.synchronous else ()
    parameters = config.postgresql.get("parameters") or {}
    members = {
        name: _of_member(node)._replace(
            is_synchronous=name in synchronous, is_drained=name in drained, is_unaware=not _reports_changes(node, parameters)
        )
        for name, node in world.nodes.items()
    }
    nodes = world.nodes.values()
    remote = world.servers.get(REMOTE)
    sight = Sight(
        leader,
        members,
        serves=_serves(world),
        is_paused=config.pause,
        is_synchronous=config.synchronous,
        is_strict=config.synchronous and config.synchronous_mode_strict,
        is_standby_cluster=config.standby_cluster is not None,
        has_unusable_value=changes_model.UNUSABLE in parameters.values() or any(map(_knows_unusable_value, nodes)),
        remote_accepts_writes=remote is not None and remote.writable and world.linked(leader, REMOTE),
        loop_wait=config.loop_wait,
        ttl=config.ttl,
    )
    return sight._replace(is_sound=_is_sound(world, sight))


def _of_member(node: Any) -> MemberSight:
    server = node.server
    tags = node.tags
    should_stream = not (tags.nostream or server.apply_delay)
    leader = stored.holder(node.world.shared_store)
    is_ruled_out = node.name != leader and not node.world.record.may_confirm(leader, (node.name,))
    return MemberSight(
        phase=server.phase,
        receives=_receives(node),
        should_stream=should_stream,
        is_plain=should_stream and not (tags.nofailover or tags.nosync or tags.replicatefrom or is_ruled_out),
        runs_patroni=node.patroni is not None,
        is_well=node.listens and not node.frozen and node.reaches_dcs and not node.has_fault,
        is_restored=bool(recovery_model.target_of(node)),
        starts=server.born,
        clones=node.clones,
        changes=server.changes.at_next_start(standby=server.standby),
        pending=_reported_as_pending(node),
        has_old_binaries=server.running and server.changes.are_binaries_replaced,
    )


def _reported_as_pending(node: Any) -> frozenset[str]:
    if not node.listens or (node.patroni and "pending_restart" not in node.patroni.status()):
        return frozenset()
    return frozenset(f"{each.name}={each.new}" for each in node.agent.shown.server.pending_restart)


def _knows_unusable_value(node: Any) -> bool:
    return node.server.changes.is_unusable or (node.listens and node.agent.shown.server.failed_start is not None)


def _reports_changes(node: Any, parameters: Mapping[str, object]) -> bool:
    """Returns whether the member has noticed each parameter that differs from the cluster's settings."""
    wanted = {f"{name}={parameters.get(name, default)}" for name, default in changes_model.DEFAULTS.items()}
    in_effect = {f"{name}={value}" for name, value in node.server.changes.in_effect.items()}
    return wanted - in_effect == _reported_as_pending(node)


def _receives(node: Any) -> bool:
    server = node.server
    upstream = node.world.servers.get(server.upstream)
    return server.standby and server.streams and upstream.serves and not node.world.replication.is_silent(server, upstream)


def _serves(world: World) -> bool:
    leader = world.nodes.get(stored.holder(world.shared_store))
    if leader is None:
        return False
    return truth.commits(world, leader.server) or (_receives(leader) and leader.server.upstream not in world.nodes)


def _is_sound(world: World, sight: Sight) -> bool:
    standbys = [member for name, member in sight.members.items() if name != sight.leader]
    are_up = all(each.phase is Phase.STANDBY and (each.receives or not each.should_stream) for each in standbys)
    could_be_synchronous = any(each.is_plain and not each.is_drained for each in standbys)
    needs_synchronous = sight.is_synchronous and could_be_synchronous and not sight.is_standby_cluster
    is_protected = not needs_synchronous or any(each.is_synchronous and each.is_plain for each in standbys)
    is_busy = has_job(world) or stored.failover_request(world.shared_store) is not None
    are_well = all(each.is_well for each in sight.members.values()) and all(truth.etcd_members(world).values())
    return sight.serves and are_up and are_well and is_protected and not (is_busy or sight.is_paused)


def _primary(world: World) -> Any:
    """Returns the server of the member that accepts writes. Of several, it is that of the leader."""
    leader = stored.holder(world.shared_store)
    writable = (node.server for node in world.nodes.values() if node.server.writable)
    return max(writable, key=lambda server: server.name == leader, default=None)


def has_job(world: World) -> bool:
    return any(node.alive and node.agent.services.jobs.running is not None for node in world.nodes.values())


class Meter:
    """It measures from its creation until `end`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._began = world.now
        self._before = look(world)
        self._former_wal = set(primary.wal) if (primary := _primary(world)) else set()
        self._needless_downtime = 0.0
        self._disturbed: set[str] = set()
        self._leaders: set[str] = set()
        self._has_ended = False
        self.busy_at = [world.now]
        """At these times an agent had a job."""
        self._measure()

    def _measure(self) -> None:
        world = self._world
        if self._has_ended:
            return
        world.catch_up()
        servers = [node.server for node in world.nodes.values()]
        if has_job(world) or any(each.phase in (Phase.STARTING, Phase.STOPPING) for each in servers):
            self.busy_at.append(world.now)
        elif not any(each.writable for each in world.servers.values()):
            self._needless_downtime += EVERY
        received = (name for name, member in self._before.members.items() if member.receives)
        self._disturbed.update(name for name in received if not _receives(world.nodes[name]))
        if _serves(world):
            self._leaders.add(stored.holder(world.shared_store))
        world.in_thread(EVERY, self._measure)

    def end(self, announced: str = "") -> Effect:
        world = self._world
        self._measure()
        self._has_ended = True
        acknowledged = world.record.acknowledged
        meanwhile = acknowledged[bisect_left(acknowledged, (self._began,)) :]
        gaps = pairwise((self._began, *(at for at, _, _ in meanwhile), world.now))
        primary = _primary(world)
        own = ((at, number) for at, number, member in acknowledged if member != REMOTE)
        to_keep = {number for at, number in own if at >= self._began or number in self._former_wal}
        lost = to_keep.difference(primary.wal) if primary else set()
        logs = (log for server in world.servers.values() for log in (server.wal, *server.kept_logs))
        cost = Cost(
            interruptions=sum(isinstance(each, WritesEnded) and each.at >= self._began for each in world.record.events),
            longest_gap=max(until - since for since, until in gaps),
            needless_downtime=self._needless_downtime,
            lost_commits=len(lost),
            destroyed_commits=len(lost.difference(*logs)),
            disturbed=frozenset(self._disturbed),
            leaders=frozenset(self._leaders),
        )
        return Effect(self._before, look(world), cost, announced)
