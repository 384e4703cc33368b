"""Puts the acts of a plan into the world, and takes them out again; at the end everything heals.

Agent and fence of one member never fail at once: of the two guards one has to work, which is what is claimed. Both at once
is a frozen machine, or two processes shot within seconds; against that there is only the kernel's watchdog, and it happens
only in the mode that requires one.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pgctl.agent.fencing.record import FenceRecord
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.effects import HoldLease, ResumeLease, StartJob, WriteSync
from pgctl.model.server.server_state import Phase
from pgctl.primitives.units import Seconds
from tests.sim import agent, by_hand, generators, modes, spread, stored, workload_model
from tests.sim.agent import RESTART_DELAY
from tests.sim.generators import Act
from tests.sim.host_clock import DRIFT
from tests.sim.node import Node
from tests.sim.orders import SOON, Operator, Strike
from tests.sim.procedures import Procedures
from tests.sim.record import ActBegan, LastingFault, MachineFrozen
from tests.sim.record_agents import ActWithoutEffect, ForeignData, TimelineTaken
from tests.sim.remote_model import Remote
from tests.sim.world import World

FENCE_MOST = 8.0
CALM = 3.0
OPERATOR_REACTS = 15.0
POWER_BACK = 8.0
RESUMES = 0.3
"""Seconds for which a server runs before its guards do, when a frozen machine resumes."""
RECOVERIES = (0.5, 3.0, 10.0, 20.0)
"""Seconds for which servers replay WAL after a power cut."""
JUMPS = {5.0: -3600.0, 8.0: -7.0, 15.0: 7.0, 30.0: 3600.0}
"""Seconds by which a wall clock jumps, by an act's number."""
WRITTEN_BY_QUERY = 4.0
"""Seconds of crash recovery."""


def _runs(node: Node) -> bool:
    return node.server.running


def _is_up(node: Node) -> bool:
    return node.server.phase in (Phase.PRIMARY, Phase.STANDBY)


def _is_alive(node: Node) -> bool:
    return node.alive


FIT: dict[str, Callable[[Node], bool]] = {
    **dict.fromkeys(("crash server", "stop server", "full disk", "hang server"), _runs),
    "kill backend": lambda node: _is_up(node) and not node.server.frozen,  # a frozen machine runs no crash recovery
    **dict.fromkeys(("stray slots", "snapshot", "restore backup"), _is_up),
    **dict.fromkeys(
        ("restart", "reinitialize", "kill agent", "restart agent", "old fence record", "freeze agent", "stick loop"),
        _is_alive,
    ),
    **dict.fromkeys(("freeze guards", "kill guards", modes.STOP_AGENT), _is_alive),
    **dict.fromkeys(("slow replay", "promotion hangs", "foreign timeline"), lambda node: node.server.standby),
    modes.STALL: lambda node: node.server.standby,
    modes.OPEN: lambda node: node.server.writable,
    "cancel commits": lambda node: bool(node.server.waiting),
    "replace data": lambda node: not node.server.writable and node.host_up,
}
"""Whom an act of a kind can strike."""


