"""Reads the cluster, makes the checks, and proposes a major upgrade, its rollback, its cancellation or its last step.

Each function runs again after the user's answer. For a `dry_run` a blocker is among the announcement's problems, and
otherwise it raises RequestRefused. `keeper` is the member that keeps the former version for a rollback.
"""

from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.procedures import long_transactions, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.session import Login
from pgctl.model.features.upgrade import FORCED, IN_PLACE, Step, UpgradePlan
from pgctl.model.overview.announcement import Announcement, leader_premise
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused
from pgctl.rest.operation import DryRun
from pgctl.upgrade import operations
from pgctl.upgrade.cli import checks, major, major_run, post_upgrade, read, rollback
from pgctl.upgrade.cli.major_run import Move, Request
from pgctl.upgrade.objects import Method
from pgctl.upgrade.operations import RollBack, Upgrade

_IN_PLACE_HINT = " With --in-place there is no blocker; writes then wait for some seconds."
_LIST_HINT = "`pgctl list` shows the members."


def propose_upgrade(
    context: CommandContext, scope: str, to: int, method: Method, keep_rollback: bool | None, login: Login, *, dry_run: bool
) -> Proposal[Move]:
    """Proposes the upgrade, or to follow it if it is under way."""
    cluster = context.read_cluster(scope)
    if cluster.upgrade.open and cluster.upgrade.to == to:
        return _propose_to_follow(cluster)
    require_no_pending_rollback(cluster, to)
    reading = read.read_for_checks(context, cluster, to, login)
    cluster = member_operations.read_picture(context, cluster).cluster
    obstacles = checks.obstacles(reading)
    request = Upgrade(to=to, method=method)
    hint = f"`{reading.command('upgrade', '--check', '--to', str(to))}` says more."
    if method is Method.LIVE:
        new_primary, copies = major.assign(cluster, reading)
        keeps_rollback = rollback.should_keep(cluster, keep_rollback)
        request = request._replace(new_primary=new_primary, copies=copies, keeps_rollback=keeps_rollback)
        announcement = major.forecast_live(cluster, reading, obstacles, keeps_rollback)
        if not checks.blockers(obstacles, Method.IN_PLACE):
            hint += _IN_PLACE_HINT
    else:
        announcement = major.forecast_in_place(cluster, reading, obstacles)
    _require_possible(announcement, "nothing was upgraded", hint, dry_run=dry_run)
    announcement = long_transactions.add(context, announcement, cluster.members, is_stop_later=True)
    plan = UpgradePlan(to, method, leader=reading.leader, former=reading.running // 10000)
    move = Move(cluster, plan, Request(operations.UPGRADE, request))
    return _propose_move(announcement, move, major.confirmation_question(reading))


def require_no_pending_rollback(cluster: Cluster, to: int) -> None:
    """Raises RequestRefused if a member still keeps the former version from an upgrade to another version than `to`."""
    if cluster.upgrade.keeper and cluster.upgrade.to != to:
        raise RequestRefused(
            f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}, for a rollback of {cluster.scope}",
            hint=f"`pgctl upgrade {cluster.scope} --finish` ends that.",
        )


def propose_rollback(context: CommandContext, scope: str, login: Login, *, dry_run: bool) -> Proposal[Move]:
    """Proposes to roll the cluster back to its former major version, or to follow a rollback that is under way."""
    cluster = context.read_cluster(scope)
    plan = cluster.upgrade
    is_falling_back = plan.open and plan.fallback != ""
    # Without a leader nobody can hand over, so the former leader has to take over with the data that it has.
    if cluster.leader is None and plan.can_fall_back and not is_falling_back:
        return _propose_fallback(context, cluster, dry_run=dry_run)
    if plan.open and plan.is_rollback:
        return _propose_to_follow(cluster)
    members_with_space = rollback.members_with_space(read.read_hosts(context, cluster))
    announcement = rollback.forecast(member_operations.read_picture(context, cluster), members_with_space)
    problems = announcement.problems or major_run.read_blockers(context, cluster, operations.CHECK_ROLLBACK)
    announcement = announcement._replace(problems=problems)
    _require_possible(announcement, "nothing was changed", _LIST_HINT, dry_run=dry_run)
    if not problems:
        obstacles = checks.rollback_obstacles(str(cluster.leader_name), read.read_archive(cluster, login))
        announcement = major.with_costly_findings(announcement, obstacles, Method.LIVE)
        announcement = long_transactions.add(context, announcement, cluster.members, is_stop_later=True)
    move = Move(cluster, plan.reversed(Step.FOLLOWING), Request(operations.ROLL_BACK, RollBack(members_with_space)))
    return _propose_move(announcement, move, f"Roll {scope} back to its former major version?")


