"""`pgctl switchover` and `pgctl failover`: make another member the leader.

A *hazard* is something on the candidate, such as a missing locale or library, that would do harm after its promotion.
Members find their hazards by *trials*, in which they try their databases. A hazard stops a switchover unless the user
allows it. In a failover it is only a warning.
"""

from collections.abc import Mapping
from datetime import datetime
from functools import partial
from typing import NamedTuple

import click

from pgctl.cli import choices, options, other_site, target
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import schedules
from pgctl.cli.operations.switchover import switchover as switchover_operations
from pgctl.cli.operations.switchover.switchover_course import SwitchoverResult, leader_without_dcs
from pgctl.cli.output import formats, times
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, long_transactions, member_operations, outcome, permission
from pgctl.cli.procedures.consent import Proposal
from pgctl.model.failover import failover_checks, request_conflicts, sites
from pgctl.model.overview import restarts
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.overview.forecast import describe_new_leader, of_switchover
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import PgctlError, UsageError
from pgctl.rest import schema


@options.command("switchover")
@options.cluster_and_member
@click.option(
    "--leader",
    "--primary",
    "leader",
    metavar="NAME",
    help="Change nothing unless this member is the leader now.",
    shell_complete=choices.members,
)
@click.option(
    "--candidate",
    metavar="NAME",
    help="The new leader.  [default: the most advanced standby]",
    shell_complete=choices.members,
)
@click.option("--site", metavar="NAME", help="Make the best standby in this site the new leader.")
@click.option("--to-cluster", metavar="NAME", help="Make the standby cluster of this name the primary cluster.")
@click.option("--allow-slot-loss", is_flag=True, help="Accept a candidate on which logical slots are not ready.")
@click.option("--allow-hazard", is_flag=True, help="Accept a candidate with a hazard, such as a missing locale or library.")
@options.scheduled
@options.dry_run
@options.no_wait
@options.force
def switchover(
    context: CommandContext,
    cluster: str | None,
    member_argument: str | None,
    leader: str | None,
    candidate: str | None,
    site: str | None,
    scheduled: str | None,
    allow_slot_loss: bool,
    allow_hazard: bool,
    to_cluster: str | None,
    **flags: bool,
) -> CommandOutput:
    """Make another member the leader, without losing data.

    MEMBER is the new leader: `pgctl switchover db3` is the same as `pgctl switchover --candidate db3`. The leader's server
    is stopped first, and the new leader receives all of its WAL before it is promoted. The command ends when commits work
    and all standbys stream again. It fails if another member than the named one was promoted. If that one is the leader
    already, or the leader is in the named site, there is nothing to do.
    """
    scheduled_at = times.parse(scheduled, context.local_time())
    cluster, candidate = target.cluster_and_member(context, cluster, member_argument, candidate)
    if site is not None and candidate is not None:
        raise UsageError("--site and a candidate exclude each other", hint="Name either the site or the member.")
    if site == "":
        raise UsageError("--site needs the name of a site")
    if to_cluster is not None:
        if leader or candidate or site or scheduled:
            hint = "The leader of that cluster is promoted, at once. Switch over inside it first to choose the member."
            raise UsageError("--to-cluster takes no member, site or time", hint=hint)
        wait = not flags["no_wait"]
        return other_site.roles().switch(
            context,
            context.read_cluster(cluster),
            to_cluster,
            allow_hazard=allow_hazard,
            dry_run=flags["dry_run"],
            wait=wait,
            force=flags["force"],
        )
    request = FailoverRequest(
        leader=leader,
        candidate=candidate,
        scheduled_at=scheduled_at,
        allow_slot_loss=allow_slot_loss,
        allow_hazard=allow_hazard,
        site=site,
    )
    return _request(context, cluster, request, "switchover", **flags)


@options.command("failover")
@options.cluster_and_member
@click.option("--candidate", metavar="NAME", help="The new leader, unless MEMBER names it.", shell_complete=choices.members)
@options.dry_run
@options.no_wait
@options.force
def failover(
    context: CommandContext, cluster: str | None, member_argument: str | None, candidate: str | None, **flags: bool
) -> CommandOutput:
    """Promote a member even if data may be lost.

    Use it in a cluster without a leader, or to promote a member that `switchover` refuses. Transactions that the new leader
    has not received are lost. If a leader still runs, its server is stopped first. The command ends when commits work.
    """
    cluster, candidate = target.cluster_and_member(context, cluster, member_argument, candidate)
    return _request(context, cluster, FailoverRequest(leader=None, candidate=candidate), "failover", **flags)


