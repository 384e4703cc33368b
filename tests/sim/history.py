"""One seed → one history: a cluster is made, suffers, heals; the checkers say what they think of it."""

from dataclasses import dataclass, field, replace

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.replication.remote_primary import NAME as REMOTE
from pgctl.model.documents import tags as tag_documents
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.units import Seconds
from tests.inproc import InprocStore
from tests.sim import (
    checkers,
    lasting_faults,
    liveness_phases,
    patroni_member,
    shortcuts,
    spread,
    stored,
    substitutes,
    swarm,
)
from tests.sim.checkers import Finding
from tests.sim.checks import liveness
from tests.sim.faults import Injector
from tests.sim.fleet_model import Neighbour
from tests.sim.generators import SPAN, Plan
from tests.sim.modes import Mode
from tests.sim.node import SOUND, Mutation, Node
from tests.sim.patroni_member import Patroni
from tests.sim.reachability import Reachability
from tests.sim.record import End, FailsafeSet, FinalServer, KeySet, Record, RequestSent, RequestSet, SyncSet, WritesBegan
from tests.sim.record_agents import ConfigSet, InitializeSet
from tests.sim.remote_model import Remote
from tests.sim.status_model import Questioner
from tests.sim.world import World

BOOTSTRAP = 20.0
"""Seconds for the cluster to be made, at most."""
BOOTSTRAP_WITH_FAULTS = 100.0
"""With faults in it."""
BRIEFLY_STEADY = 4.0
APPLY_DELAY = 3600.0
HEAD_START = 0.2
"""Seconds by which one agent starts before the others, so that it becomes the first leader. With faults they all race."""


@dataclass
class Outcome:
    """What a history came to; `violations` are the findings that do not pass."""

    seed: int
    plan: Plan
    record: Record
    violations: list[Finding]
    findings: list[Finding]
    """Of every invariant of the mode."""
    story: list[str] = field(repr=False, default_factory=list)
    mutation: Mutation = SOUND
    """What was broken on purpose."""

    @property
    def leaders(self) -> int:
        return len({event.member for event in self.record.events if isinstance(event, WritesBegan)})


@shortcuts.taken()
def run(seed: int, plan: Plan | None = None, mutation: Mutation = SOUND, mode: Mode = Mode.ASYNCHRONOUS) -> Outcome:
    """Plays the history of `seed` in a mode; with a plan given, that one instead of the drawn one (for shrinking)."""
    world = World(seed)
    plan = plan or swarm.plan(seed, mode)
    with patroni_member.without_leader_record(dict(plan.patroni)), substitutes.in_place(world):
        return _play(world, plan, mutation)


def _play(world: World, drawn: Plan, mutation: Mutation) -> Outcome:
    admin = ClusterStore(InprocStore(world.shared_store, "operator", world.clock), "sim")
    remote = Remote(world, drawn.members) if drawn.mode is Mode.STANDBY else None
    nodes = _nodes(world, drawn, mutation)
    Watchers(world, nodes)
    for number, plan in enumerate(drawn.neighbours, 2):
        neighbour = Neighbour(world, f"{world.scope}{number}")
        Watchers(neighbour, _nodes(neighbour, plan, mutation))
        neighbour.replication.begin(world.now)
    if drawn.asks_status or drawn.questions:
        world.questioner = Questioner(world)
    world.replication.begin(world.now)
    injector = Injector(world, nodes, admin, remote)
    injector.plan(drawn.bootstrap_acts)
    _settle(world, admin, BOOTSTRAP_WITH_FAULTS if drawn.bootstrap_acts else BOOTSTRAP, steady=2.0)
    Reachability(world, ClusterStore(InprocStore(world.shared_store, "observer", world.clock), "sim")).look()
    for fault in drawn.lasting:
        injector.begin_lasting(fault)
    if drawn.downtime is not None:
        liveness_phases.await_reaction(world, drawn)
    elif drawn.lasting:
        world.run(world.now + lasting_faults.reaction_time(drawn))
    injector.plan(drawn.acts)
    if drawn.questions:
        world.questioner.plan(drawn.acts, drawn.questions)
    over = min(SPAN + 10.0, max((act.at + act.lasts for act in drawn.acts), default=0.0))
    last_beginning = max((act.at for act in drawn.acts), default=0.0)  # a command must not begin after `finish`
    if drawn.is_brief:
        liveness_phases.await_any_commit(world, drawn)
    else:
        world.run(world.now + max(over + drawn.after, last_beginning))
    injector.procedures.finish()
    if drawn.downtime is not None:
        liveness_phases.await_recovery(world, drawn)
    injector.heal()
    healed = admin.read(budget=Seconds(1))
    ttl = healed.settings.ttl
    # A member's slot moves on a standby only after a cycle of the leader, and then one of that standby.
    steady = BRIEFLY_STEADY + 2 * healed.settings.loop_wait if drawn.is_brief else ttl + 15
    settled = _settle(world, admin, 2 * ttl + 45, steady=steady)
    if drawn.is_brief and liveness_phases.has_upgrade_lost_its_data(world, admin.read(budget=Seconds(1))):
        liveness_phases.give_up_version_as_advised(world)  # no member can know what the lost data had acknowledged
        settled = _settle(world, admin, 2 * ttl + 45, steady=steady)
    if drawn.is_brief and liveness_phases.was_handover_forgotten(world):  # no member can know which version is to serve
        liveness_phases.choose_version_as_advised(world)
        settled = _settle(world, admin, 2 * ttl + 45, steady=steady)
    if drawn.is_brief and spread.has_sync_lost_timeline(world):  # no member can know which commits were acknowledged
        liveness_phases.fail_over_as_advised(world)
        settled = _settle(world, admin, 2 * ttl + 45, steady=steady)
    if drawn.is_brief and liveness_phases.was_recovery_forgotten(world):  # the others cannot know that it has served nobody
        liveness_phases.fail_over_as_advised(world)
        settled = _settle(world, admin, 2 * ttl + 45, steady=steady)
    if drawn.questions:
        world.questioner.ask_at_the_end()
    world.record.end = _with_stranded(world, nodes, _end(world, admin, settled))
    findings = checkers.check(world.record)
    found = [finding for finding in findings if not finding.result.passes]
    for finding in found:
        world.tell(f"VIOLATION {finding}")
    return Outcome(world.seed, drawn, world.record, found, findings, world.story, mutation)


