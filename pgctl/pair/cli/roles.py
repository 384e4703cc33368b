"""This module carries out `switchover --to-cluster`, `promote-cluster` and `demote-cluster` in a pair of clusters.

Each command sends a request to a leader's agent, and then only watches, so the change of roles continues after Ctrl-C. It
watches the `Link`, which holds the last reports of both clusters' leaders.

Each change of roles begins a new *term* (`pair_setting.Term`). A *hazard* is a reason why a leader would be a bad primary.
The leaders find hazards by *trials*, which test in advance what a promotion needs.

An *emergency promotion* does without the partner's consent. In its first step, `Step.FENCING`, the leader waits for the
partner's primary to stop, and replays any WAL that only the backup repository has.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, long_transactions, member_operations, outcome, permission
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import Detail, Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.members.member import Member, Role, State
from pgctl.model.overview import acting_leader, forecast
from pgctl.model.overview.announcement import Announcement, Cost, WritesWait, leader_premise
from pgctl.model.reports.partner import Link, Report
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.pair import operations, readiness
from pgctl.pair.operations import NewTerm, Promote, Switch
from pgctl.pair.readiness import Examination, RemoteState
from pgctl.primitives.errors import ChangeFailed, OutcomeUnknown, PeerError, RequestRefused
from pgctl.primitives.units import show_duration, show_moment
from pgctl.rest import schema
from pgctl.rest.operation import A, Operation, Q

_SWITCH_WITHIN = 360.0
"""Seconds for a switch, most of them for the checkpoint during which clients still write."""
_FOLLOWS_WITHIN = 30.0
"""Seconds for a former primary cluster to stop or to follow, and for an unreachable partner to answer again."""
_STATUS_ADVICE = "`pgctl status` shows the outcome."


class _Plan(NamedTuple):
    """The last reading of a cluster of a pair."""

    cluster: Cluster
    pair: Pair
    link: Link
    is_needed: bool = True


def switch(
    context: CommandContext, cluster: Cluster, target: str, *, allow_hazard: bool, dry_run: bool, wait: bool, force: bool
) -> CommandOutput:
    """Makes `target`, which is this cluster or its partner, the primary cluster. Raises PgctlError."""
    propose = partial(_propose_switch, context, cluster.scope, target, allow_hazard=allow_hazard)
    if dry_run:
        plan = _rehearse(context, propose)
    else:
        plan = consent.obtain(context, propose, force=force, ask=consent.ask_with_steps)
    if not plan.is_needed:
        return _render("switchover", target, "already so", f"{_cluster_report(plan.link, target).member} is the primary")
    if dry_run:
        return _render("switchover", target, "would be done", "nothing was changed")
    source = primary_scope(plan.cluster, plan.pair)
    old_primary = _cluster_report(plan.link, source)
    advice = f"Until its primary begins to stop, `pgctl flush switchover` on a member of {source} withdraws it."
    with context.outbox.carrying_out(Change(f"the switchover to {target}", Outcome.UNDER_WAY, advice)):
        new_term = request(context, readiness.reporting_member(old_primary), operations.SWITCH, Switch(allow_hazard))
        if not wait:
            return _render("switchover", target, "started", "`pgctl status` shows how far it is")
        new_primary = _await_primary(context, plan.cluster, target, new_term, _SWITCH_WITHIN)
    follows = _await_streaming(context, plan.cluster, source)
    source_state = f"{source} follows it" if follows else f"{source} does not follow it yet: see `pgctl status`"
    if follows:
        outcome.confirm(context, plan.cluster)
    else:
        context.outbox.conclude(Outcome.UNKNOWN)
    losses = readiness.switch_losses(old_primary)
    loss = f"{' and '.join(losses)} were lost" if losses else "nothing was lost"
    detail = f"{new_primary.member} is the primary on timeline {new_primary.timeline}, {loss}, and {source_state}"
    return _render("switchover", target, "done", detail, is_warning=not follows)


def _propose_switch(context: CommandContext, scope: str, target: str, *, allow_hazard: bool) -> Proposal[_Plan]:
    """Reads both clusters, and has their leaders repeat their trials. Raises RequestRefused if they are not ready."""
    cluster, pair = _read_pair(context, scope)
    if target not in (scope, pair.partner):
        raise RequestRefused(f'there is no cluster "{target}" in this pair', hint=f"Name {scope} or {pair.partner}.")
    link = read_link(context, cluster, pair)
    source = primary_scope(cluster, pair)
    premises = role_premises(cluster, pair)
    if target == source and link is not None and _cluster_report(link, target).accepts_writes:
        return Proposal(Announcement("switchover", premises=premises), _Plan(cluster, pair, link, is_needed=False))
    acting_leader.require_dcs(cluster)
    refusal = f"the switchover to {target} is refused"
    obstacle = readiness.switch_obstacle(pair, link, allow_hazard=True)  # hazards are judged after the trials
    if obstacle is not None or link is None or target == source:
        detail = obstacle or "it is the primary cluster already, and accepts no writes"
        raise RequestRefused(refusal, detail=detail, hint="`pgctl status` says more.")
    link = readiness.with_fresh_findings(link, member_operations.ask_status_after_trials(context, readiness.leaders(link)))
    hazard = readiness.promotion_hazard(pair, link)
    if hazard is not None and not allow_hazard:
        raise RequestRefused(refusal, detail=hazard, hint="Fix that, or add --allow-hazard.")
    old_primary = _cluster_report(link, source)
    new_primary = _cluster_report(link, target)
    lag = readiness.measured_lag(link)
    losses = readiness.switch_losses(old_primary)
    loss = forecast.loss_with_all_wal(losses)
    if cluster.settings.slots and scope == source:
        loss += f" The replication slots of the setting `slots` stay behind: {', '.join(cluster.settings.slots)}."
    announcement = Announcement(
        "switchover",
        (
            f"{old_primary.member} will be stopped. {new_primary.member} will be promoted once it has replayed all WAL, "
            f"and {source} will follow {target}.",
        ),
        WritesWait(
            f"Writes will pause for a few seconds at most. {target} is {show_duration(lag.seconds if lag else 0)} behind."
        ),
        loss,
        question=f"Switch from {source} to {target}?",
        warnings=(hazard,) if hazard else (),
        premises=premises | {f"the leader of {report.cluster}": report.member for report in (old_primary, new_primary)},
        costs=(*(Cost(f"the loss of {lost}") for lost in losses), *_hazard_costs(hazard)),
        changes=(f"the switchover to {target}",),
        cluster=cluster,
    )
    announcement = long_transactions.add(context, announcement, [readiness.reporting_member(old_primary)])
    return Proposal(announcement, _Plan(cluster, pair, link))


def _hazard_costs(hazard: str | None) -> tuple[Cost, ...]:
    return (Cost(f"that {hazard}"),) if hazard else ()


def _read_pair(context: CommandContext, scope: str) -> tuple[Cluster, Pair]:
    """Returns the cluster, and its record of its pair. Raises RequestRefused without one."""
    cluster = context.read_cluster(scope)
    if cluster.settings.pair is None:
        hint = "`pgctl token new --standby-cluster` makes one. For other standby clusters see `pgctl demote-cluster`."
        raise RequestRefused(f"{scope} has no partner cluster", hint=hint)
    return cluster, cluster.settings.pair


def primary_scope(cluster: Cluster, pair: Pair) -> str:
    """Returns the name of the pair's primary cluster."""
    return cluster.scope if pair.is_primary else pair.partner


