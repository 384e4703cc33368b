"""`pgctl restart`: restart servers one after another, the standbys' first and the leader's last."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import click

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, leader_restart
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.output import times
from pgctl.cli.output.formats import Format
from pgctl.model.cluster import Cluster
from pgctl.model.forecast import Forecast, of_restart
from pgctl.model.member import Member, State
from pgctl.model.values.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.primitives.errors import ExitCode, RequestRefused, StoreUnreachable, UsageError
from pgctl.primitives.units import Instant, Seconds, parse_int, parse_seconds
from pgctl.rest import schema

_ASK_AGAIN = Seconds(0.3)
"""Time until a member that has just accepted another request reports in the DCS that it restarts."""
_POLL_INTERVAL = 5.0
_IN_TRANSITION = frozenset({State.RESTARTING, State.STOPPING, State.STARTING})


@dataclass(frozen=True, slots=True)
class RestartOptions:
    """Which servers, when, and on which conditions."""

    any_one: bool
    version: str | None
    pending: bool
    timeout: str | None
    force: bool
    switchover: bool = False
    scheduled_at: datetime | None = None


@options.command("restart")
@options.cluster_and_members
@options.role()
@click.option("--any", "any_one", is_flag=True, help="Only one server: a standby's if there is any.")
@options.scheduled
@click.option("--pg-version", "version", metavar="X.Y", help="Only servers older than this version of PostgreSQL.")
@click.option("--pending", is_flag=True, help="Only servers that need a restart for changed settings.")
@click.option("--switchover", is_flag=True, help="Switch over first: the leader's server restarts as a standby.")
@click.option("--timeout", metavar="SECONDS", help="How long a server may take to start.")
@options.dry_run
@options.force
@click.option("-v", "--verbose", is_flag=True, help="With --pending --force: print successful restarts, too.")
def restart(
    context: CommandContext,
    words: tuple[str, ...],
    role: str,
    scheduled: str | None,
    dry_run: bool,
    verbose: bool,
    **options: Any,
) -> ExitCode:
    """Restart the servers, the leader's last.

    The named members, by default all, restart one after another. A member that does not answer is skipped. If a server does
    not start again, the rest are not restarted. For cron: `pgctl restart --pending --force` prints nothing unless something
    went wrong.
    """
    at = times.parse(scheduled, context.local_time())
    wanted = RestartOptions(scheduled_at=at, **options)
    _check_timeout(wanted.timeout)
    cluster, names = target.read_target(context, words)
    members = select_members(cluster, target.select_members(cluster, names, role), wanted)
    for_cron = wanted.pending and wanted.force and not verbose
    context.quiet = for_cron and context.output_format is Format.PRETTY and not sys.stdout.isatty()
    if not members:
        context.print_message(
            "No restart is pending." if wanted.pending else f"{cluster.scope} has no member with the role {role}."
        )
        context.print_output(member_operations.render((), already_printed=True))
        return ExitCode.DONE if wanted.pending else ExitCode.FAILED
    if dry_run:
        return context.print_output(forecast.render(cluster.scope, _forecast(context, cluster, members, wanted)))
    if not wanted.force:
        forecast.confirm(context, cluster, question(members, wanted, cluster.leader_name))
    results = _restart(context, cluster, members, wanted)
    return context.print_output(member_operations.render(results, already_printed=True))


def _check_timeout(text: str | None) -> None:
    try:
        valid = text is None or parse_seconds(text) > 0
    except ValueError:
        valid = False
    if not valid:
        raise UsageError("--timeout must be a positive number of seconds", hint="Such as 60, 60s or 5min.")


def select_members(cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> tuple[Member, ...]:
    """Returns the members in the order of their restarts.

    Raises UsageError for --scheduled in maintenance mode or with --switchover. Raises RequestRefused if a parameter requires
    the leader to restart without a switchover.
    """
    if options.scheduled_at is not None and options.switchover:
        raise UsageError("--switchover and --scheduled exclude each other", hint="Schedule a `pgctl switchover`.")
    if options.scheduled_at is not None and cluster.settings.pause:
        raise UsageError("a restart cannot be scheduled in maintenance mode", hint="Use `pgctl resume` first.")
    # at a later time the agent itself checks whether a restart is pending
    all_of_them = not options.pending or options.scheduled_at is not None
    ordered = restart_order(cluster, [member for member in members if member.pending_restart or all_of_them])
    selected = ordered[:1] if options.any_one else ordered
    leader = cluster.leader_member
    if options.switchover and leader in selected and (names := shrinking(leader)):
        raise RequestRefused(
            f"{', '.join(names)} shrinks, and no standby may have less of it than the leader",
            hint=f"Restart {leader.name} in its place, without --switchover.",
        )
    return selected


def restart_order(cluster: Cluster, members: Sequence[Member]) -> tuple[Member, ...]:
    """Sorts standbys by name, then the leader. The leader comes first if a parameter is `shrinking`."""
    leader_first = bool(shrinking(cluster.leader_member))
    return tuple(sorted(members, key=lambda member: ((member.name == cluster.leader_name) != leader_first, member.name)))


def shrinking(leader: Member | None) -> tuple[str, ...]:
    """Returns the parameters that are about to be lowered, and that must not be lower on a standby than on the leader."""
    reasons = leader.pending_restart_reason if leader else ()
    return tuple(reason.name for reason in reasons if _shrinks(reason.name, reason.old, reason.new))


def _shrinks(name: str, old: str, new: str) -> bool:
    try:
        return name in NOT_BELOW_PRIMARY and parse_int(new) < parse_int(old)
    except ValueError:
        return False


def question(members: Sequence[Member], options: RestartOptions, leader: str | None = None) -> str:
    names = ", ".join(member.name for member in members)
    order = " in this order" if len(members) > 1 and not options.scheduled_at else ""
    moves = options.switchover and leader in {member.name for member in members}
    handover = f"; {leader} switches over first" if moves else ""
    return f"Restart {names}{order}{_when(options)}{_conditions(options)}{handover}?"


def _when(options: RestartOptions) -> str:
    return f" at {times.to_text(options.scheduled_at)}" if options.scheduled_at else ""


def _conditions(options: RestartOptions) -> str:
    pending = " if a restart is pending then" if options.pending and options.scheduled_at else ""
    return pending + (f" if older than {options.version}" if options.version else "")


def _forecast(context: CommandContext, cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> Forecast:
    """The answer to --dry-run."""
    unready = forecast.unready(context, members, busy=options.scheduled_at is None)
    if options.scheduled_at and not options.force:
        scheduled = [member.name for member in members if member.scheduled_restart]
        unready = {**dict.fromkeys(scheduled, "has another restart scheduled, which --force replaces"), **unready}
    found = of_restart(cluster, members, unready, _when(options), _conditions(options), moves=options.switchover)
    if not options.switchover or cluster.leader_member not in members:
        return found
    why = leader_restart.blocker(context, cluster, member_operations.ask_cluster(context, cluster))
    return found._replace(problems=(*found.problems, why)) if why is not None else found


def _restart(
    context: CommandContext, cluster: Cluster, members: Sequence[Member], options: RestartOptions
) -> list[MemberResult]:
    """Restarts the members one after another, and prints each result."""
    settings = cluster.settings
    start_timeout = parse_seconds(options.timeout) if options.timeout else settings.primary_start_timeout
    timeout = member_operations.longest_restart(settings, start_timeout)
    results: list[MemberResult] = []
    others: set[str] = set()
    down: str | None = None
    for place, member in enumerate(members):
        if down is not None:
            result = MemberResult(member.name, RequestOutcome.SKIPPED, f"because {down} did not come up again")
        else:
            member_operations.announce_restart(context, member.name, [later.name for later in members[place + 1 :]])
            if options.force and options.scheduled_at and member.scheduled_restart:
                member_operations.call(context, member, "DELETE", schema.RESTART)
            result = _restart_in_turn(context, cluster.scope, member, options, timeout, others)
            down = member.name if left_down(result) else None
        results.append(result)
        if not (options.force and options.pending and result.outcome not in SUCCESSFUL):
            context.print_message(member_operations.describe(result))
    return results


def _restart_in_turn(
    context: CommandContext,
    scope: str,
    member: Member,
    options: RestartOptions,
    timeout: float,
    others: set[str],
) -> MemberResult:
    """Restarts a member once no other server restarts. With `pending` it waits for a member that is already restarting.

    Runs that begin at the same time, such as cron jobs on each host, thus go through the members together. Each run asks the
    same member, which restarts once and answers the other runs that nothing is pending. `others` collects the members that
    this run saw restart on another request.
    """
    until = context.clock.now() + timeout
    while True:
        if not options.scheduled_at and (down := _await_others(context, scope, until, others)) is not None:
            return MemberResult(member.name, RequestOutcome.SKIPPED, f"because {down} did not come up again")
        if options.switchover:
            moved = leader_restart.restart(
                context, scope, member, Instant(until), pending=options.pending, version=options.version
            )
            if moved is not None:
                return moved
        result = member_operations.call(context, member, "POST", schema.RESTART, request_body(options), timeout)
        result = explain_result(result, options)
        if not options.pending or "already in progress" not in result.text or context.clock.now() >= until:
            return result
        others.add(member.name)
        context.clock.sleep(_ASK_AGAIN)


def _await_others(context: CommandContext, scope: str, until: float, others: set[str]) -> str | None:
    """Waits until no server restarts. Returns a member that is not up in time, else None, also without the DCS."""
    while True:
        try:
            cluster = context.read_cluster(scope)
        except StoreUnreachable:
            return None
        others |= {member.name for member in cluster.members if member.state == State.RESTARTING}
        not_running = [member for member in cluster.members if member.name in others and member.state != State.RUNNING]
        in_transition = [member.name for member in not_running if member.state in _IN_TRANSITION]
        left = until - context.clock.now()
        if left <= 0 or not in_transition:
            return not_running[0].name if not_running else None
        for name in in_transition:
            context.print_progress(name, "restarts on another request, and is waited for")
        context.wait_for_change(cluster, min(left, _POLL_INTERVAL))


def request_body(options: RestartOptions) -> dict[str, object]:
    fields = {
        "restart_pending": True if options.pending else None,
        "postgres_version": options.version,
        "schedule": options.scheduled_at.isoformat() if options.scheduled_at else None,
        "timeout": options.timeout,
    }
    return {name: value for name, value in fields.items() if value is not None}


def explain_result(result: MemberResult, options: RestartOptions) -> MemberResult:
    """Rewords an answer. Unmet conditions leave nothing to do, which is not a failure."""
    if result.outcome is RequestOutcome.SCHEDULED and options.scheduled_at:
        return result._replace(text=f"restarts at {times.to_text(options.scheduled_at)}")
    if result.status == 503 and "conditions are not satisfied" in result.text:
        return result._replace(outcome=RequestOutcome.ALREADY, text="nothing to do: the conditions are not met")
    if result.status == 409:
        return result._replace(text="another restart is scheduled; --force replaces it")
    return result


def left_down(result: MemberResult) -> bool:
    """Whether the server may have been stopped and not started again."""
    failed = "restart failed" in result.text or "still starting" in result.text
    return (result.outcome is RequestOutcome.FAILED and failed) or result.outcome is RequestOutcome.UNKNOWN
