"""This module carries out `switchover --to-cluster`, `promote-cluster` and `demote-cluster` in a pair of clusters.

Each command sends a request to a leader's agent, and then only watches, so the change of roles continues after Ctrl-C. It
watches the `Link`, which holds the last reports of both clusters' leaders.

Each change of roles begins a new *term* (`pair_setting.Term`). A *hazard* is a reason why a leader would be a bad primary.
The leaders find hazards by *trials*, which test in advance what a promotion needs.

An *emergency promotion* does without the partner's consent. In its first step, `Step.FENCING`, the leader waits for the
partner's primary to stop, and replays any WAL that only the backup repository has.
"""

from collections.abc import Callable

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, outcome, permission
from pgctl.cli.operations.member_operations import RequestOutcome
from pgctl.cli.output import formats, prompt
from pgctl.model.members.member import Member, Role, State
from pgctl.model.overview import forecast
from pgctl.model.reports.partner import Link, Report
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.pair import operations, readiness
from pgctl.pair.operations import NewTerm, Switch
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import Seconds, show_duration, show_moment
from pgctl.rest import schema
from pgctl.rest.operation import A, Operation, Q

_POLL_INTERVAL = Seconds(0.25)
_SWITCH_WITHIN = 360.0
"""Seconds for a switch, most of them for the checkpoint during which clients still write."""
_FOLLOWS_WITHIN = 30.0
"""Seconds for a former primary cluster to stop or to follow, and for an unreachable partner to answer again."""


def switch(
    context: CommandContext, cluster: Cluster, target: str, *, allow_hazard: bool, dry_run: bool, wait: bool, force: bool
) -> ExitCode:
    """Makes `target`, which is this cluster or its partner, the primary cluster. Raises PgctlError."""
    pair = _require_pair(cluster, target)
    source = pair.partner if target == cluster.scope else cluster.scope
    if dry_run:
        permission.check_leader(context, cluster, schema.PAIR_REQUEST)
    link = read_link(context, cluster, pair)
    primary_scope = cluster.scope if pair.is_primary else pair.partner
    if target == primary_scope and link is not None and _cluster_report(link, target).accepts_writes:
        primary_name = _cluster_report(link, target).member
        return _print_result(context, "switchover", target, "already so", f"{primary_name} is the primary")
    link = _check_switch(context, pair, link, target, allow_hazard=allow_hazard)
    old_primary = _cluster_report(link, source)
    new_primary = _cluster_report(link, target)
    if dry_run or not force:
        context.print_message(*_describe_switch(cluster, link, old_primary, new_primary))
    if dry_run:
        return _print_result(context, "switchover", target, "would be done", "nothing was changed")
    if not force:
        prompt.confirm(f"Switch from {source} to {target}?")
    context.sent_requests.append(f"switchover to {target}")
    context.withdrawal_hint = (
        f"Until its primary begins to stop, `pgctl flush switchover` on a member of {source} withdraws it."
    )
    leader = readiness.reporting_member(old_primary)
    new_term = request(context, leader, operations.SWITCH, Switch(allow_hazard))
    if not wait:
        return _print_result(context, "switchover", target, "started", "`pgctl status` shows how far it is")
    return _await_switch(context, cluster, new_term, old_primary, source=source, target=target)


def _await_switch(
    context: CommandContext, cluster: Cluster, new_term: NewTerm, old_primary: Report, *, source: str, target: str
) -> ExitCode:
    """Waits until the cluster `target` accepts writes and the cluster `source` follows it, and prints the result."""
    new_primary = _await_primary(context, cluster, target, new_term, _SWITCH_WITHIN)
    follows = _await_streaming(context, cluster, source)
    source_state = f"{source} follows it" if follows else f"{source} does not follow it yet: see `pgctl status`"
    code = outcome.confirm(context, cluster) if follows else ExitCode.UNKNOWN
    losses = readiness.switch_losses(old_primary)
    loss = f"{' and '.join(losses)} were lost" if losses else "nothing was lost"
    detail = f"{new_primary.member} is the primary on timeline {new_primary.timeline}, {loss}, and {source_state}"
    return _print_result(context, "switchover", target, "done", detail, code)


