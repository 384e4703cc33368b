"""Checks and requests a switchover or failover, and follows it through the DCS until it ends.

The request goes to an agent that has just answered: the leader's, else the candidate's, else any. If none has, it is written
to the DCS itself. A request that got no answer is never sent again.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from pgctl.cli import target
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations import monitor
from pgctl.cli.operations import switchover_phases as phases
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.operations.monitor import ClusterMonitor
from pgctl.cli.output import times
from pgctl.dcs.store import Rejected
from pgctl.model import api_answers, election, failover_checks, holdups, membership
from pgctl.model.api_answers import ApiAnswer
from pgctl.model.cluster import Cluster
from pgctl.model.events import LEADER_CHANGES
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.member import Role, State
from pgctl.model.peer_status import AccessProblem, PeerStatus
from pgctl.primitives.errors import ExitCode, Failure, PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.spelling import did_you_mean
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations, schema
from pgctl.rest.client import ApiCall, PendingCall
from pgctl.rest.operation import Operation

_WAITS = {
    **dict.fromkeys(("lead.65", "paused.55"), "is waiting for the candidate to catch up"),
    **dict.fromkeys(("job.27", "lame.10", "paused.10"), "is waiting until the candidate has all WAL"),
}
"""The id of a rule by which a leader delays a switchover → what it waits for."""
_ARRIVAL_POLL_INTERVAL = 0.1
"""Seconds between two polls for whether a request has arrived."""
_ANSWER_POLL_INTERVAL = 0.5
"""Seconds between two polls for the agent's answer."""
_REASON_WITHIN = Seconds(3.0)
_EXPLAIN_WAIT_AFTER = 1.0
"""Seconds without a new leader, after which the command asks the leader what it is waiting for."""
_DCS_POLL_INTERVAL = 5.0
"""The most seconds between two reads of the DCS, once the agent has answered. A change ends the wait sooner."""
_REJOIN_TIMEOUT = 60.0
"""Seconds for the standbys to stream again."""


@dataclass(frozen=True, slots=True)
class SwitchoverResult:
    """How a switchover ended. `seconds` is the time from the request to the promotion."""

    code: ExitCode
    result: str
    detail: str = ""
    leader: str | None = None
    seconds: float | None = None
    late: tuple[str, ...] = ()
    """These members did not stream from the new leader in time."""


@dataclass(slots=True)
class SentRequest:
    """A request to an agent, whose answer may still come. `pending` is None if the request was written to the DCS."""

    sent_at: Instant
    pending: PendingCall | None = None
    result: MemberResult | None = None

    def wait_for_result(self, longest: Seconds) -> MemberResult | None:
        """Waits at most `longest` for the agent's answer, and returns it if it has come."""
        if self.result is None and self.pending is not None:
            answer = self.pending.answer(longest)
            self.result = member_operations.read_answer(answer) if answer else None
        return self.result

    @property
    def refusal(self) -> MemberResult | None:
        result = self.result
        return result if result is not None and result.outcome not in (*SUCCESSFUL, RequestOutcome.UNKNOWN) else None


def read_cluster(context: CommandContext, scope: str | None) -> Cluster:
    """Reads the cluster, and adds a leader that has outlived its lock and its key in failsafe mode."""
    cluster = context.read_cluster(scope)
    possible = membership.possible_failsafe_leaders(cluster)
    led = election.with_failsafe_leader(cluster, member_operations.ask_status(context, possible) if possible else ())
    without_key = (each for each in possible if each.name == led.leader_name and led.leader_member is None)
    leader = (each._replace(role=Role.PRIMARY, state=State.RUNNING) for each in without_key)
    return led._replace(members=(*led.members, *leader))


