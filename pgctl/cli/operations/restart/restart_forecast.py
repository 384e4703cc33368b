"""This module tells the user what a restart will do: its steps, the write downtime, and which other members are down.

In each function, `down` has a sentence for each member that is down, by name. A *turn* is one member's part in the rolling
restart. A *limit* is a parameter such as max_connections, which a standby can lower only after its primary has.
"""

from collections.abc import Iterable, Mapping, Sequence

from pgctl.cli import own_hosts
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import schedules
from pgctl.cli.operations.restart import leader_restart
from pgctl.cli.operations.restart.restart_turn import RestartOptions, RestartServer, Turn, current_cluster
from pgctl.cli.operations.restart.rolling_restart import RollingRestart
from pgctl.cli.output import times
from pgctl.cli.procedures import long_transactions, permission, procedure
from pgctl.cli.procedures.member_operations import MemberResult, ask_status
from pgctl.cli.procedures.procedure import Observation, Step, Wait
from pgctl.model.members.member import Member, State, state_phrase
from pgctl.model.overview import restarts
from pgctl.model.overview.announcement import Announcement, Cost, leader_premise
from pgctl.model.overview.forecast import cautions, of_restart
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import show_list
from pgctl.verdict import availability, reboot, stop_costs

_RECONNECT_TIMEOUT = 10.0
"""Seconds for a standby to stream again after a restart. It reports that within another `loop_wait`."""


# --- members that are down --------------------------------------------------------------------------------------------


def down_members(context: CommandContext, seen: Observation) -> dict[str, str]:
    """Returns a sentence for each member that is down, by name. A server that is being restarted does not count."""
    cluster = current_cluster(seen)
    absent = (*membership.silent_members(cluster), *_lost_hosts(context, cluster))
    down = {name: f"{name} {availability.why_key_is_missing(seen.picture.members.get(name))}" for name in absent}
    for member in cluster.members:
        if member.state != State.RUNNING and member.state not in restarts.IN_TRANSITION:
            down[member.name] = f"{member.name} {state_phrase(member.state)}"
    return down | {name: f"{name} does not stream" for name in seen.picture.lacking_stream}


def unreachable_members(seen: Observation) -> dict[str, str]:
    """Returns why members have not answered, by name. A host that has just failed keeps its key in the DCS for a ttl."""
    silent = (answer for answer in seen.reading.answers if not answer.answered and not answer.refused)
    return {answer.name: answer.why_unreachable for answer in silent}


def await_streams(seen: Observation) -> Wait | None:
    """Gives a standby time to stream again. Another host's cron job may just have restarted it, which needs no warning."""
    names = sorted(seen.without_stream.union(seen.picture.lacking_stream))  # the former may be restarting just now
    longest = _RECONNECT_TIMEOUT + seen.keys.settings.loop_wait
    return seen.wait_at_most("streams", f"{names[0]} does not stream", longest) if names else None


def _lost_hosts(context: CommandContext, cluster: Cluster) -> list[str]:
    """Returns the hosts of `pgctl setup` whose etcd does not answer and whose member has no key.

    The DCS forgets a lost member after `member_slots_ttl`, long before a weekly cron job runs, but etcd still lists it.
    """
    hosts, _ = own_hosts.read_etcd_members(context)
    return [host.name for host in hosts if host.problem and cluster.member(host.name) is None]


def _maintenance_warnings(restart: RollingRestart) -> tuple[str, ...]:
    """Playbooks pause before they restart, so that is allowed. But whoever has paused may not expect a cron job."""
    if not restart.before.settings.pause:
        return ()
    names = show_list(list(dict.fromkeys(member.name for member in restart.members)))
    return (
        f"{restart.before.scope} is in maintenance mode, without automatic failover. This restarts {names} all the same",
    )


def _switchover_cautions(restart: RollingRestart) -> tuple[str, ...]:
    cluster = restart.before
    switches_over = restart.options.switchover and cluster.leader_member in restart.members
    return cautions(cluster, FailoverRequest(cluster.leader_name)) if switches_over else ()


