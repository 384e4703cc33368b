"""What a simulated agent does for each request of a cycle: to the store, to its server, to its guards.

Follows `pgctl.agent.driver` and `store_effects`, with answers that come later or never; where they differ, those are right.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from pgctl.agent import leadership
from pgctl.dcs.store import Applied, Rejected
from pgctl.ha.failover.request import Handover
from pgctl.ha.types import effects
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ShowView
from pgctl.model import history
from pgctl.model.cluster import Cluster
from pgctl.model.peer_status import PeerStatus
from pgctl.model.server import UNANSWERED, Phase, ServerState
from pgctl.model.serving import Cause, Failure, ProbeResult
from pgctl.primitives.units import Instant, Seconds
from tests.sim import failsafe_model, stored
from tests.sim.observe import Observer
from tests.sim.postgres_model import Server, records
from tests.sim.record import ActBegan, GuardsReleased, HandedOver, KeyReleased, KeyRequested
from tests.sim.record_agents import SlotChanged

LEAST = 0.5
RELOAD = 0.2
"""Seconds within which a server has read its configuration after it was told to."""
NOTHING = Seconds(0)
Reply = Callable[[Any], None]
Verb = Callable[[], Any]


class DriverModel:
    """The hands of one life of an agent."""

    def __init__(self, agent: Any) -> None:
        self._agent, self._node, self._world = agent, agent.node, agent.node.world
        self._until = 0.0
        self.quitting, self.request_revision = "", 0
        self.observer = Observer(agent)
        self._told = ""
        self._answer = ServerState(Phase.DOWN)
        self._probe = ProbeResult()

    def begin(self) -> None:
        agent = self._agent
        lease, until = agent.cell.read(), agent.now + agent.settings.ttl / 3
        self._until = min(until, lease.deadline - 2 * agent.margin(lease)) if lease.held else until

    def _budget(self, most: float | None = None) -> float:
        return float(min(max(LEAST, self._until - self._agent.now), most or self._agent.settings.retry_timeout))

    def perform(self, request: effects.Request[Any], reply: Reply) -> None:
        def answered(answer: Any) -> None:
            self.observer.answered(request, answer)
            reply(answer)

        if stall := self._node.stalls_at.pop(type(request), 0.0):
            self._agent.later(stall, lambda: self.perform(request, reply))
            return
        self.observer.requested(request)
        self._perform(request, answered)

    def _perform(self, request: effects.Request[Any], reply: Reply) -> None:
        agent, world = self._agent, self._world
        pause = world.random.uniform(0.0005, 0.01) + min(self._node.slow_steps, self._budget())
        match request:
            case effects.ReadCluster():
                self._read(reply)
            case effects.ReadServer():
                agent.later(pause, lambda: reply(self._probed(self.look())))
            case effects.ReadJobOwnership():
                reply(agent.jobs.look().owns)
            case effects.ReadLeaseDeadline():
                reply(agent.cell.read().deadline)
            case ShowView(view):
                agent.shown = view
                reply(None)
            case effects.AskPeers():
                self._ask_peers(request, reply)
            case effects.AskMembers():
                failsafe_model.ask(agent, request, self._budget(self._answer_within()), reply)
            case effects.ExtendLease():
                reply(failsafe_model.prolong(agent, request))
            case effects.ReadUpstreamHistory(upstream):
                agent.later(pause, lambda: reply(self._history(upstream.name)))
            case effects.FindMissingWal():
                agent.later(pause, lambda: reply("000000010000000000000002" if self._node.server.incomplete else ""))
            case effects.ReadActivity():
                agent.later(pause, lambda: reply(""))
            case effects.HoldLease() | effects.ReclaimLease() | effects.ReleaseLease():
                self._lead(request, reply)
            case effects.WriteConf() | effects.NudgeStandbys() | effects.SetSlots() | effects.RunCallback():
                agent.later(pause, lambda: reply(self._change_server(request)))
            case effects.KeepLogicalSlots(plan):
                agent.logical_slots.want(plan, records)
                reply(effects.APPLIED)
            case effects.KillServer():
                self._node.crash_server("killed")
                reply(effects.APPLIED)
            case effects.RefuseRequest():
                agent.order = None
                reply(effects.APPLIED)
            case effects.StartJob() | effects.CancelJob() | effects.MoveFence() | effects.Quit():
                reply(self._order(request))
            case _:
                self._write(request, reply)

    def _answer_within(self) -> float:
        return 1.0 if self._agent.settings.ttl <= 10 else 2.0

    def _probed(self, state: ServerState) -> ServerState:
        """With what the probe has found, as if it ran at every reading."""
        server, last, now = self._node.server, self._probe, Instant(self._agent.now)
        login = last.login or Failure(Cause.POSTMASTER, now) if server.postmaster_hangs and state.running else None
        self._probe = ProbeResult(login, last.write or Failure(Cause.DISK, now) if server.disk_hangs else None)
        return state if self._probe == state.probe else replace(state, probe=self._probe)

    def look(self) -> ServerState:
        server: Server = self._node.server
        now = replace(server.look(self._world.replication.senders(server)), last_promotion=server.last_promotion)
        if not server.refuses_login or now.phase not in (Phase.PRIMARY, Phase.STANDBY):
            self._answer = now
            return now
        # Files and processes still show the positions. What only a session tells is old, or unknown after a new start.
        old = self._answer
        if (old.postmaster, old.phase) != (now.postmaster, now.phase):
            old = ServerState(now.phase)
        return replace(
            now, senders=old.senders, sync_names=old.sync_names, checkpointer_idle=old.checkpointer_idle, problem=UNANSWERED
        )

    # --- the store --------------------------------------------------------------------------------------------------

    def _read(self, reply: Reply) -> None:
        agent, settings = self._agent, self._agent.settings
        asks = settings.failsafe_mode and agent.cell.read().held
        budget = self._budget(min(settings.retry_timeout, settings.ttl / 6) if asks else None)

        def answered(found: Cluster | None) -> None:
            if found is None:
                reply(effects.Unreadable("no answer"))
                return
            agent.settings = found.settings
            lease, leader = agent.cell.read(), found.leader
            promised = lease.failsafe and (leader is None or leader.name == self._node.name)
            if lease.held and not promised and not (leader and leader.mine):
                agent.cell.give_up()
            reply(found)

        agent.post.send(lambda: agent.store.read(budget=NOTHING), answered, budget)

    def _send(self, verb: Verb, reply: Reply, taken: Callable[[Applied], None] = lambda applied: None) -> None:
        def answered(found: Applied | Rejected | None) -> None:
            if found is None:
                reply(effects.Answer(effects.EffectOutcome.UNKNOWN, "no answer"))
            elif isinstance(found, Rejected):
                reply(effects.Answer(effects.EffectOutcome.REJECTED, found.reason))
            else:
                taken(found)
                reply(effects.Answer(revision=found.revision))

        self._agent.post.send(verb, answered, self._budget())

    def _lead(self, request: effects.HoldLease | effects.ReclaimLease | effects.ReleaseLease, reply: Reply) -> None:
        agent, store, name = self._agent, self._agent.store, self._node.name
        ttl = Seconds(agent.settings.ttl)
        if isinstance(request, effects.ReleaseLease):
            self._release(request, reply)
            return
        if not agent.fence.alive():
            reply(effects.Answer(effects.EffectOutcome.REJECTED, "the fence process is not alive"))
            return
        ignores_watchdog = (
            agent.watchdog.fault(agent.settings.ttl) if request.arm and not self._node.mutation.ignores_watchdog else ""
        )
        if ignores_watchdog:
            reply(effects.Answer(effects.EffectOutcome.REJECTED, ignores_watchdog))
            return
        bound = agent.promise.begin_attempt(Instant(agent.now))
        if bound:
            reply(effects.Answer(effects.EffectOutcome.REJECTED, bound))
            return
        self._world.note(KeyRequested(self._world.now, name, self._node.others_leading()))
        armed = agent.fence.armed or not (request.arm and request.writable)
        if not armed:
            agent.fence.arm(agent.now + ttl, agent.settings.margin)

        def answered(answer: effects.Answer) -> None:
            agent.promise.end_attempt()
            if not armed and answer.outcome is effects.EffectOutcome.REJECTED:
                agent.fence.disarm()
            reply(answer)

        def taken(applied: Applied) -> None:
            self._node.took_lead()
            agent.cell.hold(applied.deadline or agent.cell.session, agent.settings.margin)
            if request.arm:
                self._arm()

        if isinstance(request, effects.HoldLease):
            guard = {} if self._compares_nothing() else request.guard
            self._send(lambda: store.hold_leader(name, ttl=ttl, guard=guard, budget=NOTHING), answered, taken)
        else:
            revision = request.revision
            self._send(lambda: store.reclaim_leader(name, revision, ttl=ttl, budget=NOTHING), answered, taken)

    def _compares_nothing(self) -> bool:
        mutation, primary = self._node.mutation, self._agent.shown.server.phase is Phase.PRIMARY
        return bool(mutation.leader_compares_nothing if primary else mutation.candidate_compares_nothing)

    def _release(self, request: effects.ReleaseLease, reply: Reply) -> None:
        agent = self._agent
        server = self._node.server
        handed = agent.memory.of(Handover).target is not None and server.shut_down

        def answered(answer: effects.Answer) -> None:
            if answer.outcome is not effects.EffectOutcome.REJECTED:
                agent.cell.give_up()
            reply(answer)

        def arrive() -> Applied | Rejected:
            found: Applied | Rejected = agent.store.release_leader(request.revision, budget=NOTHING)
            if isinstance(found, Applied):
                self._given_up(handed)
            return found

        self._node.released(request.revision)
        self._send(arrive, answered)

    def _given_up(self, handed: bool) -> None:
        world, server = self._world, self._node.server
        phase = Phase.STANDBY if server.recovers and server.running else server.phase  # also while it recovers from a crash
        phase = Phase.DOWN if server.shut_down else phase
        world.note(KeyReleased(world.now, server.name, str(phase), self._agent.settings.pause, self._told))
        if handed:
            reported = records(stored.optime(world.shared_store))
            others = tuple(len(other.wal) for other in world.servers.values() if other is not server)
            request = stored.failover_request(world.shared_store)
            accepted = request is not None and not request.switchover
            world.note(
                HandedOver(world.now, server.name, reported, len(server.wal), others, accepted, self.request_revision)
            )

    def _write(self, request: effects.Request[Any], reply: Reply) -> None:
        store, cell = self._agent.store, self._agent.cell
        ttl = Seconds(self._agent.settings.ttl)
        match request:
            case effects.WriteStatus(status):
                self._send(lambda: store.write_status(status, budget=NOTHING), reply)
            case effects.DeposeLeader(revision):
                self._send(lambda: store.release_leader(revision, budget=NOTHING), reply)
            case effects.WriteSync(sync, revision) if self._compares_nothing():
                present = partial(stored.revision, self._world.shared_store, "sync")
                self._send(lambda: store.write_sync(sync, expect=present(), budget=NOTHING), reply)
            case effects.WriteSync(sync, revision):
                self._send(lambda: store.write_sync(sync, expect=revision, budget=NOTHING), reply)
            case effects.WriteFailsafe(members, revision):
                self._send(lambda: store.write_failsafe(members, expect=revision, budget=NOTHING), reply)
            case effects.WriteInitialize(value, revision):
                self._send(lambda: store.write_initialize(value, expect=revision, budget=NOTHING), reply)
            case effects.DeleteInitialize(revision):
                self._send(lambda: store.delete_initialize(expect=revision, budget=NOTHING), reply)
            case effects.WriteUpgrade(plan, revision):
                self._world.tell(f"{self._node.name}: the upgrade is {plan.step} {plan.fault}")
                self._send(lambda: store.write_upgrade(plan, expect=revision, budget=NOTHING), reply)
            case effects.WriteConfig(document, revision):
                self._send(lambda: store.write_config(document, expect=revision, budget=NOTHING), reply)
            case effects.WriteHistory(_, known, limit):
                own = self._node.server.history()
                lines = history.updated_history(known, own, self._node.name, "2026-01-01T00:00:00+00:00", limit)
                self._send(lambda: store.write_history(lines, budget=NOTHING), reply)
            case effects.ClaimTimeline(claim, revision):
                self._send(lambda: store.write_claim(claim, expect=revision, budget=NOTHING), reply)
            case effects.WriteJournal(journal, revision):
                self._send(
                    lambda: store.write_journal(journal, expect=revision, budget=NOTHING),
                    lambda answer: reply(effects.Answer(reason=answer.reason)),
                )
            case effects.RequestSwitchover(order, revision):
                now = self._world.now
                self._world.note(ActBegan(now, "switchover", self._node.name, now, order=True))
                self._send(lambda: store.write_failover_request(order, expect=revision, budget=NOTHING), reply)
            case effects.CloseFailoverRequest(_, revision, reason):
                self._world.tell(f"{self._node.name}: closes the request {reason}")
                self._send(lambda: store.write_failover_request(None, expect=revision, budget=NOTHING), reply)
            case effects.PublishMember(member):
                self._send(lambda: store.write_member(member, ttl=ttl, budget=NOTHING), reply,
                           lambda applied: cell.granted(applied.deadline or Instant(0)))  # fmt: skip
            case _:
                raise AssertionError(f"the simulator does not know {request}")

    # --- peers ------------------------------------------------------------------------------------------------------

    def _ask_peers(self, request: effects.AskPeers, reply: Reply) -> None:
        """All at once; who is silent costs the whole budget, unless he was optional."""
        budget = self._budget(self._answer_within())
        waited_for = (name for name, _ in request.members if name not in request.optional | request.silent)
        silent = [name for name in waited_for if self._node.silent(name)]
        wait = budget if silent else self._world.random.uniform(0.002, 0.05)
        sent_after = self._world.random.uniform(0.001, 0.02)
        found: list[PeerStatus] = []
        answers = (
            PeerStatus(name, False) if name in request.silent else self._node.ask(name, current=request.current)
            for name, _ in request.members
        )
        self._world.at(sent_after, lambda: found.extend(answers))
        self._agent.later(max(wait, sent_after + 0.001), lambda: reply(tuple(found)))

    def _history(self, name: str) -> Any:
        server = self._world.servers.get(name)
        if server is None or server.phase not in (Phase.PRIMARY, Phase.STANDBY) or server.hung:
            return None
        ours = server.identifier == self._node.server.identifier
        return server.history() if ours and self._world.linked(self._node.name, name) else None

    # --- jobs, fence, server ----------------------------------------------------------------------------------------

    def _order(self, request: effects.StartJob | effects.CancelJob | effects.MoveFence | effects.Quit) -> effects.Answer:
        agent = self._agent
        match request:
            case effects.StartJob(job):
                if job.makes_writable and not agent.may_write():
                    return effects.Answer(
                        effects.EffectOutcome.REJECTED, "less than the margin left, or the fence is not alive"
                    )
                if isinstance(job, Stop):
                    self.request_revision = agent.shown.cluster.revision("failover") if agent.shown.cluster else 0
                refusal = agent.jobs.start(job)
                return effects.Answer(effects.EffectOutcome.REJECTED, refusal) if refusal else effects.APPLIED
            case effects.CancelJob():
                agent.jobs.cancel()
            case effects.MoveFence(armed):
                return self._move_fence(armed)
            case effects.Quit(reason):
                self.quitting = reason
        return effects.APPLIED

    def _move_fence(self, armed: bool) -> effects.Answer:
        agent, lease = self._agent, self._agent.cell.read()
        if not armed:
            leadership.disarm(agent.services)
            if agent.settings.pause:
                self._world.note(GuardsReleased(self._world.now, self._node.name, True))
        elif lease.left(Instant(agent.now)) <= 0:
            return effects.Answer(effects.EffectOutcome.REJECTED, "there is no lease to guard")
        else:
            self._arm()
        return effects.APPLIED

    def _arm(self) -> None:
        leadership.arm(self._agent.services, self._agent.settings)
        self._world.note(GuardsReleased(self._world.now, self._node.name, False))

    def _change_server(
        self, request: effects.WriteConf | effects.NudgeStandbys | effects.SetSlots | effects.RunCallback
    ) -> effects.Answer:
        if isinstance(request, effects.RunCallback):
            self._told = "" if request.action == "on_stop" else request.role
        if isinstance(request, effects.SetSlots):
            had = set(self._node.server.slots)
            self._node.server.change_slots(request.plan)
            for name in sorted(had - set(self._node.server.slots)):
                self._world.note(SlotChanged(self._world.now, self._node.name, name, False))
        if isinstance(request, effects.WriteConf):
            server: Server = self._node.server
            before = server.upstream
            server.configure(request.conf)
            if server.upstream != before:
                self._world.replication.reserve(server, request.conf.upstream)
            self._world.at(self._world.random.uniform(0.001, RELOAD), server.reload)
        return effects.APPLIED