def leader_without_dcs(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> str | None:
    """Returns the leader's name if it continues in failsafe mode, or is about to."""
    leader = statuses.get(cluster.leader_name or "")
    if leader is None or not leader.primary or not leader.knows_failsafe_handover:
        return None
    fails_to_read = leader.report.cluster_unlocked and leader.dcs_unseen_for > cluster.settings.loop_wait
    return leader.name if leader.failsafe or fails_to_read else None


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
        known = target.registered(cluster)
        silent: list[str] = []
        mistyped = [name for name in (request.leader, request.candidate) if name and name not in known]
        if request.candidate in membership.silent(cluster):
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
    deadline = context.deadline(election.CATCH_UP_WITHIN)
    while True:
        statuses = member_operations.ask_cluster(context, cluster, path=schema.DETAILED)
        try:
            return check_request(cluster, request, statuses, context.local_time(), action, final=True)
        except RequestRefused:
            if context.clock.now() >= deadline:
                raise
        context.wait_for_change(cluster, context.time_left(deadline, _ANSWER_POLL_INTERVAL))
        cluster = read_cluster(context, cluster.scope)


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
    member_operations.note_withdrawal(context, cluster.scope, "switchover")
    sent = _send(context, cluster, request, statuses or {}, operations.FAILOVER if action == "failover" else operation)
    if request.scheduled_at is not None and sent.wait_for_result(context.budget()) is None:
        detail = "the agent did not answer; `pgctl list` shows what is scheduled"
        return SwitchoverResult(ExitCode.UNKNOWN, "unknown", detail)
    if sent.refusal is not None:
        return SwitchoverResult(ExitCode.FAILED, "refused", _with_reason(sent.refusal))
    if request.scheduled_at is not None:
        return SwitchoverResult(ExitCode.DONE, "scheduled", f"for {times.to_text(request.scheduled_at)}")
    if not wait:
        return SwitchoverResult(ExitCode.DONE, "ordered", "not waited for")
    silent = {name for name, status in (statuses or {}).items() if not status.answered}
    cut_off = leader_without_dcs(cluster, statuses or {})
    if cut_off is not None:
        context.print_message(
            f"{cut_off} cannot reach the DCS. It hands over once its leader lock has expired, "
            "and follows the new primary only when it reaches the DCS again."
        )
    return _follow(context, cluster, request, sent, silent, cut_off)


def _send(
    context: CommandContext,
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus],
    operation: Operation[FailoverRequest, str],
) -> SentRequest:
    answered = {name for name, status in statuses.items() if status.answered}
    answered -= {leader_without_dcs(cluster, statuses)}  # it could not store the request
    if request.restored_to:
        answered = {cluster.leader_name or ""}  # the others would only refuse
    timeout = Seconds(2 * max(10.0, cluster.settings.loop_wait) + 5)
    preferred = (cluster.leader_name, request.candidate)
    members = sorted(
        (member for member in cluster.members if member.name in answered),
        key=lambda member: (member.name != preferred[0], member.name != preferred[1], member.name),
    )
    for member in members:
        sent = _post(context, cluster, request, ApiCall.of(member, operation, request), timeout)
        if operation is operations.SWITCHOVER and sent.result and sent.result.status == 501:  # it knows only /failover
            sent = _post(context, cluster, request, ApiCall.of(member, operations.FAILOVER, request), timeout)
        if sent.result is None or sent.result.outcome is not RequestOutcome.UNREACHABLE:
            return sent
    if request.restored_to:
        raise PgctlError(f"the agent of the leader, {cluster.leader_name}, does not answer", hint="Nothing was requested.")
    return _write(context, cluster, request)


def _post(
    context: CommandContext, cluster: Cluster, request: FailoverRequest, call: ApiCall, timeout: Seconds
) -> SentRequest:
    """Sends the request, and waits until the agent has answered or has stored it in the DCS, which then shows the progress.

    A program that ended sooner might never send it.
    """
    sent = SentRequest(context.clock.now(), context.client.begin(call, budget=timeout))
    deadline = context.deadline(timeout)
    while sent.wait_for_result(Seconds(_ARRIVAL_POLL_INTERVAL)) is None and context.clock.now() < deadline:
        with suppress(StoreUnreachable):  # the agent's answer will say so
            if _has_arrived(request, cluster, context.read_cluster(cluster.scope)):
                break
    return sent


def _has_arrived(request: FailoverRequest, before: Cluster, now: Cluster) -> bool:
    """Whether the DCS shows this request or its result. It may show somebody else's, for which this one is refused."""
    stored = now.failover_request
    if stored is None or now.revision("failover") == before.revision("failover"):
        return not phases.is_requested(before, now) and request.candidate in (None, now.leader_name)
    is_same_kind = (stored.leader, stored.scheduled_at) == (request.leader, request.scheduled_at)
    return is_same_kind and request.candidate in (None, stored.candidate)


def _write(context: CommandContext, cluster: Cluster, request: FailoverRequest) -> SentRequest:
    """Writes the request to the DCS. Raises PgctlError if another request was written meanwhile."""
    context.print_message("No agent answers, so the request is written to the DCS itself.")
    started = context.clock.now()
    # "by the store" is stored in the event history, so it keeps its wording
    signed = request._replace(by=f"{local_user()} (by the store)")
    store = context.store(cluster.scope)
    written = store.write_failover_request(signed, expect=cluster.revision("failover"), budget=context.budget())
    if isinstance(written, Rejected):
        raise PgctlError(
            "nothing was requested: another user requested a switchover or failover meanwhile",
            hint="`pgctl list` shows it.",
        )
    return SentRequest(started, result=MemberResult(cluster.scope, RequestOutcome.DONE))