class Injector:
    """`admin` is the operator's way to the store, which always works."""

    def __init__(self, world: World, nodes: dict[str, Node], admin: ClusterStore, remote: Remote | None = None) -> None:
        self._world, self._nodes, self._admin, self._remote = world, nodes, admin, remote
        self._operator = Operator(world, nodes, admin)
        self.procedures = Procedures(world)
        self._spans: dict[tuple[str, str], int] = {}
        self._lasting_spans: set[tuple[str, str]] = set()
        self._lasting_cuts: set[frozenset[str]] = set()
        self._acts: tuple[Act, ...] = ()
        self._began = 0.0

    def plan(self, acts: tuple[Act, ...]) -> None:
        self._acts, self._began = acts, self._world.now
        for act in acts:
            self._world.at(act.at, self._striking(act))

    def begin_lasting(self, act: Act) -> None:
        """Strikes now, with a fault that only `heal` ends."""
        node = self._member(act)
        self._world.note(LastingFault(self._world.now, act.kind, node.name, math.inf))
        self._world.tell(f"LASTING FAULT {act.kind} {node.name}")
        self._strikes(replace(act, lasts=math.inf), node)[act.kind]()
        node.lasting_fault = act.kind

    def _end_lasting(self) -> None:
        events = self._world.record.events
        for place, event in enumerate(events):
            if isinstance(event, LastingFault):
                events[place] = replace(event, until=self._world.now)
                self._nodes[event.member].lasting_fault = ""

    def _striking(self, act: Act) -> Callable[[], None]:
        def strike() -> None:
            node = self._member(act)
            until = self._world.now + max(act.lasts, act.due_in)
            if act.kind == "lose host" and self._world.record.asks_status:
                self._world.questioner.take_status()
            self._world.note(ActBegan(self._world.now, act.kind, node.name, until, act.order))
            self._world.tell(f"{'ORDER' if act.order else 'FAULT'} {str(act).strip()} {node.name}")
            if self._strikes(act, node)[act.kind]() is False:
                self._world.note(ActWithoutEffect(self._world.now, act.kind, node.name))

        return strike

    def _member(self, act: Act) -> Node:
        """Whom it names; or who is there to be struck, if that one is not."""
        leader, listed = self._leading(), stored.sync(self._world.shared_store).standbys
        standbys = sorted(
            (node for node in self._nodes.values() if node is not leader), key=lambda node: node.name not in listed
        ) or [leader]
        roles = {generators.LEADER: leader, generators.SYNCHRONOUS: standbys[0], generators.OTHER: standbys[-1]}
        named = {**self._nodes, **roles}[act.member]
        fit = FIT.get(act.kind)
        return named if fit is None else next((node for node in (named, *self._nodes.values()) if fit(node)), named)

    def _leading(self) -> Node:
        found = (node for node in self._nodes.values() if node.server.writable)
        return next(found, self._nodes[self._operator.leader or "a"])

    def _strikes(self, act: Act, node: Node) -> dict[str, Strike]:
        lasts = act.lasts
        return {
            **(self._remote.strikes(lasts) if self._remote else {}),
            **self._operator.strikes(act, node),
            **self.procedures.strikes(act, node),
            **by_hand.strikes(act, node),
            modes.ONLY_READS: lambda: self._span(self._world, "dcs_only_reads", lasts, True, False),
            modes.HANG_FILES: lambda: self._span(node.server, "files_hang", lasts, True, False),
            modes.UNWRITABLE: lambda: self._span(node.server, "is_unwritable", lasts, True, False),
            modes.DELAY_REPLAY: lambda: self._span(node.server, "apply_delay", lasts, lasts, 0.0),
            modes.DELAY_REQUESTS: lambda: self._span(node, "delays_requests", lasts, act.number, 0.0),
            modes.EMPTY_AT_ONCE: self._empty_store_at_once,
            modes.ABORT_START: lambda: self._abort_starts(node, lasts),
            "kill agent": lambda: self._kill(node, lasts),
            "restart agent": lambda: self._kill(node, min(lasts, 2.0)),
            modes.STOP_AGENT: lambda: self._stop_agent(node, lasts),
            modes.REBOOT: lambda: node.reboot(lasts),
            "old fence record": lambda: self._replace_agent(node),
            "freeze agent": lambda: self._freeze(node, lasts),
            "stick loop": lambda: self._hold(node, agent.LOOP, lasts),
            "crash server": node.crash_server,
            "stop server": node.stop_server,
            "kill backend": node.kill_backend,
            modes.RETRIED_QUERY: lambda: self._retry_query(act.number, self._world.now + lasts),
            modes.HOT_PAGES: self._each(lambda each: self._span(each.server, "warms_for", lasts, act.number, 0.0)),
            "cancel commits": lambda: self._cancel(node),
            "hang server": lambda: self._hang(node, lasts),
            "hang disk": lambda: self._span(node.server, "disk_hangs", lasts, True, False),
            "hang postmaster": lambda: self._span(node.server, "postmaster_hangs", lasts, True, False),
            "refuse login": lambda: self._span(node.server, "refuses_login", lasts, True, False),
            "slow stop": lambda: self._span(node, "slow_stop", lasts, act.number, 0.0),
            "fail jobs": lambda: self._span(node, "fail_jobs", lasts, True, False),
            "slow jobs": lambda: self._span(node, "slow_jobs", lasts, True, False),
            "snapshot": lambda: self._put_back(node, act.number / 5, lasts, backup=False),
            "restore backup": lambda: self._put_back(node, act.number / 5, lasts, backup=True),
            "lose host": lambda: self._lose_host(node, lasts),
            "power cut": lambda: self._cut_power(min(lasts, POWER_BACK)),
            "slow replay": lambda: self._span(node.server, "replay_stands_at", lasts, node.server.flushed, None),
            "promotion hangs": lambda: self._span(node.server, "promotion_hangs", lasts, True, False),
            "incomplete copies": self._each(lambda each: self._span(each, "copies_incomplete", lasts, True, False)),
            "slow steps": lambda: self._span(node, "slow_steps", lasts, act.number / 3, 0.0),
            "foreign timeline": lambda: self._archive_timeline(node if act.number > 10 else None),
            "cut store": lambda: self._span(node, "cut_from_store", lasts, True, False),
            "cut store from all": self._each(lambda each: self._span(each, "cut_from_store", lasts, True, False)),
            "cut link": lambda: self._cut(frozenset((node.name, act.other)), lasts),
            "cut way": lambda: self._cut_way((node.name, act.other), lasts),
            "lose replies": lambda: self._span(node, "lose_replies", lasts, 0.5 if act.number > 10 else 1.0, 0.0),
            "late requests": lambda: self._span(node, "late_requests", lasts, 12.0, 0.0),
            "freeze guards": lambda: self._freeze_guards(node, lasts),
            "kill guards": lambda: self._kill_guards(node, lasts),
            "watchdog fails": lambda: self._span(node.device, "broken", lasts, True, False),
            "freeze fence": lambda: self._freeze_fence(node, min(lasts, FENCE_MOST)),
            "stall heartbeat": lambda: self._hold(node, agent.RENEWAL, lasts),
            "slow disk": lambda: self._span(node.server, "slow_disk", lasts, act.number / 10, 0.0),
            "full disk": lambda: self._full_disk(node, lasts),
            "stale reads": lambda: self._span(node, "stale_for", lasts, min(act.number, 8.0), 0.0),
            "end lease": lambda: self._end_lease(covered=True),
            "revoke lease": lambda: self._end_lease(covered=False),
            "elect store": lambda: self._elect_store(min(lasts, 3.0)),
            "jump clock": lambda: self._span(node.clock, "wall_off", lasts, JUMPS[act.number], 0.0),
            "drift clock": lambda: node.clock.run_at(1 + DRIFT if act.number > 10 else 1 - DRIFT),
            "cut short": lambda: setattr(self._world, "effects_left", int(act.number)),
            "late fence": lambda: self._span(node.fence, "late", lasts, 0.25, 0.0),
            modes.FREEZE: lambda: self._freeze_machine(node, lasts),
            modes.STALL: lambda: self._span(node.server, "stalled", lasts, True, False),
            "namesake": lambda: self._span(self._leading().server, "namesake", lasts, node.name, ""),
            modes.OPEN: lambda: self._open_transaction(node, lasts),
            modes.SLOW_STORE: self._each(lambda each: self._span(each, "slow_store", lasts, min(1.0, act.number / 15), 0.0)),
            modes.SLOW_CHECKPOINT: lambda: self._span(node, "slow_checkpoints", lasts, True, False),
            modes.BATCH: lambda: workload_model.run_batch_job(self._world, self._leading().server, act.number, lasts),
            modes.BACKLOG: lambda: workload_model.delay_replay(self._world, self._leading().server, act.number),
            modes.DYING: lambda: self._span(node, "dies_in_cycle", 10.0, True, False),
            modes.LOSE_WITNESS: lambda: self._span(self._world, "witness_lost", lasts, True, False),
            modes.EMPTIED: self._empty_store,
            modes.SUSPECT: lambda: self._span(node, "suspects", lasts, True, False),
            modes.STALL_AT_LOCK: lambda: self._span(node, "stalls_at", lasts, {HoldLease: lasts}, {}),
            modes.STALL_AT_SYNC: lambda: self._span(node, "stalls_at", lasts, {WriteSync: lasts}, {}),
            modes.STALL_AT_JOB: lambda: self._span(node, "stalls_at", lasts, {StartJob: lasts}, {}),
            modes.STALL_AT_RESUMPTION: lambda: self._span(node, "stalls_at", lasts, {ResumeLease: act.number / 5}, {}),
            modes.CUT_AT_LOCK: lambda: self._cut_at_write(node, "leader", lasts),
            modes.CUT_AT_SYNC: lambda: self._cut_at_write(node, "sync", lasts),
            modes.CUT_AT_FAILSAFE: lambda: self._cut_at_write(node, "failsafe", lasts),
            modes.BLOCK_REST: lambda: self._span(node, "is_rest_blocked", lasts, True, False),
            modes.REFUSE_STREAM: lambda: self._span(node.server, "is_refused", lasts, True, False),
            modes.ISOLATE: lambda: self._isolate(node, lasts),
            "replace data": lambda: self._replace_data(node, min(lasts, 8.0)),
        }

    def _each(self, strike: Callable[[Node], None]) -> Callable[[], None]:
        def all_of_them() -> None:
            for node in self._nodes.values():
                strike(node)

        return all_of_them

    def _span(self, target: object, name: str, lasts: float, value: object, healed: object) -> None:
        """For a while; spans of one kind that overlap end with the last one."""
        key = (str(id(target)), name)
        self._spans[key] = number = self._spans.get(key, 0) + 1
        setattr(target, name, value)
        if lasts == math.inf:
            self._lasting_spans.add(key)

        def end() -> None:
            if self._spans[key] == number and key not in self._lasting_spans:
                setattr(target, name, healed)

        self._world.at(lasts, end)

    # --- agents, fences, hosts --------------------------------------------------------------------------------------

    def _agent_may_fail(self, node: Node) -> bool:
        return self._world.now >= node.fence.process.frozen_until

    def _kill(self, node: Node, lasts: float) -> bool:
        if not self._agent_may_fail(node):
            return False
        node.kill_agent()
        self._world.at(lasts, node.start_agent)
        return True

    def _abort_starts(self, node: Node, lasts: float) -> bool:
        self._span(node, "aborts_start", lasts, True, False)
        return self._kill(node, RESTART_DELAY)

    def _stop_agent(self, node: Node, lasts: float) -> bool:
        if not node.alive:
            return False
        stopping = node.agent

        def start_once_ended() -> None:
            if stopping.process.alive:
                self._world.at(0.5, start_once_ended)
            else:
                self._world.at(lasts, node.start_agent)

        stopping.real.loop.stop()
        start_once_ended()
        return True

    def _replace_agent(self, node: Node) -> bool:
        """Another program took its place, and it comes back. For a moment nothing guards the server: so all else is well,
        and no watchdog is required.
        """
        if node.watchdog_mode != "off" or not self._calm() or not self._kill(node, 0.5):
            return False
        node.fence.record = FenceRecord()  # its lease ended before this server began, and does not count
        return True

    def _hold(self, node: Node, thread: str, lasts: float) -> bool:
        """One thread of the agent stands still for a while."""
        if not self._agent_may_fail(node) or node.agent is None:
            return False
        node.agent.process.held_until[thread] = self._world.now + lasts
        return True

    def _freeze(self, node: Node, lasts: float) -> bool:
        """Starts it again afterwards: the fence may end an agent that is frozen."""
        if not self._agent_may_fail(node) or node.agent is None:
            return False
        node.agent.process.frozen_until = self._world.now + lasts
        self._world.at(lasts + 1.0, node.start_agent)
        return True

    def _hang(self, node: Node, lasts: float) -> bool:
        if node.server.running:
            self._span(node.server, "hung", lasts, True, False)
        return node.server.running

    def _retry_query(self, runs_for: float, until: float) -> None:
        world = self._world
        server = self._leading().server
        run = server.starts

        def run_out_of_memory() -> None:
            if server.writable and not server.frozen and server.starts == run:
                world.replication.write_uncommitted(server)
                self._striking(Act(0, "kill backend", server.name))()
            self._retry_query(runs_for, until)

        if world.now + runs_for > until:
            return
        if server.writable and not server.frozen:
            self._striking(Act(0, modes.BATCH, server.name, until - world.now, number=WRITTEN_BY_QUERY))()
            world.at(runs_for, run_out_of_memory)
        else:
            world.at(0.25, lambda: self._retry_query(runs_for, until))

    def _cancel(self, node: Node) -> bool:
        """All clients that wait for standbys give up, and others come."""
        waited = bool(node.server.waiting)
        node.server.waiting.clear()
        return waited

    def _full_disk(self, node: Node, lasts: float) -> bool:
        """A server that cannot write its log panics, and no job of ours gets anywhere either."""
        self._span(node, "fail_jobs", lasts, True, False)
        return node.crash_server("a full disk")

    def _freeze_fence(self, node: Node, lasts: float) -> bool:
        """Not with a failing agent; and the agent that is to stand in must find out in time."""
        if not node.alive or self._world.now < node.agent.failing_until:
            return False
        node.fence.process.frozen_until = self._world.now + lasts
        return True

    def _freeze_guards(self, node: Node, lasts: float) -> bool:
        """The whole machine stands still, but for the server: only the kernel's watchdog is left."""
        frozen = self._freeze(node, lasts)
        if frozen:
            node.fence.process.frozen_until = self._world.now + lasts
        return frozen

    def _freeze_machine(self, node: Node, lasts: float) -> bool:
        """Server, agent and fence stand still. Not during a job, whose postmaster the model cannot hold."""
        world, idle = self._world, node.alive and not node.frozen and node.agent.services.jobs.running is None
        if not idle or not _is_up(node) or lasts < 1 or not self._freeze_guards(node, lasts - RESUMES):
            return False
        freeze = MachineFrozen(world.now, node.name, True)
        world.note(freeze)
        self._span(node.server, "frozen", lasts - 2 * RESUMES, True, False)
        world.at(lasts, lambda: self._note_end_of(freeze))
        return True

    def _note_end_of(self, freeze: MachineFrozen) -> None:
        """The end is noted a moment after the machine has resumed, unless it was frozen again in that moment."""
        freezes = (each for each in reversed(self._world.record.events) if isinstance(each, MachineFrozen))
        if next(each for each in freezes if each.member == freeze.member) is freeze:
            self._world.note(MachineFrozen(self._world.now, freeze.member, False))

    def _open_transaction(self, node: Node, lasts: float) -> bool:
        """No client commits, and the flushed WAL ends inside a record."""
        server = node.server
        if not server.writable or server.still:
            return False
        self._world.replication.write_uncommitted(server)
        server.torn_at = server.cut_at = server.flushed
        self._span(server, "busy", lasts, True, False)
        return True

    def _kill_guards(self, node: Node, lasts: float) -> bool:
        killed = self._kill(node, lasts)
        if killed:
            node.fence.process.alive = False
        return killed

    def _lose_host(self, node: Node, lasts: float) -> None:
        node.lose_host()
        self._world.at(lasts, node.boot)

    def _put_back(self, node: Node, age: float, lasts: float, *, backup: bool) -> bool:
        """The host is lost in `age` seconds, and returns with its disk as it is now; or with a base backup of that."""
        if not _is_up(node):
            return False
        snapshot = node.server.snapshot()

        def put_back() -> None:
            self._lose_host(node, lasts)
            node.server.replaced, node.server.cloning = None, False
            node.server.put_back(snapshot)
            node.server.restored = backup

        self._world.at(age, put_back)
        return True

    def _cut_power(self, lasts: float) -> None:
        """Hosts go one after another, the leader last. They boot together, and have unequally much to replay."""
        for node in self._nodes.values():
            after = min(lasts, 2.0) if node.server.writable else self._world.random.uniform(0, min(lasts, 1.5))
            self._world.at(after, partial(self._lose_host, node, lasts - after))
            node.server.recovers_for = self._world.random.choice(RECOVERIES)

    def _archive_timeline(self, follower: Node | None) -> None:
        """Somebody restores a backup elsewhere and promotes it; it archives where this cluster does. By settings that were
        made by hand, a standby may follow it.
        """
        follower = follower if follower is not None and follower.server.standby else None
        taken = 1 + max(*self._world.foreign_timelines, *(node.server.timeline for node in self._nodes.values()), 0)
        self._world.foreign_timelines.add(taken)
        self._world.note(TimelineTaken(self._world.now, taken, follower.name if follower else ""))
        if follower is not None:
            follower.server.restore(taken, self._world.replication.of_another_cluster())

    def _replace_data(self, node: Node, lasts: float) -> bool:
        """Another cluster's data lies where a standby's was, until somebody takes it away.

        Not where the only copy is that may be promoted, nor where `/sync`'s leader was, or is about to be, which may be that
        copy with nobody listed beside it: only a person's word could end what follows.
        """
        cluster = self._admin.read(budget=SOON)
        claims = cluster.settings.synchronous and cluster.leader_name == node.name
        if node.server.writable or not node.host_up or claims or cluster.sync.leads(node.name):
            return False
        if not self._others_may_lead(node):
            return False
        node.lose_host()
        node.remove_by_order()
        server = node.server
        server.empty()
        server.replaced, server.cloning = None, False
        server.identifier, server.phase, server.control = "7999999999999999999", Phase.DOWN, "shut down"
        self._world.note(ForeignData(self._world.now, node.name, True))
        node.boot()
        self._world.at(lasts, lambda: self._take_away(node))
        return True

    def _others_may_lead(self, node: Node) -> bool:
        """Somebody else who may lead has data of the latest timeline."""
        ours = self._admin.read(budget=SOON).known_identifier
        held = {
            name: one.server.timeline
            for name, one in self._nodes.items()
            if one.server.phase is not Phase.EMPTY and one.server.identifier == ours
        }
        latest, nofailover = max(held.values(), default=0), {node.name, *self._world.record.nofailover}
        return any(line == latest for name, line in held.items() if name not in nofailover)

    def _take_away(self, node: Node) -> None:
        """Removes another cluster's data, as an operator would. The data of an upgrade is left to the agents."""
        cluster = self._admin.read(budget=SOON)
        ours = (None, cluster.known_identifier, cluster.upgrade.old, cluster.upgrade.new, *node.server.made_of)
        if cluster.known_identifier and node.server.identifier not in ours:
            node.server.empty()
            self._world.note(ForeignData(self._world.now, node.name, False))
        node.boot()

    # --- the store ----------------------------------------------------------------------------------------------------

    def _cut_at_write(self, node: Node, key: str, lasts: float) -> None:
        world = self._world
        until = world.now + lasts

        def cut() -> None:
            if world.now < until:
                self._span(node, "lose_replies", 0.0, 1.0, 0.0)
                self._striking(Act(0, "cut store", node.name, until - world.now))()

        node.after_write[key] = cut

    def _elect_store(self, lasts: float) -> None:
        """The store has no leader for a moment; the new one gives every lease its whole time again, as etcd does."""
        self._each(lambda each: self._span(each, "cut_from_store", lasts, True, False))()

        def elected() -> None:
            shared_store = self._world.shared_store
            for number, lease in list(shared_store.leases.items()):
                shared_store.extend(number, lease.ttl)
            self._world.keep_leases()

        self._world.at(lasts, elected)

    def _empty_store(self) -> bool:
        """All keys and leases are lost. No lock delay covers that, so all is calm, or nothing runs."""
        dark = not any(node.host_up for node in self._nodes.values())
        if not dark and not self._end_lease(covered=False):
            return False
        self._empty_store_at_once()
        return True

    def _empty_store_at_once(self) -> None:
        shared_store = self._world.shared_store
        if (lock := shared_store.rows.get("leader")) is not None:
            self._nodes[lock.value].lease_ended_early(lock.revision, covered=False)
        for lease in list(shared_store.leases):
            shared_store.end_early(lease, Seconds(0))
        with shared_store.changing:
            for key in sorted(shared_store.rows):
                shared_store.write(key, None)

    def _end_lease(self, *, covered: bool) -> bool:
        """The store ends the leader's lease before its time.

        `covered`: a lock delay as long as the lease keeps all others away, as when Consul takes a node out of its catalogue.
        When somebody revokes a lease in etcd there is none, and all that the store can do is to tell the holder. So that one
        strikes only a leader who can hear and act: a promotion, for one, cannot be called back at its end.
        """
        shared_store = self._world.shared_store
        row = shared_store.rows.get("leader")
        lease = shared_store.leases.get(row.lease or 0) if row is not None else None
        if row is None or row.lease is None or lease is None:
            return False
        node = self._nodes[row.value]
        promotes = node.server.standby and self._remote is None  # or is about to, on what it has read already
        if not covered and (promotes or not (self._calm() and node.alive and node.agent.services.jobs.running is None)):
            return False
        node.lease_ended_early(row.revision, covered=covered)
        shared_store.end_early(row.lease, lease.ttl if covered else Seconds(0))
        return True

    def _calm(self) -> bool:
        """Whether no fault is at work, or begins within the next seconds."""
        now = self._world.now - self._began
        return not any(
            act.at - CALM < now < act.at + act.lasts + CALM
            for act in self._acts
            if not act.order and act.kind not in ("revoke lease", "old fence record", modes.EMPTIED)
        )

    def _cut(self, link: frozenset[str], lasts: float) -> None:
        self._world.cut_links.add(link)
        if lasts == math.inf:
            self._lasting_cuts.add(link)
        if link not in self._lasting_cuts:
            self._world.at(lasts, lambda: self._world.cut_links.discard(link))

    def _isolate(self, node: Node, lasts: float) -> None:
        self._span(node, "cut_from_store", lasts, True, False)
        for other in node.peers:
            self._cut(frozenset((node.name, other)), lasts)

    def _cut_way(self, way: tuple[str, str], lasts: float) -> None:
        self._world.cut_ways.add(way)
        self._world.at(lasts, lambda: self._world.cut_ways.discard(way))

    def heal(self) -> None:
        """Everything works again, and whoever is gone comes back."""
        self._world.tell("everything heals")
        self._world.record.healed_at = self._world.now
        self._world.record.complete_at_healing = spread.of(self._world)[0] or frozenset()
        self._end_lasting()
        self._world.cut_links.clear()
        self._world.cut_ways.clear()
        self._world.witness_lost = self._world.dcs_only_reads = False
        self._operator.resume()
        self._operator.finish_upgrades()
        if self._remote is not None:
            self._remote.restart()
        for node in self._nodes.values():
            self._take_away(node)
            node.cut_from_store, node.fail_jobs, node.host_up, node.server.hung = False, False, True, False
            node.is_rest_blocked = node.server.is_refused = False
            node.aborts_start = node.server.files_hang = node.server.is_unwritable = False
            node.server.frozen = node.server.stalled = node.server.busy = node.suspects = False
            node.slow_jobs = node.slow_checkpoints = node.server.disk_hangs = node.server.postmaster_hangs = False
            node.device.broken = node.copies_incomplete = node.server.promotion_hangs = node.server.refuses_login = False
            node.server.replay_stands_at, node.server.recovers_for = None, 0.0
            workload_model.end_spread_checkpoint(self._world, node.server)
            node.stale_for = node.clock.wall_off = node.server.slow_disk = node.slow_steps = node.slow_store = 0.0
            node.lose_replies = node.late_requests = node.slow_stop = node.fence.late = node.fence.process.frozen_until = 0.0
            if node.agent is not None:
                node.agent.process.frozen_until = 0.0
                node.agent.process.held_until.clear()
            node.start_agent()
        if any(node.forgotten or node.timeline_by_hand for node in self._nodes.values()):
            self._world.at(OPERATOR_REACTS, self._end_wait_for_operator)

    def _end_wait_for_operator(self) -> None:
        """Only `pgctl failover` adopts a timeline that a person has begun, or gives up what a leader may have had alone."""
        shared_store, nodes = self._world.shared_store, self._nodes.values()
        latest, sync = stored.latest_timeline(shared_store), stored.sync(shared_store)
        was_alone = not sync.standbys or all(node.server.timeline < latest for node in nodes)
        has_lost_only_copy = was_alone and any(node.forgotten and sync.leader in (node.name, None) for node in nodes)
        has_own_timeline = any(node.server.timeline == node.timeline_by_hand > latest for node in nodes)
        if self._operator.leader is None and (has_lost_only_copy or has_own_timeline):
            best = max(nodes, key=lambda node: (node.server.timeline, len(node.server.wal), bool(node.forgotten)))
            self._striking(Act(0, "failover", best.name))()
