"""One cycle as a generator: it yields a request and is sent the answer by the agent's driver.

It reads the DCS, the server, and what else this view needs; then it decides, and yields the effects one by one. An effect
that is rejected, or whose outcome is unknown, ends the cycle.
"""

from collections.abc import Callable, Generator
from dataclasses import dataclass, replace
from typing import Any

from pgctl.ha import decide, early_loss, readings, update_memory
from pgctl.ha.facts.server import lease_nearly_out
from pgctl.ha.failover import failsafe
from pgctl.ha.failover.failsafe import Topology
from pgctl.ha.replication import foreign_timeline, outdated_dcs
from pgctl.ha.reporting.callbacks import Notified
from pgctl.ha.retries import LockRefusals
from pgctl.ha.rules.tables import Rulebook
from pgctl.ha.sync import next_step
from pgctl.ha.sync.next_step import OwnSyncWrites
from pgctl.ha.types.effects import (
    Answer,
    EffectOutcome,
    HoldLease,
    ReadClock,
    ReadCluster,
    ReadJobOwnership,
    ReadLeaseDeadline,
    ReadServer,
    ReclaimLease,
    Request,
    RunCallback,
    Unreadable,
    WriteSync,
)
from pgctl.ha.types.view import Decision, ShowView, View
from pgctl.model.cluster import Cluster
from pgctl.model.server import ServerState

Cycle = Generator[Request[Any], Any, "CycleResult"]

_QUESTIONS: tuple[tuple[str, Callable[[View], Request[Any] | None]], ...] = (
    ("failsafe_answers", failsafe.members_to_ask),
    ("peers", readings.peers),
    ("upstream_history", readings.upstream_history),
    ("missing_wal", readings.missing_wal),
    ("activity", readings.activity),
)
"""Fields of a view, and the request that fills each of them if this view needs it. Each sees the answers before it."""


@dataclass(frozen=True, slots=True)
class CycleResult:
    """The view, the decision, and the answer that ended the effects early, if one did: then the next cycle begins."""

    view: View
    decision: Decision
    failure: Answer | None = None


def cycle(start: View, rulebook: Rulebook) -> Cycle:
    """Runs one cycle to its end. `start` has what the agent knows before it reads anything."""
    cluster = yield ReadCluster()
    server: ServerState = yield ReadServer()
    if start.running is not None and not start.busy:
        # The job may have taken the server since this cycle began, and then a stopped server has not crashed.
        start = replace(start, job=replace(start.running, taken=(yield ReadJobOwnership())))
    view = replace(
        start,
        host=start.host.reached_at(server.port).holding(server.restored_to),
        server=server,
        cluster=cluster if isinstance(cluster, Cluster) else None,
        dcs_problem=cluster.reason if isinstance(cluster, Unreadable) else "",
    )
    view = outdated_dcs.corrected(view)
    view = foreign_timeline.keep_out(replace(view, memory=update_memory.update(view, rulebook.observers)))
    if early_loss.just_vanished(view):
        view = replace(view, memory=view.memory.put(early_loss.after_vanishing(view, (yield ReadClock()))))
    yield ShowView(view)
    if (about_lease := early_loss.question(view)) is not None:
        view = replace(view, memory=view.memory.put(early_loss.with_answer(view, (yield about_lease))))
    for field, needed in _QUESTIONS:
        if (question := needed(view)) is not None:
            history_read = view.upstream_history_read or field == "upstream_history"
            view = replace(view, upstream_history_read=history_read, **{field: (yield question)})
    view = outdated_dcs.corrected(view)  # the other members may know more
    if view.lease.held and not view.lease.failsafe and lease_nearly_out(view):
        # It may have been renewed while a slow DCS was read, and then the primary need not stop.
        view = replace(view, lease=replace(view.lease, deadline=max(view.lease.deadline, (yield ReadLeaseDeadline()))))
    decision = decide.decide(view, rulebook)
    for done, effect in enumerate(decision.effects):
        answer: Answer = yield effect
        if isinstance(effect, WriteSync):
            decision = replace(decision, memory=next_step.note_write(decision.memory, effect.revision, answer))
        if answer.outcome is not EffectOutcome.APPLIED:
            return CycleResult(view, _after_failure(view, decision, done, answer), answer)
    return CycleResult(view, decision)


def _after_failure(view: View, decision: Decision, done: int, answer: Answer) -> Decision:
    """The memory after an effect that failed: the next cycle compares everything again.

    Some things must not be undone: a write of `/failsafe` or `/sync` may still arrive, and a callback has been started.
    """
    before, after = view.memory, decision.memory
    called = any(isinstance(effect, RunCallback) for effect in decision.effects[:done])
    topology = failsafe.after_failure(before.of(Topology), after.of(Topology))
    memory = before.put(topology, after.of(OwnSyncWrites), (after if called else before).of(Notified))
    if isinstance(decision.effects[done], HoldLease | ReclaimLease) and answer.outcome is EffectOutcome.REJECTED:
        memory = memory.put(LockRefusals(before.of(LockRefusals).times + 1, answer.reason))
    return replace(decision, memory=memory._replace(conf=None, fence_armed=None))