def _settle(world: World, admin: ClusterStore, within: float, *, steady: float) -> float:
    """Runs until all has been in order for `steady` seconds, and at most `within`; after how many seconds it was."""
    begun = since = world.now
    while world.now < min(begun + within, since + steady):
        world.run(min(begun + within, world.now + 1.0))
        if not liveness.settled(Record(end=_end(world, admin), mode=world.record.mode)):
            since = world.now
    return since - begun


def _nodes(world: World, plan: Plan, mutation: Mutation) -> dict[str, Node]:
    document, world.record.asks_status = plan.document, plan.asks_status
    world.record.mode, world.record.count, world.record.primary_start_timeout = (
        plan.mode,
        max(1, plan.count),
        plan.primary_start_timeout,
    )
    tagged = (name for name, tag, value in plan.tags if tag == "nofailover" and value)
    world.record.nofailover = frozenset({plan.nofailover, *tagged} - {""})
    world.record.beside = frozenset(plan.beside)
    world.record.nosync = frozenset(name for name, tag, _ in plan.tags if tag == "nosync")
    world.record.sites = dict(plan.sites)
    world.record.cross_site = plan.cross_site
    world.record.register_service = plan.register_service
    world.record.requests = [] if plan.is_brief else None
    world.voters, world.is_never_slow = plan.voters, plan.is_never_slow
    nodes = {}
    for name in plan.members:
        published = {"preferred_leader": True} if name == plan.preferred else {}
        published |= {tag: value for member, tag, value in plan.tags if member == name}
        tags = tag_documents.read(published | ({"nofailover": True} if name == plan.nofailover else {}))
        nodes[name] = Node(world, name, bootstrap=document, tags=tags, mutation=mutation)
        nodes[name].watchdog_mode = next((row.watchdog for row in plan.rows if row.watchdog != "off"), "off")
        nodes[name].server.version = plan.version or max(row.version for row in plan.rows)
        nodes[name].server.apply_delay = APPLY_DELAY if name in plan.delayed else 0.0
        nodes[name].server.follows_archive = tags.nostream
        nodes[name].server.can_rewind = plan.rewinds
        nodes[name].server.boasts = 1000 if mutation.reports_ahead else 0
    for name, version in plan.patroni:
        nodes[name].patroni = Patroni(nodes[name], version)
    first = plan.first or plan.members[world.seed % len(plan.members)]
    for node in nodes.values():
        world.at(0.0 if plan.bootstrap_acts or node.name == first else HEAD_START, node.start_agent)
    return nodes


