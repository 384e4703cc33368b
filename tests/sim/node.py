"""One simulated host: a server, a fence, and the agent that lives on it at present; what faults do to them.

Agent and fence can each be killed or frozen; the server can crash and hang; the host can be cut off and lost.
"""

from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter

from pgctl.ha.types.view import Lease
from pgctl.model.members.member import MemberName, Tags
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from tests.sim import stored
from tests.sim.agent import RESTART_DELAY, Agent, PromiseFile
from tests.sim.fence_model import FenceProcess
from tests.sim.host_clock import TOLERATED, HostClock
from tests.sim.patroni_member import Patroni
from tests.sim.postgres_model import Server
from tests.sim.record import (
    GuardsReleased,
    HeldTwice,
    LastCopyRemoved,
    LeaseEndedEarly,
    LeaseOverrun,
    NamesSet,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import AgentBegan, HostLost, ShutdownEnded
from tests.sim.scheduler import Event, sleep
from tests.sim.watchdog_model import DeviceModel, MarkModel
from tests.sim.world import World

NOTICED_WITHIN = 0.5
"""Seconds from a revoked lease until its holder believes in it no more: a watch, and a reading."""
_FAULTS_OF_HOST = attrgetter("lose_replies", "late_requests", "stale_for", "fail_jobs", "slow_stop", "slow_steps",
                             "copies_incomplete", "suspects", "stalls_at", "device.broken", "is_rest_blocked",
                             "aborts_start", "world.dcs_only_reads")  # fmt: skip
_FAULTS_OF_SERVER = attrgetter("still", "disk_hangs", "postmaster_hangs", "refuses_login", "promotion_hangs", "stalled",
                               "busy", "slow_disk", "unreplayed", "incomplete", "restored", "is_refused",
                               "files_hang")  # fmt: skip


@dataclass(frozen=True)
class Mutation:
    """What is broken in the world on purpose, to see that the checkers find it. Tests break the agent by patching it."""

    no_fence: bool = False
    rewinds_nothing: bool = False
    """pg_rewind reports success, and leaves the data as it is."""
    reports_ahead: bool = False
    """A standby says that it has replayed more than it has."""
    sets_nothing_aside: bool = False
    """Data that has diverged is removed, whatever it holds."""
    never_resets: bool = False
    """The watchdog resets no machine."""


SOUND = Mutation()


class Node:
    """Most of its attributes are faults that are at work on it."""

    def __init__(self, world: World, name: str, *, bootstrap: dict[str, object], tags: Tags, mutation: Mutation) -> None:
        self.world, self.name, self.tags = world, MemberName(name), tags
        self.bootstrap, self.mutation = bootstrap, mutation
        self.server = world.servers.setdefault(name, Server(name, self._opened, self._closed, self._renamed, self._exited))
        self.postmaster_exit = Event()
        """Is set when the postmaster that runs now, or else the next one, exits or ends its children."""
        self.fence = FenceProcess(self)
        self.device, self.mark, self.watchdog_mode = DeviceModel(self), MarkModel(), "off"
        self.promise_file = PromiseFile(self)
        self.agent: Agent | None = None
        self.patroni: Patroni | None = None
        """The command line meets this in place of the agent."""
        self.scope = world.scope
        self.lives = 0
        """How many agents have started here."""
        self.clones = 0
        """So often its data were replaced by a clone."""
        self.postmaster_began = 0.0
        self.loss_accepted = False
        """Whether a person has overridden the gate for the data that were given up last."""
        world.nodes[name] = self
        self.host_up = True
        self.clock = HostClock(lambda: world.now, world.clock.wall)
        self.server.wall = lambda: self.clock.wall()
        self.cut_from_store = self.fail_jobs = self.slow_jobs = self.copies_incomplete = False
        self.lose_replies = self.late_requests = self.slow_stop = self.slow_steps = self.slow_store = self.stale_for = 0.0
        self.slow_checkpoints = self.suspects = False
        self.is_rest_blocked = self.aborts_start = False
        self.delays_requests = 0.0
        self.snapshot: Server | None = None
        """The latest one of its disk (`by_hand`)."""
        self.timeline_by_hand = 0
        """The one that a person has begun here."""
        self.forgotten = frozenset[int]()
        """The records that it lost when it returned to that."""
        self.lasting_fault = ""
        """The kind of the fault that nothing lifts here until everything heals."""
        self.dies_in_cycle = False
        """Its postmaster is killed during the next query of a cycle."""
        self.stalls_at: dict[type, float] = {}
        """Seconds for which its loop stands still before the next request of that kind."""
        self.after_write: dict[str, Callable[[], None]] = {}
        """By key, the fault that strikes as soon as the DCS has applied this member's next write of it."""
        self._released: set[Revision] = set()
        self._ended_early: dict[Revision, bool] = {}
        self._last_held = Revision(0)

    @property
    def has_fault(self) -> bool:
        """Whether something hinders its host, its server or a thread of its agent."""
        is_held = self.agent is not None and self.world.now < self.agent.failing_until
        cannot_start = self.server.changes.is_unusable and not self.server.running
        cannot_start = cannot_start or (self.server.is_unwritable and not self.server.writable)
        return is_held or cannot_start or any(_FAULTS_OF_HOST(self)) or any(_FAULTS_OF_SERVER(self.server))

    # --- the agent --------------------------------------------------------------------------------------------------

    @property
    def alive(self) -> bool:
        return self.agent is not None and self.agent.process.alive

    @property
    def frozen(self) -> bool:
        return self.alive and self.world.now < self.agent.process.frozen_until

    @property
    def listens(self) -> bool:
        """Whether its REST API accepts connections."""
        return self.alive and self.agent.rest.listens

    def start_agent(self) -> None:
        if self.host_up and not self.alive and self.lasting_fault != "kill agent":
            self.world.tell(f"{self.name}: agent starts")
            self.world.note(AgentBegan(self.world.now, self.name))
            self.lives += 1
            self.agent = Agent(self)
            self.agent.start()

    def kill_agent(self) -> None:
        if self.agent is not None:
            self.agent.process.alive = False

    def end_frozen_agent(self) -> None:
        if self.alive:
            self.world.tell(f"{self.name}: the fence ends the agent")
            self.kill_agent()
            self.world.at(RESTART_DELAY, self.start_agent)

    # --- the server -------------------------------------------------------------------------------------------------

    def stop_server(self, how: str = "stopped") -> None:
        """A fast stop: it takes a moment, and is clean unless somebody loses patience. A server that hangs hears of it
        when it goes on.
        """
        server, number, began = self.server, self.server.starts, 0.0

        def begin() -> None:
            nonlocal began
            if server.starts != number or not server.running:
                return
            if server.still:
                self.world.at(0.5, begin)
                return
            began = self.world.now
            server.begin_stop(how)
            self.world.at(self.world.random.uniform(0.02, 0.3) + self.slow_stop + server.dirty, end)

        def end() -> None:
            if server.starts != number or server.phase is not Phase.STOPPING:
                self.world.note(ShutdownEnded(self.world.now, self.name, began))
                return
            if not server.hung:
                self.world.replication.drain(server)
                server.finish()
            if server.hung or self.world.replication.owed(server):
                self.world.at(0.5, end)
                return
            server.end_stop()
            self.world.note(ShutdownEnded(self.world.now, self.name, began))

        begin()

    def touch_files(self, *, writes: bool = False) -> None:
        """The calling thread opens a file in the data directory. That may hang, and a write may raise ServerError."""
        while self.server.files_hang:
            sleep(0.5)
        if writes and self.server.is_unwritable:
            raise ServerError("Operation not permitted")

    def crash_server(self, how: str = "crashed") -> bool:
        """Whether there was a server to crash."""
        if not self.server.running:
            return False
        self.server.crash(how)
        return True

    def kill_backend(self) -> bool:
        """Whether there was one: its postmaster starts the server over."""
        server = self.server
        if server.hung or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
            return False
        server.start_over("started over")
        self._exited()
        number = server.starts
        recovers_for = self.world.random.uniform(0.05, 1.0) + server.dirty
        self.world.at(recovers_for, lambda: server.come_up() if server.starts == number else None)
        return True

    def remove_by_order(self) -> None:
        """Notes what only this member has, before its data goes."""
        others = {record for other in self.peers.values() for record in other.server.wal}
        self.world.note(LastCopyRemoved(self.world.now, self.name, frozenset(self.server.wal) - others))

    def lose_host(self) -> None:
        self.world.note(HostLost(self.world.now, self.name))
        self.kill_agent()
        self.server.lose_tail()
        self.server.vanish()
        self.server.frozen = False
        self.fence.lose()
        self.promise_file = PromiseFile(self)
        self.device.lose()
        self.mark.unlink()
        self.host_up = False

    def reboot(self, lasts: float) -> None:
        """The agent gets SIGTERM. Once it has ended, the host is off for so many seconds."""
        if self.alive:
            self.agent.real.loop.stop()
            self.world.at(0.5, lambda: self.reboot(lasts))
        else:
            self.lose_host()
            self.world.at(lasts, self.boot)

    def boot(self) -> None:
        if self.lasting_fault == "lose host":
            return
        self.host_up = True
        self.server.appear()
        self.start_agent()

    def _opened(self, server: Server, how: str) -> None:
        self.world.tell(f"{server.name}: accepts writes ({how}) on timeline {server.timeline}")
        sync = stored.sync(self.world.shared_store)
        parent = server.switches[-1][0] if server.switches else 0
        answering = frozenset(
            name for name, other in self.peers.items() if other.listens and other.answers_probes(self.name)
        )
        self.world.note(WritesBegan(self.world.now, server.name, how, tuple(server.wal), server.timeline, sync,
                                     server.identifier or "", parent, server.promoted_from, answering))  # fmt: skip
        if how == "started" and self.agent is not None and self.agent.settings.pause and not self.fence.record.armed:
            self.world.note(GuardsReleased(self.world.now, server.name, True))  # as it was before an ordered restart

    def _closed(self, server: Server, how: str) -> None:
        self.world.tell(f"{server.name}: takes no more writes ({how})")
        self.world.note(WritesEnded(self.world.now, server.name, how))
        self.world.note(GuardsReleased(self.world.now, server.name, False))

    def _exited(self) -> None:
        self.postmaster_exit.set()
        self.postmaster_exit = Event()

    def _renamed(self, server: Server) -> None:
        self.world.tell(f"{server.name}: synchronous_standby_names {server.names_text!r}")
        self.world.note(NamesSet(self.world.now, server.name, server.names_text))

    # --- the network ------------------------------------------------------------------------------------------------

    @property
    def peers(self) -> dict[str, "Node"]:
        return {name: other for name, other in self.world.nodes.items() if other is not self}

    def answers_probes(self, sender: str) -> bool:
        """Whether its kernel answers a handshake from that host."""
        return self.host_up and not self.server.frozen and self.world.linked(sender, self.name)

    @property
    def reaches_dcs(self) -> bool:
        world = self.world
        return not self.cut_from_store and any(world.dcs_server_answers(self.name, name) for name in world.voters or [""])

    def lateness(self) -> float:
        """Seconds by which the next request from this host is late."""
        random = self.world.random
        is_late = self.late_requests and random.random() < 0.5
        return random.uniform(0.0, self.late_requests) if is_late else self.delays_requests

    # --- the leader key ---------------------------------------------------------------------------------------------

    def released(self, revision: Revision) -> None:
        self._released.add(revision)

    def lease_ended_early(self, revision: Revision, *, covered: bool) -> None:
        """The store is about to end the lease of my leader key, which had time left; `covered` by a lock delay."""
        self._ended_early[revision] = covered
        self.world.note(LeaseEndedEarly(self.world.now, self.name))

    def _believed(self) -> Lease:
        """The leader lock that my agent believes in, if it does."""
        lease = self.agent.services.lease.read() if self.agent is not None and self.alive else Lease()
        return lease if lease.seconds_left(Instant(self.clock.now())) > TOLERATED else Lease()

    @property
    def leads_in_failsafe_mode(self) -> bool:
        return bool(self._believed().failsafe)

    def others_leading(self) -> frozenset[str]:
        return frozenset(name for name, other in self.peers.items() if other.server.writable or other._believed().failsafe)

    def key_gone(self, revision: Revision) -> None:
        """The store let my leader key go: by then I must not have believed in it, unless I gave it up or was promised it."""
        lease, self._last_held = self._believed(), revision
        if lease.held and not lease.failsafe and revision not in self._released | self._ended_early.keys():
            self.world.note(LeaseOverrun(self.world.now, self.name, lease.deadline))

    def key_taken(self, holder: str) -> None:
        """Another member holds the leader key: I must not believe in my lease any more, however it ended.

        Where no lock delay covers that, the store tells me, and I have a moment to hear it.
        """

        def judge() -> None:
            lease = self._believed()
            over = self._last_held in self._released or stored.holder(self.world.shared_store) == self.name
            if lease.held and not lease.failsafe and not over:
                self.world.note(HeldTwice(self.world.now, holder, self.name, lease.deadline))

        self.world.at(0.0 if self._ended_early.get(self._last_held, True) else NOTICED_WITHIN, judge)

    def took_lead(self) -> None:
        """The store has told me that the key is mine: nobody else may lead by what members promised."""
        for other in self.peers.values():
            lease = other._believed()
            if lease.failsafe:
                self.world.note(LeaseOverrun(self.world.now, other.name, lease.deadline))
