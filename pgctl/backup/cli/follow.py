"""Asks a member to recover to a point in time, waits for it, and then may make it the cluster's leader.

`to` is the recovery target. An agent's `Explanation` has its running job and its recent events. When a recovery ends, the
agent records an event, whose `failed` is the reason if it has failed. The event of an earlier recovery may still be there,
and is told apart by its time.
"""

from datetime import UTC, datetime
from functools import partial

from pgctl.backup import operations, repository
from pgctl.backup.operations import Target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import jobs, member_operations, switchover
from pgctl.cli.operations.jobs import JobState
from pgctl.cli.operations.member_operations import LONGEST, RequestOutcome
from pgctl.cli.output import times
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.features.backups import Ordinal
from pgctl.model.members.member import Member, State
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_values
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Seconds

_BEGUN_WITHIN = 15.0
"""Seconds to wait for the answer, which comes when the member has checked the archive."""
_INTERVAL = Seconds(1.0)
_INTERRUPTED_AFTER = 20.0
"""Seconds without a job and without an event for its end, after which the recovery counts as interrupted."""


def has_recovery_target(status: PeerStatus, to: datetime) -> bool:
    """Returns whether the member has the data of that time, or is recovering to it."""
    restored_to, _ = json_values.timestamp(status.report.restored_to)
    return restored_to == to


def read_progress(
    status: PeerStatus, explanation: Explanation, to: datetime, previous_recovery_time: str | None = None
) -> JobState:
    """Returns the progress of a member that was asked to recover to the target `to`.

    `previous_recovery_time` is the time of its last recovery before this command requested one. It is None if the command
    has requested none, and only waits.
    """
    if not status.answered:
        return RequestOutcome.UNKNOWN, f"is unreachable ({status.problem or 'no reason known'})"
    if (job := member_operations.describe_job(explanation)) is not None:
        return RequestOutcome.STARTED, job
    last_event = _last_recovery_event(explanation)
    # No job runs, so a member without the target has given the recovery up.
    if not has_recovery_target(status, to):
        failed = last_event.failed if last_event else ""
        return RequestOutcome.FAILED, failed or "the recovery was cut short, and the member is made a standby again"
    # The member has the target. A recorded failure counts only if it belongs to the request of this command.
    if last_event is not None and last_event.failed:
        is_new_event = previous_recovery_time is not None and last_event.at != previous_recovery_time
        if is_new_event:
            return RequestOutcome.FAILED, last_event.failed
    if status.state == State.RESTORED:
        return RequestOutcome.DONE, f"has the data of {times.to_exact_text(to)}"
    # The member is between two jobs, or its server is still starting or replaying WAL.
    failure = explanation.last_failure
    return (RequestOutcome.FAILED, failure) if failure else (RequestOutcome.STARTED, status.state)


def _last_recovery_event(explanation: Explanation) -> Event | None:
    """Returns the event of the member's last recovery, if it reports one."""
    return next((event for event in reversed(explanation.recent_events) if event.what == EventKind.RECOVER), None)


def request_recovery(context: CommandContext, member: Member, to: datetime, *, only: bool = False) -> None:
    """Requests the recovery, and returns once it has begun. Raises OutcomeUnknown, or PgctlError if nothing was changed."""
    result = member_operations.call(context, member, operations.RECOVER, Target(to, only=only), _BEGUN_WITHIN)
    if result.outcome is RequestOutcome.UNKNOWN:
        if any(has_recovery_target(status, to) for status in member_operations.ask_status(context, [member])):
            return  # the answer is late because the member is still checking the archive, but it has the request
        raise OutcomeUnknown(f"{member.name} did not say whether it has begun", detail=result.text)
    if result.outcome not in member_operations.SUCCESSFUL:
        raise PgctlError(f"{member.name} did not begin, and is unchanged", detail=result.text)


def wait_for_recovery(
    context: CommandContext, scope: str, member: Member, to: datetime, previous_recovery_time: str | None
) -> str:
    """Prints the member's progress until it has recovered, and returns its last text. Raises PgctlError, OutcomeUnknown."""
    results = jobs.follow(
        context, Cluster(scope), [member], partial(read_progress, to=to, previous_recovery_time=previous_recovery_time)
    )
    result = results[member.name]
    if result.outcome is RequestOutcome.FAILED:
        (status,) = member_operations.ask_status(context, [member])
        next_step = "The member tries again by itself"
        if status.state == State.RESTORED:
            next_step = "The same command continues with the data as it is"
        hint = f"{next_step}. `pgctl reinit {scope} {member.name}` makes it a standby again."
        raise PgctlError(
            f"{member.name} is not recovered", detail=result.text, hint=hint if has_recovery_target(status, to) else ""
        )
    if result.outcome is RequestOutcome.UNKNOWN:
        raise OutcomeUnknown(f"stopped waiting for {member.name}", detail=result.text)
    return result.text


