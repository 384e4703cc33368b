"""Chooses the recovery target, the member and the backup for `pgctl recover`, and announces the recovery.

`to` is the recovery target. `only` means that one member is restored for reading, and is not promoted.
"""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import NamedTuple

from pgctl.backup import operations
from pgctl.backup.cli import follow, repetition
from pgctl.backup.cli.follow import Recovery
from pgctl.backup.operations import Target
from pgctl.backup.rules import catalog, served
from pgctl.backup.rules.catalog import Backup
from pgctl.cli import target
from pgctl.cli.changes.record import SUCCESSFUL
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import dcs_poll, survey
from pgctl.cli.output import times
from pgctl.cli.procedures import member_operations, permission
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.member_operations import LONGEST
from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import Member, Role, State
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import NO_LOSS, NO_WAIT, Announcement, Cost, WritesWait, leader_premise
from pgctl.model.overview.forecast import measured_downtime
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import lsns
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, RequestRefused, TimeIsUp, UsageError
from pgctl.primitives.units import Wall, show_bytes, show_count, show_duration, show_list
from pgctl.verdict import stop_costs


class RecoveryPlan(NamedTuple):
    """What a member restores from, and how much was written since the backup."""

    archive: str
    backup: Backup
    replay_bytes: int
    """The estimated bytes of WAL to replay."""
    lost_bytes: int
    """The estimated bytes of WAL that were written after the target time."""
    target_age_s: float
    abandoned_timeline: int = 0
    """The timeline of the target, if a later recovery has abandoned it; else 0."""
    checked: str = ""
    """What a dry run has read of the archive."""


def parse_target(context: CommandContext, text: str) -> datetime:
    """Parses the target time. Raises UsageError unless it is a time in the past."""
    now = context.local_time()
    moment = times.parse_past(text, now)
    if moment is None or moment >= now:
        raise UsageError(f'"{text}" is not in the past', hint=f"It is {times.to_text(now)} now.")
    return moment.astimezone()


def propose(
    context: CommandContext, scope: str | None, name: str | None, to: datetime, *, only: bool, dry_run: bool, is_asked: bool
) -> Proposal[Recovery]:
    """Reads the cluster, chooses the member and the backup, and checks that the recovery is possible. Raises PgctlError.

    `is_asked` is false if --force or --yes takes the place of the user's answer.
    """
    cluster = context.read_cluster(scope)
    reading = survey.ask_members(context, cluster, poll_dcs=dcs_poll.skip)
    statuses = reading.answers
    acting_leader.require_dcs(cluster, statuses)
    # An only member that is still recovering is only waited for, which loses nothing more.
    is_under_way = has_only_leader(cluster) and any(follow.has_recovery_target(status, to) for status in statuses)
    warnings = () if only or is_under_way else repetition.check(cluster, to, context.clock.wall(), is_asked=is_asked)
    lost = {name for name, member in reading.picture.members.items() if member.source is Source.NONE}
    candidates = select_members(cluster, statuses, name, to, only=only, lost=lost)
    member, recovery_plan = _first_with_backup(context, cluster, candidates, statuses, to)
    if dry_run:
        permission.check(context, (member,), operations.RECOVER.path)
    # The events are read before the status, so a recovery that the status shows cannot have its event among them.
    (explanation,) = member_operations.explain(context, member)
    (status,) = member_operations.ask_status(context, [member])
    is_resumed = follow.has_recovery_target(status, to)
    if is_resumed and cluster.settings.pause and status.state == State.STOPPED and explanation.running_job is None:
        raise RequestRefused(
            f"{member.name} has these data, but its server is stopped, and stays so in maintenance mode",
            hint=f"Run `pgctl restart {cluster.scope} {member.name}`, and then this command again.",
        )
    if not explanation.answered or not status.answered:
        raise PgctlError(f"{member.name} did not say what it is doing", hint="`pgctl list` shows the members.")
    if recovery_plan is None and not is_resumed:  # it had these data a moment ago
        raise RequestRefused(
            f"the recovery of {member.name} to this target has just ended, so nothing was changed",
            hint=f"`pgctl history {cluster.scope}` shows its result.",
        )
    if is_resumed:
        recovery_plan = None
    event = follow.last_recovery_event(explanation)
    backup_size = recovery_plan.backup.size if recovery_plan else 0
    recovery = Recovery(cluster, member, to, only, is_resumed, event.at if event else "", backup_size)
    if not only:
        check_handover(context, cluster, member, to, backup_size)
    elif not is_resumed:
        _require_other_copy(cluster, status, statuses)
    if dry_run and recovery_plan is not None:
        recovery_plan = check_archive(context, member, to, recovery_plan)
    announcement = announce(recovery, recovery_plan, status.report.restored_to or "", lost)._replace(warnings=warnings)
    if not only:
        announcement = announcement._replace(writes=measured_downtime(cluster.event_history, EventKind.SWITCHOVER))
    if not recovery.is_on_leader:
        how_long = f"from the moment when {member.name} stops until a standby streams again"
        announcement = stop_costs.of_replacing_data(announcement, reading, (member.name,), how_long)
    return Proposal(announcement, recovery)


