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
from tests.sim import changes_model, patroni_model, recovery_model, stored, truth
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
    leader = _leader(world)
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
    is_steady = _is_steady(world, sight)
    return sight._replace(is_steady=is_steady, is_sound=is_steady and _is_whole(world, sight))


def _leader(world: World) -> str | None:
    without_lock = (name for name, node in world.nodes.items() if node.leads_in_failsafe_mode)
    return stored.holder(world.shared_store) or next(without_lock, None)


def _of_member(node: Any) -> MemberSight:
    server = node.server
    tags = node.tags
    should_stream = not (tags.nostream or server.apply_delay)
    leader = _leader(node.world)
    is_ruled_out = node.name != leader and not node.world.record.may_confirm(leader, (node.name,))
    return MemberSight(
        phase=server.phase,
        receives=_receives(node),
        should_stream=should_stream,
        is_plain=should_stream and not (tags.nofailover or tags.nosync or tags.replicatefrom or is_ruled_out),
        runs_patroni=node.patroni is not None,
        hides_what_is_pending=node.patroni is not None and node.patroni.version == patroni_model.OLD,
        is_well=node.listens and not node.frozen and node.reaches_dcs and not node.has_fault,
        is_restored=bool(recovery_model.target_of(node)),
        has_lasting_fault=bool(node.lasting_fault),
        site=node.world.record.sites.get(node.name),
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
    leader = world.nodes.get(_leader(world))
    if leader is None:
        return False
    return truth.commits(world, leader.server) or (_receives(leader) and leader.server.upstream not in world.nodes)


def _is_steady(world: World, sight: Sight) -> bool:
    if has_job(world) or stored.failover_request(world.shared_store) is not None:
        return False
    struck = {name for name, each in sight.members.items() if each.has_lasting_fault}
    others = {name: each for name, each in sight.members.items() if name not in struck}
    if not all(each.is_well for each in others.values()):
        return False
    if sight.is_paused:
        return True
    if sight.leader is None:
        return bool(struck) and not sight.candidates
    standbys = {name: each for name, each in others.items() if name != sight.leader and not each.is_restored}
    are_up = all(
        each.phase is Phase.STANDBY and (each.receives or not each.should_stream or world.servers[name].upstream in struck)
        for name, each in standbys.items()
    )
    candidates = sight.candidates & standbys.keys()
    needs_synchronous = sight.is_synchronous and candidates and not sight.is_standby_cluster
    is_protected = not needs_synchronous or any(each.is_synchronous and each.is_plain for each in sight.members.values())
    lacks_standby = sight.is_strict and not candidates
    return are_up and is_protected and (sight.serves or lacks_standby or sight.is_standby_cluster)


def _is_whole(world: World, sight: Sight) -> bool:
    are_in_service = not any(each.has_lasting_fault or each.is_restored for each in sight.members.values())
    return sight.serves and are_in_service and all(truth.etcd_members(world).values()) and not sight.is_paused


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
        self._diverged: set[str] = set()
        self._leaders: set[str] = set()
        self._has_ended = False
        self.busy_at = [world.now]
        """At these times an agent had a job."""
        self._repeat()

    def _repeat(self) -> None:
        if not self._has_ended:
            self._measure()
            self._world.in_thread(EVERY, self._repeat)

    def _measure(self) -> None:
        world = self._world
        world.catch_up()
        servers = [node.server for node in world.nodes.values()]
        if has_job(world) or any(each.phase in (Phase.STARTING, Phase.STOPPING) for each in servers):
            self.busy_at.append(world.now)
        elif not any(each.writable for each in world.servers.values()):
            self._needless_downtime += EVERY
        received = (name for name, member in self._before.members.items() if member.receives)
        self._disturbed.update(name for name in received if not _receives(world.nodes[name]))
        if primary := _primary(world):
            readers = (each for each in servers if each.follows_archive)
            self._diverged.update(each.name for each in readers if each.wal != primary.wal[: len(each.wal)])
        if _serves(world):
            self._leaders.add(_leader(world))

    def end(self) -> Effect:
        self._has_ended = True
        return self.read()

    def read(self) -> Effect:
        """Returns the effect so far."""
        world = self._world
        self._measure()
        acknowledged = world.record.acknowledged
        meanwhile = acknowledged[bisect_left(acknowledged, (self._began,)) :]
        gaps = pairwise((self._began, *(at for at, _, _ in meanwhile), world.now))
        since, until = max(gaps, key=lambda gap: gap[1] - gap[0])
        primary = _primary(world)
        own = ((at, number) for at, number, member in acknowledged if member != REMOTE)
        to_keep = {number for at, number in own if at >= self._began or number in self._former_wal}
        lost = to_keep.difference(primary.wal) if primary else set()
        logs = (log for server in world.servers.values() for log in (server.wal, *server.kept_logs))
        cost = Cost(
            interruptions=sum(isinstance(each, WritesEnded) and each.at >= self._began for each in world.record.events),
            longest_gap=until - since,
            slow_by_chance=sum(max(0.0, min(end, until) - max(begin, since)) for begin, end in world.slow_steps),
            needless_downtime=self._needless_downtime,
            lost_commits=len(lost),
            destroyed_commits=len(lost.difference(*logs)),
            disturbed=frozenset(self._disturbed),
            diverged=frozenset(self._diverged),
            leaders=frozenset(self._leaders),
        )
        return Effect(self._before, look(world), cost)
