"""Requests a major upgrade or its rollback, and follows it through the DCS. A later run can resume following it."""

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


def request_change(context: CommandContext, cluster: Cluster, operation: Operation[Q, str], body: Q, to: str = "") -> None:
    """Sends the request to the agent of `to`, by default the leader's. Raises PgctlError if it refuses."""
    if isinstance(body, Upgrade) and (
        new_primary := body.first
    ):  # if it does not stream in time, the leader's agent refuses
        deadline = context.deadline(_STREAMS_WITHIN)
        context.read_until(
            cluster.scope, deadline, lambda now: membership.is_streaming(now.member(new_primary)), _POLL_INTERVAL
        )
    result = _send_request(context, cluster, operation, body, to)
    if result.outcome not in SUCCESSFUL and result.outcome is not RequestOutcome.UNKNOWN:
        verb = "cancel" if operation is operations.CANCEL else "begin"
        raise PgctlError(f"{to or cluster.leader_name} did not {verb} the upgrade", detail=result.text)


def read_blockers(
    context: CommandContext, cluster: Cluster, operation: Operation[DryRun, str], to: str = ""
) -> tuple[str, ...]:
    """Asks that agent what blocks a rollback or a cancellation."""
    if cluster.member(to or cluster.leader_name or "") is None:
        return (f"{to}, which has the former version, is unreachable" if to else "there is no leader",)
    result = _send_request(context, cluster, operation, DryRun(True), to, 125.0)
    return () if result.outcome in SUCCESSFUL else (result.text,)


def _send_request(
    context: CommandContext, cluster: Cluster, operation: Operation[Q, str], body: Q, to: str = "", within: float = 30.0
) -> MemberResult:
    """Sends a request to the agent of `to`, by default the leader's. Raises PgctlError when there is none."""
    member = cluster.member(to or cluster.leader_name or "")
    if member is None:
        raise PgctlError("there is no leader, so nothing was changed", hint="`pgctl list` shows the members.")
    return member_operations.call(context, member, operation, body, within)


def follow(context: CommandContext, cluster: Cluster, login: Login) -> ExitCode:
    """Follows the upgrade until all members follow the new leader. Raises PgctlError if it is given up."""
    requested = cluster.upgrade
    context.sent_requests.append(f"the upgrade, which continues; `{_resume_command(cluster.scope, requested)}` follows it")
    context.withdrawal_hint = f"Until the other version takes over, `pgctl upgrade {cluster.scope} --cancel` withdraws it."
    started = context.clock.now()
    deadline = context.deadline(LONGEST)
    post_upgrade_done = requested.is_rollback
    monitor = ClusterMonitor(context, cluster, started, lambda current: _phases(current, requested))
    warnings: list[str] = []
    while True:
        current = monitor.read()
        _show_progress(monitor)
        plan = current.upgrade if current.upgrade.to else UpgradePlan(step=Step.GIVEN_UP, fault="the DCS lost the plan")
        if plan.step == Step.GIVEN_UP or plan.to != requested.to:
            failure = "was not rolled back" if requested.is_rollback else "was not upgraded"
            raise PgctlError(
                f"{cluster.scope} {failure}, and runs as before",
                detail=plan.fault,
                hint="`pgctl list` shows the members. Fix what has failed, and run the same command again.",
            )
        if plan.step == Step.DONE and not post_upgrade_done:
            post_upgrade_done = True
            for line in post_upgrade.run(current, login, warnings.append, extensions=not plan.keeper):
                context.print_message(f"{context.clock.now() - started:6.1f}s  {line}")
            continue
        missing = major.not_yet_following(current)
        if plan.step == Step.DONE and not missing:
            context.print_message(*major.conclusion(current))
            for line in warnings:
                context.warn(line)
            return outcome.confirm(context, current)
        if context.clock.now() >= deadline:
            context.warn(f"stopped waiting for: {', '.join(sorted(missing)) or plan.step}")
            return ExitCode.UNKNOWN
        context.wait_for_change(current, context.time_left(deadline, _POLL_INTERVAL))