def _first_with_backup(
    context: CommandContext, cluster: Cluster, candidates: Sequence[Member], statuses: Collection[PeerStatus], to: datetime
) -> tuple[Member, RecoveryPlan | None]:
    """Returns the first candidate that finds a backup, with its plan, or without one if it has the target's data already.

    Raises the error of the first candidate if none finds one.
    """
    failures: dict[str, PgctlError] = {}
    for member in candidates:
        if any(status.name == member.name and follow.has_recovery_target(status, to) for status in statuses):
            return member, None
        try:
            recovery_plan = make(context, cluster, member, to)
        except TimeIsUp:
            raise
        except PgctlError as error:
            failures[member.name] = error
            continue
        context.warn(*(f"{name} is passed over: {error}" for name, error in failures.items()))
        return member, recovery_plan
    raise next(iter(failures.values()))


def _require_other_copy(cluster: Cluster, status: PeerStatus, statuses: Collection[PeerStatus]) -> None:
    """Raises RequestRefused if the member with this `status` may have the last copy of some commits."""
    has_no_commits = status.role == Role.UNINITIALIZED or bool(status.report.restored_to)
    leader_serves = any(served.serves_as_leader(other) for other in statuses if other.name == cluster.leader_name)
    if not has_no_commits and not leader_serves:
        raise RequestRefused(
            f"{status.name} may have the last copy of some commits, so nothing was changed",
            detail=f"the leader, {cluster.leader_name}, does not serve" if cluster.leader else "there is no leader",
            hint="Wait until there is a primary again, or restore on a member without data. `pgctl status` says more.",
        )


def select_members(
    cluster: Cluster,
    statuses: Collection[PeerStatus],
    name: str | None,
    to: datetime,
    *,
    only: bool,
    lost: Collection[str] = (),
) -> list[Member]:
    """Returns the members to restore on, the best first: the named one, one with that data already, the one least needed.

    The leader is chosen only if no other member has a key. Those in `lost` are unreachable. Raises PgctlError.
    """
    if has_only_leader(cluster) and not only and name in (None, cluster.leader_name):
        return [cluster.members[0]]
    already_recovering = {status.name for status in statuses if follow.has_recovery_target(status, to)}
    standbys = [member for member in cluster.members if member.name not in (cluster.leader_name, *lost)]
    # The tag nofailover rules a member out only if it is to be promoted, and does not have the target yet.
    eligible = [member for member in standbys if member.name in already_recovering or only or not member.tags.nofailover]
    way_to_a_member = "Add one that can be promoted: see docs/how-to/members.md."
    if lost_standbys := sorted(set(lost) - {cluster.leader_name}):
        way_to_a_member = f"Bring {show_list(lost_standbys)} back, or add a member: see docs/how-to/members.md."
    if name is not None:
        (member,) = target.select_members(cluster, (name,))
        if member not in eligible:
            if name == cluster.leader_name:
                reason = "is the leader, and continues to serve"
            else:
                reason = cluster.why_tagged(name, "nofailover") if member in standbys else "is unreachable"
            hint = f"Others are {', '.join(standby.name for standby in eligible)}." if eligible else way_to_a_member
            raise PgctlError(f"{name} {reason}", hint=hint)
        return [member]
    if not eligible:
        raise PgctlError("no member can be restored beside the leader", hint=way_to_a_member)
    answering = {status.name for status in statuses if status.answered}  # a server may outlive its agent

    def unsuitability(member: Member) -> tuple[bool, bool, bool, str]:
        """Is lowest for a member that has the target already, answers, and is no synchronous standby."""
        return (
            member.name not in already_recovering,
            member.name not in answering,
            cluster.sync.lists(member.name),
            member.name,
        )

    return sorted(eligible, key=unsuitability)


def has_only_leader(cluster: Cluster) -> bool:
    """Whether the leader is the only member. It then restores beside its running server, and switches to that data."""
    return [member.name for member in cluster.members] == [cluster.leader_name]