def _down_member_warnings(restart: RollingRestart, seen: Observation, down: Mapping[str, str]) -> tuple[str, ...]:
    """Returns the warning about the restart while the members in `down` are down. It is empty if none is."""
    cluster = restart.before
    restarted_names = {member.name for member in restart.members} - down.keys()
    if not down or not restarted_names:
        return ()
    leader = cluster.leader_name
    # A standby of which only the REST port is blocked can still take over.
    lost = down.keys() - (seen.reading.listening - seen.reading.in_doubt.keys())
    standbys = [member.name for member in cluster.members if member.name not in lost and member.name != leader]
    sentences = [f"{show_list([down[name] for name in sorted(down)])}."]
    if len(standbys) == 1 and standbys[0] in restarted_names:
        sentences.append(f"{standbys[0]} is the only standby left, so no failover is possible while it restarts.")
    if not standbys and leader in restarted_names:
        sentences.append(f"No standby can take over if the server on {leader} does not start again.")
    elif leader in restarted_names.difference(announced_as_skipped(restart, seen)):
        sentences.append(f"The primary on {leader} is restarted all the same.")
        sentences += (f"If it stays down: {reason}." for reason in reboot.leader_blockers(seen.reading))
    return (" ".join(sentences),)


# --- the steps --------------------------------------------------------------------------------------------------------


def announce(context: CommandContext, restart: RollingRestart, seen: Observation, *, is_dry_run: bool) -> Announcement:
    """Returns what the restart will do. For a dry run it first asks the members whether they would accept the request."""
    options = restart.options
    down = {} if options.scheduled_at else down_members(context, seen)
    # A member that is unreachable now may be back by the scheduled time.
    unreachable = {} if options.scheduled_at else unreachable_members(seen)
    down = {name: f"{name} is unreachable" for name in unreachable} | down
    expected = predict(context, restart, seen, down) if is_dry_run else _build_forecast(restart, seen, unreachable, down)
    scheduled = _with_other_schedule(restart) if options.scheduled_at and options.force else []
    statuses = ask_status(context, restart.members) if options.scheduled_at else ()
    expected = _with_scheduled_second_turns(expected, restart, statuses)
    expected = _with_members_out_of_turn(expected, restart, statuses)
    if not options.scheduled_at:
        expected = long_transactions.add(context, expected, restart.members, seen.reading.answer_by_name)
        expected = _with_limits_out_of_reach(expected, restart, seen, is_dry_run=is_dry_run)
    all_warnings = (
        *_maintenance_warnings(restart),
        *_down_member_warnings(restart, seen, down),
        *expected.warnings,
        *_switchover_cautions(restart),
        *(f"this replaces the restart of {name} that is scheduled" for name in scheduled),
        *schedules.clock_warnings(context, statuses),
    )
    suggestion = () if is_dry_run else _switchover_suggestion(restart, down)
    rest = "The same command restarts the rest." if options.pending else "Repeat the command with only the other members."
    if options.scheduled_at:  # only members that have the same time take turns
        rest = "The same command with --force schedules all of them again."
    return expected._replace(
        writes=expected.writes._replace(text=" ".join((expected.writes.text, *suggestion))),
        question=_question(restart.members, options, restart.before.leader_name),
        warnings=all_warnings,
        # An immediate restart checks the leader before each turn instead.
        premises={**expected.premises, **(leader_premise(restart.before) if options.scheduled_at else {})},
        costs=(
            *expected.costs,
            *(Cost("a restart in maintenance mode") for _ in _maintenance_warnings(restart)),
            *(Cost(f"a restart while {name} is out of service") for name in down),
            *(Cost(f"that {caution}") for caution in _switchover_cautions(restart)),
        ),
        changes=tuple(dict.fromkeys(options.title(restart.before.scope, member.name) for member in restart.members)),
        if_unfinished=rest if len(restart.members) > 1 else "",
    )


