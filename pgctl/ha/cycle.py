"""A cycle reads the DCS and the server, decides, and has the effects of the decision carried out.

It does no I/O itself. It is a generator: it yields a request, and the agent's driver sends it the answer. The effects are
yielded one by one, and the cycle ends early if one is rejected or its outcome is unknown.
"""

from collections.abc import Generator
from dataclasses import dataclass, replace
from typing import Any

from pgctl.ha import decide, irreversible, readings, update_memory
from pgctl.ha.actions import reconcile
from pgctl.ha.facts.server import lease_nearly_out
from pgctl.ha.failover import succession, superseded, vote
from pgctl.ha.failover.superseded import UnansweredWrite
from pgctl.ha.lease import early_loss, failsafe
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.outage import failsafe_service, leader_records, unwritable_dcs
from pgctl.ha.outage.resumption import RefusedRound
from pgctl.ha.outage.unwritable_dcs import Writes
from pgctl.ha.remembered.retries import LockRefusals
from pgctl.ha.replication import confirmed_wal, foreign_timeline, outdated_dcs, yielding
from pgctl.ha.reporting import member_key
from pgctl.ha.reporting.callbacks import Notified
from pgctl.ha.rules.tables import Rulebook
from pgctl.ha.slots import gaps
from pgctl.ha.sync import next_step
from pgctl.ha.sync.next_step import OwnSyncWrites
from pgctl.ha.types.effects import (
    Answer,
    EffectOutcome,
    HoldLease,
    KeepLeaderRecord,
    PublishMember,
    ReadClock,
    ReadCluster,
    ReadJobOwnership,
    ReadLeaseDeadline,
    ReadPromise,
    ReadServer,
    ReclaimLease,
    Request,
    ResumeLease,
    RunCallback,
    TryWrite,
    Unreadable,
    WriteConf,
    WriteConfig,
    WriteSync,
)
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, ShowView, View, was_read, with_reading
from pgctl.model.server.server_state import ServerState
from pgctl.model.stored.cluster import Cluster

Cycle = Generator[Request[Any], Any, "CycleResult"]
_Reading = Generator[Request[Any], Any, View]
"""This is a phase of a cycle that yields requests for readings, and returns the view with their answers."""


@dataclass(frozen=True, slots=True)
class CycleResult:
    """A cycle returns what it saw and what it decided."""

    view: View
    decision: Decision
    failure: Answer | None = None
    """If an effect was not applied, this is its answer. The effects after it were skipped."""


def cycle(initial_view: View, rulebook: Rulebook) -> Cycle:
    """Runs one cycle to its end. `initial_view` holds what the agent knows before it reads anything."""
    view = yield from _read_cluster_and_server(initial_view)
    view = yield from _update_mark_of_data(view)
    reading = view.cluster
    view = yield from _check_that_dcs_accepts_writes(view)
    # A DCS that went back to an older state may have lost a promotion. The view of the cluster is corrected for that.
    view = outdated_dcs.with_lost_promotion(view)
    view = replace(view, memory=update_memory.update(view, rulebook.observers))
    view = foreign_timeline.ineligible_if_foreign(view)
    # If the leader lock has vanished before its lease can have ended, a failover must wait. So the time is noted.
    if early_loss.has_lock_just_vanished(view):
        now = yield ReadClock()
        view = replace(view, memory=view.memory.put(early_loss.record_vanished_lock(view, now)))
    if leader_records.must_go_at_once(view):
        yield KeepLeaderRecord(None)
        view = replace(view, leader_record=None)
    yield ShowView(view)

    view = yield from _ask_further_questions(view)
    view = outdated_dcs.with_lost_promotion(view)  # the other members' answers may show what the DCS has lost
    view = succession.with_answers(confirmed_wal.with_answers(view))
    view = gaps.with_answers(view)
    view = yield from _refresh_lease(view)

    decision = decide.decide(view, rulebook)
    for index, effect in enumerate(decision.effects):
        answer: Answer = yield effect
        # The next step of synchronous replication depends on the outcome of each write of `/sync`.
        if isinstance(effect, WriteSync):
            decision = replace(decision, memory=next_step.note_write(decision.memory, effect.revision, answer))
        if answer.outcome is not EffectOutcome.APPLIED:
            if (unmarking := yielding.undo(decision.effects[: index + 1], answer)) is not None:
                yield unmarking
            if (publication := _skipped_publication(view, reading, decision.effects[: index + 1], answer)) is not None:
                yield publication
            memory = _memory_after_failure(view, decision, index, answer)
            return CycleResult(view, replace(decision, memory=memory), answer)
    if (new_record := leader_records.update(view, decision)) is not None:
        yield new_record
    if not was_read(view) and (publication := _correction_of_key(view, reading)) is not None:
        yield publication
    return CycleResult(view, decision)


