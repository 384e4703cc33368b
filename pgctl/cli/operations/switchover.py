"""Checks and requests a switchover or failover. `switchover_course` says how it proceeds and ends.

The request goes to an agent that has just answered: the leader's, else the candidate's, else any. If none has, it is written
to the DCS itself. A request that got no answer is never sent again.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from pgctl.cli import target
from pgctl.cli.context import DEFAULT_TIMEOUT, CommandContext, local_user
from pgctl.cli.operations import member_operations
from pgctl.cli.operations import switchover_course as course
from pgctl.cli.operations import switchover_phases as phases
from pgctl.cli.operations.member_operations import MemberResult, RequestOutcome
from pgctl.cli.operations.procedure import Detail, Observation, SentRequest, Sources, Step, Wait
from pgctl.cli.operations.runner import Runner
from pgctl.cli.operations.switchover_course import SwitchoverResult
from pgctl.cli.output import times
from pgctl.dcs.store import Rejected
from pgctl.model.failover import election, failover_checks
from pgctl.model.members.member import Role, State
from pgctl.model.reports import api_answers
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import ExitCode, PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.spelling import did_you_mean
from pgctl.primitives.units import Seconds
from pgctl.rest import operations
from pgctl.rest.client import ApiCall, PendingCall
from pgctl.rest.operation import Operation

_ARRIVAL_POLL_INTERVAL = Seconds(0.1)
"""Seconds between two polls for whether a request has arrived."""


def read_cluster(context: CommandContext, scope: str | None) -> Cluster:
    """Reads the cluster, and adds a leader that has outlived its lock and its key in failsafe mode."""
    cluster = context.read_cluster(scope)
    possible = membership.possible_failsafe_leaders(cluster)
    return _with_leader(cluster, member_operations.ask_status(context, possible) if possible else ())


def _with_leader(cluster: Cluster, answers: Iterable[PeerStatus]) -> Cluster:
    possible = {each.name: each for each in membership.possible_failsafe_leaders(cluster)}
    led = election.with_failsafe_leader(cluster, (each for each in answers if each.name in possible))
    without_key = (each for each in possible.values() if each.name == led.leader_name and led.leader_member is None)
    leader = (each._replace(role=Role.PRIMARY, state=State.RUNNING) for each in without_key)
    return led._replace(members=(*led.members, *leader))


def check_request(
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus],
    now: datetime,
    action: str = "switchover",
    *,
    final: bool = False,
    own_words: bool = True,
) -> None:
    """Raises RequestRefused with every blocker. If no agent answers, only the state in the DCS is checked."""
    any_answer = any(status.answered for status in statuses.values())
    if not any_answer:
        _check_access(statuses)
    blockers = failover_checks.rejections(
        cluster, request, now=now, statuses=statuses if any_answer else None, failover=action == "failover", final=final
    )
    if blockers:
        known = target.member_names(cluster)
        silent: list[str] = []
        mistyped = [name for name in (request.leader, request.candidate) if name and name not in known]
        if request.candidate in membership.silent_members(cluster):
            mistyped = []
            silent = [f"{request.candidate} is unreachable. Check the agent on its host."]
        hints = [*silent, *(did_you_mean(name, known) for name in mistyped), *(blocker.hint for blocker in blockers)]
        goal = f"{action} to {request.destination}" if request.destination else action
        raise RequestRefused(
            f"the {goal} is not possible",
            detail="; ".join((own_words and blocker.own_text) or blocker.text for blocker in blockers),
            hint=" ".join(dict.fromkeys(filter(None, hints))),
        )


def rehearse(context: CommandContext, cluster: Cluster, request: FailoverRequest, action: str) -> None:
    """Raises RequestRefused if the leader would refuse the request. Like the leader, waits for a candidate to catch up."""

    def accepted(seen: Observation) -> Wait | None:
        statuses = seen.reading.answer_by_name
        try:
            check_request(
                _with_leader(seen.keys, statuses.values()), request, statuses, seen.reading.now, action, final=True
            )
        except RequestRefused as refusal:
            if wait := seen.wait("candidate", refusal.detail, election.CATCH_UP_WITHIN):
                return wait
            raise
        return None

    Runner(context, cluster).wait(accepted, Detail.VERDICT)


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
    return Runner(context, cluster, (statuses or {}).values()).take(step)


@dataclass(frozen=True)
class Switchover(Step[SwitchoverResult]):
    """The step that has another member promoted, for a failover too."""

    request: FailoverRequest
    operation: Operation[FailoverRequest, str] = operations.SWITCHOVER
    is_followed: bool = True

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        sent = _send(context, seen.keys, self.request, seen.reading.answer_by_name, self.operation)
        is_refused = isinstance(sent, MemberResult) and course.is_refusal(sent)
        cut_off = course.leader_without_dcs(seen.keys, seen.reading.answer_by_name)
        if cut_off is not None and self.is_followed and self.request.scheduled_at is None and not is_refused:
            context.print_message(
                f"{cut_off} cannot reach the DCS. It hands over once its leader lock has expired, "
                "and follows the new primary only when it reaches the DCS again."
            )
        return (sent,) if isinstance(sent, MemberResult) else sent

    def end(self, seen: Observation, request: SentRequest) -> Wait | SwitchoverResult:
        return self._without_following(seen, request) or course.follow(self.request.candidate, seen, request)

    def _without_following(self, seen: Observation, sent: SentRequest) -> Wait | SwitchoverResult | None:
        """Returns the result of a request that is refused, scheduled or not waited for, and None for any other."""
        at = self.request.scheduled_at
        refusal = course.find_refusal(sent)
        if refusal is not None and (sent.was_answered_at_once or at is not None):
            return SwitchoverResult(ExitCode.FAILED, "refused", course.describe_refusal(refusal))
        if at is not None and not sent.answers:
            detail = "the agent did not answer; `pgctl list` shows what is scheduled"
            wait = seen.wait("answer", "the agent has not answered", DEFAULT_TIMEOUT)
            return wait or SwitchoverResult(ExitCode.UNKNOWN, "unknown", detail)
        if at is not None:
            return SwitchoverResult(ExitCode.DONE, "scheduled", f"for {times.to_text(at)}")
        return None if self.is_followed else SwitchoverResult(ExitCode.DONE, "ordered", "not waited for")

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return course.sources(seen, request)

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        return course.phase_sentences(seen, request) if self._without_following(seen, request) is None else {}

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return () if request is not None and phases.is_promoted(request.keys, seen.keys) else ("switchover",)


def _send(
    context: CommandContext,
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus],
    operation: Operation[FailoverRequest, str],
) -> MemberResult | PendingCall:
    answered = {name for name, status in statuses.items() if status.answered}
    answered -= {course.leader_without_dcs(cluster, statuses)}  # it could not store the request
    if request.restored_to:
        answered = {cluster.leader_name or ""}  # the others would only refuse
    preferred = (cluster.leader_name, request.candidate)
    members = sorted(
        (member for member in cluster.members if member.name in answered),
        key=lambda member: (member.name != preferred[0], member.name != preferred[1], member.name),
    )
    for member in members:
        sent = _post(context, cluster, request, ApiCall.for_operation(member, operation, request))
        knows_only_failover = isinstance(sent, MemberResult) and sent.status == 501
        if operation is operations.SWITCHOVER and knows_only_failover:
            sent = _post(context, cluster, request, ApiCall.for_operation(member, operations.FAILOVER, request))
        if isinstance(sent, PendingCall) or sent.outcome is not RequestOutcome.UNREACHABLE:
            return sent
    if request.restored_to:
        raise PgctlError(f"the agent of the leader, {cluster.leader_name}, does not answer", hint="Nothing was requested.")
    return _write(context, cluster, request)


def _post(context: CommandContext, cluster: Cluster, request: FailoverRequest, call: ApiCall) -> MemberResult | PendingCall:
    """Sends the request, and waits until the agent has answered or has stored it in the DCS, which then shows the progress.

    A program that ended sooner might never send it.
    """
    timeout = Seconds(2 * max(10.0, cluster.settings.loop_wait) + 5)
    pending = context.client.begin(call, budget=timeout)
    deadline = context.deadline(timeout)
    while (answer := pending.answer(_ARRIVAL_POLL_INTERVAL)) is None and context.clock.now() < deadline:
        with suppress(StoreUnreachable):  # the agent's answer will say so
            if _has_arrived(request, cluster, context.read_cluster(cluster.scope)):
                break
    return pending if answer is None else member_operations.read_answer(answer)


def _has_arrived(request: FailoverRequest, before: Cluster, now: Cluster) -> bool:
    """Whether the DCS shows this request or its result. It may show somebody else's, for which this one is refused."""
    stored = now.failover_request
    if stored is None or now.revision("failover") == before.revision("failover"):
        return not phases.has_no_new_leader(before, now) and request.candidate in (None, now.leader_name)
    is_same_kind = (stored.leader, stored.scheduled_at) == (request.leader, request.scheduled_at)
    return is_same_kind and request.candidate in (None, stored.candidate)


