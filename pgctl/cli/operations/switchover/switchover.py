"""Checks and requests a switchover or failover. `switchover_course` says how it proceeds and ends.

The request goes to an agent that has just answered: the leader's, else the candidate's, else any. If none has, it is written
to the DCS itself. A request that got no answer is never sent again.
"""

from abc import abstractmethod
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from pgctl.cli import target
from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.operations.switchover import switchover_course as course
from pgctl.cli.operations.switchover.switchover_course import SwitchoverResult
from pgctl.cli.output import times
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, R, SentRequest, Sources, Step, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.dcs.store import Rejected
from pgctl.model.failover import election, failover_checks, sync_candidate
from pgctl.model.members.member import Member
from pgctl.model.overview import forecast
from pgctl.model.overview import switchover_phases as phases
from pgctl.model.reports import agent_links, api_answers
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.spelling import did_you_mean
from pgctl.primitives.units import Seconds
from pgctl.rest import operations
from pgctl.rest.calls import ApiCall
from pgctl.rest.operation import Operation
from pgctl.rest.pending import PendingCall

_ARRIVAL_POLL_INTERVAL = Seconds(0.1)
"""Seconds between two polls for whether a request has arrived."""


def check_request(
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus],
    now: datetime,
    action: str = "switchover",
    *,
    final: bool = False,
    in_patronis_words: bool = False,
) -> None:
    """Raises RequestRefused with every blocker. If no agent answers, only the state in the DCS is checked.

    A candidate that is still catching up is a blocker only if the check is `final`. `in_patronis_words` is for scripts
    that expect Patroni's messages.
    """
    any_answer = any(status.answered for status in statuses.values())
    if not any_answer:
        _check_access(statuses)
    blockers = failover_checks.rejections(
        cluster, request, now=now, statuses=statuses if any_answer else None, failover=action == "failover", final=final
    )
    if blockers:
        hints = [*_hints_about_names(cluster, request), *(blocker.hint for blocker in blockers)]
        # `text` has Patroni's wording, and `own_text` pgctl's, where that differs.
        reasons = [blocker.text if in_patronis_words or not blocker.own_text else blocker.own_text for blocker in blockers]
        goal = f"{action} to {request.destination}" if request.destination else action
        raise RequestRefused(
            f"the {goal} is not possible",
            detail="; ".join(reasons),
            hint=" ".join(dict.fromkeys(filter(None, hints))),
        )


def _hints_about_names(cluster: Cluster, request: FailoverRequest) -> list[str]:
    """Returns a hint if the candidate has no key, or else a suggestion for each name that is no member's."""
    member_names = target.member_names(cluster)
    if request.candidate in membership.silent_members(cluster):
        return [f"Check that the agent of {request.candidate} runs, and reaches the DCS."]
    unknown_names = [name for name in (request.leader, request.candidate) if name and name not in member_names]
    return [did_you_mean(name, member_names) for name in unknown_names]


def rehearse(
    context: CommandContext, cluster: Cluster, request: FailoverRequest, action: str, answers: Collection[PeerStatus] = ()
) -> None:
    """Raises RequestRefused if the leader would refuse the request. Like the leader, waits for a candidate to catch up."""

    def await_acceptance(seen: Observation) -> Wait | None:
        statuses = seen.reading.answer_by_name
        try:
            check_request(seen.keys, request, statuses, seen.reading.now, action, final=True)
        except RequestRefused as refusal:
            if isinstance(wait := seen.wait("candidate", refusal.detail, election.CATCH_UP_WITHIN), Wait):
                return wait
            raise
        return None

    runner = Runner(context, cluster, answers)
    if not answers or await_acceptance(runner.seen) is not None:
        runner.wait(await_acceptance, Detail.VERDICT)


def _check_access(statuses: Mapping[str, PeerStatus]) -> None:
    """Raises PgctlError if authentication fails in either direction. A request must not bypass that through the DCS."""
    for status in statuses.values():
        if status.refused:
            problem = "the members refuse this command's credentials, so nothing was requested"
            hint = "Check ctl.authentication and ctl.certfile in the configuration."
            raise PgctlError(problem, detail=status.problem, hint=hint)
        if status.access_problem in (AccessProblem.AGENT_CERTIFICATE, AccessProblem.EXPIRED_CERTIFICATE):
            hint = "Set ctl.cacert in the configuration, or use -k."
            raise PgctlError("the members' certificates cannot be verified", detail=status.problem, hint=hint)


def run(
    context: CommandContext,
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus] | None = None,
    action: str = "switchover",
    *,
    wait: bool = True,
    operation: Operation[FailoverRequest, str] = operations.SWITCHOVER,
) -> SwitchoverResult:
    """Sends the request, and with `wait` follows it. `statuses` are fresh answers. Raises PgctlError, StoreUnreachable."""
    step = Switchover(request, operations.FAILOVER if action == "failover" else operation, is_followed=wait)
    runner = Runner(context, cluster, (statuses or {}).values())
    refusal = None if step.precondition(runner.seen) is None else runner.wait(step.precondition)
    return refusal or runner.take(step)


