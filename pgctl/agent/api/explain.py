"""`GET /explain`: why this member does what it does. Pure."""

from pgctl.agent.api import status as api_status
from pgctl.agent.rulebook import RULES
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.agent.shared.tasks import NEVER, TaskState
from pgctl.ha.irreversible import Withheld
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import own_data
from pgctl.ha.reporting import member_key
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.view import Decision, View
from pgctl.model.reports.explanation import DataVerdict, Explanation, SkippedRule, TaskReport
from pgctl.primitives.units import Instant


def explain(snapshot: AgentSnapshot, now: Instant) -> Explanation:
    """Returns the last rule, what made it apply, which rules were passed over before it, and what the member is doing."""
    view = snapshot.view
    decision = snapshot.decision
    decided_view = snapshot.decided_view or view
    vacancy = view.recall(Vacancy)
    data = own_data.assessment(decided_view)
    return Explanation(
        name=view.me,
        scope=snapshot.scope,
        role=api_status.role(snapshot, now),
        state=api_status.state(snapshot, now),
        rule=decision.rule if decision else None,
        sentence=decision.sentence if decision else "no cycle has ended yet",
        reason=decision.reason if decision else "",
        facts=tuple(decision.facts) if decision else (),
        passed_over=_skipped_rules(decided_view, decision) if decision else (),
        since_s=round(max(0.0, now - snapshot.rule_since), 3),
        cycle_age_s=round(max(0.0, now - snapshot.cycle_done_at), 3),
        looked_age_s=round(max(0.0, now - snapshot.view.now), 3),
        next_look_s=round(max(0.0, decision.wake_at - now), 3) if decision else None,
        job=api_status.job_progress(snapshot, now),
        lease_left_s=round(snapshot.lease.seconds_left(now), 3),
        failsafe=snapshot.is_failsafe_active(now),
        leader=snapshot.cluster.leader_name if snapshot.cluster else None,
        former_leader=vacancy.former_leader,
        leaderless_s=None if vacancy.since is None else round(max(0.0, now - vacancy.since), 3),
        dcs_problem=view.dcs_problem,
        server=str(view.server.phase),
        data=DataVerdict(str(data.state), data.evidence),
        problem=member_key.server_problem(view),
        last_failure=decision.memory.of(Retries).last_failure if decision else "",
        withheld=decision.memory.of(Withheld).objection if decision else "",
        timeline=view.server.timeline,
        pause=view.settings.pause,
        overrides=tuple(view.server.overrides),
        problems=tuple(member_key.problems(view)),
        recent_events=view.recall(OwnEvents).recent_events,
        tasks=tuple(_task_report(state, now) for state in snapshot.tasks()),
    )


def _task_report(state: TaskState, now: Instant) -> TaskReport:
    last = state.last
    running_since = state.running_since
    due_in = max(0.0, state.due_at - now)
    return TaskReport(
        name=state.task.name,
        running_s=None if running_since is None else round(now - running_since, 3),
        next_s=None if due_in == NEVER else round(due_in, 3),
        ended_ago_s=round(now - last.ended_at, 3) if last else None,
        took_s=round(last.ended_at - last.began_at, 3) if last else None,
        failures=last.failures if last else 0,
        error=str(last.error) if last and last.error else None,
        postponed=last.postponed if last else None,
    )


def _skipped_rules(view: View, decision: Decision) -> tuple[SkippedRule, ...]:
    """The rules that were tried before, and why each did not hold. The view may be a later one than the decision's."""
    return tuple(
        SkippedRule(rule, RULES.by_id[rule].sentence, failed=fact, because=RULES.facts[fact].why_not(view))
        for rule, fact in decision.passed_over
        if RULES.by_id[rule].applies(view)
    )