def _read_cluster_and_server(view: View) -> _Reading:
    """Reads the DCS and the server, which every cycle needs."""
    cluster: Cluster | Unreadable = yield ReadCluster(hurried=failsafe.is_in_a_hurry(view))
    server: ServerState = yield ReadServer()
    if view.running is not None and not view.busy:
        # The job may have taken the server since this cycle began, and then a stopped server has not crashed.
        ownership = yield ReadJobOwnership()
        view = replace(view, job=replace(view.running, taken=ownership))
    if isinstance(cluster, Cluster):
        cluster = superseded.with_latest_record(cluster, view.memory.settings)
    last_read = cluster if isinstance(cluster, Cluster) else view.last_read
    return replace(
        view,
        host=view.host.with_port(server.port).with_recovery_tags(server.restored_to).with_drain(last_read),
        server=server,
        cluster=cluster if isinstance(cluster, Cluster) else None,
        dcs_problem=cluster.reason if isinstance(cluster, Unreadable) else "",
    )


def _update_mark_of_data(view: View) -> _Reading:
    """Records beside the data whether they yield to another major version. After a failure the old mark stays."""
    if (change := yielding.due_change(view)) is None:
        return view
    answer: Answer = yield change
    is_applied = answer.outcome is EffectOutcome.APPLIED
    return replace(view, server=replace(view.server, yields_to=change.yields_to)) if is_applied else view


def _check_that_dcs_accepts_writes(view: View) -> _Reading:
    """Returns the view without its reading of the DCS, if that accepts no writes and the reading would mislead."""
    if not was_read(view):
        return view
    if unwritable_dcs.must_ask_members_first(view):
        return unwritable_dcs.without_reading(view)
    if unwritable_dcs.needs_trial(view):
        return unwritable_dcs.after_trial(view, (yield TryWrite()))
    return view


def _ask_further_questions(view: View) -> _Reading:
    """Reads what only some views need. Whether a question is asked may depend on the answers before it."""
    question: Request[Any] | None
    if (question := early_loss.lease_question(view)) is not None:
        lease_lasts_until = yield question
        view = replace(view, memory=view.memory.put(early_loss.record_lease_answer(view, lease_lasts_until)))
    if view.cluster is None and view.promise is not None:
        # While a read of the DCS hung, the leader may have sent newer positions for the slots.
        view = replace(view, promise=(yield ReadPromise()))
    if (question := readings.peers(view)) is not None:
        view = replace(view, peers=(yield question), peers_read_at=(yield ReadClock()))
    if (question := vote.second_question(view)) is not None:
        later_answers = {peer.name: peer for peer in (yield question)}
        view = replace(view, peers=tuple(later_answers.get(peer.name, peer) for peer in view.peers or ()))
    if (question := succession.question(view)) is not None:
        view = replace(view, predecessor=(yield question))
    if failsafe.is_needed(view) and failsafe_service.electable_member(view) is None:
        # A read of the DCS that hung has used up seconds of the lease since the cycle began.
        deadline = yield ReadLeaseDeadline()
        now = yield ReadClock()
        if failsafe.is_time_to_ask(view, deadline - now) or unwritable_dcs.needs_promises_to_start(view):
            view = replace(view, failsafe_answers=(yield failsafe.members_to_ask(view, failsafe_service.successor(view))))
    if (question := readings.upstream_history(view)) is not None:
        view = replace(view, upstream_history=(yield question), upstream_history_read=True)
    if (question := readings.missing_wal(view)) is not None:
        view = replace(view, missing_wal=(yield question))
    if (question := readings.leader_sync_names(view)) is not None:
        sync_names = yield question
        view = replace(view, may_join_sync=irreversible.may_be_in_sync_names(sync_names, view.me))
    if (question := readings.activity(view)) is not None:
        view = replace(view, activity=(yield question))
    return view


