"""This module turns a view into a decision. It does no I/O, and it has a decision for every view.

The guards are tried first, and then the table of the view's situation. The first rule whose facts all hold gives the
effects.
"""

from dataclasses import replace

from pgctl.ha import irreversible
from pgctl.ha.actions import data, standby_cluster
from pgctl.ha.failover import crash_recovery, serving, succession, superseded
from pgctl.ha.irreversible import Withheld
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.reporting import callbacks, own_events
from pgctl.ha.rules.job import AWAITING_PREDECESSOR, INTERRUPTION, KEEPING_CLOSED, WITHHOLDING
from pgctl.ha.rules.tables import Rulebook
from pgctl.ha.sync import host_loss
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.first_checkpoint import CheckpointRequest
from pgctl.ha.types import rule as rules
from pgctl.ha.types.effects import (
    Answer,
    HoldLease,
    MoveFence,
    NudgeStandbys,
    PublishMember,
    Request,
    RequestCheckpoint,
    SetSlots,
    StartJob,
    WriteConf,
    WriteFailsafe,
    WriteStatus,
)
from pgctl.ha.types.jobs import Rebuild, Rewind
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import Decision, View
from pgctl.primitives.units import Instant

PROBE_AFTER_CONF = 0.3
"""After this many seconds the server has read its new configuration, and can say which parameters need a restart."""

CYCLE_AFTER_NEW_SLOT = 0.1
"""A cycle follows this many seconds after the leader has created a slot, to read its position and put it in `/status`."""

CYCLE_AFTER_JOB_START = 0.1
"""A cycle follows this many seconds after a job has started, so that the member key shows the job without delay."""


def decide(view: View, rulebook: Rulebook) -> Decision:
    """Returns the decision for a view. The view's memory must be up to date (`update_memory`)."""
    rule, passed_over = rules.match(rulebook.rows_for(view), view)
    plan = rule.then(view)
    # A plan is held back if it could lose data, or would accept writes while another primary may, here or at a second site.
    if withheld := _first_objection(view, plan, rulebook):
        rule = WITHHOLDING
        plan = data.withhold(view, withheld)
    elif against_successor := succession.objection_to(view, plan.effects):
        rule = AWAITING_PREDECESSOR
        plan = replace(rule.then(view), reason=against_successor.text)
    elif objection := superseded.objection(view, plan.effects):
        rule = KEEPING_CLOSED
        plan = standby_cluster.keep_closed(view, plan, objection)
    if view.running is not None and _starts_job(plan):
        # Only one job runs at a time. The running one is interrupted now, and a later cycle can start the new one.
        plan = replace(INTERRUPTION.then(view), reason=f"{rule.id} {rule.sentence}")
        rule = INTERRUPTION

    memory = _remember_effects(plan.memory or view.memory, plan.effects)
    memory = memory.put(own_events.record_effects(view, rule.id, plan.effects, plan.reason or rule.sentence))
    callback_effects, memory = callbacks.changes(view, memory, plan.effects)
    permitted_effects = (irreversible.permit(view, effect, rulebook.cases) for effect in plan.effects)
    rule_effects = (_with_origin(view, effect, rule.id) for effect in permitted_effects)
    return Decision(
        rule=rule.id,
        sentence=rule.sentence,
        reason=plan.reason,
        effects=(*callback_effects, *rule_effects),
        memory=memory,
        wake_at=_next_cycle_at(view, plan),
        facts=tuple(fact.name for fact in rule.when),
        passed_over=passed_over,
        wake_on_members=plan.wake_on_members,
        wake_on_keys_of=plan.wake_on_keys_of,
        alarm=plan.alarm,
        watch_server=plan.watch_server,
    )


