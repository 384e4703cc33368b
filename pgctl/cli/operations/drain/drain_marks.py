"""This module sends the requests that write and remove a *mark*: the entry in the DCS that says a member is drained."""

from typing import Any

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Again, Observation, Wait
from pgctl.dcs.store import Rejected
from pgctl.model.overview import acting_leader, agent_advice
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused
from pgctl.rest import operations
from pgctl.rest.operation import Operation, Q
from pgctl.rest.operations import DRAINS_CHANGED, NamedMember

_CONTENTION_TIMEOUT = 15.0
"""For so many seconds a write is repeated while other drains change the key."""


def send(context: CommandContext, cluster: Cluster, name: str, operation: Operation[Q, Any], request: Q) -> MemberResult:
    """Sends the request to the agent of member `name`, or else to the first other agent that answers and supports drains."""
    failure = MemberResult(name, Outcome.UNREACHABLE, "no agent answers that knows drains")
    with_dcs = (member for member in cluster.members if member.name != acting_leader.without_dcs(cluster))
    for member in sorted(with_dcs, key=lambda candidate: candidate.name != name):
        result = member_operations.call(context, member, operation, request)
        if result.status == 401:  # Patroni does not know pgctl's access files, so another agent may accept the login
            failure = result
        elif result.outcome is not Outcome.UNREACHABLE and not result.is_unsupported:
            return result
    return failure


def remove(context: CommandContext, cluster: Cluster, name: str) -> MemberResult:
    """Removes the mark through an agent, or else in the DCS itself: all members may be down, or run Patroni again."""
    result = send(context, cluster, name, operations.END_DRAIN, NamedMember(name))
    # A refusal by pgctl's agent must not be bypassed through the DCS.
    # Patroni's refusal does not count, because Patroni does not know pgctl's access files.
    is_denied = result.status in (401, 403) and agent_advice.programs(cluster, result.member) != (agent_advice.PATRONI,)
    # With a relayed store, this command reaches the DCS only through an agent, so it has no other way to try.
    # A request that may still arrive must not be overtaken either, because it could then end a later drain.
    if result.outcome in (Outcome.DONE, Outcome.UNKNOWN) or is_denied or context.relayed_store is not None:
        return result
    write_outcome = context.store(cluster.scope).change_drain(cluster, name, None, budget=context.budget())
    if isinstance(write_outcome, Rejected):
        return MemberResult(name, Outcome.REFUSED, "the drains have changed", status=DRAINS_CHANGED)
    return MemberResult(name, Outcome.DONE, "it was removed in the DCS")


def again_if_contended(seen: Observation, result: MemberResult, problem: str) -> Again | None:
    """Returns Again if another drain came first, and None if the request was carried out. Raises PgctlError otherwise."""
    if result.status != DRAINS_CHANGED:
        require_done(result, problem)
        return None
    if isinstance(wait := seen.wait("mark", "another drain has just begun or ended", _CONTENTION_TIMEOUT), Wait):
        return Again(wait)
    raise RequestRefused("other drains keep beginning or ending", hint="Try again.")


def require_done(result: MemberResult, problem: str) -> None:
    """Raises OutcomeUnknown if the outcome is open, and RequestRefused with `problem` if the request was not carried out."""
    if result.outcome is Outcome.UNKNOWN:
        raise member_operations.unconfirmed(result, hint="`pgctl list` shows the drains.")
    if result.outcome is not Outcome.DONE:
        raise RequestRefused(problem, detail=result.text)