def _propose_fallback(context: CommandContext, cluster: Cluster, *, dry_run: bool) -> Proposal[Move]:
    """Proposes that the former leader, with the former version, take over from a lost primary of the new version."""
    plan = cluster.upgrade
    problems = major_run.read_blockers(context, cluster, operations.FALL_BACK, plan.leader)
    announcement = rollback.forecast_fallback(cluster)._replace(problems=problems)
    _require_possible(announcement, "nothing was changed", "`pgctl explain` says why there is no leader.", dry_run=dry_run)
    move = Move(cluster, plan.fallen_back(FORCED, ""), Request(operations.FALL_BACK, DryRun(dry_run=False), plan.leader))
    question = f"Give up what only {plan.new_primary} has, and fall back to PostgreSQL {plan.former}?"
    return _propose_move(announcement, move, question)


def _propose_to_follow(cluster: Cluster) -> Proposal[Move]:
    return _propose_move(major.forecast_under_way(cluster), Move(cluster, cluster.upgrade), question="")


def _propose_move(announcement: Announcement, move: Move, question: str) -> Proposal[Move]:
    announcement = _resting_on(announcement, move.cluster, question, major_run.title(move.cluster.scope, move.plan))
    if not move.plan.is_rollback:
        advice = f"Once PostgreSQL {move.plan.to} serves, gather its statistics with {post_upgrade.ANALYZE_COMMAND}."
        if move.plan.method == IN_PLACE:
            advice += f" {post_upgrade.REINDEX_ADVICE}."
        announcement = announcement._replace(changes=(*announcement.changes, post_upgrade.STATISTICS), if_unfinished=advice)
    return Proposal(announcement, move)


def propose_cancellation(context: CommandContext, scope: str, *, dry_run: bool) -> Proposal[Cluster]:
    """Proposes to cancel the upgrade or rollback under way. It asks only on a terminal: only the work so far is lost."""
    cluster = context.read_cluster(scope)
    if not cluster.upgrade.open:
        return Proposal(Announcement("cancellation"), cluster)
    problems = major_run.read_blockers(context, cluster, operations.CANCEL)
    announcement = major.forecast_cancel(member_operations.read_picture(context, cluster))._replace(problems=problems)
    _require_possible(announcement, "nothing was cancelled", "`pgctl list` shows how it stands.", dry_run=dry_run)
    return Proposal(
        _resting_on(announcement, cluster, f"Cancel it for {scope}?" if prompt.is_interactive() else ""), cluster
    )


def propose_finish(context: CommandContext, scope: str, *, dry_run: bool) -> Proposal[Cluster]:
    """Proposes to remove the former version. It asks only on a terminal, because scripts call it without --force."""
    cluster = context.read_cluster(scope)
    picture = member_operations.read_picture(context, cluster)
    announcement = major.forecast_finish(picture, read.read_hosts(context, cluster))
    _require_possible(announcement, "nothing was removed", "`pgctl list` shows how it stands.", dry_run=dry_run)
    question = f"Finish the upgrade of {scope}?" if announcement.steps and prompt.is_interactive() else ""
    changes = (major_run.END_OF_ROLLBACK, major_run.REMOVAL) if cluster.upgrade.keeper else (major_run.REMOVAL,)
    return Proposal(_resting_on(announcement, cluster, question, *changes), cluster)


def _resting_on(announcement: Announcement, cluster: Cluster, question: str, *changes: str) -> Announcement:
    """Returns the announcement with its question, and with the premises that the leader and the plan in the DCS stay."""
    stored_move = major_run.title(cluster.scope, cluster.upgrade) if cluster.upgrade.to else ""
    premises = {**leader_premise(cluster), "the last change of version": stored_move, **announcement.premises}
    return announcement._replace(question=question, premises=premises, changes=changes, cluster=cluster)


def _require_possible(announcement: Announcement, refusal: str, hint: str, *, dry_run: bool) -> None:
    if announcement.problems and not dry_run:
        raise RequestRefused(refusal, detail="; ".join(announcement.problems), hint=hint)