def role_premises(cluster: Cluster, pair: Pair) -> dict[str, str]:
    """Returns the premises that the cluster keeps its partner and its role."""
    return {f"the partner of {cluster.scope}": pair.partner, "the primary cluster": primary_scope(cluster, pair)}


def _rehearse(context: CommandContext, propose: Callable[[], Proposal[_Plan]]) -> _Plan:
    """Prints the announcement for --dry-run, and returns the plan. Raises RequestRefused as the real run would."""
    announcement, plan = propose()
    permission.check_leader(context, plan.cluster, schema.PAIR_REQUEST)
    context.print_message(*announcement.lines)
    context.warn(*announcement.warnings)
    return plan


def promote(context: CommandContext, cluster: Cluster, *, allow_hazard: bool, dry_run: bool, force: bool) -> CommandOutput:
    """Makes this cluster of a pair accept writes, without the consent of the other one. Raises PgctlError."""
    scope = cluster.scope
    propose = partial(_propose_promotion, context, scope, allow_hazard=allow_hazard, force=force)
    cluster, pair, link, is_needed = (
        _rehearse(context, propose) if dry_run else consent.obtain_aloud(context, propose, force=force)
    )
    leader = readiness.reporting_member(link.own)
    body = Promote(pair.term.number)
    if not is_needed:
        if readiness.restart_would_wait(pair, link) and not dry_run:
            with context.outbox.requesting(Change(f"the declaration that {pair.partner} is lost", advice=_STATUS_ADVICE)):
                request(context, leader, operations.PROMOTE, body)
        return _render("promotion", scope, "already so", f"{leader.name} is the primary")
    if dry_run:
        return _render("promotion", scope, "would be done", "nothing was changed")
    if cluster.settings.pause:
        # Every member is asked, because any of them may be the one that `pgctl start` starts.
        with context.outbox.carrying_out(f"the promotion of {scope}"):
            for member in cluster.members:
                request(context, member, operations.PROMOTE, body)
        return _render("promotion", scope, "done", "it may accept writes; run `pgctl start`")
    began = context.clock.now()
    withdrawal = f" Until {pair.partner} learns of it, `pgctl demote-cluster {scope}` withdraws it."
    advice = _STATUS_ADVICE + ("" if pair.is_primary else withdrawal)
    with context.outbox.carrying_out(Change(f"the promotion of {scope}", Outcome.UNDER_WAY, advice)):
        new_term = request(context, leader, operations.PROMOTE, body)
        # The agent may wait twice the ttl for the partner's primary to stop. The further minute is for the promotion itself.
        primary = _await_primary(context, cluster, scope, new_term, 2 * cluster.settings.ttl + 60)
    detail = f"{primary.member} is the primary on timeline {primary.timeline} after {context.clock.now() - began:.1f} s"
    if primary.from_repository:
        context.print_message(primary.from_repository)
    outcome.confirm(context, cluster)
    return _render("promotion", scope, "done", detail)


