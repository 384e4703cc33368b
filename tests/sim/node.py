"""One simulated host: a server, a fence, and the agent that lives on it at present; what faults do to them.

Agent and fence can each be killed or frozen; the server can crash and hang; the host can be cut off and lost.
"""

from dataclasses import dataclass

from pgctl.ha.failover import awaited, candidates, crash_recovery, failsafe, serving
from pgctl.ha.failover import request as failover_requests
from pgctl.ha.replication import own_data
from pgctl.ha.reporting import member_key
from pgctl.ha.types.view import Lease
from pgctl.model.cluster import Revision
from pgctl.model.lsn import Lsn
from pgctl.model.member import MemberName, Tags
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import Phase
from pgctl.primitives.units import Instant
from tests.sim import stored
from tests.sim.agent_model import Agent
from tests.sim.failsafe_model import Disk
from tests.sim.fence_model import FenceModel
from tests.sim.host_clock import TOLERATED, HostClock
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
from tests.sim.watchdog_model import DeviceModel, MarkModel
from tests.sim.world import World

NOTICED_WITHIN = 0.5
"""Seconds from a revoked lease until its holder believes in it no more: a watch, and a reading."""


@dataclass(frozen=True)
class Mutation:
    """What is broken on purpose, to see that the checkers find it."""

    no_fence: bool = False
    ignores_lease: bool = False
    """Deeds that can make the server writable do not ask for the lease."""
    believes_longer: float = 0.0
    """Seconds that the heartbeat adds to each renewal."""
    forgets_promises: bool = False
    """What an agent promised a leader without the store is not known to its next life."""
    boot_ends_promises: bool = False
    """An agent whose host has just booted does not wait for what it may have promised before."""
    silence_ends_promises: bool = False
    """A promise is dropped when its leader's host is unreachable."""
    rewinds_nothing: bool = False
    """pg_rewind reports success, and leaves the data as it is."""
    silence_agrees: bool = False
    """A leader without the store takes silence for consent."""
    ignores_watchdog: bool = False
    """A watchdog that is required is not asked for before a job."""
    closes_watchdog_first: bool = False
    """Whoever steps down closes the watchdog first."""
    reports_ahead: bool = False
    """A standby says that it has replayed more than it has."""
    sets_nothing_aside: bool = False
    """Data that has diverged is removed, whatever it holds."""
    rebuilds_on_failure: bool = False
    """A start that failed is taken for a reason to build the data again."""
    reclaims_at_once: bool = False
    """A leader by promises takes its key back on a lease that is nearly out."""
    never_resets: bool = False
    """The watchdog resets no machine."""
    leader_compares_nothing: bool = False
    """A primary writes `/sync` whatever its revision."""
    candidate_compares_nothing: bool = False
    """A standby acquires the leader lock and writes `/sync` whatever its revision."""


SOUND = Mutation()