def _write(context: CommandContext, cluster: Cluster, request: FailoverRequest) -> MemberResult:
    """Writes the request to the DCS. Raises PgctlError if another request was written meanwhile."""
    context.print_message("No agent answers, so the request is written to the DCS itself.")
    # "by the store" is stored in the event history, so it keeps its wording
    signed = request._replace(by=f"{local_user()} (by the store)")
    store = context.store(cluster.scope)
    written = store.write_failover_request(signed, expect=cluster.revision("failover"), budget=context.budget())
    if isinstance(written, Rejected):
        raise PgctlError(
            "nothing was requested: another user requested a switchover or failover meanwhile",
            hint="`pgctl list` shows it.",
        )
    return MemberResult(cluster.scope, RequestOutcome.DONE)


def describe(scope: str, action: str, result: SwitchoverResult) -> str:
    """Returns the outcome for people. A success is a sentence, and anything else is worded to follow `warning:`."""
    subject = f"{action} of {scope}"
    reason = api_answers.reason(result.detail)
    outcomes = {
        "done": f"The {subject} is complete: {reason}.",
        "scheduled": f"The {subject} is scheduled {reason}.",
        "ordered": f"The {subject} was requested. `pgctl status` shows how it proceeds.",
        "refused": f"the {subject} was refused: {reason}",
        "failed": f"the {subject} failed: {reason}",
        "elsewhere": f"the {subject} did not go as requested: {reason}",
        "unknown": f"the outcome of the {subject} is not known: {reason}",
    }
    return outcomes[result.result]