def _propose_promotion(context: CommandContext, scope: str, *, allow_hazard: bool, force: bool) -> Proposal[_Plan]:
    """Reads the cluster and its link. Raises RequestRefused if it has no leader, or if two primaries are certain."""
    cluster, pair = _read_pair(context, scope)
    link = read_link(context, cluster, pair)
    warnings = promoted_partner_warnings(cluster, pair, link)
    is_serving = pair.is_primary and link is not None and link.own.accepts_writes
    if link is None or (cluster.leader is None and not cluster.settings.pause and not is_serving):
        context.warn(*warnings)
        raise RequestRefused(f"{scope} has no leader that answers", hint="`pgctl explain` says why.")
    premises = role_premises(cluster, pair) | leader_premise(cluster)
    premises[f"the link to {pair.partner}"] = "up" if _partner_answers(link) else "down"
    costs = (Cost(f"a split brain with {pair.partner}, which was promoted"),) if warnings else ()
    announcement = Announcement("promotion", warnings=warnings, premises=premises, costs=costs, cluster=cluster)
    if not is_serving:
        acting_leader.require_dcs(cluster)
        hazard = None if pair.is_primary else readiness.promotion_hazard(pair, link)
        unstoppable = _why_partner_may_not_stop(context, cluster, pair, link, allow_hazard=allow_hazard, force=force)
        announcement = announcement._replace(
            steps=tuple(_promotion_risks(cluster, pair, link, will_stop=unstoppable is None)),
            question=f"Promote {scope}?",
            # As in a failover, writes matter more than a hazard.
            warnings=(*warnings, *filter(None, (unstoppable, hazard))),
            costs=(
                *costs,
                *_hazard_costs(unstoppable),
                *_hazard_costs(hazard),
                Cost("the loss of the commits that have not arrived"),
            ),
            changes=(f"the promotion of {scope}",),
        )
    elif readiness.restart_would_wait(pair, link):
        # Nothing is left to promote, but the command also frees a restart from waiting for the partner.
        announcement = announcement._replace(
            steps=(
                f"{pair.partner} does not answer. Until it does, {scope} will restart without asking it.",
                f"If {pair.partner} is promoted meanwhile, both clusters will accept writes.",
            ),
            question=f"Declare {pair.partner} lost?",
        )
    return Proposal(announcement, _Plan(cluster, pair, link, is_needed=not is_serving))