def make(context: CommandContext, cluster: Cluster, member: Member, to: datetime) -> RecoveryPlan:
    """Chooses the backup and estimates the WAL. Raises PgctlError if no backup is old enough."""
    failure_message = f"{member.name} did not list its backups"
    backup_list = member_operations.ask(context, member, operations.LIST_FOR_TARGET, Target(to), otherwise=failure_message)
    # The archive may hold backups of other clusters. One whose system identifier is unknown (empty) is kept.
    cluster_backups = [backup for backup in backup_list.backups if backup.identifier in ("", cluster.known_identifier)]
    current_history = catalog.current_history(cluster)
    # The timeline history that leads to the target.
    history = backup_list.history or current_history
    backup = catalog.choose(cluster_backups, to, history)
    now = context.clock.wall()
    if backup is None:
        oldest = catalog.oldest(cluster_backups, history)
        count = len(cluster_backups) or "no"
        abandoned = [each.label for each in cluster_backups if not catalog.is_in_history(each, history)]
        unusable = f"; changes of an abandoned timeline are in {', '.join(abandoned)}" if abandoned else ""
        raise PgctlError(
            f"there is no backup from before {times.to_exact_text(to)}",
            detail=f"{backup_list.archive}, as {member.name} sees it, has {count} backups of {cluster.scope}{unusable}",
            hint=f"The earliest possible recovery target is {_show_local_time(oldest.ended)}." if oldest else "",
        )
    # The WAL from the end of the backup to the leader's last known position.
    written_bytes = lsns.lag(cluster.status.optime, backup.end_lsn)
    backup_age_s = max(1.0, now - backup.ended)
    target_age_s = now - to.timestamp()
    # The estimate assumes that WAL was written at an even rate since the backup.
    lost_bytes = round(written_bytes * min(1.0, target_age_s / backup_age_s))
    return RecoveryPlan(
        archive=backup_list.archive,
        backup=backup,
        replay_bytes=written_bytes - lost_bytes,
        lost_bytes=lost_bytes,
        target_age_s=target_age_s,
        abandoned_timeline=history.timeline if history.timeline < current_history.timeline else 0,
    )


def check_archive(context: CommandContext, member: Member, to: datetime, plan: RecoveryPlan) -> RecoveryPlan:
    """Has the member read the backup and the WAL, and adds to the plan what it read. Raises PgctlError, OutcomeUnknown.

    The same request is repeated until the answer has a result (`segments`) or an error instead of a `progress`.
    """
    # `check` is the name by which the member recognizes the repeated request. The current time serves as a unique one.
    request = Target(to, check=str(context.clock.wall()))
    failure_message = f"{member.name} did not check the archive"
    deadline = context.deadline(LONGEST)
    while context.clock.now() < deadline:
        answer = member_operations.ask(context, member, operations.CHECK_ARCHIVE, request, otherwise=failure_message)
        if answer.segments is not None:
            wal = f"the WAL up to the target ({show_count(answer.segments, 'segment')})"
            checked = f"the backup, and {wal}" if answer.backup_verified else f"{wal}, but not the backup's files"
            # The member may have fallen back to the other repository, and so to another backup.
            return plan._replace(
                archive=answer.archive or plan.archive, backup=answer.backup or plan.backup, checked=checked
            )
        if answer.progress is None:
            raise PgctlError(answer.error or failure_message, detail=answer.detail or "", hint=answer.hint or "")
        context.print_status(f"{member.name}: {answer.progress}")
    raise OutcomeUnknown(f"the wait for {member.name} to check the archive timed out")


def check_handover(context: CommandContext, cluster: Cluster, member: Member, to: datetime, needed_bytes: int) -> None:
    """Checks that the leader could hand over, and has `needed_bytes` free for a copy of the data. Raises PgctlError."""
    leader = cluster.leader_member
    if leader is None:
        raise PgctlError("there is no leader to hand over", hint="`pgctl explain` says why.")
    request = FailoverRequest(leader=None, candidate=member.name, restored_to=to.isoformat())
    result = member_operations.call(context, leader, operations.CHECK_HANDOVER, request)
    if result.outcome not in SUCCESSFUL:
        raise PgctlError(f"{cluster.scope} cannot be recovered now", detail=f"{leader.name}: {result.text}")
    (status,) = member_operations.ask_status(context, [leader])
    space = (status.report.disk or {}).get("data")
    free = space.free if space else None
    if free is not None and free < needed_bytes:
        raise PgctlError(
            f"the disk of {leader.name} has no space for a base backup beside today's data, which is kept there",
            detail=f"{show_bytes(free)} are free, and {show_bytes(needed_bytes)} are needed",
            hint="Free disk space there, or first switch over to a member that has more: `pgctl switchover`.",
        )