def _refresh_lease(view: View) -> _Reading:
    """Reads the lease's deadline again if it seems near.

    Another thread may have renewed the lease while a slow DCS was read, and then the primary need not stop.
    """
    if not view.lease.held or view.lease.failsafe or not lease_nearly_out(view):
        return view
    deadline = yield ReadLeaseDeadline()
    return replace(view, lease=replace(view.lease, deadline=max(view.lease.deadline, deadline)))


def _skipped_publication(
    view: View, reading: Cluster | None, tried: reconcile.Effects, answer: Answer
) -> Request[Answer] | None:
    """Returns the write of an outdated member key, if a failure has ended the effects before any wrote it.

    The same may happen in every cycle, as while a disk hangs. The key would then show an old state for all that time.
    """
    was_published = any(isinstance(effect, PublishMember) for effect in tried)
    is_reading_outdated = isinstance(tried[-1], WriteSync)  # nothing may follow a failed write of `/sync`
    if was_published or is_reading_outdated:
        return None
    if answer.outcome is EffectOutcome.UNKNOWN or not was_read(view):
        return _correction_of_key(view, reading)
    has_key = view.cluster.member(view.me) is not None
    return next(iter(reconcile.publish_member(view)), None) if has_key else None


def _correction_of_key(view: View, reading: Cluster | None) -> PublishMember | None:
    """Returns a write of the member key, if this cycle's `reading` shows it with a wrong state while writes fail.

    Requests that get no answer in time may arrive all the same. So renewals keep the key, and readers believe it. This write
    may arrive late too, so it is conditional. A leader needs its time to ask the members for promises, so positions and the
    like are not worth a write.
    """
    stored = reading.member(view.me) if reading is not None else None
    if reading is None or stored is None:
        return None
    member = member_key.member(with_reading(view, reading))
    revision = reading.revision(f"members/{view.me}")
    return PublishMember(member, corrects=revision) if member_key.shows_other_state(stored, member) else None


def _memory_after_failure(view: View, decision: Decision, failed_index: int, answer: Answer) -> Memory:
    """Returns the memory for the next cycle after the effect at `failed_index` was not applied.

    The decision's memory assumes that all effects were applied. So this returns to the memory from before the decision,
    and keeps only what may have happened all the same.
    """
    before = view.memory
    planned = decision.memory
    # A write of `/failsafe` or `/sync` may still arrive, and a callback that has started must not run twice.
    topology = failsafe.after_failure(before.of(Topology), planned.of(Topology))
    callback_started = any(isinstance(effect, RunCallback) for effect in decision.effects[:failed_index])
    notified = planned.of(Notified) if callback_started else before.of(Notified)
    memory = before.put(topology, planned.of(OwnSyncWrites), notified)

    failed = decision.effects[failed_index]
    asked_for_lock = isinstance(failed, HoldLease | ReclaimLease)
    if asked_for_lock and answer.outcome is EffectOutcome.REJECTED:
        memory = memory.put(LockRefusals(before.of(LockRefusals).times + 1, answer.reason))
    if answer.outcome is EffectOutcome.UNKNOWN:
        memory = memory.put(before.of(Writes)._replace(has_failed=True))
        if isinstance(failed, WriteConfig) and answer.may_arrive_later:
            memory = memory.put(UnansweredWrite(failed.revision))
    if isinstance(failed, ResumeLease):
        memory = memory.put(RefusedRound(view.now, answer.reason))
    # A configuration that was written stays known. Otherwise a leader whose DCS accepts no writes could never finish a
    # change of synchronous_standby_names. The next cycle sets the fence again.
    written = (effect.conf for effect in reversed(decision.effects[:failed_index]) if isinstance(effect, WriteConf))
    conf = None if isinstance(failed, WriteConf) else next(written, before.conf)
    return memory._replace(conf=conf, fence_armed=None)