def _why_partner_may_not_stop(
    context: CommandContext, cluster: Cluster, pair: Pair, link: Link, *, allow_hazard: bool, force: bool
) -> str | None:
    """Returns a warning if the agent of the partner's last leader does not answer, and its server may outlive that.

    Raises RequestRefused if that server is seen to accept writes, unless `force` is given. A script may mean no more by
    that than "do not ask". So if the server's fence may be disarmed, and nothing would stop it, it takes `allow_hazard` too.
    """
    last_leader = cluster.member_of_pair(pair.leader)
    if last_leader is None:
        return None
    # The link may be seconds old, and its report may be that of another member.
    if _partner_answers(link) and member_operations.ask_status(context, [last_leader])[0].answered:
        return None
    result = member_operations.call(context, readiness.reporting_member(link.own), operations.EXAMINE, None)
    state = (result.read(operations.EXAMINE) or Examination()).remote
    silent_agent = f"its agent does not answer {cluster.scope}"
    is_paused = link.partner is not None and bool(link.partner.paused_leader)
    if state == RemoteState.WRITABLE:
        problem = f"{pair.leader} still accepts writes, and cannot be stopped from here: {silent_agent}"
        has_fence = link.partner is not None and not is_paused
        if force and (has_fence or allow_hazard):
            return problem
        override = "--force" if has_fence else "--force with --allow-hazard"
        hint = f"Stop PostgreSQL on {pair.leader}, or make its agent answer. {override} promotes all the same."
        raise RequestRefused(f"no promotion of {cluster.scope}", detail=problem, hint=hint)
    if is_paused and state not in (RemoteState.STOPPED, RemoteState.STANDBY):
        return f"{pair.leader} may still accept writes: {silent_agent}, and maintenance mode has disarmed its fence"
    return None


def _partner_answers(link: Link) -> bool:
    return link.partner is not None and not readiness.is_broken(link)


def withdraw(context: CommandContext, cluster: Cluster, *, force: bool) -> CommandOutput:
    """Withdraws this cluster's emergency promotion, which its partner has not confirmed. Raises PgctlError."""
    scope = cluster.scope
    pair, leader = consent.obtain_aloud(context, partial(_propose_withdrawal, context, scope), force=force)
    if leader is None:
        return _render("demotion", scope, "already so", f"{pair.partner} is the primary cluster")
    with context.outbox.carrying_out(Change(f"the demotion of {scope}", Outcome.UNDER_WAY, _STATUS_ADVICE)):
        request(context, leader, operations.WITHDRAW, None)
        if isinstance(latest := Runner(context, cluster).wait_until(_why_still_primary, _FOLLOWS_WITHIN), TimeUp):
            raise OutcomeUnknown(f"the primary of {scope} is not known to have stopped", detail=latest.reason)
    return _render("demotion", scope, "done", f"it accepts no writes, and follows {pair.partner} once that answers")


def _propose_withdrawal(context: CommandContext, scope: str) -> Proposal[tuple[Pair, Member | None]]:
    """Proposes the member to ask, or None if there is nothing to withdraw. Raises RequestRefused if it is too late."""
    cluster, pair = _read_pair(context, scope)
    premises = role_premises(cluster, pair)
    if not pair.is_primary:
        return Proposal(Announcement("demotion", premises=premises), (pair, None))
    if not pair.revocable:
        detail = f"only an emergency promotion that {pair.partner} has not learned of can be withdrawn"
        hint = f"Use `pgctl switchover --to-cluster {pair.partner}`."
        raise RequestRefused(f"no demotion of {scope}", detail=detail, hint=hint)
    link = read_link(context, cluster, pair)
    if link is None:
        raise RequestRefused(f"{scope} has no leader that answers", hint="`pgctl explain` says why.")
    announcement = Announcement(
        "demotion",
        (
            f"{scope} will stop accepting writes, and {pair.partner} will be the primary cluster "
            "when the two are in contact.",
        ),
        loss=f"What {scope} has committed since its promotion will then be set aside, and its members will be cloned again.",
        question=f"Withdraw the promotion of {scope}?",
        premises=premises,
        changes=(f"the demotion of {scope}",),
        cluster=cluster,
    )
    primary = readiness.reporting_member(link.own)
    return Proposal(long_transactions.add(context, announcement, [primary]), (pair, primary))