def _follow(
    context: CommandContext,
    cluster: Cluster,
    request: FailoverRequest,
    sent: SentRequest,
    silent: Collection[str],
    cut_off: str | None,
) -> SwitchoverResult:
    """Follows the request to its end. A member that was `silent` before is awaited only as long as it has a key."""
    following = ClusterMonitor(
        context, cluster, sent.sent_at, partial(phases.describe_phases, cluster), partial(phases.waiting_for, cluster)
    )
    settings = cluster.settings
    patience = 2 * settings.ttl + 2 * max(10.0, settings.loop_wait) + holdups.longest_stop(settings)
    deadline = context.deadline(patience)
    request_seen = sent.pending is None
    seconds: float | None = None
    while True:
        answer = sent.wait_for_result(Seconds(0.001))
        now = following.read()
        missing = phases.waiting_for(cluster, now)
        requested = phases.is_requested(cluster, now)
        promoted = phases.is_promoted(cluster, now)
        request_seen = request_seen or now.failover_request is not None
        if promoted and seconds is None:
            seconds = context.clock.now() - sent.sent_at
            context.withdrawal = ""
            deadline = context.deadline(_REJOIN_TIMEOUT)
        if missing is None:
            return _promoted(request.candidate, now, seconds)
        # A request in the DCS may still be carried out after the agent's answer timed out: a checkpoint can be slow.
        closed = now.failover_request is None and (request_seen or sent.refusal is not None)
        if requested and (now.leader is not None or cut_off is not None) and closed:
            detail = _why_closed(cluster, following, sent) + _failed_promotions(cluster, now)
            return SwitchoverResult(ExitCode.FAILED, "failed", detail, now.leader_name)
        is_overdue = context.clock.now() >= deadline
        late = tuple(monitor.standbys(cluster, now)[1])
        are_lost = all(name == cut_off or (name in silent and now.member(name) is None) for name in late)
        if promoted and (is_overdue or are_lost):
            causes = member_operations.causes(context, [member for member in now.members if member.name in late])
            remark = f", but these members do not stream from it yet: {missing}{causes}"
            return replace(_promoted(request.candidate, now, seconds, remark), late=late)
        if is_overdue:
            detail = f"the command stopped waiting for {missing}, but the request may still be carried out"
            return SwitchoverResult(ExitCode.UNKNOWN, "unknown", detail, now.leader_name)
        if requested and context.clock.now() - sent.sent_at > _EXPLAIN_WAIT_AFTER and _explain_wait(context, now, following):
            deadline = context.deadline(patience)  # the agent ends a step that makes no progress
        poll = _DCS_POLL_INTERVAL if answer and not requested else _ANSWER_POLL_INTERVAL
        context.wait_for_change(now, context.time_left(deadline, poll))


def _with_reason(refusal: MemberResult) -> str:
    """Returns the text of a refusal, and what the agent has said beside it."""
    hint = refusal.failure.hint
    return refusal.text if hint in refusal.text else f"{refusal.text}. {refusal.member} says: {hint}"


def _why_closed(before: Cluster, following: ClusterMonitor, sent: SentRequest) -> str:
    """The leader's reason. It answers a cycle after the DCS shows the end; after a long step only its event has it."""
    answer = sent.wait_for_result(_REASON_WITHIN)
    said = "" if answer is None or answer.answer is ApiAnswer.STATUS_UNKNOWN else answer.text
    if sent.refusal is not None and said:
        return _with_reason(sent.refusal)
    context = following.context
    now = following.cluster
    with suppress(StoreUnreachable):
        now = context.read_until(
            before.scope, context.deadline(_REASON_WITHIN), lambda now: bool(_recorded_end(before, now))
        )
    return _recorded_end(before, now) or said or "the leader's agent gave it up; `pgctl explain` says why"


def _recorded_end(before: Cluster, now: Cluster) -> str | None:
    """Returns why the request has ended, if a new event says that."""
    for event in (each for each in phases.known_events(now) if each not in phases.known_events(before)):
        if event.what == "unfulfilled":
            return event.why
        if event.what == "cancelled" and event.request in LEADER_CHANGES:
            return str(ApiAnswer.WITHDRAWN)
    return None


def _failed_promotions(before: Cluster, now: Cluster) -> str:
    """Returns why members could not be promoted meanwhile, to end a sentence."""
    new = (
        each
        for each in phases.known_events(now)
        if each.what in LEADER_CHANGES and each.failed and each not in phases.known_events(before)
    )
    failures = {each.member: Failure.parse(each.failed) for each in new}
    return "".join(f"; {name} says: {failure}" for name, failure in failures.items())


def _explain_wait(context: CommandContext, now: Cluster, following: ClusterMonitor) -> bool:
    """Prints what the leader's agent waits for, once for each step or rule. Returns whether it is at work on a step."""
    if now.leader_member is None:
        return False
    (explanation,) = member_operations.explain(context, now.leader_member)
    rule = str(explanation.get("rule") or "")
    if step := member_operations.step(explanation):
        following.print(f"{now.leader_name}: {step}")
    elif rule in _WAITS:
        detail = f" ({explanation['reason']})" if explanation.get("reason") else ""
        following.print(f"{now.leader_name} {_WAITS[rule]}{detail}.", key=_WAITS[rule])
    return step is not None


def _promoted(candidate: str | None, now: Cluster, seconds: float | None, remark: str = "") -> SwitchoverResult:
    """Returns the result of a promotion. It is a failure if a member other than the candidate was promoted."""
    leader = now.leader_name
    if candidate not in (None, leader):
        detail = f"{leader} was promoted instead of {candidate}{remark}"
        return SwitchoverResult(ExitCode.FAILED, "elsewhere", detail, leader, seconds)
    return SwitchoverResult(ExitCode.DONE, "done", f"{leader} is the leader{remark}", leader, seconds)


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