def _show_progress(monitor: ClusterMonitor) -> None:
    """Prints a line when a member begins a phase, and then from time to time."""
    current = monitor.cluster
    context = monitor.context
    if current.upgrade.open and not current.upgrade.fault and (line := upgrade_status.progress(current)) is not None:
        phases = [(member.name, member.upgrade.phase) for member in current.members if member.upgrade]
        monitor.print(f"  {line}", f"{phases} {(context.clock.now() - monitor.started) // _PROGRESS_EVERY}")
        context.print_status(f"           {line}")


def follow_cancellation(context: CommandContext, before: Cluster) -> ExitCode:
    """Waits until all members follow the leader again. Raises PgctlError if the switchover came first."""
    cancelled = before.upgrade
    context.sent_requests.append("the cancellation, which continues")

    def undone(current: Cluster) -> bool:
        return not current.upgrade.open and not major.not_yet_following(current)

    monitor = ClusterMonitor(context, before, context.clock.now(), major.describe_cancellation)
    deadline = context.deadline(LONGEST)
    while not undone(current := monitor.read()):
        if context.clock.now() >= deadline:
            context.warn(
                f"stopped waiting for: {', '.join(sorted(major.not_yet_following(current))) or current.upgrade.step}"
            )
            return ExitCode.UNKNOWN
        context.wait_for_change(current, context.time_left(deadline, _POLL_INTERVAL))
    if current.upgrade.handed_over and current.upgrade.to == cancelled.to:
        raise PgctlError(f"the cancellation came too late: {before.scope} runs PostgreSQL {cancelled.to}")
    context.print_message(f"{before.scope} runs as before.")
    return outcome.confirm(context, current)


def _phases(current: Cluster, requested: UpgradePlan) -> Iterable[str]:
    """Returns the phases of the requested upgrade. Ignores another plan, such as the one that a failed rollback leaves."""
    return major.describe(current.upgrade, current) if current.upgrade.to == requested.to else ()


def _resume_command(scope: str, requested: UpgradePlan) -> str:
    which = (
        "--back" if requested.is_rollback else f"--to {requested.to}{' --in-place' if requested.method == IN_PLACE else ''}"
    )
    return f"pgctl upgrade {scope} {which}"


def finish(context: CommandContext, cluster: Cluster, login: Login) -> list[MemberResult]:
    """Gives up the rollback, and has every member remove what it keeps of former versions."""
    if cluster.upgrade.keeper and cluster.upgrade.step == Step.DONE:
        cluster = _end_rollback(context, cluster)
    plan = cluster.upgrade
    if plan.step == Step.DONE and plan.rollback_step and not plan.is_rollback:  # also if the rollback was given up already
        for line in post_upgrade.run(cluster, login, context.warn, statistics=False):
            context.print_message(line)
    results = member_operations.send(context, cluster.members, operations.FINISH, None)
    return [
        each.with_sentence_if(RequestOutcome.DONE, f"The upgrade is finished on {each.member}: {each.text}.")
        for each in results
    ]


def _end_rollback(context: CommandContext, cluster: Cluster) -> Cluster:
    """Gives up the rollback, and waits until its member is a standby of the new version. Raises PgctlError."""
    plan = cluster.upgrade
    result = _send_request(context, cluster, operations.FINISH, None)
    if result.outcome not in SUCCESSFUL:
        raise PgctlError(f"{cluster.leader_name} did not give up the rollback", detail=result.text)
    context.sent_requests.append(f"giving up the rollback: {plan.keeper} gets PostgreSQL {plan.to} all the same")
    context.print_message(f"{plan.keeper} is cloned from {cluster.leader_name}, and becomes a standby.")

    def follows(current: Cluster) -> bool:
        return (
            current.upgrade.to > 0 and current.upgrade.keeper == "" and plan.keeper not in major.not_yet_following(current)
        )

    ended = context.read_until(cluster.scope, context.deadline(LONGEST), follows, _POLL_INTERVAL)
    if not follows(ended):
        raise PgctlError(
            f"{plan.keeper} is not a standby yet", hint="`pgctl list` shows why; then run the same command again."
        )
    context.sent_requests.clear()
    return ended