def _first_objection(view: View, plan: Plan, rulebook: Rulebook) -> Withheld | None:
    """Returns why an effect of the plan that cannot be undone must wait, or None if none must."""
    for effect in plan.effects:
        if objection := irreversible.objection(view, effect, rulebook.cases):
            is_repair = isinstance(effect, StartJob) and isinstance(effect.job, Rebuild | Rewind)
            return Withheld(view.began(view.recall(Withheld).since), objection, is_repair)
    return None


def _starts_job(plan: Plan) -> bool:
    return any(isinstance(effect, StartJob) for effect in plan.effects)


def _remember_effects(memory: Memory, effects: tuple[Request[Answer], ...]) -> Memory:
    """Notes what the effects write to the DCS, the server and the fence, so that the next cycle does not repeat it."""
    for effect in effects:
        match effect:
            case MoveFence(armed):
                memory = memory._replace(fence_armed=armed)
            case WriteConf(conf):
                memory = memory._replace(conf=conf)
            case PublishMember(member):
                memory = memory._replace(published=member)
            case WriteFailsafe(members, revision):
                memory = memory.put(Topology(members, written_upon=revision, ttl=memory.of(Topology).ttl))
            case WriteStatus(status) if status.failsafe_ttl:
                memory = memory.put(memory.of(Topology)._replace(ttl=status.failsafe_ttl))
            case HoldLease():
                memory = memory.put(memory.of(Vacancy)._replace(has_acquired=True))
            case RequestCheckpoint(timeline):
                memory = memory.put(CheckpointRequest(timeline))
            case NudgeStandbys():
                evidence = memory.of(SyncEvidence)
                memory = memory.put(evidence._replace(nudges=evidence.nudges + 1))
    return memory


def _next_cycle_at(view: View, plan: Plan) -> Instant:
    """Returns when the next cycle is due: after `loop_wait`, or earlier if the plan or the lease needs that."""
    waits = [view.settings.loop_wait]
    if plan.wake_in is not None:
        waits.append(plan.wake_in)
    if (host_loss_confirmed_in := host_loss.wake_in(view)) is not None:
        waits.append(host_loss_confirmed_in)
    if (failover_quicker_in := crash_recovery.time_until_failover_is_quicker(view)) is not None:
        # The leader's server has crashed. At 0 a failover already counts as quicker than crash recovery, and the leader
        # keeps checking whether a standby is ready for it.
        waits.append(failover_quicker_in or crash_recovery.FAILOVER_DURATION)
    if (failure_reported_in := serving.time_until_report(view)) is not None:
        waits.append(failure_reported_in + 0.01)  # just after that moment, so that the cycle finds the report due
    if any(isinstance(effect, WriteConf) for effect in plan.effects):
        waits.append(PROBE_AFTER_CONF)
    if view.leads and any(isinstance(effect, SetSlots) and effect.plan.create for effect in plan.effects):
        waits.append(CYCLE_AFTER_NEW_SLOT)
    if _starts_job(plan):
        waits.append(CYCLE_AFTER_JOB_START)
    # If the lease is not renewed, a cycle must run as soon as it has only the time left that an orderly stop needs.
    # The fence stops a primary one `margin` before its lease ends, and an orderly stop begins one margin earlier.
    must_stop_in = view.lease.seconds_left(view.now) - 2 * view.margin
    if must_stop_in > 0:
        waits.append(must_stop_in + 0.01)  # just after that moment, so that the cycle finds the stop due
    return Instant(view.now + min(waits))


def _with_origin(view: View, effect: Request[Answer], rule_id: str) -> Request[Answer]:
    """Marks a job with the rule that starts it and the request that it fulfils. Any other effect is returned as it is.

    The log shows the rule. The request's id lets the agent answer the client that waits for the job.
    """
    if not isinstance(effect, StartJob):
        return effect
    request = view.member_request
    # The id 0 means that no client has requested the job.
    request_id = request.id if request is not None and isinstance(effect.job, request.fulfilled_by) else 0
    return StartJob(replace(effect.job, rule=rule_id, begun_without_dcs=view.cluster is None, request_id=request_id))
