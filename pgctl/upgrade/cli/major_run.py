"""Requests a major upgrade or its rollback, and follows it through the DCS. A later run can resume following it.

In the upgrade's plan in the DCS, `keeper` is the member that keeps the former version for a rollback, and `fault` is the
error that has ended the upgrade or made the rollback impossible.
"""

from collections.abc import Iterable

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, outcome
from pgctl.cli.operations.member_operations import LONGEST, SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.operations.monitor import ClusterMonitor
from pgctl.cli.session import Login
from pgctl.model.features.upgrade import IN_PLACE, Step, UpgradePlan
from pgctl.model.overview import upgrade_status
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.rest.operation import DryRun, Operation, Q
from pgctl.upgrade import operations
from pgctl.upgrade.cli import major, post_upgrade
from pgctl.upgrade.operations import Upgrade

_POLL_INTERVAL = 5.0
_PROGRESS_EVERY = 30.0
"""Seconds between two lines of progress. A terminal also shows the latest one."""
_STREAMS_WITHIN = 15.0
"""Seconds in which a standby streams again after its primary was restarted."""


def request_change(
    context: CommandContext, cluster: Cluster, operation: Operation[Q, str], body: Q, recipient: str = ""
) -> None:
    """Asks an agent to begin, roll back or cancel an upgrade. Raises PgctlError if it refuses.

    `recipient` is the member whose agent is asked, by default the leader. An unknown outcome is no error, because the caller
    next reads in the DCS what has happened.
    """
    new_primary = body.new_primary if isinstance(body, Upgrade) else None
    if new_primary:
        # The leader's agent refuses a new primary that does not stream, so give it some time after a restart.
        deadline = context.deadline(_STREAMS_WITHIN)
        context.read_until(
            cluster.scope, deadline, lambda current: membership.is_streaming(current.member(new_primary)), _POLL_INTERVAL
        )
    result = _send_request(context, cluster, operation, body, recipient)
    if result.outcome not in SUCCESSFUL and result.outcome is not RequestOutcome.UNKNOWN:
        verb = "cancel" if operation is operations.CANCEL else "begin"
        raise PgctlError(f"{recipient or cluster.leader_name} did not {verb} the upgrade", detail=result.text)


def read_blockers(
    context: CommandContext, cluster: Cluster, operation: Operation[DryRun, str], recipient: str = ""
) -> tuple[str, ...]:
    """Returns what blocks a rollback or a cancellation, by a dry run on the agent of `recipient` or of the leader."""
    if cluster.member(recipient or cluster.leader_name or "") is None:
        return (f"{recipient}, which has the former version, is unreachable" if recipient else "there is no leader",)
    result = _send_request(context, cluster, operation, DryRun(dry_run=True), recipient, timeout=125.0)
    return () if result.outcome in SUCCESSFUL else (result.text,)


def _send_request(
    context: CommandContext,
    cluster: Cluster,
    operation: Operation[Q, str],
    body: Q,
    recipient: str = "",
    timeout: float = 30.0,
) -> MemberResult:
    """Sends a request to the agent of `recipient`, by default the leader's. Raises PgctlError if there is no such member."""
    member = cluster.member(recipient or cluster.leader_name or "")
    if member is None:
        raise PgctlError("there is no leader, so nothing was changed", hint="`pgctl list` shows the members.")
    return member_operations.call(context, member, operation, body, timeout)


def follow(context: CommandContext, cluster: Cluster, login: Login) -> ExitCode:
    """Follows the upgrade until all members follow the new leader. Raises PgctlError if it is given up.

    Once the plan is DONE, it also gathers statistics, and updates the extensions unless a rollback is still possible.
    """
    requested = cluster.upgrade
    # The command prints these two if it is interrupted.
    context.sent_requests.append(f"the upgrade, which continues; `{_resume_command(cluster.scope, requested)}` follows it")
    context.withdrawal_hint = f"Until the other version takes over, `pgctl upgrade {cluster.scope} --cancel` withdraws it."
    started_at = context.clock.now()
    deadline = context.deadline(LONGEST)
    needs_post_upgrade = not requested.is_rollback  # a rollback needs no new statistics and no updates of extensions
    monitor = ClusterMonitor(context, cluster, started_at, lambda current: _phases(current, requested))
    warnings: list[str] = []
    while True:
        current = monitor.read()
        _show_progress(monitor)
        _require_not_given_up(cluster.scope, current.upgrade, requested)
        plan = current.upgrade
        if plan.step == Step.DONE and needs_post_upgrade:
            needs_post_upgrade = False
            for line in post_upgrade.run(current, login, warnings.append, extensions=not plan.keeper):
                context.print_message(f"{context.clock.now() - started_at:6.1f}s  {line}")
            continue  # that took time, so read the cluster again
        awaited_members = major.not_yet_following(current)
        if plan.step == Step.DONE and not awaited_members:
            context.print_message(*major.conclusion(current))
            for line in warnings:
                context.warn(line)
            return outcome.confirm(context, current)
        if context.clock.now() >= deadline:
            context.warn(f"stopped waiting for: {', '.join(sorted(awaited_members)) or plan.step}")
            return ExitCode.UNKNOWN
        context.wait_for_change(current, context.time_left(deadline, _POLL_INTERVAL))


