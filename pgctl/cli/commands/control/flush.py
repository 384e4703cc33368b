"""`pgctl flush`: cancel a scheduled restart or switchover."""

import click

from pgctl.cli import choices, options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import MemberResult, RequestOutcome
from pgctl.cli.output import prompt
from pgctl.dcs.store import Rejected
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member
from pgctl.primitives.errors import ExitCode, UsageError
from pgctl.rest import operations


@options.command("flush")
@click.argument(
    "words", nargs=-1, metavar="[CLUSTER] [MEMBER]... {restart|switchover}", shell_complete=choices.what_to_flush
)
@options.role()
@options.force
def flush(context: CommandContext, words: tuple[str, ...], role: str, force: bool) -> ExitCode:
    """Cancel a scheduled restart or switchover.

    `restart` applies to the named members, by default to all.
    """
    what = words[-1] if words else ""
    if what not in choices.FLUSHABLE:
        raise UsageError(
            "the last word must be restart or switchover", hint=f"Such as `{' '.join(('pgctl flush', *words))} restart`."
        )
    cluster, names = target.read_target(context, words[:-1])
    if what == "switchover":
        results: tuple[MemberResult, ...] = (_cancel_switchover(context, cluster),)
    else:
        results = _cancel_restarts(context, target.select_members(cluster, names, role), force)
    return context.print_output(member_operations.render([_with_sentence(result, what) for result in results]))


def _with_sentence(result: MemberResult, what: str) -> MemberResult:
    result = result.worded(RequestOutcome.ALREADY, f"No {what} of {result.member} is scheduled.")
    how = "" if result.status is not None else " in the DCS itself, because no agent answered"
    return result.worded(RequestOutcome.DONE, f"The scheduled {what} of {result.member} was cancelled{how}.")


def _cancel_restarts(context: CommandContext, members: tuple[Member, ...], force: bool) -> tuple[MemberResult, ...]:
    scheduled = [member for member in members if member.scheduled_restart is not None]
    others = tuple(
        MemberResult(member.name, RequestOutcome.ALREADY, "no restart is scheduled")
        for member in members
        if member.scheduled_restart is None
    )
    if not scheduled:
        return others
    if not force:
        prompt.confirm(f"Cancel the scheduled restart of {', '.join(member.name for member in scheduled)}?")
    context.sent_requests.append("cancelling of scheduled restarts")
    return (*others, *map(_accept_missing, member_operations.send(context, scheduled, operations.CANCEL_RESTART, None)))


def _accept_missing(result: MemberResult) -> MemberResult:
    """Treats 404 as success: nothing is scheduled any more."""
    return result._replace(outcome=RequestOutcome.ALREADY) if result.status == 404 else result


def _cancel_switchover(context: CommandContext, cluster: Cluster) -> MemberResult:
    """Cancels the switchover through an agent, or in the DCS itself if no agent answers."""
    request = cluster.failover_request
    if request is None or not (request.scheduled_at or request.schedule_error):
        return MemberResult(cluster.scope, RequestOutcome.ALREADY, "no switchover is scheduled")
    context.sent_requests.append(f"cancelling of the switchover of {cluster.scope}")
    answered = member_operations.send_to_any(context, cluster, operations.CANCEL_SWITCHOVER, None)
    if answered is not None:
        return _accept_missing(answered)._replace(member=cluster.scope)
    store = context.store(cluster.scope)
    written = store.write_failover_request(None, expect=cluster.revision("failover"), budget=context.budget())
    if isinstance(written, Rejected):
        return MemberResult(cluster.scope, RequestOutcome.REFUSED, "the switchover changed meanwhile")
    return MemberResult(cluster.scope, RequestOutcome.DONE, "no agent answered: cancelled in the DCS itself")
