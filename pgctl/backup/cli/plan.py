"""Chooses the time, the member and the backup before the user is asked. A refusal says which times are possible."""

import shlex
from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from pgctl.backup import operations
from pgctl.backup.cli import follow
from pgctl.backup.operations import Target
from pgctl.backup.rules import catalog
from pgctl.backup.rules.catalog import Backup
from pgctl.cli import target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.cli.operations.member_operations import LONGEST
from pgctl.cli.output import times
from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import Member
from pgctl.model.overview.forecast import NO_LOSS, NO_WAIT, Forecast, WritesWait, measured_downtime
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal import lsns
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, UsageError
from pgctl.primitives.units import Wall, show_bytes, show_count, show_duration


class RecoveryPlan(NamedTuple):
    """What a member restores from, and how much was written since the backup."""

    archive: str
    backup: Backup
    wal: int
    """The estimated bytes of WAL to replay."""
    lost: int
    """The estimated bytes of WAL that were written after the target time."""
    ago: float
    abandoned: int = 0
    """The timeline of the target, if a later recovery has left it."""
    checked: str = ""
    """What a dry run has read of the archive."""


def parse_target(context: CommandContext, text: str) -> datetime:
    """Parses the target time. Raises UsageError unless it is a time in the past."""
    now = context.local_time()
    found = times.parse_past(text, now)
    if found is None or found >= now:
        raise UsageError(f'"{text}" is not in the past', hint=f"It is {times.to_text(now)} now.")
    return found.astimezone()


def resume_command(scope: str, member: Member, to: datetime, *, only: bool) -> str:
    """Returns the command that continues this recovery. Its time is absolute, because `30 minutes ago` would move."""
    words = ["pgctl", "recover", scope, "--to", to.isoformat(), "--member", member.name, *(["--only"] if only else [])]
    return f"`{shlex.join(words)}`"


def select_member(
    cluster: Cluster, statuses: Collection[PeerStatus], name: str | None, to: datetime, *, only: bool
) -> Member:
    """Chooses the member to restore on: the named one, else one that has that data already, else the one least needed.

    The leader is chosen only if it is the only member. Raises PgctlError.
    """
    if has_only_leader(cluster) and not only and name in (None, cluster.leader_name):
        return cluster.members[0]
    holds = {status.name for status in statuses if follow.has_recovery_target(status, to)}
    others = [member for member in cluster.members if member.name != cluster.leader_name]
    able = [member for member in others if member.name in holds or only or not member.tags.nofailover]
    if name is not None:
        (member,) = target.select_members(cluster, (name,))
        if member not in able:
            why = cluster.why_tagged(name, "nofailover") if member in others else "is the leader, and continues to serve"
            hint = f"Others are {', '.join(each.name for each in able)}." if able else "Add a member to restore on."
            raise PgctlError(f"{name} {why}", hint=hint)
        return member
    if not able:
        raise PgctlError(
            "no member can be restored beside the leader", hint="Add one that can be promoted: see docs/how-to/members.md."
        )
    answering = {status.name for status in statuses if status.answered}  # a key outlives its member

    def rank(member: Member) -> tuple[bool, bool, bool, str]:
        return member.name not in holds, member.name not in answering, cluster.sync.lists(member.name), member.name

    return min(able, key=rank)


def has_only_leader(cluster: Cluster) -> bool:
    """Whether the leader is the only member. It then restores beside its running server, and switches to that data."""
    return [member.name for member in cluster.members] == [cluster.leader_name]


def make(context: CommandContext, cluster: Cluster, member: Member, to: datetime) -> RecoveryPlan:
    """Chooses the backup and estimates the WAL. Raises PgctlError if no backup is old enough."""
    failed = f"{member.name} did not list its backups"
    found = member_operations.ask(context, member, operations.LIST_FOR_TARGET, Target(to), otherwise=failed)
    own = [backup for backup in found.backups if backup.identifier in ("", cluster.known_identifier)]
    present = catalog.current_history(cluster)
    line = found.line or present
    backup = catalog.choose(own, to, line)
    now = context.clock.wall()
    if backup is None:
        first = catalog.oldest(own, line)
        raise PgctlError(
            f"there is no backup from before {times.to_exact_text(to)}",
            detail=f"{found.archive}, as {member.name} sees it, has {len(own) or 'no'} backups of {cluster.scope}",
            hint=f"The earliest possible recovery target is {_local(first.ended)}." if first else "",
        )
    written = lsns.lag(cluster.status.optime, backup.end_lsn)
    age = max(1.0, now - backup.ended)
    since = now - to.timestamp()
    lost = round(written * min(1.0, since / age))
    return RecoveryPlan(
        found.archive, backup, written - lost, lost, since, line.timeline if line.timeline < present.timeline else 0
    )


