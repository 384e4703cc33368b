"""`pgctl reinit`: replace a member's data by a new clone.

The command first asks each member for its *plan*, which says what would happen to the present data. It shows that to the
user, sends the requests, and with --wait follows the clones until the members stream.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

import click

from pgctl.cli import options, target
from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import dcs_poll, survey
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, jobs, long_transactions, member_operations, outcome, permission, runner
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.jobs import JobState
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.members.member import Member, State, is_failed_start, state_phrase
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import Cost
from pgctl.model.overview.forecast import of_reinit, reinit_step, silent_leader
from pgctl.model.overview.pictures import Picture
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import clone_plan
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_streaming
from pgctl.primitives.errors import PgctlError, RequestRefused, UsageError
from pgctl.rest import operations, schema
from pgctl.rest.calls import ApiCall
from pgctl.rest.operations import Reinitialize
from pgctl.verdict import stop_costs
from pgctl.verdict.reading import Reading

_NO_PLAN = "its agent does not say that it can keep them"


class ClonePlans(NamedTuple):
    """This is what the members would do with their present data, after measuring their disks and the source.

    Each mapping gives a reason by member name. A member that is in no field keeps its data until the clone works.
    """

    refusals: dict[str, str]
    """These members cannot be cloned."""
    data_go_first: dict[str, str]
    """These members must delete their data before the clone begins."""
    without_plan: dict[str, str]
    """These members have not sent a plan."""
    set_aside: set[str]
    """These members keep their former data after the clone, because it may hold commits that no other member has."""

    @property
    def may_delete_first(self) -> dict[str, str]:
        """The members that may delete their data first. One without a plan may run Patroni, which always does."""
        return self.without_plan | self.data_go_first


class StateBefore(NamedTuple):
    """A member before the request: its status, and the events of its last reinitialization and its last clone."""

    status: PeerStatus
    attempt: Event | None = None
    clone: Event | None = None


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
) -> CommandOutput:
    """Replace a member's data by a new clone.

    Use it for a standby that can no longer follow the leader. If the disk has space for both, the present data are kept
    until the clone works. A clone that cannot fit is refused.

    The command returns once the work has begun. With --wait it ends when the member streams and commits work.
    """
    body = Reinitialize(force=force, from_leader=from_leader, accept_data_loss=accept_data_loss)
    propose = partial(_propose, context, words, body, is_dry_run=dry_run, wait=wait)
    if dry_run:
        announcement, (cluster, _members, _plans) = propose()
        return consent.dry_run(cluster.scope, announcement)
    cluster, members, plans = consent.obtain(context, propose, force=force)
    before = _read_states_before(context, members) if wait else {}
    names = [member.name for member in members]
    # Patroni, which has no plans, cannot withdraw the request.
    advice = runner.withdrawal_advice(cluster.scope, () if plans.without_plan else (*names, "reinit"))
    title = f"the reinitialization of {', '.join(names)}"
    with context.outbox.requesting(Change(title, Outcome.UNDER_WAY if wait else Outcome.STARTED, advice)):
        context.print_status(f"waiting for {title}")
        results = _request_clones(context, members, body, plans)
        if wait:
            return member_operations.report(context, _await_clones(context, cluster, members, results, before))
    return member_operations.report(context, [_with_started_sentence(result) for result in results])


def _request_clones(
    context: CommandContext, members: Sequence[Member], body: Reinitialize, plans: ClonePlans
) -> list[MemberResult]:
    """Sends the requests. A member may delete its data first only if it has planned that, and the user was told."""
    calls = []
    for member in members:
        own_body = body._replace(keep_data=member.name not in plans.data_go_first)
        calls.append(ApiCall.for_operation(member, operations.REINITIALIZE, own_body))
    answers = context.client.call_all(calls, budget=context.budget(35.0))
    return [_busy_as_refusal(member_operations.read_answer(answer)) for answer in answers]


def _propose(
    context: CommandContext, words: Sequence[str], body: Reinitialize, *, is_dry_run: bool, wait: bool
) -> Proposal[tuple[Cluster, Sequence[Member], ClonePlans]]:
    """Asks the members for their plans, and returns what happens to the data of each. Raises PgctlError."""
    cluster, names = target.read_target(context, words)
    members = select_members(cluster, names)
    reading = survey.ask_members(context, cluster, poll_dcs=dcs_poll.skip)
    acting_leader.require_dcs(cluster, reading.answers)
    if wait:
        _require_streaming_upstreams(reading.picture, members)
    plans = _ask_for_plans(context, reading, members, body)
    unready = {name: f"cannot be cloned: {reason}" for name, reason in plans.refusals.items()}
    if is_dry_run:
        permission.check(context, members, schema.REINITIALIZE)
        unready |= permission.find_unready_members(context, members, busy=not body.force)
    elif unready:
        detail = "; ".join(f"{name} {refusal}" for name, refusal in unready.items())
        raise PgctlError(
            "the reinitialization is not possible, and nothing was changed", detail=detail, hint=clone_plan.HINT
        )
    unanswered = [answer.name for answer in reading.answers if not answer.answered]
    expected = of_reinit(cluster, members, unready, plans.may_delete_first, plans.set_aside, unanswered)
    risks = [
        _describe_possible_loss(cluster, member)
        for member in members
        if body.accept_data_loss and member.name not in unready
    ]
    risks += _check_leader_answers(context, reading, plans, body)
    cloned = [member.name for member in members if member.name not in unready]
    announcement = expected._replace(
        is_partial=bool(unready and cloned and cluster.leader) and not plans.refusals,
        question=f"Reinitialize {', '.join(member.name for member in members)}?",
        warnings=(*(_warnings_of_force(context, members, plans) if body.force and not is_dry_run else ()), *risks),
        costs=(*expected.costs, *(Cost(f"this: {risk}") for risk in risks)),
    )
    announcement = stop_costs.of_replacing_data(announcement, reading, cloned, "until a clone streams")
    announcement = long_transactions.add(context, announcement, map(cluster.member, cloned), reading.answer_by_name)
    return Proposal(announcement, (cluster, members, plans))


def _require_streaming_upstreams(picture: Picture, members: Sequence[Member]) -> None:
    """Raises RequestRefused if a clone could not stream, because the standby that it is to follow receives no WAL."""
    names = {member.name for member in members}
    idle = picture.without_wal(among=picture.members.keys() - names)
    for standby in picture.standbys:
        if standby.name in names and standby.upstream in idle:
            raise RequestRefused(
                f"a clone on {standby.name} could not stream, so nothing was changed",
                detail=f"it follows {standby.upstream}, which receives no WAL",
                hint=f"Repair {standby.upstream} first, or leave out --wait.",
            )


def _check_leader_answers(context: CommandContext, reading: Reading, plans: ClonePlans, body: Reinitialize) -> list[str]:
    """Returns a warning if the leader does not answer. Raises RequestRefused if a member would delete its data regardless.

    pgctl's agent waits for evidence that another member has its commits. Patroni deletes the data at once.
    """
    name = silent_leader(reading.picture.cluster, reading.answer_by_name)
    if name is None:
        return []
    risk = f"The leader {name} does not answer. If its host is lost, a standby may have the only copy of the data."
    if plans.without_plan and not body.accept_data_loss and not context.is_patronictl:
        hint = f"{risk} Wait for a leader that answers, or add --accept-data-loss."
        raise RequestRefused(f"{', '.join(plans.without_plan)} may delete its data first, so nothing was changed", hint=hint)
    return [risk]


def _warnings_of_force(context: CommandContext, members: Sequence[Member], plans: ClonePlans) -> list[str]:
    """Returns what a user who is not asked may not expect: an unusual plan, and the work that is cancelled."""
    warnings = [
        reinit_step(name, plans.data_go_first.get(name), sets_aside=name in plans.set_aside)
        for name in (*plans.data_go_first, *sorted(plans.set_aside))
    ]
    with_plan = [member for member in members if member.name not in plans.without_plan]
    for member, explanation in zip(with_plan, member_operations.explain(context, *with_plan), strict=True):
        if job := member_operations.describe_job(explanation):
            warnings.append(f"this cancels the work of {member.name} ({job})")
    return warnings


def _await_clones(
    context: CommandContext,
    cluster: Cluster,
    members: Sequence[Member],
    results: Sequence[MemberResult],
    before: Mapping[str, StateBefore],
) -> list[MemberResult]:
    """Follows the clones of the members that have accepted the request, and returns each member's final result."""
    started = [member for member, result in zip(members, results, strict=True) if result.outcome in SUCCESSFUL]

    def judge_member(status: PeerStatus, explanation: Explanation) -> JobState:
        return judge_progress(before[status.name], status, explanation)

    job_results = jobs.follow(context, cluster, started, judge_member)
    clone_results = [job_results.get(result.member, result) for result in results]
    final_results = _await_streams(context, cluster, clone_results)
    return [result.with_sentence_if(Outcome.DONE, f"{result.member} {result.text}.") for result in final_results]


