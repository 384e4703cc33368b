"""Carries out a minor upgrade. Each server restarts once all others are healthy, and the leader's by a switchover."""

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import leader_restart
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.upgrade import minor, read
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member
from pgctl.primitives.units import Instant
from pgctl.rest import schema

_STREAMS_WITHIN = 120.0
"""Seconds for a standby that has started to stream again, and to catch up."""
_LOOK_AGAIN = 1.0


def run(context: CommandContext, cluster: Cluster, plan: minor.Plan) -> list[MemberResult]:
    """Restarts each server in turn and prints the result. Stops at the first failure.

    It plans again after each restart, because another command may restart servers, or the leader may change.
    """
    results: list[MemberResult] = []
    while plan.members:
        member = plan.members[0]
        if plan.objections:
            result = MemberResult(member.name, RequestOutcome.SKIPPED, "; ".join(plan.objections))
        elif member.name in {result.member for result in results}:
            result = MemberResult(member.name, RequestOutcome.FAILED, "it restarted, and runs the former programs still")
        else:
            member_operations.announce_restart(context, member.name, plan.names[1:])
            result = _restart(context, cluster, member)
        results.append(result)
        context.print_message(member_operations.describe(result))
        if result.outcome not in SUCCESSFUL:
            break
        cluster = context.read_cluster(cluster.scope)
        plan = minor.plan(cluster, read.read_hosts(context, cluster))
    return results


def _restart(context: CommandContext, cluster: Cluster, member: Member) -> MemberResult:
    longest = member_operations.longest_restart(cluster.settings, cluster.settings.primary_start_timeout)
    if member.name == cluster.leader_name:
        until = Instant(context.clock.now() + longest)
        moved = leader_restart.restart(context, cluster.scope, member, until)
        return moved or MemberResult(member.name, RequestOutcome.ALREADY, "it does not lead any more")
    result = member_operations.call(context, member, "POST", schema.RESTART, {}, longest)
    if result.outcome is not RequestOutcome.DONE:
        return result
    if missing := _await_all(context, cluster.scope, member):
        return MemberResult(member.name, RequestOutcome.FAILED, f"restarted, but {missing}")
    return MemberResult(member.name, RequestOutcome.DONE, "restarted, and streams again")


def _await_all(context: CommandContext, scope: str, member: Member) -> str:
    """Waits until the member's agent reports streaming and the store shows no problem. Returns "", or why it timed out."""
    deadline = context.deadline(_STREAMS_WITHIN)
    while True:
        cluster = context.read_cluster(scope)
        (status,) = member_operations.ask_status(context, [member])
        streams = member.tags.nostream or status.body.get("replication_state") == "streaming"
        problems = health.problems(cluster)
        if streams and not problems:
            return ""
        if context.clock.now() >= deadline:
            return "; ".join(problems) or f"{member.name} does not stream"
        context.wait_for_change(cluster, context.time_left(deadline, _LOOK_AGAIN))