def wait_for_only_member(context: CommandContext, member: Member, previous_recovery_time: str, resume_command: str) -> None:
    """Waits for the recovery of a cluster's only member, which stays the leader meanwhile.

    A recovery event with another time than `previous_recovery_time` marks the end. `resume_command` is quoted in a hint.
    Raises PgctlError, OutcomeUnknown.
    """
    last_answer_at = context.clock.now()
    idle_since = last_answer_at  # since then the agent has answered every time, and has run no job
    deadline = context.deadline(LONGEST)
    while True:
        (explanation,) = member_operations.explain(context, member)
        if (job := member_operations.describe_job(explanation)) is not None:
            context.print_progress(member.name, job)
        if explanation.answered:
            last_answer_at = context.clock.now()
        last_event = _last_recovery_event(explanation)
        if job is None and last_event is not None and last_event.at != previous_recovery_time:
            _require_recovered(member, last_event)
            return
        if job is not None or not explanation.answered:
            idle_since = context.clock.now()
        if context.clock.now() - idle_since > _INTERRUPTED_AFTER:
            hint = f"Its agent ended meanwhile. To try it again: {resume_command}."
            raise PgctlError(f"the recovery was cut short, and {member.name} continues with today's data", hint=hint)
        if context.clock.now() - last_answer_at > jobs.NO_NEWS_TIMEOUT:
            raise OutcomeUnknown(f"the agent of {member.name} has become unreachable")
        if context.clock.now() >= deadline:
            raise OutcomeUnknown(f"the wait for {member.name} timed out, and its recovery continues", detail=job or "")
        context.clock.sleep(_INTERVAL)


def _require_recovered(member: Member, event: Event) -> None:
    """Raises PgctlError if the event at the end of the only member's recovery reports a failure."""
    if event.failed:
        raise PgctlError(f"{member.name} is not recovered, and continues with today's data", detail=event.failed)


def print_repository(context: CommandContext, cluster: Cluster, member: Member) -> None:
    """Prints which repository the member has restored from, if the cluster has two: the planned one may have failed."""
    if not repository.location_in_use(cluster.settings, Ordinal.SECOND):
        return
    result = member_operations.call(context, member, operations.NAME_ARCHIVE, None, timeout=10.0)
    if (answer := result.read(operations.NAME_ARCHIVE)) and answer.used:
        context.print_progress(member.name, f"restored from {answer.used}")


def last_recovery_time(context: CommandContext, member: Member) -> str:
    """Returns the time of the event for the member's last recovery; empty if there was none."""
    last_event = _last_recovery_event(*member_operations.explain(context, member))
    return last_event.at if last_event else ""


def hand_over(context: CommandContext, cluster: Cluster, member: Member, to: datetime, resume_command: str) -> None:
    """Makes the recovered member the leader, and waits until all others follow it.

    `resume_command` is the command that retries. Raises PgctlError, OutcomeUnknown.
    """
    request = FailoverRequest(leader=None, candidate=member.name, restored_to=to.astimezone(UTC).isoformat())
    result = switchover.run(context, cluster, request, operation=operations.HAND_OVER)
    if result.code is not ExitCode.DONE:
        error_type = OutcomeUnknown if result.code is ExitCode.UNKNOWN else PgctlError
        leader = result.leader or cluster.leader_name
        raise error_type(
            f"{member.name} is not the leader: {result.result}",
            detail=result.detail,
            hint=f"{leader} is the leader, with today's data. To try it again: {resume_command}.",
        )
    context.print_message(f"{member.name} is the leader, and accepts writes.")
    _wait_for_standbys(context, cluster)


def _standbys_not_streaming(before: Cluster, cluster: Cluster) -> list[Member]:
    """Returns the standbys of `cluster` that should stream and do not, among those that were members `before`."""
    standbys = []
    for former in before.members:
        member = cluster.member(former.name)
        if member is None or member.name == cluster.leader_name:
            continue
        if not membership.is_streaming(member) and not former.tags.nostream:
            standbys.append(member)
    return standbys


def _wait_for_standbys(context: CommandContext, before: Cluster) -> None:
    """Waits until the standbys stream again, except those that were unreachable before. Raises OutcomeUnknown."""
    deadline = context.deadline(LONGEST)
    while context.clock.now() < deadline:
        try:
            cluster = context.read_cluster(before.scope)
        except StoreUnreachable:
            context.clock.sleep(_INTERVAL)
            continue
        missing = _standbys_not_streaming(before, cluster)
        if not missing:
            return
        for member in missing:
            job = member_operations.describe_job(*member_operations.explain(context, member))
            context.print_progress(member.name, job or "; ".join(member.problems) or member.state)
        context.wait_for_change(cluster, _INTERVAL)
    raise OutcomeUnknown("the wait for the standbys timed out", hint="`pgctl list` shows how far they are.")
