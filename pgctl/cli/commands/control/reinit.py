"""`pgctl reinit`: delete a member's data and clone it again."""

from collections.abc import Mapping, Sequence

import click

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import MemberResult, Progress, RequestOutcome
from pgctl.model.cluster import Cluster
from pgctl.model.forecast import of_reinit
from pgctl.model.member import Member
from pgctl.model.peer_status import PeerStatus
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError
from pgctl.rest import schema


@options.command("reinit")
@options.cluster_and_members
@options.force
@click.option("--from-leader", is_flag=True, help="Clone from the leader, even if another member has the tag clonefrom.")
@options.wait
@options.dry_run
def reinit(
    context: CommandContext, words: tuple[str, ...], force: bool, from_leader: bool, wait: bool, dry_run: bool
) -> ExitCode:
    """Delete a member's data and clone it again.

    For a standby that cannot follow the leader any more. --force does not ask, and also cancels what the member's agent
    is doing now.
    """
    cluster, names = target.read_target(context, words)
    members = select_members(cluster, names)
    listed = ", ".join(member.name for member in members)
    if dry_run:
        unready = forecast.unready(context, members, busy=not force)
        return context.print_output(forecast.render(cluster.scope, of_reinit(cluster, members, unready)))
    if not force:
        forecast.confirm(context, cluster, f"All data of {listed} will be lost, and cloned again. Reinitialize {listed}?")
    before = {status.name: status for status in member_operations.ask_status(context, members)}
    context.sent_requests.append(f"reinitialization of {listed}")
    body = {"force": force, "from_leader": from_leader}
    results = list(map(explain_result, member_operations.send(context, members, "POST", schema.REINITIALIZE, body, 35.0)))
    if wait:
        started = [
            member for member, result in zip(members, results, strict=True) if result.outcome in member_operations.SUCCESSFUL
        ]
        final = member_operations.follow(context, started, lambda now, explained: compare(before[now.name], now, explained))
        return context.print_output(member_operations.render([final.get(result.member, result) for result in results]))
    return context.print_output(member_operations.render(results)._replace(pretty=tuple(map(_describe_request, results))))


def select_members(cluster: Cluster, names: Sequence[str]) -> tuple[Member, ...]:
    """Returns the named members. Raises PgctlError if none is named, or one is the leader."""
    if not names:
        standbys = [member.name for member in target.select_members(cluster, role="replica")]
        raise UsageError("no member is named", hint=f"Standbys of {cluster.scope}: {', '.join(standbys) or 'none'}.")
    members = target.select_members(cluster, names)
    if any(member.name == cluster.leader_name for member in members):
        raise PgctlError(
            f"{cluster.leader_name} is the leader: its data cannot be deleted", hint="Use `pgctl switchover` first."
        )
    return members


def explain_result(result: MemberResult) -> MemberResult:
    """Reports a busy member as a refusal, with the option that overrides it."""
    if result.outcome is RequestOutcome.FAILED and result.text.endswith("already in progress"):
        return MemberResult(result.member, RequestOutcome.REFUSED, f"{result.text}; --force cancels it", result.status)
    return result


def _describe_request(result: MemberResult) -> str:
    """Reports to people that the clone has only started, as it may still fail. For programs the request is `done`."""
    accepted = result.outcome is RequestOutcome.DONE
    return f"{result.member}: started (--wait reports how it ends)" if accepted else member_operations.describe(result)


def compare(before: PeerStatus, now: PeerStatus, explanation: Mapping[str, object]) -> Progress:
    """Returns a member's progress. `before` is its status before the request: while that server runs, nothing has begun."""
    if not now.body:
        return RequestOutcome.UNKNOWN, f"is unreachable ({now.problem})" if now.problem else "is unreachable"
    if (job := member_operations.job(explanation)) is not None:
        return RequestOutcome.STARTED, job
    failure = str(explanation.get("last_failure") or "")
    if now.state != "running":
        failed = failure and now.state != "creating replica"
        return (RequestOutcome.FAILED, failure) if failed else (RequestOutcome.STARTED, now.state)
    if now.body.get("postmaster_start_time") != before.body.get("postmaster_start_time"):
        streams = now.body.get("replication_state") == "streaming"
        return RequestOutcome.DONE, "is reinitialized and streams" if streams else "is reinitialized"
    if failure:  # such as a source that does not answer: then nothing is removed
        return RequestOutcome.FAILED, f"{failure}; its data is as it was"
    return RequestOutcome.UNKNOWN, "has not begun yet"
