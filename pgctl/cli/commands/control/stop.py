"""`pgctl stop` and `pgctl start`: all servers of a cluster, without a failover.

A stopped cluster is one in maintenance mode whose servers are down. So it stays stopped when hosts reboot, and the rules
for maintenance mode decide which server may start as the primary.
"""

from functools import partial
from http import HTTPStatus
from itertools import chain

from pgctl.cli import options, other_site
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import stop_and_start
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, long_transactions, member_operations, outcome, permission
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.runner import Runner
from pgctl.model.failover import ways_out
from pgctl.model.members.member import State
from pgctl.model.overview import acting_leader, pictures, strays
from pgctl.model.overview.announcement import Announcement
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused
from pgctl.rest import operations
from pgctl.rest.operation import DryRun
from pgctl.verdict import availability, stop_costs


@options.command("stop")
@options.cluster
@options.force
def stop(context: CommandContext, cluster: str | None, force: bool) -> CommandOutput:
    """Stop all servers, without a failover.

    The primary stops first, so that the standbys get all of its WAL. The agents keep running, in maintenance mode. The
    servers stay down until `pgctl start`, also if their hosts reboot. The command ends when every server has stopped.
    """
    context.require_dcs()
    current = consent.obtain(context, partial(_propose_stop, context, cluster), force=force)
    runner = Runner(context, current)
    were_down = {member.name for member in current.members if member.state == State.STOPPED}
    results: dict[str, MemberResult] = {}
    for result in chain.from_iterable(runner.run(stop_and_start.next_stop)):
        subject = f"The server on {result.member}"
        if result.member in results and result.outcome not in SUCCESSFUL:  # it was to be stopped a second time
            sentence = f"{subject} was stopped, and has been started again. {member_operations.describe(result)}"
            results[result.member] = result._replace(text=f"stopped, and started again; {result.text}", sentence=sentence)
        elif result.member in were_down - results.keys() and result.outcome is Outcome.DONE:
            results[result.member] = result._replace(outcome=Outcome.ALREADY, sentence=f"{subject} is stopped already.")
        else:
            results[result.member] = result.with_sentence_if(Outcome.DONE, f"{subject} was stopped.")
    if current.settings.pause and all(result.outcome is Outcome.ALREADY for result in results.values()):
        context.outbox.forget()
    # These members have no key in the runner's last reading of the DCS, so they could not be asked to stop.
    for name in membership.silent_members(runner.seen.keys):
        results.setdefault(name, MemberResult(name, Outcome.UNREACHABLE, "its server may still run"))
    return member_operations.report(context, list(results.values()))


def _propose_stop(context: CommandContext, scope: str | None) -> Proposal[Cluster]:
    cluster = context.read_cluster(scope)
    statuses = member_operations.ask_status(context, cluster.members)
    _check_can_stop(context, cluster, statuses)
    if cluster.settings.pair is not None:  # the cluster has a partner at a second site
        other_site.roles().warn_of_waiting_restart(context, cluster)
    pause = () if cluster.settings.pause else (stop_and_start.PAUSE,)
    condition = "If the agents on all hosts answer again, " if membership.silent_members(cluster) else ""
    stop_again, start_all = (ways_out.command(cluster.scope, name) for name in ("stop", "start"))
    announcement = Announcement(
        "stop",
        question=f"Stop all servers of {cluster.scope}? Applications lose their connections.",
        changes=(*pause, stop_and_start.STOP_OF_PRIMARY, stop_and_start.STOP_OF_STANDBYS),
        if_unfinished=f"{condition}`{stop_again}` stops the other servers too, and `{start_all}` starts all.",
        cluster=cluster,
    )
    announcement = long_transactions.add(context, announcement, cluster.members, {each.name: each for each in statuses})
    return Proposal(stop_costs.with_warnings(announcement, strays.stop_warnings(cluster, statuses)), cluster)


@options.command("start")
@options.cluster
def start(context: CommandContext, cluster: str | None) -> CommandOutput:
    """Start all servers after `stop`, with the same primary.

    Then the command turns automatic failover on again. If the primary's host is missing, automatic failover stays off. Run
    `pgctl resume` in that case, to let a standby take over. The command ends when commits work and the standbys stream.
    """
    context.require_dcs()
    current = context.read_cluster(cluster)
    context.outbox.announcement = Announcement(
        "start",
        changes=(stop_and_start.RESUME,) if current.settings.pause else (),
        if_unfinished="Run the same command again.",
        cluster=current,
    )
    # A cluster that is not in maintenance mode was not stopped, and its agents start their servers by themselves.
    results_by_step = Runner(context, current).run(stop_and_start.next_start) if current.settings.pause else ()
    results = list(chain.from_iterable(results_by_step))
    # An agent refuses to start data that needs a rewind or a clone. Now that maintenance mode is off, it repairs that data.
    if member_operations.have_succeeded([result for result in results if not _was_not_tried(result)]):
        outcome.confirm(context, current, [result.member for result in results])
    cluster_after_start = context.read_cluster(current.scope)
    results = [_unless_started_by_agent(result, cluster_after_start) for result in results]
    context.warn(*availability.problems(pictures.draw(cluster_after_start)))
    for name in [member.name for member in current.members if all(member.name != result.member for result in results)]:
        results.append(MemberResult(name, Outcome.ALREADY, sentence=f"The server on {name} did not have to be started."))
    return member_operations.report(context, results)


def _was_not_tried(result: MemberResult) -> bool:
    """Returns whether the agent has declined to start its server. It may do so with the status of a failed start."""
    has_tried = result.answer in (ApiAnswer.RESTART_FAILED, ApiAnswer.STILL_STARTING)
    return result.outcome in (Outcome.REFUSED, Outcome.FAILED) and not has_tried


def _unless_started_by_agent(result: MemberResult, cluster: Cluster) -> MemberResult:
    """Returns the result, or a success in place of a refusal if the member's server runs by now."""
    member = cluster.member(result.member)
    if not _was_not_tried(result) or member is None or member.state != State.RUNNING:
        return result
    has_met_other_request = result.answer is ApiAnswer.BUSY or result.status == HTTPStatus.PRECONDITION_FAILED
    how = "for another request" if has_met_other_request else "by its agent, after maintenance mode had ended"
    sentence = f"The server on {result.member} was started {how}."
    return MemberResult(result.member, Outcome.DONE, "started", sentence=sentence)


def _check_can_stop(context: CommandContext, cluster: Cluster, statuses: tuple[PeerStatus, ...]) -> None:
    """Raises RequestRefused unless every agent can stop its server now."""
    if cluster.upgrade.open:
        raise RequestRefused("an upgrade is under way", hint="Finish or cancel it first: pgctl upgrade.")
    acting_leader.require_dcs(cluster, statuses)
    stop_and_start.refuse_if_primary_is_out_of_reach(pictures.draw(cluster, statuses))
    if unready := permission.find_unready_members(context, cluster.members):
        raise RequestRefused("nothing was stopped", detail="; ".join(f"{name} {why}" for name, why in unready.items()))
    answers = member_operations.send(context, cluster.members, operations.STOP, DryRun(dry_run=True), timeout=10.0)
    if refused := [answer for answer in answers if answer.outcome not in SUCCESSFUL]:
        hint = "Members that run Patroni or an earlier pgctl cannot: use `pgctl pause`, and then pg_ctl on each host."
        raise RequestRefused(
            "nothing was stopped",
            detail=" ".join(map(member_operations.describe, refused)),
            hint=hint if any(answer.is_unsupported for answer in refused) else "",
        )