def _check_switch(context: CommandContext, pair: Pair, link: Link | None, target: str, *, allow_hazard: bool) -> Link:
    """Has both leaders repeat their trials, and returns the link with the findings. Raises RequestRefused if not ready."""
    refusal = f"the switchover to {target} is refused"
    obstacle = readiness.switch_obstacle(pair, link, allow_hazard=True)  # hazards are judged after the trials
    if obstacle is not None or link is None:
        raise RequestRefused(refusal, detail=obstacle or "", hint="`pgctl status` says more.")
    link = readiness.with_fresh_findings(link, member_operations.ask_status_after_trials(context, readiness.leaders(link)))
    if (hazard := readiness.promotion_hazard(pair, link)) is not None:
        if not allow_hazard:
            raise RequestRefused(refusal, detail=hazard, hint="Fix that, or add --allow-hazard.")
        context.warn(hazard)
    return link


def _await_streaming(context: CommandContext, cluster: Cluster, scope: str) -> bool:
    """Waits until the leader of the cluster named `scope` streams, and returns whether it does."""
    link = _poll_link(context, cluster, _FOLLOWS_WITHIN, lambda _pair, link: _cluster_report(link, scope).streams)
    return link is not None


def _require_pair(cluster: Cluster, target: str) -> Pair:
    """Returns the cluster's record of its pair. Raises RequestRefused without one, or if `target` is not in the pair."""
    pair = cluster.settings.pair
    if pair is None:
        hint = "`pgctl token new --standby-cluster` makes one. For other standby clusters see `pgctl demote-cluster`."
        raise RequestRefused(f"{cluster.scope} has no partner at another site", hint=hint)
    if target not in (cluster.scope, pair.partner):
        raise RequestRefused(f'there is no cluster "{target}" in this pair', hint=f"Name {cluster.scope} or {pair.partner}.")
    return pair


def _describe_switch(cluster: Cluster, link: Link, old_primary: Report, new_primary: Report) -> list[str]:
    lag = readiness.measured_lag(link)
    lag_seconds = lag.seconds if lag else 0
    steps = [
        f"{old_primary.member} will be stopped. {new_primary.member} will be promoted once it has replayed all WAL, "
        f"and {old_primary.cluster} will follow {new_primary.cluster}.",
        f"Writes will pause for a few seconds at most. {new_primary.cluster} is {show_duration(lag_seconds)} behind.",
        forecast.loss_with_all_wal(readiness.switch_losses(old_primary)),
    ]
    if cluster.settings.slots and cluster.scope == old_primary.cluster:
        steps.append(f"The replication slots of the setting `slots` stay behind: {', '.join(cluster.settings.slots)}.")
    return steps


def promote(context: CommandContext, cluster: Cluster, *, dry_run: bool, force: bool) -> ExitCode:
    """Makes this cluster of a pair accept writes, without the consent of the other one. Raises PgctlError."""
    pair = cluster.settings.pair
    assert pair is not None
    link = read_link(context, cluster, pair)
    warn_of_promoted_partner(context, cluster, pair, link)
    if pair.is_primary and link is not None and link.own.accepts_writes:
        if readiness.restart_would_wait(pair, link) and not dry_run:
            # Nothing is left to promote, but the command also frees a restart from waiting for the partner.
            _declare_lost(context, pair, link.own, force=force)
        return _print_result(context, "promotion", cluster.scope, "already so", f"{link.own.member} is the primary")
    if link is None or (cluster.leader is None and not cluster.settings.pause):
        raise RequestRefused(f"{cluster.scope} has no leader that answers", hint="`pgctl explain` says why.")
    context.print_message(*_promotion_warnings(cluster, pair, link))
    if not pair.is_primary and (hazard := readiness.promotion_hazard(pair, link)) is not None:
        context.warn(hazard)  # as in a failover, writes matter more
    if dry_run:
        permission.check_leader(context, cluster, schema.PAIR_REQUEST)
        return _print_result(context, "promotion", cluster.scope, "would be done", "nothing was changed")
    if not force:
        prompt.confirm(f"Promote {cluster.scope}?")
    context.sent_requests.append(f"promotion of {cluster.scope}")
    context.withdrawal_hint = f"Until {pair.partner} learns of it, `pgctl demote-cluster {cluster.scope}` withdraws it."
    if cluster.settings.pause:
        return _promote_in_maintenance_mode(context, cluster)
    return _promote_leader(context, cluster, link.own)


