"""`pgctl stop` and `pgctl start`: all servers of a cluster, without a failover.

A stopped cluster is one in maintenance mode whose servers are down. So it stays stopped when hosts reboot, and the rules
of a pause decide which server may start as the primary.
"""

from collections.abc import Sequence

from pgctl.cli import options, other_site
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, outcome
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations import settings as settings_operations
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.model import membership
from pgctl.model import picture as pictures
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member, Role, State
from pgctl.primitives.errors import ExitCode, PgctlError, RequestRefused
from pgctl.rest import operations
from pgctl.rest.operation import DryRun
from pgctl.rest.operations import Restart
from pgctl.verdict import availability


@options.command("stop")
@options.cluster
@options.force
def stop(context: CommandContext, cluster: str | None, force: bool) -> ExitCode:
    """Stop all servers, without a failover.

    The primary stops first, so that the standbys get all of its WAL. The agents keep running, in maintenance mode. The
    servers stay down until `pgctl start`, also if their hosts reboot. The command ends when every server has stopped.
    """
    context.require_dcs()
    found = context.read_cluster(cluster)
    _check(context, found)
    if found.settings.pair is not None:
        other_site.roles().warn_of_waiting_restart(context, found)
    if not force:
        forecast.confirm(context, found, f"Stop all servers of {found.scope}? Applications lose their connections.")
    context.if_interrupted = "`pgctl stop` stops the other servers too, and `pgctl start` starts all."
    found = _set_pause(context, found, True)
    results: list[MemberResult] = []
    for group in _in_turn(found):
        results += member_operations.send(context, group, operations.STOP, DryRun(False))
        if member_operations.exit_code(results) is not ExitCode.DONE:
            context.warn(f"{found.scope} is in maintenance mode. {context.if_interrupted}")
            break
    results += [
        MemberResult(name, RequestOutcome.UNREACHABLE, "its server may still run") for name in membership.silent(found)
    ]
    context.read_until(found.scope, context.deadline(), lambda now: not _running(now, results), 1.0)
    worded = [each.worded(RequestOutcome.DONE, f"The server on {each.member} was stopped.") for each in results]
    return context.print_output(member_operations.render(worded))


@options.command("start")
@options.cluster
def start(context: CommandContext, cluster: str | None) -> ExitCode:
    """Start all servers after `stop`, with the same primary.

    Then the command turns automatic failover on again. If the primary's host is missing, automatic failover stays off. Run
    `pgctl resume` in that case, to let a standby take over. The command ends when commits work and the standbys stream.
    """
    context.require_dcs()
    found = context.read_cluster(cluster)
    context.if_interrupted = "Run the same command again."
    results: list[MemberResult] = []
    for group in _in_turn(found) if found.settings.pause else ():
        down = [member for member in group if member.state != State.RUNNING]
        within = member_operations.longest_restart(found.settings, found.settings.primary_start_timeout)
        results += [_started(each) for each in member_operations.send(context, down, operations.RESTART, Restart(), within)]
    if found.settings.pause:
        _await_leader(context, found, results)
        _set_pause(context, context.read_cluster(found.scope), False)
    code = member_operations.exit_code(results)
    if code is ExitCode.DONE:
        code = outcome.confirm(context, found, [result.member for result in results])
    context.warn(*availability.problems(pictures.draw(context.read_cluster(found.scope))))
    asked = {result.member for result in results}
    rest = [
        MemberResult(
            member.name, RequestOutcome.ALREADY, sentence=f"The server on {member.name} did not have to be started."
        )
        for member in found.members
        if member.name not in asked
    ]
    return context.print_output(member_operations.render([*results, *rest])._replace(code=code))


def _check(context: CommandContext, cluster: Cluster) -> None:
    """Raises RequestRefused unless every agent can stop its server now."""
    if cluster.upgrade.open:
        raise RequestRefused("an upgrade is under way", hint="Finish or cancel it first: pgctl upgrade.")
    if unready := forecast.unready(context, cluster.members):
        raise RequestRefused("nothing was stopped", detail="; ".join(f"{name} {why}" for name, why in unready.items()))
    answers = member_operations.send(context, cluster.members, operations.STOP, DryRun(True), timeout=10.0)
    if refused := [each for each in answers if each.outcome not in SUCCESSFUL]:
        hint = "Members that run Patroni or an earlier pgctl cannot: use `pgctl pause`, and then pg_ctl on each host."
        raise RequestRefused(
            "nothing was stopped",
            detail=" ".join(map(member_operations.describe, refused)),
            hint=hint if any(each.is_unsupported for each in refused) else "",
        )


def _in_turn(cluster: Cluster) -> tuple[list[Member], list[Member]]:
    """Returns the primary or the member that was it, and then the others."""
    first = [each for each in cluster.members if each.name == cluster.leader_name or each.role not in (Role.REPLICA, None)]
    return first, [each for each in cluster.members if each not in first]


def _set_pause(context: CommandContext, cluster: Cluster, paused: bool) -> Cluster:
    """Returns the cluster once all agents follow. Raises PgctlError if they do not."""
    if cluster.settings.pause is not paused:
        settings_operations.change(context, cluster, {"pause": paused or None}, "pause" if paused else "resume")

    def late(now: Cluster) -> str:
        return ", ".join(member.name for member in now.members if member.pause is not paused)

    now = context.read_until(cluster.scope, context.deadline(2 * cluster.settings.loop_wait + 10), lambda now: not late(now))
    if late(now):
        raise PgctlError(f"{late(now)} has not followed the change of maintenance mode", hint=context.if_interrupted)
    return now


def _running(cluster: Cluster, results: Sequence[MemberResult]) -> bool:
    """Whether the DCS still shows a server as running that has stopped."""
    stopped = {result.member for result in results if result.outcome in SUCCESSFUL}
    return any(member.name in stopped and member.state != State.STOPPED for member in cluster.members)


def _started(result: MemberResult) -> MemberResult:
    started = result._replace(text="started", sentence=f"The server on {result.member} was started.")
    return started if result.outcome is RequestOutcome.DONE else result


def _await_leader(context: CommandContext, cluster: Cluster, results: Sequence[MemberResult]) -> None:
    """Raises PgctlError if no primary runs. A standby cluster has none, and any of its servers may become the leader."""
    if cluster.settings.standby_cluster is not None:
        return
    now = context.read_until(cluster.scope, context.deadline(), lambda now: membership.is_leading(now.leader_member), 1.0)
    if not membership.is_leading(now.leader_member):
        failed = [member_operations.describe(each) for each in results if each.outcome not in SUCCESSFUL]
        raise PgctlError(
            "the primary has not started, so the cluster stays in maintenance mode",
            detail=" ".join((*failed, *(f"{name} is unreachable." for name in membership.silent(now)))),
            hint="Run the same command again when its host is up. If it is lost, `pgctl resume` lets a standby take over.",
        )