def warn_of_waiting_restart(context: CommandContext, cluster: Cluster) -> None:
    """Warns if this cluster would have to wait for its partner after an outage."""
    pair = cluster.settings.pair
    link = None if pair is None else read_link(context, cluster, pair)
    if pair is not None and readiness.restart_would_wait(pair, link) and not readiness.partner_was_promoted(cluster, link):
        context.warn(readiness.describe_waiting_restart(cluster.scope, pair))


def promoted_partner_warnings(cluster: Cluster, pair: Pair, link: Link | None) -> tuple[str, ...]:
    """Returns a warning if the backup repository shows that the partner was promoted, and otherwise none."""
    if not readiness.partner_was_promoted(cluster, link):
        return ()
    advice = readiness.describe_split_brain_fix(cluster.scope, pair)
    return (f"the backup repository shows that {pair.partner} was promoted: {advice}",)


def _why_still_primary(cluster: Cluster) -> str | None:
    if cluster.settings.pair is not None and cluster.settings.pair.is_primary:
        return "the DCS does not show the withdrawal"
    for member in cluster.members:
        if member.role in (Role.PRIMARY, Role.PROMOTED) and member.state != State.STOPPED:
            return f"{member.name} still runs as the primary"
    last_leader = membership.last_leader(cluster)
    if cluster.settings.pause and last_leader and cluster.member(last_leader) is None:
        return f"the agent of {last_leader} does not run, and maintenance mode has disarmed its fence"
    return None


def _promotion_risks(cluster: Cluster, pair: Pair, link: Link, *, will_stop: bool) -> list[str]:
    """Returns sentences on which commits an emergency promotion loses, and on the risk of a split brain."""
    scope = cluster.scope
    if _partner_answers(link) and not will_stop:
        return [
            f"{pair.partner} answers, but {pair.leader} will be stopped only when its agent returns.",
            f"Until then both clusters may accept writes. What {pair.leader} commits meanwhile will be set aside.",
        ]
    if _partner_answers(link):
        risk = f"{pair.partner} answers, and will be stopped first. Commits that have not reached {scope} by then are lost."
        has_primary = link.partner is not None and link.partner.accepts_writes  # a switchover is refused without one
        return [risk, f"`pgctl switchover --to-cluster {scope}` loses nothing."] if has_primary else [risk]
    silence = f"No member of {pair.partner} has answered for {show_duration(link.silent_for)}."
    # This was the primary cluster before an outage, and waits to learn whether the partner was promoted meanwhile.
    if pair.is_primary and pair.step is not Step.TAKING_OVER:
        return [
            f"{silence} If it was promoted meanwhile, both clusters will accept writes.",
            f"Once they are in contact {scope} then stops, and sets aside what it has committed.",
        ]
    if pair.step is Step.HANDED_OVER:
        return [
            f"{silence} {scope} has handed over to it, so it may be accepting writes.",
            f"Once they are in contact {pair.partner} then stops, and sets aside what it has committed.",
        ]
    # This is the usual case: a standby cluster whose primary cluster has stopped answering.
    committed_at = readiness.last_commit_time(link.own)
    commit_time = "is not known" if committed_at is None else f"was made at {show_moment(committed_at)}"
    has_backups = bool(cluster.settings.postgresql.get("backup_repository"))
    later_commits = f"Later ones will be missing here{', unless the backup repository has them' if has_backups else ''}."
    return [
        f"{silence} The last commit that reached {scope} {commit_time}. {later_commits}",
        f"If {pair.partner} is only cut off, it still accepts writes. It stops as soon as it reaches {scope}.",
        "Until then `pgctl demote-cluster` withdraws this promotion.",
    ]


def request(context: CommandContext, member: Member, operation: Operation[Q, A], body: Q) -> A:
    """Asks a member's agent for that operation, and returns its answer. Raises OutcomeUnknown, PeerError."""
    result = member_operations.call(context, member, operation, body)
    if (answer := result.read(operation)) is not None:
        return answer
    if result.outcome is Outcome.UNKNOWN:
        raise member_operations.unconfirmed(result)
    raise PeerError(f"{member.name}: {result.failure}", hint=result.failure.hint)