def _promote_in_maintenance_mode(context: CommandContext, cluster: Cluster) -> ExitCode:
    """Requests the promotion from every member, because any of them may be the one that `pgctl start` starts."""
    for member in cluster.members:
        request(context, member, operations.PROMOTE, None)
    return _print_result(context, "promotion", cluster.scope, "done", "it may accept writes; run `pgctl start`")


def _promote_leader(context: CommandContext, cluster: Cluster, leader_report: Report) -> ExitCode:
    """Requests the promotion from the leader, waits until its server accepts writes, and prints the result."""
    began = context.clock.now()
    leader = readiness.reporting_member(leader_report)
    new_term = request(context, leader, operations.PROMOTE, None)
    # The agent may wait twice the ttl for the partner's primary to stop. The further minute is for the promotion itself.
    new_primary = _await_primary(context, cluster, cluster.scope, new_term, 2 * cluster.settings.ttl + 60)
    detail = (
        f"{new_primary.member} is the primary on timeline {new_primary.timeline} after {context.clock.now() - began:.1f} s"
    )
    repository_replay_outcome = new_primary.from_repository
    if repository_replay_outcome:
        context.print_message(repository_replay_outcome)
    return _print_result(context, "promotion", cluster.scope, "done", detail, outcome.confirm(context, cluster))


def _declare_lost(context: CommandContext, pair: Pair, own_report: Report, *, force: bool) -> None:
    """Asks the user, and then lets the running primary cluster restart without asking its unreachable partner."""
    context.print_message(
        f"{pair.partner} does not answer. Until it does, {own_report.cluster} will restart without asking it.",
        f"If {pair.partner} is promoted meanwhile, both clusters will accept writes.",
    )
    if not force:
        prompt.confirm(f"Declare {pair.partner} lost?")
    request(context, readiness.reporting_member(own_report), operations.PROMOTE, None)


def withdraw(context: CommandContext, cluster: Cluster, *, force: bool) -> ExitCode:
    """Withdraws this cluster's emergency promotion, which its partner has not confirmed. Raises PgctlError."""
    pair = cluster.settings.pair
    assert pair is not None
    scope = cluster.scope
    if not pair.is_primary:
        return _print_result(context, "demotion", scope, "already so", f"{pair.partner} is the primary cluster")
    if not pair.revocable:
        detail = f"only an emergency promotion that {pair.partner} has not learned of can be withdrawn"
        hint = f"Use `pgctl switchover --to-cluster {pair.partner}`."
        raise RequestRefused(f"no demotion of {scope}", detail=detail, hint=hint)
    link = read_link(context, cluster, pair)
    if link is None:
        raise RequestRefused(f"{scope} has no leader that answers", hint="`pgctl explain` says why.")
    context.print_message(
        f"{scope} will stop accepting writes, and {pair.partner} will be the primary cluster when the two are in contact.",
        f"What {scope} has committed since its promotion will then be set aside, and its members will be cloned again.",
    )
    if not force:
        prompt.confirm(f"Withdraw the promotion of {scope}?")
    context.sent_requests.append(f"demotion of {scope}")
    request(context, readiness.reporting_member(link.own), operations.WITHDRAW, None)
    last_read = context.read_until(scope, context.deadline(_FOLLOWS_WITHIN), lambda latest: not _has_primary(latest))
    if _has_primary(last_read):
        raise OutcomeUnknown(f"the primary of {scope} is not known to have stopped", hint="`pgctl status` says more.")
    return _print_result(
        context, "demotion", scope, "done", f"it accepts no writes, and follows {pair.partner} once that answers"
    )


def warn_of_waiting_restart(context: CommandContext, cluster: Cluster) -> None:
    """Warns if this cluster would have to wait for its partner after an outage."""
    pair = cluster.settings.pair
    link = None if pair is None else read_link(context, cluster, pair)
    if pair is not None and readiness.restart_would_wait(pair, link) and not readiness.partner_was_promoted(cluster, link):
        context.warn(readiness.describe_waiting_restart(cluster.scope, pair))