class Node:
    """`peers` are the other hosts, by name."""

    def __init__(self, world: World, name: str, *, bootstrap: dict[str, object], tags: Tags, mutation: Mutation) -> None:
        self.world, self.name, self.tags = world, MemberName(name), tags
        self.bootstrap, self.mutation = bootstrap, mutation
        self.server = world.servers.setdefault(name, Server(name, self._opened, self._closed, self._renamed))
        self.fence = FenceModel(self, broken=mutation.no_fence)
        self.device, self.mark, self.watchdog_mode = DeviceModel(self), MarkModel(), "off"
        self.disk = Disk(forgets_promises=mutation.forgets_promises, boot_ends_promises=mutation.boot_ends_promises)
        self.agent: Agent | None = None
        self.peers: dict[str, Node] = {}
        self.host_up = True
        self.clock = HostClock(lambda: world.now, world.clock.wall)
        self.cut_from_store = self.fail_jobs = self.slow_jobs = self.copies_incomplete = False
        self.lose_replies = self.late_requests = self.slow_stop = self.slow_steps = self.stale_for = 0.0
        self.probes = self.suspects = False
        self.stalls_at: dict[type, float] = {}
        """Seconds for which its loop stands still before the next request of that kind."""
        self._released: set[Revision] = set()
        self._ended_early: dict[Revision, bool] = {}
        self._last_held = Revision(0)

    # --- the agent --------------------------------------------------------------------------------------------------

    @property
    def alive(self) -> bool:
        return self.agent is not None and self.agent.alive

    @property
    def frozen(self) -> bool:
        return self.agent is not None and self.world.now < self.agent.frozen_until

    def start_agent(self) -> None:
        if self.host_up and not self.alive:
            self.world.tell(f"{self.name}: agent starts")
            self.world.note(AgentBegan(self.world.now, self.name))
            self.server.prepared = ""  # it settles what is left of an upgrade
            self.agent = Agent(self)
            self.agent.start()

    def kill_agent(self) -> None:
        if self.agent is not None:
            self.agent.end()

    def end_frozen_agent(self) -> None:
        if self.alive:
            self.world.tell(f"{self.name}: the fence ends the agent")
            self.kill_agent()
            self.world.at(1.0, self.start_agent)  # as systemd does

    def ring(self, delay: float = 0.0) -> None:
        if self.agent is not None:
            self.agent.ring(delay)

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
            self.world.at(self.world.random.uniform(0.02, 0.3) + self.slow_stop, end)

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
            self.ring()

        begin()

    def crash_server(self, how: str = "crashed") -> bool:
        """Whether there was a server to crash."""
        if not self.server.running:
            return False
        self.server.crash(how)
        self.ring()
        return True

    def kill_backend(self) -> bool:
        """Whether there was one: its postmaster starts the server over."""
        server = self.server
        if server.hung or server.phase not in (Phase.PRIMARY, Phase.STANDBY):
            return False
        server.start_over("started over")
        number = server.starts
        self.world.at(self.world.random.uniform(0.05, 1.0), lambda: server.come_up() if server.starts == number else None)
        self.ring()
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
        self.disk.lose()
        self.device.lose()
        self.mark.unlink()
        self.host_up = False

    def boot(self) -> None:
        self.host_up = True
        self.server.appear()
        self.start_agent()

    def _opened(self, server: Server, how: str) -> None:
        self.world.tell(f"{server.name}: accepts writes ({how}) on timeline {server.timeline}")
        sync = stored.sync(self.world.shared_store)
        self.world.note(WritesBegan(self.world.now, server.name, how, tuple(server.wal), server.timeline, sync,
                                     server.identifier or ""))  # fmt: skip
        if how == "started" and self.agent is not None and self.agent.settings.pause and not self.fence.armed:
            self.world.note(GuardsReleased(self.world.now, server.name, True))  # as it was before an ordered restart

    def _closed(self, server: Server, how: str) -> None:
        self.world.tell(f"{server.name}: takes no more writes ({how})")
        self.world.note(WritesEnded(self.world.now, server.name, how))
        self.world.note(GuardsReleased(self.world.now, server.name, False))

    def _renamed(self, server: Server) -> None:
        self.world.tell(f"{server.name}: synchronous_standby_names {server.names_text!r}")
        self.world.note(NamesSet(self.world.now, server.name, server.names_text))

    # --- as others see it -------------------------------------------------------------------------------------------

    def silent(self, name: str) -> bool:
        """Whether a question to that member gets no answer at all; a refused connection is one."""
        other = self.peers.get(name)
        return other is None or not other.host_up or other.frozen or not self.world.linked(self.name, name)

    def ask(self, name: str, *, current: bool = False) -> PeerStatus:
        other = self.peers.get(name)
        agent = None if other is None or self.silent(name) or not other.alive else other.agent
        if other is None or agent is None or agent.shown is None:
            unserved = other is not None and not self.silent(name) and not other.alive
            return PeerStatus(name, False, problem="no answer", unserved=unserved)
        server, cluster = agent.shown.server, agent.shown.cluster
        if (current or failover_requests.handover_near(agent.shown)) and (now := agent.driver.look()).phase is server.phase:
            server = now  # its positions, which are asked for then
        tags, withdrawn = (
            agent.shown.host.tags,
            crash_recovery.lets_others_lead(agent.shown) or serving.reported(agent.shown),
        )
        return PeerStatus(
            name,
            server.lsn is not None,
            role=member_key.role(agent.shown),
            state=member_key.state(agent.shown),
            primary=server.phase is Phase.PRIMARY,
            lsn=server.lsn or Lsn(0),
            replayed=server.replay_lsn,
            timeline=server.timeline,
            wal_end=awaited.own_end(agent.shown),
            tags=tags._replace(nofailover=True) if withdrawn else tags,
            watchdog_failed=bool(agent.shown.host.watchdog_error),
            up_to_date=cluster is None or cluster.leader is None or (current and server is not agent.shown.server),
            identifier=server.system_identifier or "",
            failsafe=agent.failsafe_active,
            withdrawn=candidates.withdrawn(agent.shown) or "",
            final=own_data.status(agent.shown).final,
            unbound=failsafe.unbound(agent.shown, agent.promise.read(), Instant(other.clock.now())),
            last_promotion=server.last_promotion,
            detached=server.detached,
            next_record_end=server.next_record_end,
            live=False,
        )

    # --- the leader key ---------------------------------------------------------------------------------------------

    def released(self, revision: Revision) -> None:
        self._released.add(revision)

    def lease_ended_early(self, revision: Revision, *, covered: bool) -> None:
        """The store is about to end the lease of my leader key, which had time left; `covered` by a lock delay."""
        self._ended_early[revision] = covered
        self.world.note(LeaseEndedEarly(self.world.now, self.name))

    def _believed(self) -> Lease:
        """The leader lock that my agent believes in, if it does."""
        lease = self.agent.cell.read() if self.agent is not None and self.alive else Lease()
        return lease if lease.left(Instant(self.clock.now())) > TOLERATED else Lease()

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