def _with_limits_out_of_reach(
    expected: Announcement, restart: RollingRestart, seen: Observation, *, is_dry_run: bool
) -> Announcement:
    """Adds the standbys that are restarted for --pending, and get no WAL from which to replay a lowered limit.

    The command fails for such a limit if the leader has yet to lower it. Otherwise only the restart of a standby under
    Patroni shows that: Patroni does not say whether it has replayed the limit, and 3.0 not even which parameter is pending.
    """
    if not restart.options.pending:
        return expected
    skipped = announced_as_skipped(restart, seen)
    turns = [member for member in restart.members if member.name not in skipped]
    leader = restart.before.leader_member
    after_leader = turns[turns.index(leader) + 1 :] if leader in turns else []
    without_wal = seen.picture.without_wal(among=restart.not_streaming)
    problems = []
    warnings = []
    for member in {member.name: member for member in turns if member.name in without_wal}.values():
        answer = seen.answer(member.name)
        if member.state != State.RUNNING or member.delayed_by or seen.picture.may_be_delayed(answer):
            continue  # a later restart lowers its limits, which is no failure
        is_out_of_reach = member in after_leader and bool(restarts.limits_to_lower(member))
        if is_out_of_reach and not restart.options.version:  # --pg-version may leave the member out
            problems.append(f"{member.name} gets no WAL, so it cannot replay the leader's lowered limits")
        elif is_out_of_reach or (answer.patroni and restarts.may_lower_limits(member)):
            warnings.append(f"{member.name} gets no WAL, so its restart may fail to lower a limit such as max_connections")
    if not is_dry_run:  # only a dry run prints problems
        return expected._replace(warnings=(*expected.warnings, *problems, *warnings))
    return expected._replace(
        problems=(*expected.problems, *problems),
        is_partial=expected.is_partial or bool(problems),
        warnings=(*expected.warnings, *warnings),
    )


def _with_other_schedule(restart: RollingRestart) -> list[str]:
    """Returns the members on which another restart than this one is scheduled."""
    return [each.name for each in restart.members if each.scheduled_restart and not restart.is_scheduled_already(each)]


def _with_scheduled_second_turns(
    expected: Announcement, restart: RollingRestart, statuses: Sequence[PeerStatus]
) -> Announcement:
    """Adds the second turns of a scheduled restart. The agents decide on them at that time, by what is pending then."""
    in_turn = [status.name for status in statuses if status.answered and not status.patroni]
    leader = restart.before.leader_name
    standbys = [name for name in in_turn if name != leader] if leader in in_turn else []
    return expected._replace(steps=(*expected.steps, *second_restarts(standbys)))


def _with_members_out_of_turn(
    expected: Announcement, restart: RollingRestart, statuses: Sequence[PeerStatus]
) -> Announcement:
    """Corrects the first step of a scheduled restart, which promises turns, for the members that run Patroni."""
    names = [status.name for status in statuses if status.answered and status.patroni]
    if not names or len(restart.members) == 1:
        return expected
    opening = f"Patroni waits for no other member, so {show_list(names)} will restart right{_describe_time(restart.options)}"
    if restart.before.leader_name in names:
        opening += ", the leader even with settings that no standby has tried"
    return expected._replace(
        steps=(f"{opening}:", *expected.steps[1:]),
        costs=(*expected.costs, *(Cost(f"a restart of {name} out of turn") for name in names)),
    )


def _switchover_suggestion(restart: RollingRestart, down: Mapping[str, str]) -> tuple[str, ...]:
    """Suggests --switchover where it would be accepted: not with a schedule, and not if the leader lowers a limit."""
    options = restart.options
    leader = restart.before.leader_member
    standbys = [member for member in restart.before.members if member != leader and member.name not in down]
    is_possible = standbys and not options.scheduled_at and not restarts.limits_lowered_by_leader(leader)
    if leader in restart.members and is_possible and not options.switchover:
        return ("With --switchover a standby takes over first, and writes pause only for as long as that takes.",)
    return ()


def _question(members: Sequence[Member], options: RestartOptions, leader: str | None) -> str:
    names = ", ".join(member.name for member in members)
    order = " in this order" if len(members) > 1 else ""
    switches_over = options.switchover and leader in {member.name for member in members}
    handover = f"; {leader} switches over first" if switches_over else ""
    return f"Restart {names}{order}{_describe_time(options)}{_describe_conditions(options)}{handover}?"


def _describe_time(options: RestartOptions) -> str:
    return f" at {times.to_text(options.scheduled_at)}" if options.scheduled_at else ""