class _Plan(NamedTuple):
    """The request to send, with the reading and the members' answers on which it rests."""

    cluster: Cluster
    request: FailoverRequest
    statuses: Mapping[str, PeerStatus]
    why_needless: str | None = None
    """Why nothing is sent, if the cluster is as requested."""


def _request(
    context: CommandContext,
    scope: str | None,
    wish: FailoverRequest,
    action: str,
    *,
    dry_run: bool,
    no_wait: bool,
    force: bool,
) -> CommandOutput:
    """Obtains the user's consent, has the request carried out, and returns the result.

    `wish` is the request as the user has typed it. `action` is "switchover" or "failover".
    """
    propose = partial(_propose, context, scope, wish, action, is_dry_run=dry_run)
    if dry_run:
        announcement, plan = propose()
        return consent.dry_run(plan.cluster.scope, announcement)
    cluster, request, statuses, why_needless = consent.obtain(context, propose, force=force)
    if why_needless is not None:
        awaits_service = request.scheduled_at is None and not no_wait  # an earlier run may have ended before commits worked
        if awaits_service and (missing := outcome.await_service(context, cluster)):
            message = f"{why_needless}, but {cluster.scope} does not serve as it should"
            raise PgctlError(message, detail=missing, hint="Nothing was changed. `pgctl status` says more.")
        return render(cluster.scope, action, request, SwitchoverResult("already so", why_needless, cluster.leader_name))
    result = switchover_operations.run(context, cluster, request, statuses, action, wait=not no_wait)
    context.outbox.conclude(result.outcome)
    if result.outcome is Outcome.DONE:
        _await_service(context, cluster, request, statuses, result)
    return render(cluster.scope, action, request, result)


def _propose(
    context: CommandContext, scope: str | None, wish: FailoverRequest, action: str, *, is_dry_run: bool
) -> Proposal[_Plan]:
    """Reads the cluster, and returns what the request would do now. Raises PgctlError if it is refused."""
    cluster = context.read_cluster(scope)
    # A request that names the present leader is a switchover, and one that names no leader is a failover.
    request = wish._replace(leader=wish.leader or cluster.leader_name) if action == "switchover" else wish
    if is_dry_run:
        permission.check_leader(context, cluster, schema.FAILOVER if action == "failover" else schema.SWITCHOVER)
    refuses_hazards = request.switchover and not request.allow_hazard
    if refuses_hazards:
        statuses = member_operations.ask_cluster_after_trials(context, cluster)
    else:
        statuses = member_operations.ask_cluster(context, cluster)

    # Scripts for `patronictl` expect a refusal instead.
    why_needless = None if context.is_patronictl else _why_needless(cluster, wish, statuses, context.local_time())
    if why_needless is not None:
        stored = request_conflicts.outstanding(cluster, context.local_time())
        later = stored.scheduled_at if stored and not wish.scheduled_at else None
        warnings = (f"a switchover is still scheduled for {times.to_text(later)}",) if later else ()
        announcement = Announcement(action, (f"Nothing is to be done: {why_needless}.",), warnings=warnings)
        return Proposal(announcement, _Plan(cluster, request, statuses, why_needless))

    # A scheduled switchover to a site gets its candidate only when it is due. Its forecast is for the present best one.
    request_if_due_now = sites.with_candidate(cluster, request, statuses)
    if request.scheduled_at is None:
        request = request_if_due_now
    switchover_operations.check_request(
        cluster, request, statuses, context.local_time(), action, in_patronis_words=context.is_patronictl
    )
    hazards = failover_checks.hazard_warnings(cluster, request_if_due_now, statuses)
    # Under the name `patronictl` a hazard is only a warning, because scripts for that tool do not expect the refusal.
    if hazards and refuses_hazards and not context.is_patronictl:
        hint = "`pgctl doctor` has the fix. Or name another --candidate, or add --allow-hazard."
        raise PgctlError(f"{action} of {cluster.scope} is refused", detail="; ".join(hazards), hint=hint)

    # A failover may end an outage, so it is sent at once. Scripts for `patronictl` expect the leader's own refusal.
    if is_dry_run or (request.switchover and not context.is_patronictl):
        switchover_operations.rehearse(context, cluster, request, action, () if is_dry_run else statuses.values())

    expected = of_switchover(cluster, request_if_due_now, statuses, action)
    if request.scheduled_at is None:
        expected = long_transactions.add(context, expected, [cluster.leader_member], statuses)
    clock_warnings = schedules.clock_warnings(context, statuses.values()) if request.scheduled_at else ()
    announcement = expected._replace(
        question=_question(cluster, request, statuses, action),
        warnings=(*expected.warnings, *hazards, *clock_warnings, *_site_warnings(request, request_if_due_now)),
        costs=(*expected.costs, *(Cost(f"that {hazard}") for hazard in hazards)),
    )
    return Proposal(announcement, _Plan(cluster, request, statuses))


