"""The end condition of a switchover or failover: what it still waits for, and how it has ended. It does no I/O.

It compares the cluster before the request (`sent.keys`) with the latest reading (`seen.keys`); see `procedure`. A request
ends either with a promotion, after which the standbys must *rejoin* the new leader, or because the leader *gives it up*.

In *failsafe mode*, a leader that cannot reach the DCS stays the primary for as long as all other members answer it. Its
leader lock expires meanwhile, so the DCS shows no leader.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, SentRequest, Sources, Wait
from pgctl.model.event_history.events import LEADER_CHANGES, Event, EventKind
from pgctl.model.failover import holdups
from pgctl.model.overview import acting_leader, forecast
from pgctl.model.overview import switchover_phases as phases
from pgctl.model.overview.announcement import lossy_failover
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.explanation import NO_EXPLANATION
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import Subject
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import replay
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_bytes

_WAIT_TEXT_BY_RULE = {
    **dict.fromkeys(("lead.65", "paused.55"), "is waiting for the candidate to catch up"),
    **dict.fromkeys(("job.27", "lame.10", "paused.10"), "is waiting until the candidate has all WAL"),
    "job.46": "is waiting until the last leader can no longer commit",
}
"""For each rule by which a leader or a candidate delays the request, by its id, what that member is waiting for."""
_REASON_TIMEOUT = 3.0
"""Seconds for the leader to say why it has given a request up."""
_WITHOUT_REASON = (ApiAnswer.SWITCHOVER_FAILED, ApiAnswer.FAILOVER_FAILED)
_ARRIVAL_TIMEOUT = 10.0
"""Seconds for a request whose answer was lost to show in the DCS."""
_BRIEF_REPLAY_S = 2.0
"""A promotion may have so many seconds of replay left."""
_BACKLOG = "backlog"
"""The subject of the wait for the candidates' replay."""
_EXPLAIN_WAIT_AFTER = 1.0
"""Seconds without a new leader, after which the command asks what the request is waiting for."""
_REJOIN_TIMEOUT = 60.0
"""Seconds for the standbys to stream again."""
_SILENT_REJOIN_TIMEOUT = 2.0
"""The same for a standby whose agent did not answer before the request. It follows at once if only its port is blocked."""
_ASK_STANDBYS_AFTER = 5.0
"""Seconds after the promotion, from which on the standbys are asked why they do not stream."""
_REJOIN = "rejoin"
"""The subject of the wait for the standbys. That wait begins when the promotion is seen."""
RESULTS = {
    "done": (Outcome.DONE, "The {subject} is complete: {reason}."),
    "already so": (Outcome.ALREADY, "No {subject} is needed: {reason}."),
    "scheduled": (Outcome.SCHEDULED, "The {subject} is scheduled {reason}."),
    "ordered": (Outcome.STARTED, "The {subject} was requested. `pgctl status` shows how it proceeds."),
    "refused": (Outcome.REFUSED, "the {subject} was refused: {reason}"),
    "failed": (Outcome.FAILED, "the {subject} failed: {reason}"),
    "elsewhere": (Outcome.FAILED, "the {subject} did not go as requested: {reason}"),
    "unknown": (Outcome.UNKNOWN, "the outcome of the {subject} is not known: {reason}"),
}


@dataclass(frozen=True, slots=True)
class SwitchoverResult:
    """How a switchover ended. `seconds` is the time from the request to the promotion."""

    result: str
    """A key of `RESULTS`, as programs read it."""
    detail: str = ""
    leader: str | None = None
    seconds: float | None = None
    late: tuple[str, ...] = ()
    """These members did not stream from the new leader in time."""

    @property
    def outcome(self) -> Outcome:
        return RESULTS[self.result][0]


