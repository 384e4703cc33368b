"""Asks a member to recover to a point in time, waits for it, and then may make it the cluster's leader.

`to` is the recovery target. An agent's `Explanation` has its running job and its recent events. When a recovery ends, the
agent records an event, whose `failed` is the reason if it has failed. The event of an earlier recovery may still be there,
and is told apart by its time.
"""

import shlex
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

from pgctl.backup import operations, repository
from pgctl.backup.operations import Target
from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.switchover.switchover import Switchover
from pgctl.cli.output import times
from pgctl.cli.procedures import jobs, member_operations
from pgctl.cli.procedures.jobs import JobState
from pgctl.cli.procedures.procedure import Observation, SentRequest, Sources, Step, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.features.backups import Ordinal
from pgctl.model.members.member import Member, State
from pgctl.model.overview import expectations
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_values
from pgctl.primitives.errors import ChangeFailed, OutcomeUnknown, PgctlError
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall
from pgctl.rest.pending import PendingCall

_ANSWER_WITHIN = Seconds((operations.RECOVER.within or 0.0) + 5.0)
"""The answer comes when the member has checked the archive, or when the agent's own time for that is over."""
_ARRIVES_WITHIN = 30.0
"""Seconds for a request without an answer to show in the member's status."""


class Recovery(NamedTuple):
    """What the command is to do, and the reading of the cluster on which that rests."""

    cluster: Cluster
    member: Member
    to: datetime
    only: bool
    is_resumed: bool = False
    previous_event_at: str = ""
    """The time of the event for the member's last recovery; empty if there was none."""
    backup_size: int = 0

    @property
    def is_on_leader(self) -> bool:
        """Whether the cluster's only member recovers, beside its running server."""
        return self.member.name == self.cluster.leader_name

    @property
    def command(self) -> str:
        """The command that continues this recovery. Its time is absolute, because `30 minutes ago` would move."""
        words = ["pgctl", "recover", self.cluster.scope, "--to", self.to.isoformat(), "--member", self.member.name]
        return f"`{shlex.join([*words, '--only'] if self.only else words)}`"

    @property
    def restore_title(self) -> str:
        return f"the recovery of {self.member.name}"

    @property
    def handover_title(self) -> str:
        return f"the promotion of {self.member.name} with the data of {times.to_exact_text(self.to)}"

    @property
    def advice(self) -> str:
        """What to do if the command ends early. On a leader that has recovered, the same command would lose data again."""
        scope = self.cluster.scope
        name = self.member.name
        if self.is_on_leader:
            return f"It cannot be withdrawn. `pgctl explain {scope}` shows its progress, and `pgctl history` its result."
        return f"While {name} is not the leader, {self.command} continues it, and `pgctl reinit {scope} {name}` undoes it."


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
        return Outcome.UNKNOWN, f"is unreachable ({status.problem or 'no reason known'})"
    if (job := member_operations.describe_job(explanation)) is not None:
        return Outcome.STARTED, job
    last_event = last_recovery_event(explanation)
    # No job runs, so a member without the target has given the recovery up.
    if not has_recovery_target(status, to):
        failed = last_event.failed if last_event else ""
        return Outcome.FAILED, failed or "the recovery was cut short, and the member is made a standby again"
    # The member has the target. A recorded failure counts only if it belongs to the request of this command.
    if last_event is not None and last_event.failed:
        is_new_event = previous_recovery_time is not None and last_event.at != previous_recovery_time
        if is_new_event:
            return Outcome.FAILED, last_event.failed
    if status.state == State.RESTORED:
        return Outcome.DONE, f"has the data of {times.to_exact_text(to)}"
    # The member is between two jobs, or its server is still starting or replaying WAL.
    if failure := explanation.last_failure:
        return Outcome.FAILED, failure
    return jobs.judge_by_state(status)


