"""Looks on as a simulated agent works, and notes in the record what the invariants need to know.

It changes nothing that the agent does, but for two faults that strike between the requests of a cycle.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any

from pgctl.agent import loop
from pgctl.agent.driver import Driver
from pgctl.dcs.store import Applied, WriteResult
from pgctl.ha import decide
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.types import effects
from pgctl.ha.types.jobs import Job, Rebuild, Restart, Rewind, Stop
from pgctl.ha.types.view import Decision, View
from pgctl.model.members.member import Stage
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Revision, Status
from pgctl.primitives.errors import PgctlError
from pgctl.upgrade.rules.jobs import FollowUpgrade
from tests.sim import scheduler, spread, stored
from tests.sim.postgres_model import records, server_name
from tests.sim.record import (
    ActBegan,
    DataRemoved,
    FailsafeExtended,
    GuardsReleased,
    HandedOver,
    JobStarted,
    KeyReleased,
    KeyRequested,
    PointOfNoReturn,
    Resigned,
    Resumed,
)
from tests.sim.record_agents import (
    DataGivenUp,
    DecidedAgain,
    JobEnded,
    LogDiscarded,
    PauseSeen,
    RolePublished,
    ServerKilled,
    SlotMoved,
    StatusWritten,
    SyncWriteRefused,
    SyncWriteSent,
    WritesWithoutKey,
)
from tests.sim.record_procedures import StoppedOnRequest

STOPPING = (Stop, Restart, Rebuild, Rewind)
HANDING_OVER = ("lead.70", "paused.60")
"""These rules stop a primary because another leader is requested."""
AGAIN_EVERY = 16
"""Of so many cycles one is decided on twice."""


class Observer:
    """Of one life of an agent."""

    def __init__(self, agent: Any) -> None:
        self._agent, self._node, self._world = agent, agent.node, agent.node.world
        self._said: tuple[str, bool] | None = None
        self._paused: bool | None = None
        self._cycles = 0
        self._rule = ""
        self._job: Job | None = None
        self._sender: str | None = None
        """The run of the command line that has asked for the job that is about to begin."""
        self._hands_over = False
        self._request_revision = 0
        """The revision of `/failover` upon which the server was last stopped."""
        self.told = ""
        """The role that the callbacks believe in."""
        self._refused: list[str] | None = None
        """Effects of this cycle since a write of `/sync` was not applied."""

    def attach(self) -> None:
        """From now on it sees each request of a cycle, and each decision."""
        published = self._agent.services.published_state
        publish = published.set_decision

        def set_decision(view: View, decision: Decision, now: float) -> None:
            publish(view, decision, now)
            self._decided(view, decision)

        published.set_decision = set_decision
        self._agent.real.driver.perform = self._perform

    # --- cycles ---------------------------------------------------------------------------------------------------------

    def _perform(self, request: effects.Request[Any]) -> Any:
        node, world = self._node, self._world
        if node.stalls_at:
            scheduler.sleep(node.stalls_at.pop(type(request), 0.0))
        self._requested(request)
        answer = Driver.perform(self._agent.real.driver, request)
        if isinstance(answer, effects.Answer):
            self._answered(request, answer.outcome is effects.EffectOutcome.APPLIED)
            if world.now >= node.fence.process.frozen_until and world.last_effect():
                world.tell(f"{node.name}: dies in the midst of its cycle")
                node.kill_agent()
                world.at(1.0, node.start_agent)
                scheduler.Event().wait()
        return answer

    def _decided(self, view: View, decision: Decision) -> None:
        now, name = self._world.now, self._node.name
        self._cycles += 1
        if decision.rule != self._rule:
            self._rule = decision.rule
            self._world.tell(f"{name}: {decision.rule} {decision.sentence} {decision.reason}")
        if self._world.record.asks_status:
            self._world.questioner.take_status_if_due()
        if self._refused is not None:
            self._world.note(SyncWriteRefused(now, name, tuple(self._refused)))
            self._refused = None
        if self._cycles % AGAIN_EVERY == 1:
            again = decide.decide(view, loop.RULES)
            same = (again.rule, again.effects, again.reason) == (decision.rule, decision.effects, decision.reason)
            self._world.note(DecidedAgain(now, name, decision.rule, same))
        if self._paused is not view.settings.pause:
            self._paused = view.settings.pause
            self._world.note(PauseSeen(now, name, self._paused))
        other = view.cluster is not None and view.cluster.leader_name not in (None, name)
        accepts_writes = view.server.phase is Phase.PRIMARY and not self._world.servers[name].apart
        if other and accepts_writes and not view.settings.pause:
            under_way = view.job is not None and not view.job.ended and isinstance(view.job.job, STOPPING)
            ordered = any(_stops(each) for each in decision.effects)
            self._world.note(WritesWithoutKey(now, name, decision.rule, under_way or ordered))

    def _requested(self, request: effects.Request[Any]) -> None:
        world, name = self._world, self._node.name
        if world.record.requests is not None:
            world.record.requests.append(
                (world.now, name, request, {one: each.phase for one, each in world.servers.items()})
            )
        if self._refused is not None:
            self._refused.append(type(request).__name__)
        match request:
            case effects.WriteSync(revision=expected):
                view = self._agent.shown
                planned = view.cluster.revision("sync") if view.cluster is not None else 0
                self._world.note(SyncWriteSent(self._world.now, self._node.name, planned, expected))
            case effects.WriteStatus(status) if not self._only_sets_failsafe_ttl(status):
                log = len(self._node.server.wal)
                self._world.note(StatusWritten(self._world.now, self._node.name, records(status.optime), log))
            case effects.PublishMember(member):
                self._publishes(str(member.role), member.checkpoint_pending)
            case effects.ReleaseLease(revision):
                self._node.released(revision)
                handover = self._agent.real.loop.memory.of(Handover)
                self._hands_over = handover.target is not None and self._node.server.shut_down
            case effects.KeepLogicalSlots(plan) if self._node.server.standby:
                for slot, at in plan.advance:
                    world.note(SlotMoved(world.now, name, slot.name, records(at), self._node.server.flushed))
            case effects.WriteUpgrade(plan):
                world.tell(f"{name}: the upgrade is {plan.step} {plan.fault}")
            case effects.RequestSwitchover():
                world.note(ActBegan(world.now, "switchover", name, world.now, order=True))

    def _only_sets_failsafe_ttl(self, status: Status) -> bool:
        """Such a write says nothing about this member's position: a new leader leaves that of the former one."""
        cluster = self._agent.shown.cluster
        return cluster is not None and status == cluster.status._replace(failsafe_ttl=status.failsafe_ttl)

    def _answered(self, request: effects.Request[Any], applied: bool) -> None:
        world, name = self._world, self._node.name
        match request:
            case effects.WriteSync() if not applied:
                self._refused = []
            case effects.StartJob(job) if applied:
                self._starts(job)
            case effects.MoveFence(armed=False) if self._agent.settings.pause:
                world.note(GuardsReleased(world.now, name, True))
            case effects.KillServer():
                world.note(ServerKilled(world.now, name))
            case effects.Resign() if applied:
                world.note(Resigned(world.now, name, self._node.server.writable))
            case effects.ResumeLease() if applied:
                self._resumed()
                until = self._node.clock.true(self._agent.services.lease.read().deadline)
                world.note(FailsafeExtended(world.now, name, until, world.named_in_failsafe()))
            case effects.ExtendLease(deadline) if applied:
                until = self._node.clock.true(min(deadline, self._agent.services.lease.read().deadline))
                world.note(FailsafeExtended(world.now, name, until, world.named_in_failsafe()))

    def _resumed(self) -> None:
        world = self._world
        record = self._agent.services.leader_record.read()
        listed = world.named_in_failsafe()
        lacking = world.record.commits.keys() - self._node.server.wal
        on_its_timeline = (each for each in world.servers.values() if each.timeline >= record.timeline)
        ahead = tuple(each.name for each in on_its_timeline if each.name in listed and lacking.intersection(each.wal))
        world.note(Resumed(world.now, self._node.name, ahead))

    def _publishes(self, role: str, pending: bool) -> None:
        server = self._node.server
        if self._said != (role, pending):
            self._said = (role, pending)
            self._world.note(
                RolePublished(self._world.now, self._node.name, role, str(server.phase), pending, server.checkpointed)
            )

    # --- the leader key -------------------------------------------------------------------------------------------------

    def asks_for_key(self, ask: Callable[[], WriteResult]) -> WriteResult:
        node = self._node
        self._world.note(KeyRequested(self._world.now, node.name, node.others_leading()))
        result = ask()
        if isinstance(result, Applied):
            node.took_lead()
        return result

    def released_key(self, revision: Revision) -> None:
        """The DCS has just applied this member's deletion of its own key."""
        world, server = self._world, self._node.server
        world.catch_up()
        self._node.released(revision)
        phase = Phase.STANDBY if server.recovers and server.running else server.phase  # also while it recovers from a crash
        phase = Phase.DOWN if server.shut_down else phase
        world.note(KeyReleased(world.now, server.name, str(phase), self._agent.settings.pause, self.told))
        if self._hands_over:
            self._hands_over = False  # an agent that exits releases the key without passing through the effects
            reported = records(stored.optime(world.shared_store))
            others = tuple(len(other.wal) for other in world.servers.values() if other is not server)
            request = stored.failover_request(world.shared_store)
            accepted = request is not None and not request.switchover
            world.note(
                HandedOver(world.now, server.name, reported, len(server.wal), others, accepted, self._request_revision)
            )

    # --- jobs -----------------------------------------------------------------------------------------------------------

    def _starts(self, job: Job) -> None:
        world, name, cluster = self._world, self._node.name, self._agent.shown.cluster
        if isinstance(job, Stop):
            self._request_revision = cluster.revision("failover") if cluster else 0
        self._sender = _sender_of(job, self._agent.shown)
        world.tell(f"{name}: job {job.name} by {job.rule}")
        restart = self._agent.shown.host.scheduled_restart
        scheduled = bool(job.request_id) and restart is not None and restart.stage is Stage.RESTARTING
        world.note(JobStarted(world.now, name, type(job).__name__, job.rule, self._agent.settings.pause, scheduled))

    def watching(self, run: Callable[[Any, Job], str | None]) -> Callable[[Any, Job], str | None]:
        """The function of a job, whose end is noted."""

        def watched(steps: Any, job: Job) -> str | None:
            self._job = job
            steps.server.stop = partial(self._stop, steps.server.stop, self._sender)  # each job has a copy of the server
            self._sender = None
            if self._world.questioner is not None:  # the agent reports a job even if it ends before the next probe
                self._world.questioner.truth.note(self._node)
            try:
                message = run(steps, job)
            except PgctlError as error:
                self._ended(job, str(error))
                raise
            self._ended(job, "")
            return message

        return watched

    def _stop(self, stop: Callable[..., Any], sender: str | None, mode: object, **options: Any) -> Any:
        before_signal = options.pop("before_signal", lambda: None)

        def note_stop() -> None:
            before_signal()
            world, node = self._world, self._node
            if sender is not None and node.server.running and node.server.phase is not Phase.STOPPING:
                writable = (each.name for each in (node, *world.nodes.values()) if each.server.writable)
                world.fleet[0].note(StoppedOnRequest(world.now, sender, node.name, next(writable, None)))

        return stop(mode, before_signal=note_stop, **options)

    def _ended(self, job: Job, failure: str) -> None:
        world, server = self._world, self._node.server
        world.tell(f"{server.name}: {job.name} {failure or 'done'}, {server.phase} {server.timeline}")
        world.note(JobEnded(world.now, server.name, type(job).__name__, not failure))

    def follows_other_version(self) -> bool:
        return isinstance(self._job, FollowUpgrade)

    def passed_point_of_no_return(self, *, promotes: bool) -> None:
        world, node = self._world, self._node
        left = self._agent.services.lease.read().seconds_left(node.clock.now())
        world.note(PointOfNoReturn(world.now, node.name, left, stored.holder(world.shared_store), promotes))

    def gives_up_data(self) -> None:
        """The running job begins to rewind or to replace the data."""
        world, name, job, settings = self._world, self._node.name, self._job, self._agent.settings
        sync = stored.sync(world.shared_store)
        self._node.loss_accepted = isinstance(job, Rebuild) and job.loss_accepted
        awaited = settings.synchronous_mode_strict and job.source.name == sync.leader
        listed = settings.synchronous and sync.lists(name) and not job.source.remote
        world.note(DataGivenUp(world.now, name, listed, awaited, self._node.loss_accepted))

    def discarded(self, log: list[int]) -> None:
        """This log is gone for good."""
        world = self._world
        world.note(LogDiscarded(world.now, self._node.name, spread.last_copies(world, log), self._node.loss_accepted))

    def removes_data(self, *, incomplete: bool) -> None:
        """The running job has moved the data out of the way of a clone. `incomplete`: it found them unusable."""
        world, server, job = self._world, self._node.server, self._job
        self.gives_up_data()
        if job.loss_accepted:
            self._node.remove_by_order()
        logs = (log for one in world.servers.values() for log in (*one.kept_logs, one.wal if one is not server else ()))
        elsewhere = world.replication.archived.union(*logs)
        source = world.servers[server_name(job.source)]
        followed = {source.timeline, *dict(source.switches)}
        diverged = source.wal[: len(server.wal)] != server.wal or server.timeline not in followed
        diverged = diverged or incomplete or server.identifier != source.identifier
        lost = 0 if server.unopened else len(set(server.wal) - elsewhere)
        leads = stored.holder(world.shared_store) == server.name
        world.note(DataRemoved(world.now, server.name, job.rule, leads, job.requested, diverged, lost))


def _sender_of(job: Job, view: View) -> str | None:
    """Returns the label of the run that has requested the job, or the change of leader for which it stops the server."""
    request = None
    if job.request_id:
        request = view.member_request
    elif isinstance(job, Stop) and job.rule in HANDING_OVER and view.cluster is not None:
        request = view.cluster.failover_request
    label = re.search(r"run\d+", request.by) if request is not None else None
    return label and label[0]


def _stops(effect: effects.Request[Any]) -> bool:
    """A job that stops the server, or the end of one that started it."""
    return isinstance(effect, effects.CancelJob) or (
        isinstance(effect, effects.StartJob) and isinstance(effect.job, STOPPING)
    )