def leader_without_dcs(cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> str | None:
    """Returns the leader's name if it continues in failsafe mode, or is about to, and can hand over in that mode."""
    leader = statuses.get(cluster.leader_name or "")
    if leader is None or not leader.primary or not leader.knows_failsafe_handover:
        return None
    return leader.name if leader.failsafe is True else acting_leader.without_dcs(cluster, (leader,))


def await_replay_under_patroni(request: FailoverRequest, seen: Observation) -> Wait | SwitchoverResult | None:
    """Waits until a promotion would not stand long for replay. Refuses the switchover if the backlog does not shrink.

    pgctl's agent waits for that itself. Patroni stops the primary at once, so writes would pause for the whole replay.
    """
    answers = seen.reading.answer_by_name
    if not request.switchover or request.scheduled_at is not None or not forecast.leader_runs_patroni(seen.keys, answers):
        return None
    backlogs = {
        name: size
        for name, size in forecast.backlogs(seen.keys, request, answers).items()
        if not _replays_soon(seen, name, size)
    }
    if not backlogs:
        return None
    reason = "; ".join(f"{name} has {show_bytes(size)} of WAL to replay" for name, size in backlogs.items())
    notes = dict.fromkeys(backlogs, "waiting until it has replayed its WAL, while writes continue")
    detail = f"{reason}, and writes would pause meanwhile. Try again when it has caught up, or name another candidate"
    wait = seen.wait(_BACKLOG, reason, replay.STALLED_AFTER_S, distances=backlogs, notes=notes)
    return wait.or_else(SwitchoverResult("refused", detail))


def _replays_soon(seen: Observation, name: str, backlog: int) -> bool:
    """Returns whether the standby would replay its backlog in a moment, at the speed that it has shown during the wait."""
    progress = seen.since(_BACKLOG)
    earlier = progress.reading.answer_by_name.get(name)
    replayed = replay.backlog(seen.answer(name).replayed, earlier.replayed if earlier else None)
    return replayed > 0 and backlog / replayed * (seen.now - progress.at) <= _BRIEF_REPLAY_S


def has_arrived(request: FailoverRequest, before: Cluster, latest: Cluster) -> bool:
    """Whether the DCS shows this request or its result. It may show somebody else's, for which this one is refused."""
    stored_request = latest.failover_request
    # No new request is stored. This one has arrived all the same if it was carried out and removed already.
    if stored_request is None or latest.revision("failover") == before.revision("failover"):
        return phases.has_new_leader(before, latest) and request.candidate in (None, latest.leader_name)
    is_same_kind = (stored_request.leader, stored_request.scheduled_at) == (request.leader, request.scheduled_at)
    return is_same_kind and request.candidate in (None, stored_request.candidate)


def await_arrival(seen: Observation, sent: SentRequest) -> Wait | SwitchoverResult:
    """Waits for a request that no answer has confirmed, and that the DCS does not show yet."""
    why = next((answer.text for answer in sent.answers), "the agent did not answer")
    detail = f"{why}; the DCS does not show the request, but it may still arrive"
    wait = seen.wait_for_details("arrival", "the request is not confirmed", _ARRIVAL_TIMEOUT)
    return wait or SwitchoverResult("unknown", detail)


def follow(request: FailoverRequest, seen: Observation, sent: SentRequest) -> Wait | SwitchoverResult:
    """Returns the result once the standbys stream from a new leader, or the request has ended without one."""
    before = sent.keys
    if phases.is_promoted(before, seen.keys):
        return _after_promotion(request, seen, sent)
    if _REJOIN in seen.waits and seen.keys.leader_name == before.leader_name:  # as by a colleague's switchover
        promoted = (seen.since(_REJOIN).reading.cluster or seen.keys).leader_name
        detail = f"{promoted} was promoted, but {before.leader_name} is the leader again"
        return SwitchoverResult("elsewhere", detail, before.leader_name)
    if _is_given_up(seen.keys, sent):
        return _await_failure_reason(seen, sent)
    has_no_trace = seen.keys.revision("failover") == before.revision("failover") and seen.keys.leader == before.leader
    if _is_unconfirmed(sent) and has_no_trace and seen.store_error is None:
        return await_arrival(seen, sent)
    settings = before.settings
    # This allows for a leader lock that has to expire, for two cycles of the agents, and for the stop of the primary.
    patience = 2 * settings.ttl + 2 * max(10.0, settings.loop_wait) + holdups.longest_stop(settings)
    # A step of the leader's stop may take any time, because its agent itself ends one that makes no progress.
    is_at_work = any(map(member_operations.describe_job_step, seen.explanations.values()))
    missing = phases.waiting_for(before, seen.keys)
    reason = f"{missing} has not ended" if phases.has_new_leader(before, seen.keys) else "there is no new leader yet"
    detail = f"the command stopped waiting for {missing}, but the request may still be carried out"
    detail += f", and {seen.dcs_problem}" if seen.dcs_problem else ""
    new_leader = seen.keys.leader_name if phases.has_new_leader(before, seen.keys) else None
    wait = seen.wait("promotion", reason, patience, is_at_work=is_at_work)
    return wait.or_else(SwitchoverResult("unknown", detail, new_leader))


def sources(seen: Observation, sent: SentRequest) -> Sources:
    """Returns what to read next. The DCS shows the progress, so members are asked only when a phase takes long.

    Asking them every time would let a lost host delay each reading.
    """
    member = seen.keys.member(_member_in_charge(seen.keys))
    if member is not None and not phases.has_new_leader(sent.keys, seen.keys) and seen.now - sent.at > _EXPLAIN_WAIT_AFTER:
        return Sources(Detail.KEYS, explained=(member,))
    # Before the promotion this is 0, because the wait for the standbys has not begun.
    seconds_since_promotion = seen.now - seen.since(_REJOIN).at
    return Sources(Detail.VERDICT if seconds_since_promotion > _ASK_STANDBYS_AFTER else Detail.KEYS)


def _member_in_charge(cluster: Cluster) -> str:
    """Returns the member that has to take the next step: the leader, or without one the candidate of a failover."""
    request = cluster.failover_request
    candidate = request.candidate if request is not None and not request.switchover else None
    return cluster.leader_name or candidate or ""


def phase_sentences(seen: Observation, sent: SentRequest) -> dict[str, str]:
    """Returns a sentence for each phase reached, and for what is awaited. The runner prints each key once."""
    if seen.store_error is not None:
        return {"DCS": f"Waiting for the DCS, which does not answer ({seen.store_error})."}
    sentences = {phase: phase for phase in phases.describe_phases(sent.keys, seen.keys)}
    name = _member_in_charge(seen.keys)
    explanation = seen.explanations.get(name, NO_EXPLANATION)
    rule = explanation.rule or ""
    if step := member_operations.describe_job_step(explanation):
        sentences[step] = f"{name}: {step}"
    elif rule in _WAIT_TEXT_BY_RULE:
        reason = f" ({explanation.reason})" if explanation.reason else ""
        sentences[_WAIT_TEXT_BY_RULE[rule]] = f"{name} {_WAIT_TEXT_BY_RULE[rule]}{reason}."
    return sentences


# --- after the promotion ----------------------------------------------------------------------------------------------


def _after_promotion(request: FailoverRequest, seen: Observation, sent: SentRequest) -> Wait | SwitchoverResult:
    """Waits until the standbys stream from the new leader, and returns the result, which names those that do not.

    Two kinds of members are not waited for: one that did not answer before the request and has no key in the DCS any more,
    and a former leader that cannot reach the DCS, where it would learn of the new leader.
    """
    latest = seen.keys
    candidate = request.candidate
    seconds = seen.since(_REJOIN).at - sent.at  # from the request to the first reading that showed the promotion
    if request.switchover and (doubt := _doubt_about_handover(seen, sent, seconds)):
        return doubt
    _streaming, late = phases.split_standbys(sent.keys, latest)
    if not late:
        return _promotion_result(candidate, latest, seconds)
    unanswered = {answer.name for answer in sent.before.answers if not answer.answered}
    lost_members = {name for name in unanswered if latest.member(name) is None}
    may_return = set(late) - lost_members - {leader_without_dcs(sent.keys, sent.before.answer_by_name)}
    reason = "; ".join(f"{name} does not stream" for name in late)
    # If no agent has answered, the fault may be on this host, and says nothing about the members.
    are_silent = may_return <= unanswered and len(unanswered) < len(sent.before.answers)
    wait = (
        seen.wait_for_details(_REJOIN, reason, _SILENT_REJOIN_TIMEOUT)
        if are_silent
        else seen.wait(_REJOIN, reason, _REJOIN_TIMEOUT)
    )
    if may_return and isinstance(wait, Wait):
        return wait
    causes = "".join(_describe_last_error(seen.answer(name)) for name in late)
    remark = f", but these members do not stream from it yet: {', '.join(late)}{causes}"
    if seen.dcs_problem is not None:
        remark = f", but it is not known whether all standbys stream, because {seen.dcs_problem}"
    return replace(_promotion_result(candidate, latest, seconds, remark), late=tuple(late))


def _doubt_about_handover(seen: Observation, sent: SentRequest, seconds: float) -> SwitchoverResult | None:
    """Returns the result of a switchover whose leader was lost instead of handing over, unless no commit can be lost.

    pgctl's agent records that as a failover. Patroni records nothing, but a lock that has expired takes the leader's key
    with it, or at least a whole lease has passed without an answer.
    """
    before = sent.keys
    former_leader = before.leader_name or ""
    new_leader = seen.keys.leader_name or ""
    risk = f"{new_leader} has taken over, and commits that only {former_leader} had are lost"
    if lossy_failover(before, seen.keys) is not None:
        detail = f"{former_leader} was lost before it had handed over. {risk}: see `pgctl history`"
        return SwitchoverResult("failed", detail, new_leader, seconds)
    is_recorded = any(event.what in LEADER_CHANGES for event in _new_events(before, seen.keys))
    has_all_commits = before.synchronous and before.sync.is_standby(new_leader)
    is_expected_to_expire = leader_without_dcs(before, sent.before.answer_by_name) is not None
    if is_recorded or has_all_commits or is_expected_to_expire or before.settings.standby_cluster is not None:
        return None
    keys_at_promotion = seen.since(_REJOIN).reading.cluster or seen.keys
    has_answered = any(answer.member == former_leader and answer.status is not None for answer in sent.answers)
    has_lease_passed = seconds >= before.settings.ttl - before.settings.loop_wait
    if keys_at_promotion.member(former_leader) is None or (has_lease_passed and not has_answered):
        detail = f"{former_leader} may have been lost before it had handed over. If so, {risk}"
        return SwitchoverResult("unknown", detail, new_leader, seconds)
    return None


def _describe_last_error(status: PeerStatus) -> str:
    """Returns what a member last said of why its server does not start or stream, to end a sentence."""
    errors = status.report.errors_about(Subject.JOB) or status.report.errors_about(Subject.SERVER)
    return f"; {status.name} says: {errors[-1].message}" if errors else ""


def _promotion_result(candidate: str | None, latest: Cluster, seconds: float | None, remark: str = "") -> SwitchoverResult:
    """Returns the result of a promotion. It is a failure if a member other than the candidate was promoted."""
    leader = latest.leader_name
    if candidate not in (None, leader):
        detail = f"{leader} was promoted instead of {candidate}{remark}"
        return SwitchoverResult("elsewhere", detail, leader, seconds)
    return SwitchoverResult("done", f"{leader} is the leader{remark}", leader, seconds)


# --- a request that ends without a promotion --------------------------------------------------------------------------


def is_refusal(answer: MemberResult) -> bool:
    return answer.outcome not in (*SUCCESSFUL, Outcome.UNKNOWN)


def find_refusal(sent: SentRequest) -> MemberResult | None:
    return next(filter(is_refusal, sent.answers), None)


def describe_refusal(answer: MemberResult) -> str:
    """Returns the text of a refusal, followed by the agent's hint unless the text has that already."""
    hint = answer.failure.hint
    return answer.text if hint in answer.text else f"{answer.text}. {answer.member} says: {hint}"


def _is_unconfirmed(sent: SentRequest) -> bool:
    """Returns whether the request's outcome became unknown before the DCS had shown it."""
    return sent.was_answered_at_once and any(answer.outcome is Outcome.UNKNOWN for answer in sent.answers)


def _is_given_up(latest: Cluster, sent: SentRequest) -> bool:
    """Returns whether the request has left the DCS, and the leader is still the same.

    An answer alone does not show that. The agent answers when its own time is up, and a checkpoint can take longer.
    """
    # A missing request means that it has ended only if the key `/failover` was written since, or an agent has refused it.
    was_stored = latest.revision("failover") != sent.keys.revision("failover")
    has_request_ended = latest.failover_request is None and (was_stored or find_refusal(sent) is not None)
    has_leader = latest.leader is not None or leader_without_dcs(sent.keys, sent.before.answer_by_name) is not None
    # A request that was never seen to arrive may be late, and the one that has ended may be somebody else's.
    if _is_unconfirmed(sent) and _recorded_failure_reason(sent.keys, latest) is None:
        return False
    return has_request_ended and has_leader and not phases.has_new_leader(sent.keys, latest)


def _await_failure_reason(seen: Observation, sent: SentRequest) -> Wait | SwitchoverResult:
    """Returns the result of a request that was given up, after a short wait for the reason.

    The reason is taken from the first of these that has one:

    1. The agent's refusal. The leader answers one cycle after the request has left the DCS.
    2. A new event. That has the reason if the leader has answered earlier, because a step took long.
       Or the request went to another agent, which knows only that it has failed.
    3. Any other answer of the agent, except "status unknown", or else a general sentence.
    """
    wait_reason = "the leader has not said why it gave the request up"
    if not sent.answers and (wait := seen.wait_for_details("answer", wait_reason, _REASON_TIMEOUT)):
        return wait
    informative = (result for result in sent.answers if result.text and result.answer is not ApiAnswer.STATUS_UNKNOWN)
    answer = next(informative, None)
    reason: str | None
    if answer is not None and is_refusal(answer) and answer.text not in _WITHOUT_REASON:
        reason = describe_refusal(answer)
    else:
        reason = _recorded_failure_reason(sent.keys, seen.keys)
    if not reason and (wait := seen.wait_for_details("event", wait_reason, _REASON_TIMEOUT)):
        return wait
    if not reason:
        reason = answer.text if answer else "the leader's agent gave it up; `pgctl explain` says why"
    detail = reason + _describe_failed_promotions(sent.keys, seen.keys)
    return SwitchoverResult("failed", detail, seen.keys.leader_name)


def _recorded_failure_reason(before: Cluster, latest: Cluster) -> str | None:
    """Returns why the request has ended, if a new event says that."""
    for event in _new_events(before, latest):
        if event.what == EventKind.UNFULFILLED:
            return event.why
        if event.what == EventKind.CANCELLED and event.request in LEADER_CHANGES:
            return str(ApiAnswer.WITHDRAWN)
    return None


def _describe_failed_promotions(before: Cluster, latest: Cluster) -> str:
    """Returns why members could not be promoted meanwhile, to end a sentence."""
    failed_promotions = (event for event in _new_events(before, latest) if event.what in LEADER_CHANGES and event.failed)
    failures = {event.member: Failure.parse(event.failed) for event in failed_promotions}
    return "".join(f"; {name} says: {failure}" for name, failure in failures.items())


def _new_events(before: Cluster, latest: Cluster) -> list[Event]:
    earlier_events = before.known_events
    return [event for event in latest.known_events if event not in earlier_events]