def _why_needless(cluster: Cluster, wish: FailoverRequest, statuses: Mapping[str, PeerStatus], now: datetime) -> str | None:
    """Returns a clause that says so if the cluster is as the user wishes, or else None."""
    stored = request_conflicts.outstanding(cluster, now)
    if request_conflicts.under_way(cluster, now) is not None:
        return None
    if wish.scheduled_at is not None:
        request = wish._replace(leader=wish.leader or cluster.leader_name)
        is_stored = stored is not None and stored._replace(by="", expected_leader=None) == request
        return f"it is scheduled for {times.to_text(wish.scheduled_at)} already" if is_stored else None
    leader = cluster.leader_member
    # The key of a leader that was lost stays for a while, so its own answer must confirm it.
    answer = statuses.get(leader.name) if leader is not None else None
    if leader is None or not membership.is_leading(leader) or answer is None or not restarts.is_serving(answer):
        return None
    if wish.leader is not None and wish.leader not in target.member_names(cluster):
        return None
    if wish.site is not None and leader.site == wish.site:
        return f"the leader, {leader.name}, is in site {wish.site} already"
    return f"{leader.name} is the leader already" if wish.candidate == leader.name else None


def _site_warnings(request: FailoverRequest, request_if_due_now: FailoverRequest) -> tuple[str, ...]:
    if request.site is None:
        return ()
    choice = f"the leader chooses a standby in site {request.site} when the switchover is due"
    return (f"{choice}. At present that would be {request_if_due_now.candidate}.",)


def _question(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus], action: str) -> str:
    new_leader = "the best standby" if request.scheduled_at else describe_new_leader(cluster, request, statuses)
    time = f" at {times.to_text(request.scheduled_at)}" if request.scheduled_at else ""
    return f"{action.capitalize()} {cluster.scope} to {request.destination or new_leader}{time}?"


def _await_service(
    context: CommandContext,
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus],
    result: SwitchoverResult,
) -> None:
    """Waits until commits work on the new leader. `statuses` are from before the request.

    After a switchover the outcome is unknown if a member that answered before is late to follow the new leader. After a
    failover the former primary may need a rewind or a clone, which is not part of the result.
    """
    # `result.late` names the members that did not stream from the new leader in time. A former leader that ran in failsafe
    # mode, without the DCS, is not expected to stream yet.
    expected_back = statuses.keys() - {leader_without_dcs(cluster, statuses)}
    expected_but_late = [name for name in result.late if name in expected_back]
    if request.switchover and any(statuses[name].answered for name in expected_but_late):
        context.outbox.conclude(Outcome.UNKNOWN)
        return
    members_not_late = tuple(member for member in cluster.members if member.name not in result.late)
    # The late members are left out, so that they are not awaited a second time.
    outcome.confirm(context, cluster._replace(members=members_not_late))


def render(scope: str, action: str, request: FailoverRequest, result: SwitchoverResult) -> CommandOutput:
    value = {
        "cluster": scope,
        "action": action,
        "result": result.result,
        "from": request.leader,
        "to": result.leader,
        "candidate": request.candidate,
        "seconds": None if result.seconds is None else round(result.seconds, 1),
        "scheduled_at": times.to_text(request.scheduled_at) if request.scheduled_at else None,
        "detail": result.detail,
    }
    line = switchover_operations.describe(scope, action, result)
    return formats.single_result(line, value, is_warning=result.outcome not in SUCCESSFUL)