def _require_not_given_up(scope: str, stored_plan: UpgradePlan, requested: UpgradePlan) -> None:
    """Raises PgctlError if the plan in the DCS shows that the `requested` upgrade or rollback will not complete."""
    has_plan = stored_plan.to != 0
    plan = stored_plan if has_plan else UpgradePlan(step=Step.GIVEN_UP, fault="the DCS lost the plan")
    is_other_plan = plan.to != requested.to  # a failed rollback restores the plan of the earlier upgrade
    if plan.step == Step.GIVEN_UP or is_other_plan:
        failure = "was not rolled back" if requested.is_rollback else "was not upgraded"
        raise PgctlError(
            f"{scope} {failure}, and runs as before",
            detail=plan.fault,
            hint="`pgctl list` shows the members. Fix what has failed, and run the same command again.",
        )


def _show_progress(monitor: ClusterMonitor) -> None:
    """Prints a line when a member begins a phase, and then from time to time."""
    current = monitor.cluster
    context = monitor.context
    is_advancing = current.upgrade.open and not current.upgrade.fault
    if is_advancing and (line := upgrade_status.progress(current)) is not None:
        phases = [(member.name, member.upgrade.phase) for member in current.members if member.upgrade]
        interval_number = (context.clock.now() - monitor.started) // _PROGRESS_EVERY
        key = f"{phases} {interval_number}"  # the monitor prints one line for each key
        monitor.print(f"  {line}", key)
        context.print_status(f"           {line}")


def follow_cancellation(context: CommandContext, before: Cluster) -> ExitCode:
    """Waits until all members follow the leader again. Raises PgctlError if the switchover came first."""
    cancelled_plan = before.upgrade
    context.sent_requests.append("the cancellation, which continues")

    def is_undone(current: Cluster) -> bool:
        return not current.upgrade.open and not major.not_yet_following(current)

    monitor = ClusterMonitor(context, before, context.clock.now(), major.describe_cancellation)
    deadline = context.deadline(LONGEST)
    while not is_undone(current := monitor.read()):
        if context.clock.now() >= deadline:
            context.warn(
                f"stopped waiting for: {', '.join(sorted(major.not_yet_following(current))) or current.upgrade.step}"
            )
            return ExitCode.UNKNOWN
        context.wait_for_change(current, context.time_left(deadline, _POLL_INTERVAL))
    if current.upgrade.handed_over and current.upgrade.to == cancelled_plan.to:
        raise PgctlError(f"the cancellation came too late: {before.scope} runs PostgreSQL {cancelled_plan.to}")
    context.print_message(f"{before.scope} runs as before.")
    return outcome.confirm(context, current)


def _phases(current: Cluster, requested: UpgradePlan) -> Iterable[str]:
    """Returns the phases of the requested upgrade. Ignores another plan, such as the one that a failed rollback leaves."""
    return major.describe(current.upgrade, current) if current.upgrade.to == requested.to else ()


def _resume_command(scope: str, requested: UpgradePlan) -> str:
    """Returns the command that follows this upgrade or rollback again after an interruption."""
    if requested.is_rollback:
        return f"pgctl upgrade {scope} --back"
    in_place = " --in-place" if requested.method == IN_PLACE else ""
    return f"pgctl upgrade {scope} --to {requested.to}{in_place}"


def finish(context: CommandContext, cluster: Cluster, login: Login) -> list[MemberResult]:
    """Gives up the rollback, and has every member remove what it keeps of former versions."""
    if cluster.upgrade.keeper and cluster.upgrade.step == Step.DONE:
        cluster = _end_rollback(context, cluster)
    plan = cluster.upgrade
    # Extensions are not updated while a rollback is possible. So do it now, also if the rollback was given up earlier.
    if plan.step == Step.DONE and plan.rollback_step and not plan.is_rollback:
        for line in post_upgrade.run(cluster, login, context.warn, statistics=False):
            context.print_message(line)
    results = member_operations.send(context, cluster.members, operations.FINISH, None)
    return [
        result.with_sentence_if(RequestOutcome.DONE, f"The upgrade is finished on {result.member}: {result.text}.")
        for result in results
    ]


def _end_rollback(context: CommandContext, cluster: Cluster) -> Cluster:
    """Gives up the rollback, and waits until its member is a standby of the new version. Raises PgctlError."""
    plan = cluster.upgrade
    result = _send_request(context, cluster, operations.FINISH, None)
    if result.outcome not in SUCCESSFUL:
        raise PgctlError(f"{cluster.leader_name} did not give up the rollback", detail=result.text)
    context.sent_requests.append(f"giving up the rollback: {plan.keeper} gets PostgreSQL {plan.to} all the same")
    context.print_message(f"{plan.keeper} is cloned from {cluster.leader_name}, and becomes a standby.")

    def is_keeper_a_standby(current: Cluster) -> bool:
        has_plan = current.upgrade.to > 0
        is_rollback_given_up = has_plan and current.upgrade.keeper == ""
        return is_rollback_given_up and plan.keeper not in major.not_yet_following(current)

    latest = context.read_until(cluster.scope, context.deadline(LONGEST), is_keeper_a_standby, _POLL_INTERVAL)
    if not is_keeper_a_standby(latest):
        raise PgctlError(
            f"{plan.keeper} is not a standby yet", hint="`pgctl list` shows why; then run the same command again."
        )
    context.sent_requests.clear()
    return latest
