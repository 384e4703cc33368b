"""Asks a member to recover to a point in time, waits for it, and then may make it the cluster's leader."""

from datetime import UTC, datetime
from functools import partial

from pgctl.backup import operations, repository
from pgctl.backup.operations import Target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import jobs, member_operations, switchover
from pgctl.cli.operations.jobs import JobState
from pgctl.cli.operations.member_operations import LONGEST, RequestOutcome
from pgctl.cli.output import times
from pgctl.model.event_history.events import Event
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
_IDLE = 20.0
"""Seconds without a job and without an event for its end, after which the recovery counts as interrupted."""


def has_recovery_target(status: PeerStatus, to: datetime) -> bool:
    """Whether the member has the data of that time, or is recovering to it."""
    found, _ = json_values.timestamp(status.report.restored_to)
    return found == to


def read_progress(status: PeerStatus, explanation: Explanation, to: datetime, before: str | None = None) -> JobState:
    """The progress of a member that was asked to recover to that target.

    `before` is the time of its previous recovery, if this command has asked for another.
    """
    if not status.answered:
        return RequestOutcome.UNKNOWN, f"is unreachable ({status.problem or 'no reason known'})"
    if (job := member_operations.describe_job(explanation)) is not None:
        return RequestOutcome.STARTED, job
    last = _last_recovery(explanation)
    if not has_recovery_target(status, to):
        failed = last.failed if last else ""
        return RequestOutcome.FAILED, failed or "the recovery was cut short, and the member is made a standby again"
    if before is not None and last is not None and last.at != before and last.failed:
        return RequestOutcome.FAILED, last.failed
    if status.state == State.RESTORED:
        return RequestOutcome.DONE, f"has the data of {times.to_exact_text(to)}"
    failure = explanation.last_failure
    return RequestOutcome.FAILED if failure else RequestOutcome.STARTED, failure or status.state


def _last_recovery(explanation: Explanation) -> Event | None:
    """Returns the event of the member's last recovery, if it reports one."""
    return next((event for event in reversed(explanation.recent_events) if event.what == "recover"), None)


def request_recovery(context: CommandContext, member: Member, to: datetime) -> None:
    """Requests the recovery, and returns once it has begun. Raises OutcomeUnknown, or PgctlError if nothing was changed."""
    result = member_operations.call(context, member, operations.RECOVER, Target(to), _BEGUN_WITHIN)
    if result.outcome is RequestOutcome.UNKNOWN:
        if any(has_recovery_target(status, to) for status in member_operations.ask_status(context, [member])):
            return  # it still checks the archive
        raise OutcomeUnknown(f"{member.name} did not say whether it has begun", detail=result.text)
    if result.outcome not in member_operations.SUCCESSFUL:
        raise PgctlError(f"{member.name} did not begin, and is unchanged", detail=result.text)


def wait_for_recovery(context: CommandContext, scope: str, member: Member, to: datetime, before: str | None) -> str:
    """Prints the member's progress until it has recovered, and returns its last text. Raises PgctlError, OutcomeUnknown."""
    followed = jobs.follow(context, Cluster(scope), [member], partial(read_progress, to=to, before=before))
    result = followed[member.name]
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


def wait_for_only_member(context: CommandContext, member: Member, before: str, again: str) -> None:
    """Waits for the recovery of a cluster's only member, which stays the leader meanwhile.

    `before` is the time of its previous recovery, and `again` the command that retries. Raises PgctlError, OutcomeUnknown.
    """
    heard = context.clock.now()
    busy = heard
    deadline = context.deadline(LONGEST)
    while True:
        (explanation,) = member_operations.explain(context, member)
        if (job := member_operations.describe_job(explanation)) is not None:
            context.print_progress(member.name, job)
        heard = context.clock.now() if explanation.answered else heard
        last = _last_recovery(explanation)
        if job is None and last is not None and last.at != before:
            if last.failed:
                raise PgctlError(f"{member.name} is not recovered, and continues with today's data", detail=last.failed)
            return
        busy = context.clock.now() if job is not None or not explanation.answered else busy
        if context.clock.now() - busy > _IDLE:
            hint = f"Its agent ended meanwhile. To try it again: {again}."
            raise PgctlError(f"the recovery was cut short, and {member.name} continues with today's data", hint=hint)
        if context.clock.now() - heard > jobs.WITHOUT_NEWS:
            raise OutcomeUnknown(f"the agent of {member.name} has become unreachable")
        if context.clock.now() >= deadline:
            raise OutcomeUnknown(f"the wait for {member.name} timed out, and its recovery continues", detail=job or "")
        context.clock.sleep(_INTERVAL)


def print_repository(context: CommandContext, cluster: Cluster, member: Member) -> None:
    """With two repositories the member may have gone on to the other one, so it is asked which has served."""
    if not repository.location_in_use(cluster.settings, Ordinal.SECOND):
        return
    result = member_operations.call(context, member, operations.NAME_ARCHIVE, None, timeout=10.0)
    if (answer := result.read(operations.NAME_ARCHIVE)) and answer.used:
        context.print_progress(member.name, f"restored from {answer.used}")


def last_recovery_time(context: CommandContext, member: Member) -> str:
    """When the last recovery ended; empty if there was none."""
    last = _last_recovery(*member_operations.explain(context, member))
    return last.at if last else ""


def hand_over(context: CommandContext, cluster: Cluster, member: Member, to: datetime, again: str) -> None:
    """Makes the recovered member the leader, and waits until all others follow it.

    `again` is the command that retries. Raises PgctlError, OutcomeUnknown.
    """
    request = FailoverRequest(None, member.name, restored_to=to.astimezone(UTC).isoformat())
    result = switchover.run(context, cluster, request, operation=operations.HAND_OVER)
    if result.code is not ExitCode.DONE:
        kind = OutcomeUnknown if result.code is ExitCode.UNKNOWN else PgctlError
        raise kind(
            f"{member.name} is not the leader: {result.result}",
            detail=result.detail,
            hint=f"{result.leader or cluster.leader_name} is the leader, with today's data. To try it again: {again}.",
        )
    context.print_message(f"{member.name} is the leader, and accepts writes.")
    _wait_for_standbys(context, cluster)


def _wait_for_standbys(context: CommandContext, before: Cluster) -> None:
    """Waits until the standbys stream again, except those that were unreachable before. Raises OutcomeUnknown."""
    deadline = context.deadline(LONGEST)
    while context.clock.now() < deadline:
        try:
            now = context.read_cluster(before.scope)
        except StoreUnreachable:
            context.clock.sleep(_INTERVAL)
            continue
        missing = [
            member
            for each in before.members
            if (member := now.member(each.name)) is not None
            and member.name != now.leader_name
            and not membership.is_streaming(member)
            and not each.tags.nostream
        ]
        if not missing:
            return
        for member in missing:
            job = member_operations.describe_job(*member_operations.explain(context, member))
            context.print_progress(member.name, job or "; ".join(member.problems) or member.state)
        context.wait_for_change(now, _INTERVAL)
    raise OutcomeUnknown("the wait for the standbys timed out", hint="`pgctl list` shows how far they are.")
