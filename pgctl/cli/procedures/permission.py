"""Asks agents whether they would accept a request now, and from this account. Changes nothing."""

from collections.abc import Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.model.documents import explanation_document
from pgctl.model.members.member import Member
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused
from pgctl.rest import schema


def check(context: CommandContext, members: Sequence[Member], path: str) -> None:
    """Raises RequestRefused if one of these members would refuse this account a POST to that path.

    An unreachable member passes here, because --dry-run reports it separately. So does a member that runs Patroni,
    which cannot answer this question.
    """
    calls = [member_operations.get_call(member, schema.permission(path)) for member in members]
    for result in map(member_operations.read_answer, context.client.call_all(calls, budget=context.budget(3.0))):
        if result.status in (401, 403):
            raise RequestRefused(f"{result.member} would refuse the request", detail=result.text)


def check_leader(context: CommandContext, cluster: Cluster, path: str) -> None:
    """Raises RequestRefused if the leader would refuse this account a POST to that path.

    If there is no leader, all members are asked.
    """
    check(context, (cluster.leader_member,) if cluster.leader_member else cluster.members, path)


def find_unready_members(context: CommandContext, members: Sequence[Member], *, busy: bool = True) -> dict[str, str]:
    """Returns why members would not accept a request now, by name: they do not answer, or, with `busy`, they run a job."""
    calls = [member_operations.get_call(member, schema.EXPLAIN) for member in members]
    reasons = {}
    for answer in context.client.call_all(calls, budget=context.budget(3.0)):
        if answer.response is None:
            reasons[answer.call.name] = f"is unreachable ({answer.problem})"
            continue
        if busy and (job := member_operations.describe_job(explanation_document.read(answer.document))) is not None:
            reasons[answer.call.name] = f"is busy: {job}"
    return reasons