def warn_of_promoted_partner(context: CommandContext, cluster: Cluster, pair: Pair, link: Link | None) -> None:
    if readiness.partner_was_promoted(cluster, link):
        advice = readiness.describe_split_brain_fix(cluster.scope, pair)
        context.warn(f"the backup repository shows that {pair.partner} was promoted: {advice}")


def _has_primary(cluster: Cluster) -> bool:
    return any(member.role in (Role.PRIMARY, Role.PROMOTED) and member.state != State.STOPPED for member in cluster.members)


def _promotion_warnings(cluster: Cluster, pair: Pair, link: Link) -> list[str]:
    """Returns sentences on which commits an emergency promotion loses, and on the risk of a split brain."""
    scope = cluster.scope
    if link.partner is not None and not readiness.is_broken(link):
        return [
            f"{pair.partner} answers, and will be stopped first. Commits that have not reached {scope} by then are lost.",
            f"`pgctl switchover --to-cluster {scope}` loses nothing.",
        ]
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
    """Asks a member's agent for that operation, and returns its answer. Raises PgctlError."""
    result = member_operations.call(context, member, operation, body)
    if (answer := result.read(operation)) is not None:
        return answer
    if result.outcome is RequestOutcome.UNKNOWN:
        raise OutcomeUnknown(f"{member.name} has not answered", detail=result.text, hint="`pgctl status` shows the outcome.")
    raise PgctlError(f"{member.name}: {result.failure}", hint=result.failure.hint)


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

    Raises PgctlError if the request was withdrawn or declined, and OutcomeUnknown if the time is up.
    """
    term = new_term.term

    def is_promoted(pair: Pair, link: Link) -> bool:
        # A term beyond the requested one means that the target has declined, or was overtaken by another promotion.
        if pair.term.number > term:
            why = pair.term.declined or "another promotion came in between"
            raise PgctlError(f"{target} has not taken over", detail=why, hint="`pgctl status` shows both clusters.")
        for report in filter(None, (link.own, link.partner)):
            # Each cluster counts its requests for a switch, so the withdrawal of an earlier one is not taken for ours.
            is_about_our_request = report.cluster != target and report.requests == new_term.requests
            if report.withdrawn and is_about_our_request:
                raise PgctlError("the switchover was given up, and nothing was handed over", detail=report.withdrawn)
        replay_progress = _repository_replay_progress(pair, link)
        context.print_status(f"{cluster.scope}: {replay_progress or pair.step}")
        report = _cluster_report(link, target)
        return report.term.number == term and report.accepts_writes

    link = _poll_link(context, cluster, within, is_promoted)
    if link is None:
        raise OutcomeUnknown(f"{target} is not known to accept writes", hint="`pgctl status` names the next step.")
    return _cluster_report(link, target)


def _repository_replay_progress(pair: Pair, link: Link) -> str:
    """Returns in words how far the leader has replayed WAL from the backup repository, or "" if it is not doing that."""
    return link.own.from_repository if pair.step is Step.FENCING else ""


def _poll_link(
    context: CommandContext, cluster: Cluster, within: float, is_done: Callable[[Pair, Link], bool]
) -> Link | None:
    """Polls until `is_done` holds, and returns that link.

    Returns None if the time is up, or if this is the standby cluster and its partner has stopped answering.
    """
    deadline = context.deadline(within)
    while context.clock.now() < deadline:
        latest = context.read_cluster(cluster.scope, event_history=False)
        pair = latest.settings.pair
        link = None if pair is None else read_link(context, latest, pair)
        if pair is not None and link is not None:
            if is_done(pair, link):
                return link
            # A replay from the backup repository may take any time. The agent itself ends one that makes no progress.
            is_replaying_from_repository = bool(_repository_replay_progress(pair, link))
            if is_replaying_from_repository:
                deadline = context.deadline(within)
            if not pair.is_primary and link.silent_for > _FOLLOWS_WITHIN:
                return None
        context.clock.sleep(_POLL_INTERVAL)
    return None


def _print_result(
    context: CommandContext, action: str, target: str, result: str, detail: str, code: ExitCode = ExitCode.DONE
) -> ExitCode:
    line = formats.describe_change(f"{action} {'to' if action == 'switchover' else 'of'} {target}", result, detail)
    value = {"cluster": target, "action": action, "result": result, "detail": detail}
    return context.print_output(formats.single_result(line, value, code))