def announce(
    recovery: Recovery, plan: RecoveryPlan | None, former_target: str = "", lost: Collection[str] = ()
) -> Announcement:
    """Returns what the recovery would do. `plan` is None if the member has that data already.

    `former_target` is the target of an earlier recovery whose data the member has. The members in `lost` are unreachable.
    """
    cluster = recovery.cluster
    name = recovery.member.name
    target_text = times.to_exact_text(recovery.to)
    announcement = Announcement(
        "recovery",
        (f"{name} has the data of {target_text}, or is on its way there.",),
        premises={**leader_premise(cluster), "the member to restore on": name},
        changes=(recovery.restore_title,),
        if_unfinished=recovery.advice,
        cluster=cluster,
    )
    if plan is not None:
        steps = _describe_restore(plan, name, target_text, is_leader=recovery.is_on_leader)
        data = f"the data of {former_target} on {name}" if former_target else f"the present data of {name}"
        costs = [Cost(f"the loss of {data}")]
        if not recovery.is_on_leader and not _has_other_candidate(cluster, (name, *lost)):
            steps.append("Meanwhile no member can take over from the leader.")
            costs.append(Cost("that no member could take over meanwhile"))
        announcement = announcement._replace(steps=tuple(steps), costs=tuple(costs))
    return _for_reading(announcement, recovery) if recovery.only else _with_handover(announcement, recovery, plan)


def _has_other_candidate(cluster: Cluster, left_out: Collection[str]) -> bool:
    """Returns whether a standby besides these streams, and may be promoted."""
    others = (member for member in cluster.members if member.name not in (*left_out, cluster.leader_name))
    return any(membership.is_streaming(member) and not member.tags.nofailover for member in others)


def _for_reading(announcement: Announcement, recovery: Recovery) -> Announcement:
    """Returns the announcement of the restore, with what it means that only this member is restored."""
    cluster = recovery.cluster
    name = recovery.member.name
    return announcement._replace(
        steps=(*announcement.steps, f"{cluster.scope} continues without {name}, which can be read from."),
        writes=WritesWait(NO_WAIT),
        loss=NO_LOSS,
        keeps_commits=True,
        question="" if recovery.is_resumed else f"Restore {name}?",
    )


def _with_handover(announcement: Announcement, recovery: Recovery, plan: RecoveryPlan | None) -> Announcement:
    """Returns the announcement of the restore, with what it means that the whole cluster continues from there."""
    cluster = recovery.cluster
    leader = cluster.leader_name
    target_text = times.to_exact_text(recovery.to)
    handover = (
        "starts on that data." if recovery.is_on_leader else f"{recovery.member.name} is promoted. All others follow it."
    )
    loss = f"Everything that was written after {target_text} will be lost, up to the moment when {leader} stops."
    if plan is not None and not plan.abandoned_timeline:
        loss += f" That is about {show_bytes(plan.lost_bytes)} of WAL."
    if cluster.status.consumers.primary:
        loss += " Any logical slots will be lost, and any subscriptions will be disabled."
    silent = sorted(membership.silent_members(cluster))
    return announcement._replace(
        steps=(
            *announcement.steps,
            f"After that, {leader} stops and {handover}",
            *(f"{name} does not report to the DCS, and may serve today's data until it does." for name in silent),
            f"Today's data is kept on {leader}, beside its data directory.",
        ),
        loss=loss,
        question=f"Recover {cluster.scope} to {target_text}?",
        # Another recovery of a cluster's only member changes the timeline, and not the leader.
        premises={**announcement.premises, "the timeline": str(catalog.current_history(cluster).timeline)},
        changes=announcement.changes if recovery.is_on_leader else (*announcement.changes, recovery.handover_title),
    )


def _describe_restore(plan: RecoveryPlan, name: str, target_text: str, *, is_leader: bool) -> list[str]:
    """Returns the lines of the announcement that say from which backup and which WAL the member gets its data."""
    size = f", {show_bytes(plan.backup.size)}" if plan.backup.size else ""
    replaced = "beside its running server" if is_leader else "in place of its present data"
    lines = [
        f"{name} gets the data of {target_text} ({show_duration(plan.target_age_s)} ago), {replaced}:",
        f"  backup  {plan.backup.label} of {_show_local_time(plan.backup.ended)}{size}, in {plan.archive}",
    ]
    if plan.abandoned_timeline:  # the estimate of the WAL holds only for the current timeline
        lines.append(f"  WAL     of timeline {plan.abandoned_timeline}, which served then and was left by a later recovery")
    else:
        lines.append(f"  WAL     about {show_bytes(plan.replay_bytes)} from the archive")
    if plan.checked:
        lines.append(f"  checked {plan.checked}")
    return lines


def _show_local_time(seconds: float) -> str:
    return times.to_text(times.local_time(Wall(seconds)))
