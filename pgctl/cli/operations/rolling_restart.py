"""Restarts the servers of one cluster in turn, and says beforehand what that would do."""

import math
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, leader_restart, outcome, patroni_limits, restart_risks
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.output import times
from pgctl.model import restarts, states
from pgctl.model.api_answers import ApiAnswer
from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.forecast import Forecast, cautions, of_restart
from pgctl.model.member import Member, Role, State
from pgctl.model.membership import is_leading
from pgctl.primitives.errors import ExitCode, RequestRefused, StoreUnreachable, UsageError
from pgctl.primitives.units import Instant, Seconds, parse_duration, parse_seconds
from pgctl.rest import operations
from pgctl.rest.operations import Restart

_ASK_AGAIN = Seconds(0.3)
"""Time until a member that has just accepted another request reports in the DCS that it restarts."""
_POLL_INTERVAL = 1.0


@dataclass(frozen=True, slots=True)
class RestartOptions:
    """Which servers, when, and on which conditions."""

    any_one: bool
    version: str | None
    pending: bool
    timeout: str | None
    force: bool
    switchover: bool = False
    insist: bool = False
    scheduled_at: datetime | None = None
    leader_only: bool = False
    """The user has chosen the leader and no standby, so none is expected to try a change before it."""


def await_service(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> ExitCode:
    """Waits until the cluster serves again. One that was down does not come up by a restart of its standbys."""
    names = {result.member for result in results if result.outcome is RequestOutcome.DONE}
    restarted = [member for member in before.members if member.name in names]
    leader = before.leader_member
    had_leader = leader is not None and (is_leading(leader) or leader.state == State.RESTARTING)
    if not had_leader and not any(member == leader or member.role == Role.PRIMARY for member in restarted):
        return ExitCode.DONE
    return outcome.confirm(context, before, [member.name for member in restarted if member.state != State.RUNNING])


def select_members(cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> tuple[Member, ...]:
    """Returns the members in the order of their restarts. A standby may have two: see `restarts.order`.

    Raises UsageError for --scheduled in maintenance mode or with --switchover. Raises RequestRefused if a parameter requires
    the leader to restart without a switchover.
    """
    if options.scheduled_at is not None and options.switchover:
        raise UsageError("--switchover and --scheduled exclude each other", hint="Schedule a `pgctl switchover`.")
    if options.scheduled_at is not None and cluster.settings.pause:
        raise UsageError("a restart cannot be scheduled in maintenance mode", hint="Use `pgctl resume` first.")
    # at a later time the agent itself checks whether a restart is pending
    all_of_them = not options.pending or options.scheduled_at is not None
    ordered = restarts.order(cluster, [member for member in members if all_of_them or restarts.is_due(cluster, member)])
    if options.scheduled_at is not None:
        ordered = tuple({member.name: member for member in ordered}.values())
    selected = ordered[:1] if options.any_one else ordered
    leader = cluster.leader_member
    if options.switchover and leader in selected and (names := restarts.lowers(leader)):
        raise RequestRefused(
            f"{', '.join(names)} shrinks, and no standby may have less of it than the leader",
            hint=f"Restart {leader.name} in its place, without --switchover.",
        )
    return selected


def check_no_failure(cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> None:
    """Raises RequestRefused if a server has failed to start, and others would be restarted with the same settings."""
    exposed = options.pending or any(member.pending_restart and not restarts.has_failed(member) for member in members)
    if exposed and not options.insist and (why := restarts.blocker(cluster)) is not None:
        raise RequestRefused(f"nothing is restarted: {why}", hint="Or remove the cause, and try again with --insist.")


def warnings(
    cluster: Cluster, members: Sequence[Member], options: RestartOptions, down: Mapping[str, str]
) -> tuple[str, ...]:
    """Returns the warnings about members that are down, and about a scheduled switchover that would be replaced."""
    moves = options.switchover and cluster.leader_member in members
    replaced = cautions(cluster, FailoverRequest(cluster.leader_name)) if moves else ()
    return (*restart_risks.warnings(cluster, members, down), *replaced)


def confirm(
    context: CommandContext, cluster: Cluster, members: Sequence[Member], options: RestartOptions, down: Mapping[str, str]
) -> None:
    """Says how long writes will wait and which members are down, and asks. Raises as `prompt.confirm` does."""
    # A host that has just failed keeps its key in the DCS for a ttl, so the agents are asked too.
    silent = {} if options.scheduled_at else forecast.unready(context, cluster.members, busy=False)
    down = {**{name: f"{name} is unreachable" for name in silent}, **down}
    lines = [_expected(cluster, members, options, silent, down).writes.text]
    leader = cluster.leader_member
    standbys = [member for member in cluster.members if member != leader and member.name not in down]
    may_switch = standbys and not options.scheduled_at and not restarts.lowers(leader)
    if leader in members and may_switch and not options.switchover:
        lines.append("With --switchover a standby takes over first, and writes pause only for as long as that takes.")
    risks = warnings(cluster, members, options, down)
    forecast.confirm(context, cluster, question(members, options, cluster.leader_name), *lines, warnings=risks)


def question(members: Sequence[Member], options: RestartOptions, leader: str | None = None) -> str:
    names = ", ".join(member.name for member in members)
    order = " in this order" if len(members) > 1 else ""
    moves = options.switchover and leader in {member.name for member in members}
    handover = f"; {leader} switches over first" if moves else ""
    return f"Restart {names}{order}{_when(options)}{_conditions(options)}{handover}?"


def _when(options: RestartOptions) -> str:
    return f" at {times.to_text(options.scheduled_at)}" if options.scheduled_at else ""


def _conditions(options: RestartOptions) -> str:
    pending = " if a restart is pending then" if options.pending and options.scheduled_at else ""
    return pending + (f" if older than {options.version}" if options.version else "")


def _expected(
    cluster: Cluster, members: Sequence[Member], options: RestartOptions, unready: Mapping[str, str], down: Mapping[str, str]
) -> Forecast:
    """Returns what the restarts would do. Members in `unready` would be skipped, and those in `down` are of no help."""
    expected = of_restart(cluster, members, unready, _when(options), _conditions(options), moves=options.switchover)
    standby = restart_risks.blocks_commits(cluster, members, down)
    if standby is None:
        return expected
    commits = f"Commits will wait while {standby} restarts, because synchronous_mode_strict has no other standby."
    text = f"{expected.writes.text} {commits}" if cluster.leader_member in members else commits
    return expected._replace(writes=expected.writes._replace(text=text))


def predict(
    context: CommandContext, cluster: Cluster, members: Sequence[Member], options: RestartOptions, down: Mapping[str, str]
) -> Forecast:
    """The answer to --dry-run."""
    unready = forecast.unready(context, members, busy=options.scheduled_at is None)
    if options.scheduled_at and not options.force:
        scheduled = [member.name for member in members if member.scheduled_restart]
        unready = {**dict.fromkeys(scheduled, "has another restart scheduled, which --force replaces"), **unready}
    found = _expected(cluster, members, options, unready, down)
    if not options.switchover or cluster.leader_member not in members:
        return found
    why = leader_restart.blocker(context, cluster, member_operations.ask_cluster(context, cluster))
    return found._replace(problems=(*found.problems, why)) if why is not None else found


def run(context: CommandContext, cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> list[MemberResult]:
    """Restarts the members, and once more those standbys of Patroni that a lowered limit has left pending."""
    results = _take_turns(context, cluster, members, options)
    if again := patroni_limits.second_turns(context, cluster, results):
        results += _take_turns(context, cluster, again, replace(options, pending=True, version=None, switchover=False))
    return patroni_limits.verify(context, cluster, results) if options.pending else results


def _take_turns(
    context: CommandContext, cluster: Cluster, members: Sequence[Member], options: RestartOptions
) -> list[MemberResult]:
    """Restarts the members one after another, and prints each result."""
    settings = cluster.settings
    start_timeout = parse_duration(options.timeout) if options.timeout else settings.primary_start_timeout
    timeout = member_operations.longest_restart(settings, start_timeout)
    results: list[MemberResult] = []
    others: set[str] = set()
    why_ended: str | None = None
    for place, member in enumerate(members):
        if why_ended is not None:
            result = MemberResult(member.name, RequestOutcome.SKIPPED, why_ended)
        else:
            later = [each.name for each in members[place + 1 :]]
            member_operations.announce_restart(context, cluster.scope, member.name, later)
            turn = replace(options, pending=True, version=None) if member in members[:place] else options
            if options.scheduled_at:
                result = _schedule(context, cluster.scope, member, options, timeout, in_turn=len(members) > 1)
            else:
                patroni_limits.await_replay(context, cluster, member)
                done = {each.member for each in results if each.outcome is RequestOutcome.DONE}
                result = _restart_in_turn(
                    context, cluster.scope, member, turn, timeout, others, done, last=member.name not in later
                )
            if result.answer is ApiAnswer.WITHDRAWN:
                why_ended = f"the restart of {member.name} was withdrawn"
            elif left_down(result):
                why_ended = f"{member.name} did not come up as configured"
        results.append(result)
        if not (options.force and options.pending and result.outcome not in SUCCESSFUL):
            context.print_message(member_operations.describe(result))
    return results


def _schedule(
    context: CommandContext, scope: str, member: Member, options: RestartOptions, timeout: float, *, in_turn: bool
) -> MemberResult:
    """Schedules the restart of one member. With `in_turn` its agent waits for the members that go before it."""
    assert options.scheduled_at is not None
    if options.force and member.scheduled_restart:
        member_operations.call(context, member, operations.CANCEL_RESTART, None)
    body = request_body(options)
    if in_turn:
        result = explain_result(
            member_operations.restart(context, scope, member, body._replace(in_turn=True), timeout), options
        )
        if result.status != 400:  # which is the answer to an unknown field
            sentence = (
                f"The server on {member.name} will restart in its turn, from {times.to_text(options.scheduled_at)} on."
            )
            return result.worded(RequestOutcome.SCHEDULED, sentence)
    result = explain_result(member_operations.restart(context, scope, member, body, timeout), options)
    if in_turn and result.outcome is RequestOutcome.SCHEDULED:
        context.warn(
            f"{member.name} runs Patroni or an earlier pgctl, so it will not wait for its turn. "
            f"Give it a time of its own: `pgctl restart {member.name} --force --scheduled TIME`."
        )
    return result


def _restart_in_turn(
    context: CommandContext,
    scope: str,
    member: Member,
    options: RestartOptions,
    timeout: float,
    others: set[str],
    done: Collection[str],
    *,
    last: bool,
) -> MemberResult:
    """Restarts a member once no other server restarts. With `pending` it waits for a member that is already restarting.

    Runs that begin at the same time, such as cron jobs on each host, thus go through the members together. Each run asks the
    same member, which restarts once and answers the other runs that nothing is pending. `others` collects the members that
    this run saw restart on another request. Unless this is the member's `last` turn, its lowered limits may stay pending.
    """
    until = context.clock.now() + timeout
    while True:
        cluster, down = await_others(context, scope, until, others)
        if cluster is not None and down is None and restarts.has_to_replay(cluster, member.name):
            _await_replay(context, cluster, member.name)
            cluster, down = await_others(context, scope, until, others)
        if down is not None:
            return MemberResult(member.name, RequestOutcome.SKIPPED, f"{down} did not come up again")
        if cluster is not None and options.pending and (left := _left_alone(cluster, member.name, options, last=last)):
            return left
        if cluster is not None and (why := _untried(context, cluster, member.name, options, done)):
            return MemberResult(member.name, RequestOutcome.SKIPPED, why)
        if options.switchover:
            moved = leader_restart.restart(
                context, scope, member, Instant(until), pending=options.pending, version=options.version
            )
            if moved is not None:
                return moved
        result = member_operations.restart(context, scope, member, request_body(options), timeout)
        result = explain_result(result, options)
        if result.outcome is RequestOutcome.ALREADY and options.pending:
            start_ends = context.clock.now() + restarts.longest_start(cluster) if cluster else until
            return _await_own_answer(context, member, result, start_ends)
        if not options.pending or result.answer is not ApiAnswer.BUSY or context.clock.now() >= until:
            return result
        others.add(member.name)
        context.clock.sleep(_ASK_AGAIN)


def _await_own_answer(context: CommandContext, member: Member, result: MemberResult, until: float) -> MemberResult:
    """Returns "nothing to do" only once the member serves. Patroni says the same while another run starts its server."""
    while True:
        (answer,) = member_operations.ask_status(context, (member,))
        if restarts.serves(answer):
            return result
        if answer.state not in restarts.IN_TRANSITION or context.clock.now() >= until:
            text = f"it {states.predicate(answer.state)}" if answer.answered else f"it {answer.why_unreachable}"
            return MemberResult(member.name, RequestOutcome.FAILED, text, answer=ApiAnswer.RESTART_FAILED)
        context.print_progress(member.name, "waiting for the end of its restart")
        context.clock.sleep(_ASK_AGAIN)


def _untried(
    context: CommandContext, cluster: Cluster, name: str, options: RestartOptions, done: Collection[str]
) -> str | None:
    """Returns why the leader must not restart: it would be the first to try a change that a standby could have tried."""
    leader = cluster.leader_member
    if leader is None or leader.name != name or options.insist or options.leader_only or not restarts.needs_trial(leader):
        return None
    answers = member_operations.ask_status(context, [each for each in cluster.members if each.name != name])
    if not answers or any(restarts.has_tried(each, leader, was_restarted=each.name in done) for each in answers):
        return None
    return "no standby was seen to run with the pending settings"


def _left_alone(cluster: Cluster, name: str, options: RestartOptions, *, last: bool) -> MemberResult | None:
    """The result for a member that is not to be restarted for pending settings after all, as the cluster is now."""
    if not options.insist and (why := restarts.blocker(cluster)) is not None:
        return MemberResult(name, RequestOutcome.SKIPPED, why)
    member = cluster.member(name)
    if member is not None and last and restarts.in_vain(member.pending_restart_reason):
        first = "is restarted" if restarts.shrinking(cluster.leader_member) else "has less, and that is replayed here"
        text = f"{', '.join(restarts.waiting(member))} cannot be lowered until the leader {first}"
        return MemberResult(name, RequestOutcome.SKIPPED, text)
    if member is not None and options.insist and not member.pending_restart:
        return leader_restart.not_needed(name)
    return None


def _await_replay(context: CommandContext, cluster: Cluster, name: str) -> None:
    context.print_progress(name, "waiting until it has replayed the leader's lowered limits")
    deadline = Instant(context.clock.now() + restarts.REPLAY_WITHIN + cluster.settings.loop_wait)
    with suppress(StoreUnreachable):
        context.read_until(cluster.scope, deadline, lambda now: not restarts.has_to_replay(now, name), _POLL_INTERVAL)


def await_others(context: CommandContext, scope: str, until: float, others: set[str]) -> tuple[Cluster | None, str | None]:
    """Waits until no server restarts. Returns the cluster if the DCS answers, and a member that is not up in time."""
    began = context.clock.now()
    starting: set[str] = set()
    while True:
        try:
            cluster = member_operations.read_picture(context, context.read_keys(scope)).cluster
        except StoreUnreachable:
            return None, None
        others |= restarts.restarting(cluster)
        is_seen_restarting = bool(restarts.awaited(cluster, others))
        if any(each.pending_restart for each in cluster.members):  # Patroni calls the second half of a restart "starting"
            starting |= {each.name for each in cluster.members if each.state in restarts.IN_TRANSITION}
        in_transition = restarts.awaited(cluster, others | starting)
        left = (until if is_seen_restarting else began + restarts.longest_start(cluster)) - context.clock.now()
        if left <= 0 or not in_transition:
            return cluster, restarts.left_down(cluster, others | starting) or next(iter(in_transition), None)
        for name in in_transition:
            context.print_progress(name, "waiting for the end of its restart")
        context.wait_for_change(cluster, min(left, _POLL_INTERVAL))


def request_body(options: RestartOptions) -> Restart:
    return Restart(
        restart_pending=options.pending and not options.insist,
        postgres_version=options.version,
        schedule=options.scheduled_at.isoformat() if options.scheduled_at else None,
        timeout=options.timeout and _for_agent(options.timeout),
    )


def _for_agent(duration: str) -> str | float:
    """Converts a duration such as `5m` to seconds, because agents read only PostgreSQL's units."""
    try:
        parse_seconds(duration)
    except ValueError:
        return math.ceil(parse_duration(duration))
    return duration


def explain_result(result: MemberResult, options: RestartOptions) -> MemberResult:
    """Rewords an answer. Unmet conditions leave nothing to do, which is not a failure."""
    if result.outcome is RequestOutcome.SCHEDULED and options.scheduled_at:
        at = times.to_text(options.scheduled_at)
        return result._replace(text=f"restarts at {at}", sentence=f"The server on {result.member} will restart at {at}.")
    if result.answer is ApiAnswer.CONDITIONS_UNMET:
        return leader_restart.not_needed(result.member)._replace(status=result.status)
    if result.status == 409:
        return result._replace(text="another restart is scheduled; --force replaces it")
    return result


def left_down(result: MemberResult) -> bool:
    """Whether the server may have been stopped and not started again."""
    return result.answer in (ApiAnswer.RESTART_FAILED, ApiAnswer.STILL_STARTING) or result.outcome is RequestOutcome.UNKNOWN
