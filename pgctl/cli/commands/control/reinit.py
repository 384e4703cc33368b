"""`pgctl reinit`: replace a member's data by a new clone."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import click

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, jobs, member_operations, outcome, permission
from pgctl.cli.operations.jobs import JobState
from pgctl.cli.operations.member_operations import MemberResult, RequestOutcome
from pgctl.cli.operations.procedure import Detail, Observation, SentRequest, Sources, Step
from pgctl.cli.operations.runner import Runner
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.members.member import Member, State, is_failed_start, state_phrase
from pgctl.model.overview.forecast import of_reinit, reinit_step
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import clone_plan
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_streaming
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError
from pgctl.rest import operations, schema
from pgctl.rest.client import ApiCall
from pgctl.rest.operations import Reinitialize

_NO_PLAN = "its agent does not say that it can keep them"


class Plans(NamedTuple):
    """What the members have found by measuring their disks and the source. Each mapping has a reason by member name."""

    refusals: dict[str, str]
    data_go_first: dict[str, str]
    unknown: dict[str, str]
    set_aside: set[str]

    @property
    def at_risk(self) -> dict[str, str]:
        """An agent without a plan may be Patroni, which always deletes first."""
        return self.unknown | self.data_go_first


class StateBefore(NamedTuple):
    """A member before the request: its status, and the event of its last reinitialization."""

    status: PeerStatus
    attempt: Event | None = None


@dataclass(frozen=True)
class Reinitialization(Step[list[MemberResult]]):
    """The step that has the members begin their clones, all at once."""

    members: Sequence[Member]
    body: Reinitialize
    plans: Plans

    def titles(self) -> tuple[str, str]:
        return f"reinitialization of {', '.join(member.name for member in self.members)}", ""

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return *(member.name for member in self.members), "reinit"

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        """A member may delete its data first only if it has planned that, and the operator was told."""
        bodies = (self.body._replace(keep_data=each.name not in self.plans.data_go_first) for each in self.members)
        calls = [
            ApiCall.for_operation(each, operations.REINITIALIZE, body)
            for each, body in zip(self.members, bodies, strict=True)
        ]
        return [member_operations.read_answer(each) for each in context.client.call_all(calls, budget=context.budget(35.0))]

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS)

    def end(self, seen: Observation, request: SentRequest) -> list[MemberResult]:
        return [explain_result(answer) for answer in request.answers]


@options.command("reinit")
@options.cluster_and_members
@options.force_with("Do not ask, and cancel what the member's agent is doing now.")
@click.option("--from-leader", is_flag=True, help="Clone from the leader, even if another member has the tag clonefrom.")
@click.option(
    "--accept-data-loss", is_flag=True, help="Do not wait for evidence that another member has this member's commits."
)
@options.wait
@options.dry_run
def reinit(
    context: CommandContext,
    words: tuple[str, ...],
    force: bool,
    from_leader: bool,
    accept_data_loss: bool,
    wait: bool,
    dry_run: bool,
) -> ExitCode:
    """Replace a member's data by a new clone.

    Use it for a standby that can no longer follow the leader. If the disk has space for both, the present data are kept
    until the clone works. A clone that cannot fit is refused.

    The command returns once the work has begun. With --wait it ends when the member streams and commits work.
    """
    cluster, names = target.read_target(context, words)
    members = select_members(cluster, names)
    listed = ", ".join(member.name for member in members)
    body = Reinitialize(force, from_leader, accept_data_loss)
    plans = _ask_for_plans(context, members, body)
    refusals = {name: f"cannot be cloned: {reason}" for name, reason in plans.refusals.items()}
    if dry_run:
        permission.check(context, members, schema.REINITIALIZE)
        unready = forecast.find_unready_members(context, members, busy=not force)
        predicted = of_reinit(cluster, members, refusals | unready, plans.at_risk, plans.set_aside)
        return context.print_output(forecast.render(cluster.scope, predicted))
    if refusals:
        detail = "; ".join(f"{name} {refusal}" for name, refusal in refusals.items())
        raise PgctlError(
            "the reinitialization is not possible, and nothing was changed", detail=detail, hint=clone_plan.HINT
        )
    risks = [_risk(cluster, member) for member in members if accept_data_loss]
    steps = {
        str(each.name): reinit_step(each.name, plans.at_risk.get(each.name), sets_aside=each.name in plans.set_aside)
        for each in members
    }
    if force:
        context.print_message(*(steps[name] for name in (*plans.data_go_first, *sorted(plans.set_aside))), *risks)
    else:
        forecast.confirm(context, cluster, f"Reinitialize {listed}?", *steps.values(), *risks)
    before = _read_before(context, members) if wait else {}
    results = Runner(context, cluster).take(Reinitialization(members, body, plans))
    if wait:
        started = [
            member for member, result in zip(members, results, strict=True) if result.outcome in member_operations.SUCCESSFUL
        ]
        final = jobs.follow(
            context, cluster, started, lambda now, explained: judge_progress(before[now.name], now, explained)
        )
        ended = _await_streams(context, cluster, [final.get(result.member, result) for result in results])
        worded = [each.with_sentence_if(RequestOutcome.DONE, f"{each.member} {each.text}.") for each in ended]
        return context.print_output(member_operations.render(worded))
    return context.print_output(member_operations.render([_only_started(result) for result in results]))


def _await_streams(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> list[MemberResult]:
    """Waits until the members that were cloned stream. If that is not seen, their outcome is unknown."""
    cloned = [result.member for result in results if result.outcome is RequestOutcome.DONE]
    if not cloned:
        return list(results)
    unseen = outcome.await_service(context, before, cloned)
    now = context.read_cluster(before.scope) if unseen is None else before

    def completed(result: MemberResult) -> MemberResult:
        if unseen is not None:
            text = f"has a new clone, but {unseen}"
            return MemberResult(result.member, RequestOutcome.UNKNOWN, text, sentence=f"{result.member} {text}.")
        return result._replace(text=f"{result.text} and streams") if is_streaming(now.member(result.member)) else result

    return [completed(result) if result.member in cloned else result for result in results]


def _ask_for_plans(context: CommandContext, members: Sequence[Member], body: Reinitialize) -> Plans:
    """Asks what the request would do with each member's data. Measuring may take long, so only live agents are asked."""
    statuses = member_operations.ask_status(context, members)
    alive = [member for member, status in zip(members, statuses, strict=True) if status.answered]
    plans = Plans({}, {}, {member.name: _NO_PLAN for member in members}, set())
    for result in member_operations.send(context, alive, operations.PLAN_CLONE, body):
        if plan := result.read(operations.PLAN_CLONE):
            del plans.unknown[result.member]
            if plan.refusal:
                plans.refusals[result.member] = plan.refusal
            elif plan.data_go_first:
                plans.data_go_first[result.member] = plan.data_go_first
            elif plan.sets_aside:
                plans.set_aside.add(result.member)
    return plans