def check_archive(context: CommandContext, member: Member, to: datetime, plan: RecoveryPlan) -> RecoveryPlan:
    """Has the member read the backup and the WAL, and adds to the plan what it read. Raises PgctlError, OutcomeUnknown."""
    request = Target(to, check=str(context.clock.wall()))
    failed = f"{member.name} did not check the archive"
    deadline = context.deadline(LONGEST)
    while context.clock.now() < deadline:
        answer = member_operations.ask(context, member, operations.CHECK_ARCHIVE, request, otherwise=failed)
        if answer.backups is not None:
            return plan._replace(checked=f"nothing: the agent of {member.name} is too old for that")
        if answer.segments is not None:  # it may have gone on to the other repository
            wal = f"the WAL up to the target ({show_count(answer.segments, 'segment')})"
            checked = f"the backup, and {wal}" if answer.backup_verified else f"{wal}, but not the backup's files"
            return plan._replace(
                archive=answer.archive or plan.archive, backup=answer.backup or plan.backup, checked=checked
            )
        if answer.progress is None:
            raise PgctlError(answer.error or failed, detail=answer.detail or "", hint=answer.hint or "")
        context.print_status(f"{member.name}: {answer.progress}")
    raise OutcomeUnknown(f"the wait for {member.name} to check the archive timed out")


def check_handover(context: CommandContext, cluster: Cluster, member: Member, to: datetime, needed: int) -> None:
    """Checks that the leader could hand over, and has `needed` bytes free for a copy of the data. Raises PgctlError."""
    leader = cluster.leader_member
    if leader is None:
        raise PgctlError("there is no leader to hand over", hint="`pgctl explain` says why; --only restores all the same.")
    request = FailoverRequest(None, member.name, restored_to=to.isoformat())
    result = member_operations.call(context, leader, operations.CHECK_HANDOVER, request)
    if result.outcome not in member_operations.SUCCESSFUL:
        raise PgctlError(f"{cluster.scope} cannot be recovered now", detail=f"{leader.name}: {result.text}")
    (status,) = member_operations.ask_status(context, [leader])
    space = (status.report.disk or {}).get("data")
    free = space.free if space else None
    if free is not None and free < needed:
        raise PgctlError(
            f"the disk of {leader.name} has no space for a base backup beside today's data, which is kept there",
            detail=f"{show_bytes(free)} are free, and {show_bytes(needed)} are needed",
            hint="Free disk space there, or first switch over to a member that has more: `pgctl switchover`.",
        )


def forecast(cluster: Cluster, member: Member, to: datetime, plan: RecoveryPlan | None, *, only: bool) -> Forecast:
    """Returns what the recovery would do. `plan` is None if the member has that data already."""
    at = times.to_exact_text(to)
    leader = cluster.leader_name
    steps = [f"{member.name} has the data of {at}, or is on its way there."]
    if plan is not None:
        size = f", {show_bytes(plan.backup.size)}" if plan.backup.size else ""
        replaced = "beside its running server" if member.name == leader else "in place of its present data"
        steps = [
            f"{member.name} gets the data of {at} ({show_duration(plan.ago)} ago), {replaced}:",
            f"  backup  {plan.backup.label} of {_local(plan.backup.ended)}{size}, in {plan.archive}",
            f"  WAL     about {show_bytes(plan.wal)} from the archive",
        ]
        if plan.abandoned:
            steps[-1] = f"  WAL     of timeline {plan.abandoned}, which served then and was left by a later recovery"
        steps += [f"  checked {plan.checked}"] if plan.checked else []
    if only:
        steps.append(f"{cluster.scope} continues without {member.name}, which can be read from.")
        return Forecast("recovery", tuple(steps), WritesWait(NO_WAIT), NO_LOSS)
    steps += [
        f"After that, {leader} stops and "
        + ("starts on that data." if member.name == leader else f"{member.name} is promoted. All others follow it."),
        f"Today's data is kept on {leader}, beside its data directory.",
    ]
    lost = f" That is about {show_bytes(plan.lost)} of WAL." if plan is not None and not plan.abandoned else ""
    loss = f"Everything that was written after {at} will be lost, up to the moment when {leader} stops.{lost}"
    return Forecast("recovery", tuple(steps), measured_downtime(cluster.event_history, EventKind.SWITCHOVER), loss)


def _local(seconds: float) -> str:
    return times.to_text(times.local_time(Wall(seconds)))