def read_progress_of_leader(recovery: Recovery, status: PeerStatus, explanation: Explanation) -> JobState:
    """Returns the progress of a cluster's only member, which stays the leader meanwhile. Only an event shows the end."""
    if not explanation.answered:
        return Outcome.UNKNOWN, f"is unreachable ({status.problem or 'no reason known'})"
    if (job := member_operations.describe_job(explanation)) is not None:
        return Outcome.STARTED, job
    event = _own_event(recovery, explanation)
    if event is None:
        return Outcome.UNKNOWN, "has not reported the end of its recovery"
    return (Outcome.FAILED, event.failed) if event.failed else (Outcome.DONE, "has recovered")


def last_recovery_event(explanation: Explanation) -> Event | None:
    """Returns the event of the member's last recovery, if it reports one."""
    return next((event for event in reversed(explanation.recent_events) if event.what == EventKind.RECOVER), None)


def _own_event(recovery: Recovery, explanation: Explanation) -> Event | None:
    """Returns the event of this recovery, and not that of an earlier one or of one to another target."""
    event = last_recovery_event(explanation)
    is_new = event is not None and event.at != recovery.previous_event_at
    return event if event and is_new and recovery.to.astimezone(UTC).isoformat() in event.why else None


@dataclass(frozen=True)
class _RequestRecovery(Step[JobState]):
    """The step that requests the recovery. It ends when that has begun, or is refused."""

    recovery: Recovery

    def send(self, context: CommandContext, seen: Observation) -> PendingCall:
        request = Target(self.recovery.to, only=self.recovery.only)
        call = ApiCall.for_operation(self.recovery.member, operations.RECOVER, request)
        return context.client.begin(call, budget=_ANSWER_WITHIN)

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(explained=(self.recovery.member,))

    def end(self, seen: Observation, request: SentRequest) -> Wait | JobState:
        name = self.recovery.member.name
        explanation = seen.explanations[name]
        has_begun = has_recovery_target(seen.answer(name), self.recovery.to) or _own_event(self.recovery, explanation)
        if not request.answers:  # the member checks the archive in a job, so without a job the request was probably lost
            job = member_operations.describe_job(explanation)
            reason = f"{name}: {job}" if job else f"{name} has not answered"
            wait = seen.wait("answer", reason, _ARRIVES_WITHIN, is_at_work=job is not None)
            return wait.or_else((Outcome.STARTED, "") if has_begun else (Outcome.UNKNOWN, reason))
        (answer,) = request.answers
        if answer.outcome is not Outcome.UNKNOWN:
            return answer.outcome, answer.text
        if has_begun:
            return Outcome.STARTED, ""
        wait = seen.wait("arrival", f"{name} has not confirmed the request", _ARRIVES_WITHIN)
        return wait.or_else((Outcome.UNKNOWN, answer.text))


def restore(context: CommandContext, recovery: Recovery) -> str:
    """Has the member recover unless it does so already, and prints its progress. Returns the last text of that.

    Raises PgctlError, OutcomeUnknown.
    """
    cluster = recovery.cluster
    member = recovery.member
    # Without a request of its own, the command has no result to tell from an older one.
    previous_time = None if recovery.is_resumed else recovery.previous_event_at
    judge: jobs.Judge = partial(read_progress, to=recovery.to, previous_recovery_time=previous_time)
    if recovery.is_on_leader:
        judge = partial(read_progress_of_leader, recovery)
    change = Change(recovery.restore_title, Outcome.UNDER_WAY, recovery.advice)
    with context.outbox.carrying_out(change, is_requested=recovery.is_resumed):
        if not recovery.is_resumed:
            _request(context, recovery)
        result = jobs.follow(context, cluster, [member], judge)[member.name]
        if result.outcome is Outcome.UNKNOWN:
            raise OutcomeUnknown(f"stopped waiting for {member.name}", detail=result.text)
        if result.outcome is Outcome.FAILED:
            raise ChangeFailed(f"{member.name} is not recovered", detail=result.text, hint=_failure_hint(context, recovery))
    _print_repository(context, cluster, member)
    return result.text


