"""View → Decision: the guards, then the table of the situation; the first row that holds gives the effects. Pure and total.

Also prints the tables for people (`pgctl-agent rules`).
"""

from collections.abc import Callable
from dataclasses import replace

from pgctl.ha import irreversible
from pgctl.ha.actions import data
from pgctl.ha.failover.failsafe import Topology
from pgctl.ha.reporting import callbacks, own_events
from pgctl.ha.rules.job import INTERRUPTION, WITHHOLDING
from pgctl.ha.rules.tables import Rulebook
from pgctl.ha.sync import host_loss
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.types import rule as rules
from pgctl.ha.types.effects import (
    Answer,
    MoveFence,
    NudgeStandbys,
    PublishMember,
    Request,
    SetSlots,
    StartJob,
    WriteConf,
    WriteFailsafe,
)
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.rule import Rule
from pgctl.ha.types.view import Decision, Lease, MemberRequest, View
from pgctl.primitives.units import Instant

PROBE_AFTER_CONF = 0.3
"""Seconds after which the server has read its new configuration, and says what waits for a restart."""

SHOW_SLOT = 0.1
"""Seconds after which `/status` has a slot that the leader creates: only the next reading of the server has its position."""

SHOW_JOB = 0.1
"""Seconds after which the member key says what job is under way: with the next loop it could be ten."""


def decide(view: View, rulebook: Rulebook) -> Decision:
    """The decision for a view whose memory is up to date (`update_memory`)."""
    row, passed_over = rules.match(rulebook.rows_for(view), view)
    plan = row.then(view)
    if objection := next(filter(None, (irreversible.objection(view, effect) for effect in plan.effects)), None):
        row, plan = WITHHOLDING, data.withhold(view, objection)
    if view.running is not None and any(isinstance(effect, StartJob) for effect in plan.effects):
        row, plan = INTERRUPTION, replace(INTERRUPTION.then(view), reason=f"{row.id} {row.sentence}")
    wait = view.settings.loop_wait if plan.wake_in is None else min(plan.wake_in, view.settings.loop_wait)
    if (confirmed_in := host_loss.wake_in(view)) is not None:
        wait = min(wait, confirmed_in)
    if any(isinstance(effect, WriteConf) for effect in plan.effects):
        wait = min(wait, PROBE_AFTER_CONF)
    if view.leads and any(isinstance(effect, SetSlots) and effect.plan.create for effect in plan.effects):
        wait = min(wait, SHOW_SLOT)
    if any(isinstance(effect, StartJob) for effect in plan.effects):
        wait = min(wait, SHOW_JOB)
    memory = _noted(plan.memory or view.memory, plan.effects)
    memory = memory.put(own_events.begin(view, row.id, plan.effects, plan.reason or row.sentence))
    called, memory = callbacks.changes(view, memory, plan.effects)
    return Decision(
        rule=row.id,
        sentence=row.sentence,
        reason=plan.reason,
        effects=(*called, *(_signed(effect, row.id, view.member_request) for effect in plan.effects)),
        memory=memory,
        wake_at=_wake_at(view.now, wait, view.lease, view.margin),
        facts=tuple(fact.name for fact in row.when),
        passed_over=passed_over,
        wake_on_members=plan.wake_on_members,
        alarm=plan.alarm,
        watch_server=plan.watch_server,
    )


def _noted(memory: Memory, effects: tuple[Request[Answer], ...]) -> Memory:
    """The memory with what these effects write to the DCS, the server and the fence, so that it is not repeated."""
    for effect in effects:
        match effect:
            case MoveFence(armed):
                memory = memory._replace(fence_armed=armed)
            case WriteConf(conf):
                memory = memory._replace(conf=conf)
            case PublishMember(member):
                memory = memory._replace(published=member)
            case WriteFailsafe(members, revision):
                memory = memory.put(Topology(members, written_upon=revision))
            case NudgeStandbys():
                evidence = memory.of(SyncEvidence)
                memory = memory.put(evidence._replace(nudges=evidence.nudges + 1))
    return memory


def _wake_at(now: Instant, wait: float, lease: Lease, margin: float) -> Instant:
    """The next cycle: after `wait` seconds, or earlier, when the lease has just the time left that an orderly stop needs."""
    left = lease.left(now) - 2 * margin
    return Instant(now + (min(wait, left + 0.01) if left > 0 else wait))


def _signed(effect: Request[Answer], rule: str, request: MemberRequest | None) -> Request[Answer]:
    """A job names the rule that started it, for the log, and the request that it fulfils, for whoever waits for that."""
    if not isinstance(effect, StartJob):
        return effect
    number = request.id if request is not None and isinstance(effect.job, request.fulfilled_by) else 0
    return replace(effect, job=replace(effect.job, rule=rule, request_id=number))


def show(rulebook: Rulebook, write: Callable[[str], object]) -> None:
    """Prints every table: id, sentence, the facts that must hold, the action."""
    tables = {f"{name}: {name.meaning}": rows for name, rows in rulebook.tables.items()}
    for title, rows in {"guards: in every cycle, before all else": rulebook.guards, **tables}.items():
        write(title)
        for row in rows:
            write(f"  {', '.join(row.ids):<10} {row.sentence}")
            write(f"             when {conditions(row)} -> {row.then.__name__.replace('_', ' ')}")


def conditions(row: Rule, between: str = "; ") -> str:
    """What must hold for a row, in words."""
    return between.join(fact.sentence for fact in row.when) or "always"