@dataclass(frozen=True)
class Switchover(Step[SwitchoverResult]):
    """The step that has another member promoted, for a failover too."""

    request: FailoverRequest
    operation: Operation[FailoverRequest, str] = operations.SWITCHOVER
    is_followed: bool = True
    """Whether the step waits for the new leader. Otherwise it ends once the request has arrived."""

    def precondition(self, seen: Observation) -> Wait | SwitchoverResult | None:
        return course.await_replay_under_patroni(self.request, seen)

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        sent = _send(context, seen.keys, self.request, seen.reading.answer_by_name, self.operation)
        is_refused = isinstance(sent, MemberResult) and course.is_refusal(sent)
        partitioned_leader = course.leader_without_dcs(seen.keys, seen.reading.answer_by_name)
        if partitioned_leader is not None and self.is_followed and self.request.scheduled_at is None and not is_refused:
            context.warn(
                f"{partitioned_leader} cannot reach the DCS. It hands over once its leader lock has expired, "
                "and follows the new primary only when it reaches the DCS again."
            )
        return (sent,) if isinstance(sent, MemberResult) else sent

    def end(self, seen: Observation, request: SentRequest) -> Wait | SwitchoverResult:
        return self._immediate_result(seen, request) or course.follow(self.request, seen, request)

    def _immediate_result(self, seen: Observation, sent: SentRequest) -> Wait | SwitchoverResult | None:
        """Returns the result of a request that is refused, scheduled or not waited for, and None for any other."""
        scheduled_at = self.request.scheduled_at
        refusal = course.find_refusal(sent)
        # A refusal that comes after the request was stored is left to `course.follow`, because the DCS shows how it ends.
        if refusal is not None and (sent.was_answered_at_once or scheduled_at is not None):
            return SwitchoverResult("refused", course.describe_refusal(refusal))
        if scheduled_at is None and self.is_followed:
            return None
        is_accepted = any(answer.outcome in SUCCESSFUL for answer in sent.answers)
        if not is_accepted and not course.has_arrived(self.request, sent.keys, seen.keys):
            if refusal is not None:
                return SwitchoverResult("refused", course.describe_refusal(refusal))
            return course.await_arrival(seen, sent)
        if scheduled_at is not None:
            return SwitchoverResult("scheduled", f"for {times.to_text(scheduled_at)}")
        return SwitchoverResult("ordered", "not waited for")

    def change(self, seen: Observation) -> Change:
        action = "switchover" if self.request.switchover else "failover"
        time = f" at {times.to_text(self.request.scheduled_at)}" if self.request.scheduled_at else ""
        return Change(f"the {action} of {seen.keys.scope}{time}", Outcome.SCHEDULED if time else Outcome.UNDER_WAY)

    def outcome(self, result: SwitchoverResult) -> tuple[Outcome, str] | None:
        return None if result.outcome is Outcome.UNKNOWN else (result.outcome, "")

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return course.sources(seen, request)

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        return course.phase_sentences(seen, request) if self._immediate_result(seen, request) is None else {}

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        keys, reading = (seen.keys, seen.reading) if request is None else (request.keys, request.before)
        if self.request.scheduled_at is None and forecast.leader_runs_patroni(keys, reading.answer_by_name):
            return ()
        # `pgctl flush CLUSTER switchover` is offered until the promotion is seen.
        return () if request is not None and phases.is_promoted(request.keys, seen.keys) else ("switchover",)


class StepBySwitchover(Step[R]):
    """This is the base of another procedure's step that requests a switchover. A subclass judges the result in `end`."""

    @property
    @abstractmethod
    def leader(self) -> str:
        """The member that is to hand over."""

    def switchover_step(self, seen: Observation, request: SentRequest | None = None) -> Switchover:
        """Returns the switchover that this step has sent as `request`, or else would send now."""
        return Switchover(sync_candidate.request_to_hand_over(request.keys if request else seen.keys, self.leader))

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        return self.switchover_step(seen).send(context, seen)

    def change(self, seen: Observation) -> Change:
        return self.switchover_step(seen).change(seen)

    def await_replay(self, seen: Observation) -> Wait | str | None:
        """Waits for the switchover's own precondition, and returns why it is refused if that fails."""
        obstacle = self.switchover_step(seen).precondition(seen)
        return obstacle.detail if isinstance(obstacle, SwitchoverResult) else obstacle

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return self.switchover_step(seen, request).sources(seen, request)

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        return self.switchover_step(seen, request).phases(seen, request)

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return self.switchover_step(seen, request).withdrawal(seen, request)