def _request(context: CommandContext, recovery: Recovery) -> None:
    """Returns once the recovery has begun. Raises OutcomeUnknown, or PgctlError if nothing was changed."""
    name = recovery.member.name
    outcome, text = Runner(context, recovery.cluster).take(_RequestRecovery(recovery))
    if outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown(f"{name} did not say whether it has begun", detail=text)
    if outcome not in SUCCESSFUL:
        raise PgctlError(f"{name} did not begin, and is unchanged", detail=text)


def _failure_hint(context: CommandContext, recovery: Recovery) -> str:
    """Returns what becomes of a member whose recovery has failed."""
    scope = recovery.cluster.scope
    (status,) = member_operations.ask_status(context, [recovery.member])
    if recovery.is_on_leader or not has_recovery_target(status, recovery.to):
        return f"`pgctl status {scope}` shows how it stands."
    next_step = "The member tries again by itself"
    if status.state == State.RESTORED:
        next_step = "The same command continues with the data as it is"
    return f"{next_step}. `pgctl reinit {scope} {recovery.member.name}` makes it a standby again."


def _print_repository(context: CommandContext, cluster: Cluster, member: Member) -> None:
    """Prints which repository the member has restored from, if the cluster has two: the planned one may have failed."""
    if not repository.location_in_use(cluster.settings, Ordinal.SECOND):
        return
    result = member_operations.call(context, member, operations.NAME_ARCHIVE, None, timeout=10.0)
    if (answer := result.read(operations.NAME_ARCHIVE)) and answer.used:
        context.print_progress(member.name, f"restored from {answer.used}")


@dataclass(frozen=True, kw_only=True)
class _HandOver(Switchover):
    """The switchover to the member that has recovered."""

    recovery: Recovery

    def change(self, seen: Observation) -> Change:
        return super().change(seen)._replace(title=self.recovery.handover_title)


def hand_over(context: CommandContext, cluster: Cluster, recovery: Recovery) -> None:
    """Makes the recovered member the leader, and waits until all others follow it. Raises PgctlError, OutcomeUnknown."""
    name = recovery.member.name
    request = FailoverRequest(leader=None, candidate=name, restored_to=recovery.to.astimezone(UTC).isoformat())
    runner = Runner(context, cluster)
    if cluster.settings.failsafe_mode:
        runner.wait(partial(_await_end_of_boot_wait, name))
    result = runner.take(_HandOver(request, operations.HAND_OVER, recovery=recovery))
    if result.outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown(f"it is not known whether {name} becomes the leader", detail=result.detail)
    if result.result == "elsewhere":  # the usual advice could turn the cluster back a second time
        hint = "`pgctl history --summary` shows whether the cluster continues from the recovered data."
        raise PgctlError(f"{name} is not the leader", detail=result.detail, hint=hint)
    if result.outcome is not Outcome.DONE:
        raise PgctlError(f"{name} is not the leader: {result.result}", detail=result.detail)
    context.print_message(f"{name} is the leader, and accepts writes.")
    standbys = [member for member in cluster.members if member.name != name]
    jobs.await_standbys(runner, standbys, partial(_standbys_not_streaming, cluster))


def _await_end_of_boot_wait(name: str, seen: Observation) -> Wait | None:
    """Waits while a member whose host has just booted may not take over. The primary would be stopped in vain."""
    reason = f"{name} has just booted, and may not take over yet"
    return seen.wait_at_most("boot", reason, seen.keys.settings.ttl) if seen.answer(name).may_lead_in else None


def _standbys_not_streaming(before: Cluster, cluster: Cluster) -> list[Member]:
    """Returns the standbys of `cluster` that should stream and do not, among those that were members `before`."""
    members = (member for member in cluster.members if before.member(member.name) is not None)
    standbys = (member for member in members if expectations.of_member(cluster, member).is_to_stream)
    return [member for member in standbys if not membership.is_streaming(member)]