def read_link(context: CommandContext, cluster: Cluster, pair: Pair) -> Link | None:
    """Returns the link to the partner as the leader reports it. Without a leader, all members are asked."""
    members = [member for member in membership.with_silent(cluster) if cluster.leader_name in (None, member.name)]
    statuses = member_operations.ask_status(context, members, schema.DETAILED_FOR_POLLS)
    return readiness.link_from_statuses(statuses, pair, cluster.leader_name)


def _cluster_report(link: Link, scope: str) -> Report:
    """Returns the report of the cluster named `scope`. It is an empty one if that cluster has not answered yet."""
    if link.own.cluster == scope:
        return link.own
    return link.partner or Report(link.own.pair_id, cluster=scope, member="")


def _await_primary(context: CommandContext, cluster: Cluster, target: str, new_term: NewTerm, within: float) -> Report:
    """Waits until `target` accepts writes in the new term, and returns its primary's report.

    It settles the present change. Raises PgctlError if the request was withdrawn or declined, and OutcomeUnknown if the
    time is up.
    """

    def condition(seen: Observation) -> Wait | TimeUp | Report:
        pair = seen.keys.settings.pair
        link = observed_link(seen)
        if pair is None or link is None:
            return seen.wait("primary", f"the leader of {cluster.scope} does not answer", within)
        if (failure := _why_not_taken_over(pair, link, target, new_term)) is not None:
            raise failure
        report = _cluster_report(link, target)
        if report.term.number == new_term.term and report.accepts_writes:
            return report
        # A replay from the backup repository may take any time. The agent itself ends one that makes no progress.
        replay_progress = link.own.from_repository if pair.step is Step.FENCING else ""
        reason = f"{target} accepts no writes yet ({replay_progress or pair.step})"
        return _unless_cut_off(pair, link, seen.wait("primary", reason, within, is_at_work=bool(replay_progress)))

    result = Runner(context, cluster).wait(condition, Detail.VERDICT)
    if isinstance(result, TimeUp):
        raise OutcomeUnknown(f"{target} is not known to accept writes", detail=result.reason)
    return result


def _why_not_taken_over(pair: Pair, link: Link, target: str, new_term: NewTerm) -> ChangeFailed | None:
    """Returns the error to report if the request for that term has come to nothing."""
    # A term beyond the requested one means that the target has declined, or was overtaken by another promotion.
    if pair.term.number > new_term.term:
        why = pair.term.declined or "another promotion came in between"
        return ChangeFailed(f"{target} has not taken over", detail=why, hint="`pgctl status` shows both clusters.")
    for report in filter(None, (link.own, link.partner)):
        # Each cluster counts its requests for a switch, so the withdrawal of an earlier one is not taken for ours.
        is_about_our_request = report.cluster != target and report.requests == new_term.requests
        if report.withdrawn and is_about_our_request:
            return ChangeFailed("the switchover was given up, and nothing was handed over", detail=report.withdrawn)
    return None


def _await_streaming(context: CommandContext, cluster: Cluster, scope: str) -> bool:
    """Waits until the leader of the cluster named `scope` streams, and returns whether that was seen."""

    def condition(seen: Observation) -> Wait | bool:
        link = observed_link(seen)
        if link is not None and _cluster_report(link, scope).streams:
            return True
        return seen.wait("stream", f"{scope} does not follow yet", _FOLLOWS_WITHIN).or_else(False)

    return Runner(context, cluster).wait(condition, Detail.VERDICT)


def observed_link(seen: Observation) -> Link | None:
    """Returns the link in the members' answers, which the runner must have read with `Detail.VERDICT`."""
    pair = seen.keys.settings.pair
    return None if pair is None else readiness.link_from_statuses(seen.reading.answers, pair, seen.keys.leader_name)


def _unless_cut_off(pair: Pair, link: Link, wait: Wait | TimeUp) -> Wait | TimeUp:
    """Ends the wait of a standby cluster whose partner has stopped answering, because it can learn nothing more."""
    is_cut_off = not pair.is_primary and link.silent_for > _FOLLOWS_WITHIN
    return TimeUp(f"{pair.partner} does not answer") if is_cut_off else wait


def _render(action: str, target: str, result: str, detail: str, *, is_warning: bool = False) -> CommandOutput:
    line = formats.describe_change(f"{action} {'to' if action == 'switchover' else 'of'} {target}", result, detail)
    value = {"cluster": target, "action": action, "result": result, "detail": detail}
    return formats.single_result(line, value, is_warning=is_warning)