def _send(
    context: CommandContext,
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus],
    operation: Operation[FailoverRequest, str],
) -> MemberResult | PendingCall:
    """Sends the request to the first agent that can be reached, or else writes it to the DCS."""
    stand_in = _stand_in(cluster, request, statuses)
    for member in _members_to_ask(cluster, request, statuses, stand_in):
        sent = _post(context, cluster, request, ApiCall.for_operation(member, operation, request))
        knows_only_failover = isinstance(sent, MemberResult) and sent.is_not_implemented
        if operation is operations.SWITCHOVER and knows_only_failover:
            sent = _post(context, cluster, request, ApiCall.for_operation(member, operations.FAILOVER, request))
        if isinstance(sent, PendingCall):
            return sent
        # A stand-in must not keep the candidate from a request that it would accept itself.
        has_declined = member.name == stand_in and sent.outcome in (Outcome.REFUSED, Outcome.FAILED)
        goes_to_next = has_declined and context.read_keys(cluster.scope).leader is None
        if sent.outcome is not Outcome.UNREACHABLE and not goes_to_next:
            return sent
    if request.restored_to:
        raise PgctlError(f"the agent of the leader, {cluster.leader_name}, does not answer", hint="Nothing was requested.")
    return _write_to_dcs(context, cluster, request)


def _members_to_ask(
    cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus], stand_in: str | None
) -> list[Member]:
    """Returns the members whose agents can take the request: the leader or a stand-in, the candidate, then the others."""
    recipients = {name for name, status in statuses.items() if status.answered}
    recipients -= {course.leader_without_dcs(cluster, statuses)}  # it could not store the request
    unreached = {agent.name for agent in agent_links.unreached_by(cluster.leader_name or "", cluster, statuses)}
    if not request.switchover and request.candidate in unreached:
        recipients.discard(cluster.leader_name or "")  # it could not check the candidate
    if request.restored_to:
        recipients = {cluster.leader_name or ""}  # only the leader's agent accepts a point-in-time recovery

    preferred = [cluster.leader_name, stand_in, request.candidate]
    return sorted(
        (member for member in cluster.members if member.name in recipients),
        key=lambda member: (preferred.index(member.name) if member.name in preferred else len(preferred), member.name),
    )


def _stand_in(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> str | None:
    """Returns an agent of pgctl that is asked before a candidate under Patroni, while nobody leads.

    Patroni would store it even if a member has become the leader meanwhile, which would then be stopped unannounced.
    """
    candidate = statuses.get(request.candidate or "")
    if cluster.leader is not None or candidate is None or not candidate.patroni:
        return None
    able = (name for name, status in statuses.items() if not status.patroni and status.can_use_dcs(cluster.settings.ttl))
    return min(able, default=None)


def _post(context: CommandContext, cluster: Cluster, request: FailoverRequest, call: ApiCall) -> MemberResult | PendingCall:
    """Sends the request, and waits until the agent has answered or has stored it in the DCS, which then shows the progress.

    The request is sent in the background, so a command that ended sooner might never send it.
    """
    # An agent waits for the result for two cycles, of at least 10 s each, before it answers. The rest is a margin.
    timeout = Seconds(2 * max(10.0, cluster.settings.loop_wait) + 5)
    pending = context.client.begin(call, budget=context.budget(timeout))
    deadline = context.clock.now() + context.budget(timeout)
    while (answer := pending.answer(_ARRIVAL_POLL_INTERVAL)) is None and context.clock.now() < deadline:
        with suppress(StoreUnreachable):  # the agent's answer will say so
            if course.has_arrived(request, cluster, context.read_keys(cluster.scope)):
                break
    return pending if answer is None else member_operations.read_answer(answer)


def _write_to_dcs(context: CommandContext, cluster: Cluster, request: FailoverRequest) -> MemberResult:
    """Writes the request to the DCS. Raises PgctlError if another request was written meanwhile."""
    context.print_message("No agent answers, so the request is written to the DCS itself.")
    # "by the store" is stored in the event history, so it keeps its wording
    signed_request = request._replace(by=f"{local_user()} (by the store)")
    if not request.switchover:
        signed_request = signed_request._replace(expected_leader=cluster.leader_name or "")
    store = context.store(cluster.scope)
    write_outcome = store.write_failover_request(
        signed_request, expect=cluster.revision("failover"), budget=context.budget()
    )
    if isinstance(write_outcome, Rejected):
        raise PgctlError(
            "nothing was requested: another user requested a switchover or failover meanwhile",
            hint="`pgctl list` shows it.",
        )
    return MemberResult(cluster.scope, Outcome.DONE)


def describe(scope: str, action: str, result: SwitchoverResult) -> str:
    """Returns the outcome for people. A success is a sentence, and anything else is worded to follow `warning:`."""
    _, sentence = course.RESULTS[result.result]
    return sentence.format(subject=f"{action} of {scope}", reason=api_answers.reason(result.detail))