def _describe_conditions(options: RestartOptions) -> str:
    if_pending = " if a restart is pending then" if options.pending and options.scheduled_at else ""
    if_older = f" if older than {options.version}" if options.version else ""
    return if_pending + if_older


def predict(context: CommandContext, restart: RollingRestart, seen: Observation, down: Mapping[str, str]) -> Announcement:
    """Returns the forecast for --dry-run, after asking the members whether they would accept the request."""
    options = restart.options
    unready = permission.find_unready_members(context, restart.members, busy=options.scheduled_at is None)
    if options.scheduled_at and not options.force:
        scheduled = _with_other_schedule(restart)
        unready = {**dict.fromkeys(scheduled, "has another restart scheduled, which --force replaces"), **unready}
    expected = _build_forecast(restart, seen, unready, down)
    leader = restart.before.leader_member
    is_left_out = leader is None or options.is_new_enough(seen.answer(leader.name))
    switches_over = options.switchover and leader in restart.members and not is_left_out
    # The leader would wait for a standby to catch up, but nothing promises that one which does not stream ever will.
    blocker = leader_restart.blocker(seen, final=bool(restart.not_streaming)) if switches_over else None
    if blocker and not any(blocker in problem for problem in expected.problems):
        return expected._replace(problems=(*expected.problems, blocker), is_partial=len(restart.members) > len(unready) + 1)
    return expected


def announced_as_skipped(restart: RollingRestart, seen: Observation) -> dict[str, str]:
    """Returns the members that are announced as skipped, as `RollingRestart.skipped` has them."""
    unreachable = {} if restart.options.scheduled_at else unreachable_members(seen)
    return {name: seen.answer(name).problem for name in _why_skipped(restart, seen, unreachable)}


def _why_skipped(restart: RollingRestart, seen: Observation, unready: Mapping[str, str]) -> dict[str, str]:
    """Returns why members would not be restarted, by name. Those in `unready` would refuse."""
    without_address: dict[str, str] = {member.name: "is unreachable" for member in restart.members if not member.api_url}
    unready = without_address | dict(unready)

    def assumed_turn(step: Step[Turn]) -> Turn:
        assert isinstance(step, RestartServer)
        outcome = Outcome.REFUSED if step.member.name in unready else Outcome.DONE
        return Turn.of(MemberResult(step.member.name, outcome), restart.before)

    # Only the planned turns are previewed. Whether a standby needs a further one is known only after the leader's restart.
    turns = procedure.preview(restart.next_step, seen, assumed_turn)[: len(restart.members)]
    unsuccessful_results = (turn.result for turn in turns if turn.result.outcome not in SUCCESSFUL)
    return {result.member: f"will be skipped: {result.text}" for result in unsuccessful_results} | unready


def _build_forecast(
    restart: RollingRestart, seen: Observation, unready: Mapping[str, str], down: Mapping[str, str]
) -> Announcement:
    """Returns what the procedure would do. Members in `unready` would refuse."""
    cluster = restart.before
    options = restart.options
    skipped = _why_skipped(restart, seen, unready)
    expected = of_restart(  # the steps and the write downtime
        cluster,
        restart.members,
        skipped,
        _describe_time(options),
        _describe_conditions(options),
        moves=options.switchover,
        answers=seen.reading.answers,
        start_timeout=options.start_timeout,
    )
    expected = expected._replace(
        steps=(*expected.steps, *second_restarts(restart.may_restart_twice)),
        is_partial=bool(skipped) and any(member.name not in skipped for member in restart.members),
        premises={"the list of skipped members": ", ".join(sorted(skipped))},
    )
    for name in dict.fromkeys(
        member.name for member in restart.members if member.name not in (*skipped, cluster.leader_name)
    ):
        # In a cluster that is whole this is no news, and cron would mail it every time.
        expected = stop_costs.with_waiting_commits(
            expected, seen.reading, (name,), f"while {name} restarts", warns=bool(down)
        )
    return expected


def second_restarts(names: Iterable[str]) -> list[str]:
    """Returns a sentence for each of these standbys, which may have to restart again after the leader."""
    condition = "if a limit such as max_connections is lowered"
    return [f"{name} will be restarted once more {condition}." for name in names]