def _await_streams(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> list[MemberResult]:
    """Waits until the members that were cloned stream. If that is not seen, their outcome is unknown."""
    cloned = [result.member for result in results if result.outcome is Outcome.DONE]
    if not cloned:
        return list(results)
    what_is_missing = outcome.await_service(context, before, cloned)
    # `what_is_missing` is None if all is well. Only then is a new reading needed, to say who streams.
    latest = context.read_cluster(before.scope) if what_is_missing is None else before

    def with_stream_state(result: MemberResult) -> MemberResult:
        if what_is_missing is not None:
            text = f"has a new clone, but {what_is_missing}"
            return MemberResult(result.member, Outcome.UNKNOWN, text, sentence=f"{result.member} {text}.")
        if is_streaming(latest.member(result.member)):
            return result._replace(text=f"{result.text} and streams")
        return result

    return [with_stream_state(result) if result.member in cloned else result for result in results]


def _ask_for_plans(context: CommandContext, reading: Reading, members: Sequence[Member], body: Reinitialize) -> ClonePlans:
    """Asks what the request would do with each member's data. Measuring may take long, so only live agents are asked."""
    alive = [member for member in members if reading.answer_by_name[member.name].answered]
    plans = ClonePlans(
        refusals={}, data_go_first={}, without_plan={member.name: _NO_PLAN for member in members}, set_aside=set()
    )
    for result in member_operations.send(context, alive, operations.PLAN_CLONE, body):
        if plan := result.read(operations.PLAN_CLONE):
            del plans.without_plan[result.member]
            if plan.refusal:
                plans.refusals[result.member] = plan.refusal
            elif plan.data_go_first:
                plans.data_go_first[result.member] = plan.data_go_first
            elif plan.sets_aside:
                plans.set_aside.add(result.member)
    return plans


def _describe_possible_loss(cluster: Cluster, member: Member) -> str:
    """Says what --accept-data-loss may lose on this member."""
    if cluster.synchronous and cluster.sync.lists(member.name):
        return (
            f"{member.name} is a synchronous standby. If {cluster.leader_name or 'the leader'} is lost or damaged, "
            f"{member.name} has the only copy of the latest acknowledged commits, and these are lost."
        )
    return f"Whatever only {member.name} has is lost, even if no other member can be read."


def _read_states_before(context: CommandContext, members: Sequence[Member]) -> dict[str, StateBefore]:
    statuses = member_operations.ask_status(context, members)
    explanations = member_operations.explain(context, *members)
    return {
        status.name: StateBefore(status, _last_attempt(explanation), _last_clone(explanation))
        for status, explanation in zip(statuses, explanations, strict=True)
    }


def _last_attempt(explanation: Explanation) -> Event | None:
    """Returns the member's event of its last reinitialization, or of a request for one that was not carried out."""
    attempts = [event for event in explanation.recent_events if EventKind.REINITIALIZE in (event.what, event.request)]
    return attempts[-1] if attempts else None


def _last_clone(explanation: Explanation) -> Event | None:
    """Returns the member's event of the last clone that has succeeded, whatever caused it."""
    kinds = (EventKind.REINITIALIZE, EventKind.CLONE)
    clones = [event for event in explanation.recent_events if event.what in kinds and not event.failed]
    return clones[-1] if clones else None


def select_members(cluster: Cluster, names: Sequence[str]) -> tuple[Member, ...]:
    """Returns the named members. Raises PgctlError if none is named, or one is the leader."""
    if not names:
        standbys = [member.name for member in target.select_members(cluster, role="replica")]
        raise UsageError("no member is named", hint=f"Standbys of {cluster.scope}: {', '.join(standbys) or 'none'}.")
    members = target.select_members(cluster, names)
    if any(member.name == cluster.leader_name for member in members):
        hint = "If a standby can take over, use `pgctl switchover` first."
        raise PgctlError(f"{cluster.leader_name} is the leader: its data cannot be deleted", hint=hint)
    return members


def _busy_as_refusal(result: MemberResult) -> MemberResult:
    """Reports a busy member as a refusal, with the option that overrides it."""
    if result.outcome is Outcome.FAILED and result.answer is ApiAnswer.BUSY:
        return MemberResult(result.member, Outcome.REFUSED, f"{result.text}; --force cancels it", result.status)
    return result


def _with_started_sentence(result: MemberResult) -> MemberResult:
    """Reports to people that the clone has only started, as it may still fail. For programs the request is `done`."""
    sentence = f"The reinitialization of {result.member} has started. With --wait the command reports how it ends."
    return result.with_sentence_if(Outcome.DONE, sentence)


def judge_progress(before: StateBefore, status: PeerStatus, explanation: Explanation) -> JobState:
    """Returns how far a member's reinitialization has got, by comparing its present status with that before the request.

    The evidence is tried in this order: a job that the agent runs, a new event about an attempt, and the server's state.
    STARTED means that the work is under way. UNKNOWN means that there is no sign of it, so the caller waits a limited time.
    """
    if not status.answered:
        return Outcome.UNKNOWN, f"is unreachable ({status.problem})" if status.problem else "is unreachable"
    if (job := member_operations.describe_job(explanation)) is not None:
        return Outcome.STARTED, job
    attempt = _last_attempt(explanation)
    failure = explanation.last_failure
    is_new_attempt = attempt != before.attempt  # an older event says nothing about this request
    if attempt is not None and is_new_attempt:
        if attempt.what == EventKind.CANCELLED:
            return Outcome.FAILED, str(ApiAnswer.WITHDRAWN)
        if attempt.failed:  # its server may run again by now, on the former data
            return Outcome.FAILED, failure or attempt.failed
    if explanation.withheld:  # the agent holds back a step that cannot be undone
        return Outcome.STARTED, f"waits, because {explanation.withheld}"
    # A server also restarts for other reasons, as when its member becomes the leader. Patroni reports no better evidence.
    may_be_cloned = status.patroni or _last_clone(explanation) not in (None, before.clone)
    return _judge_by_server_state(before, status, failure, may_be_cloned=may_be_cloned)


def _judge_by_server_state(before: StateBefore, status: PeerStatus, failure: str | None, *, may_be_cloned: bool) -> JobState:
    """Returns how far a reinitialization has got, if no job or event shows that. `failure` is the agent's last failure."""
    # Patroni reports neither jobs nor events, so only its state shows a failure.
    if status.patroni and is_failed_start(status.state):
        return Outcome.FAILED, f"its server {state_phrase(status.state)}"
    if status.patroni and status.state == State.STARTING:  # Patroni also reports this while it retries a failing start
        return Outcome.UNKNOWN, status.state
    if status.state != State.RUNNING:
        # While a clone is being made, the last failure is that of an earlier attempt.
        if failure and status.state != State.CREATING_REPLICA:
            return Outcome.FAILED, failure
        return jobs.judge_by_state(status)
    # The server runs. Only one that was started after the request can run on the new clone.
    if may_be_cloned and status.report.postmaster_start_time != before.status.report.postmaster_start_time:
        return Outcome.DONE, "is reinitialized"
    if failure:  # such as a source that does not answer: then nothing is removed
        return Outcome.FAILED, f"{failure}; its data is as it was"
    if status.primary:
        return Outcome.FAILED, "it has become the primary, so its data is as it was"
    return Outcome.UNKNOWN, "has not begun yet"