class Watchers:
    """Tells the members' watches of each changed key, and notes the change in the record."""

    def __init__(self, world: World, nodes: dict[str, Node]) -> None:
        self._world, self._nodes = world, nodes
        self._holder: tuple[str, Revision] | None = None
        self._is_promoted = False
        world.shared_store.listeners.append(self._changed)

    def _changed(self, keys: frozenset[str]) -> None:
        for node in self._nodes.values():
            if node.alive:
                node.agent.store.changed(keys)
        notes = {"leader": self._leader_changed, "sync": self._sync_changed, "failover": self._request_changed,
                 "initialize": self._claimed, "config": self._configured,
                 "failsafe": self._failsafe_changed, "events": self._told}  # fmt: skip
        for key in sorted(keys & notes.keys()):
            self._world.at(0.0, notes[key])

    def _leader_changed(self) -> None:
        row = self._world.shared_store.rows.get("leader")
        holder = (row.value, row.revision) if row is not None else None
        if self._holder is not None and (holder is None or holder[0] != self._holder[0]):
            self._nodes[self._holder[0]].key_gone(self._holder[1])
        if holder is None or self._holder is None or holder[0] != self._holder[0]:
            self._world.tell(f"leader key: {holder[0] if holder else 'nobody'}")
            self._world.note(self._key_set(holder[0] if holder else None))
            for node in self._nodes.values():
                if holder is not None and node.name != holder[0]:
                    node.key_taken(holder[0])
        self._holder = holder

    def _key_set(self, holder: str | None) -> KeySet:
        world, shared_store = self._world, self._world.shared_store
        server, request = world.servers.get(holder or ""), stored.failover_request(shared_store)
        named = request.candidate if request is not None and not request.switchover else None
        latest = stored.latest_timeline(shared_store)
        return KeySet(
            world.now,
            holder,
            str(server.phase) if server else "",
            server.timeline if server else 1,
            latest,
            stored.sync(shared_store),
            named,
            stored.paused(shared_store),
            spread.fitter(world, holder, latest, asked=request is not None and request.candidate == holder)
            if holder
            else frozenset(),
            spread.contained(world, holder) if holder else frozenset(),
            stored.drained(shared_store),
            frozenset(name for name, each in world.servers.items() if not each.still and world.linked(holder, name)),
        )

    def _sync_changed(self) -> None:
        sync = stored.sync(self._world.shared_store)
        self._world.tell(f"/sync: {sync.leader or 'nobody'} with {', '.join(sync.standbys) or 'nobody'}, {sync.quorum}")
        self._world.note(SyncSet(self._world.now, sync, *spread.of(self._world)))

    def _told(self) -> None:
        self._world.record.journals.append((self._world.now, *stored.histories(self._world.shared_store)))

    def _claimed(self) -> None:
        row = self._world.shared_store.rows.get("initialize")
        self._world.note(InitializeSet(self._world.now, row.value if row is not None else None))

    def _failsafe_changed(self) -> None:
        self._world.note(FailsafeSet(self._world.now, self._world.named_in_failsafe()))

    def _configured(self) -> None:
        shared_store = self._world.shared_store
        is_standby_cluster = stored.read_settings(shared_store).standby_cluster is not None
        if is_standby_cluster and self._is_promoted:
            self._world.note(RequestSent(self._world.now, "demote cluster", "", self._world.now, order=True))
        self._is_promoted = not is_standby_cluster
        self._world.note(ConfigSet(self._world.now, stored.paused(shared_store), stored.strict(shared_store)))

    def _request_changed(self) -> None:
        shared_store = self._world.shared_store
        request, now = stored.failover_request(shared_store), self._world.now
        revision = stored.revision(shared_store, "failover") if request is not None else 0
        at = request and request.scheduled_at
        self._world.note(RequestSet(now, revision, now + at.timestamp() - self._world.clock.wall() if at else 0.0))


def _with_stranded(world: World, nodes: dict[str, Node], end: End) -> End:
    """The end of a history without a leader, with what tells whether only an operator can end that."""
    if end.holder is not None:
        return end
    shown = {name: node.agent.shown for name, node in nodes.items() if node.agent is not None}
    asking = {name for name, view in shown.items() if view.memory.needs_operator}
    servers = tuple(replace(server, needs_operator=server.member in asking) for server in end.servers)
    stranded = spread.stranded(world, end.identifier, stored.latest_timeline(world.shared_store))
    return replace(end, servers=servers, stranded=stranded)


def _end(world: World, admin: ClusterStore, settled: float = 0.0) -> End:
    cluster = admin.read(budget=Seconds(1))
    servers = tuple(
        FinalServer(name, str(server.phase), server.streams, server.writable, tuple(server.wal),
                 tuple(server.slots.items()), server.timeline, server.identifier, len(server.waiting), server.upstream,
                 not (server.apply_delay or server.follows_archive))
        for name, server in world.servers.items()
        if name in world.nodes
    )  # fmt: skip
    return End(world.now, cluster.leader_name, servers, cluster.known_identifier, cluster.sync,
               cluster.failover_request is not None,
               settled, cluster.settings.ttl, cluster.event_history,
               REMOTE if cluster.settings.standby_cluster else None,
               cluster.upgrade.step if cluster.upgrade.open else "")  # fmt: skip