def _risk(cluster: Cluster, member: Member) -> str:
    """Says what --accept-data-loss may lose on this member."""
    if cluster.synchronous and cluster.sync.lists(member.name):
        return (
            f"{member.name} is a synchronous standby. If {cluster.leader_name or 'the leader'} is lost or damaged, "
            f"{member.name} has the only copy of the latest acknowledged commits, and these are lost."
        )
    return f"Whatever only {member.name} has is lost, even if no other member can be read."


def _read_before(context: CommandContext, members: Sequence[Member]) -> dict[str, StateBefore]:
    statuses = member_operations.ask_status(context, members)
    explanations = member_operations.explain(context, *members)
    return {
        status.name: StateBefore(status, _last_attempt(explanation))
        for status, explanation in zip(statuses, explanations, strict=True)
    }


def _last_attempt(explanation: Explanation) -> Event | None:
    """Returns the member's event of its last reinitialization, or of a request for one that was not carried out."""
    attempts = [event for event in explanation.recent_events if EventKind.REINITIALIZE in (event.what, event.request)]
    return attempts[-1] if attempts else None


def select_members(cluster: Cluster, names: Sequence[str]) -> tuple[Member, ...]:
    """Returns the named members. Raises PgctlError if none is named, or one is the leader."""
    if not names:
        standbys = [member.name for member in target.select_members(cluster, role="replica")]
        raise UsageError("no member is named", hint=f"Standbys of {cluster.scope}: {', '.join(standbys) or 'none'}.")
    members = target.select_members(cluster, names)
    if any(member.name == cluster.leader_name for member in members):
        has_candidate = any(
            each.name != cluster.leader_name and each.state == State.RUNNING and not each.tags.nofailover
            for each in cluster.members
        )
        hint = "Use `pgctl switchover` first." if has_candidate else "No standby could take over from it."
        raise PgctlError(f"{cluster.leader_name} is the leader: its data cannot be deleted", hint=hint)
    return members


def explain_result(result: MemberResult) -> MemberResult:
    """Reports a busy member as a refusal, with the option that overrides it."""
    if result.outcome is RequestOutcome.FAILED and result.answer is ApiAnswer.BUSY:
        return MemberResult(result.member, RequestOutcome.REFUSED, f"{result.text}; --force cancels it", result.status)
    return result


def _only_started(result: MemberResult) -> MemberResult:
    """Reports to people that the clone has only started, as it may still fail. For programs the request is `done`."""
    sentence = f"The reinitialization of {result.member} has started. With --wait the command reports how it ends."
    return result.with_sentence_if(RequestOutcome.DONE, sentence)


def judge_progress(before: StateBefore, now: PeerStatus, explanation: Explanation) -> JobState:
    """Returns a member's progress. While the server from before the request runs, nothing has begun."""
    if not now.answered:
        return RequestOutcome.UNKNOWN, f"is unreachable ({now.problem})" if now.problem else "is unreachable"
    if (job := member_operations.describe_job(explanation)) is not None:
        return RequestOutcome.STARTED, job
    attempt = _last_attempt(explanation)
    failure = explanation.last_failure
    if attempt is not None and attempt != before.attempt:
        if attempt.what == EventKind.CANCELLED:
            return RequestOutcome.FAILED, str(ApiAnswer.WITHDRAWN)
        if attempt.failed:  # its server may run again by now, on the former data
            return RequestOutcome.FAILED, failure or attempt.failed
    if explanation.withheld:
        return RequestOutcome.STARTED, f"waits, because {explanation.withheld}"
    if now.patroni and is_failed_start(now.state):
        return RequestOutcome.FAILED, f"its server {state_phrase(now.state)}"
    if now.patroni and now.state == State.STARTING:  # it says the same while it tries again and again
        return RequestOutcome.UNKNOWN, now.state
    if now.state != "running":
        failed = failure and now.state != "creating replica"
        return (RequestOutcome.FAILED, failure) if failed else (RequestOutcome.STARTED, now.state)
    if now.report.postmaster_start_time != before.status.report.postmaster_start_time:
        return RequestOutcome.DONE, "is reinitialized"
    if failure:  # such as a source that does not answer: then nothing is removed
        return RequestOutcome.FAILED, f"{failure}; its data is as it was"
    return RequestOutcome.UNKNOWN, "has not begun yet"
