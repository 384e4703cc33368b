"""This module has the `procedure` that restarts the servers of one cluster, one after another.

Each member has a *turn* (`restart_turn`), usually the standbys first. A *limit* is a parameter such as max_connections,
which a standby can lower only after its primary has. So a standby may need a second turn after the leader's. Any other
pending change is *testable*: a standby restarts with it before the leader, which shows whether a server starts with it.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pgctl.cli import target
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.restart.leader_restart import RestartBySwitchover
from pgctl.cli.operations.restart.restart_turn import RestartOptions, RestartServer, Turn, current_cluster
from pgctl.cli.operations.restart.scheduled_restart import ScheduleRestart
from pgctl.cli.procedures import member_operations, outcome
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.members.member import Member, Role, State
from pgctl.model.overview import pictures, restarts
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_leading
from pgctl.primitives.errors import RequestRefused, UsageError

_PATRONI_RELOAD_TIMEOUT = 2.0
"""Seconds for Patroni to find out whether settings that it has read need a restart."""
_STILL_PENDING_TEXT = (
    "a restart is still pending. A standby gets a lowered limit, such as max_connections, only after its primary has "
    "restarted with it, and it has replayed that"
)


def select_members(cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> tuple[Member, ...]:
    """Returns the members in the order of their restarts. A standby may be listed twice: see `restarts.restart_order`.

    Raises UsageError for --scheduled in maintenance mode or with --switchover. Raises RequestRefused if a parameter requires
    the leader to restart without a switchover.
    """
    if options.scheduled_at is not None and options.switchover:
        raise UsageError("--switchover and --scheduled exclude each other", hint="Schedule a `pgctl switchover`.")
    if options.scheduled_at is not None and cluster.settings.pause:
        raise UsageError("a restart cannot be scheduled in maintenance mode", hint="Use `pgctl resume` first.")
    # For a scheduled restart, the agent itself checks at that time whether a restart is pending.
    ignores_pending = not options.pending or options.scheduled_at is not None
    due = [member for member in members if ignores_pending or restarts.is_due(cluster, member)]
    ordered = restarts.restart_order(cluster, due, only_if_pending=options.pending)
    if options.scheduled_at is not None:  # a member can have only one scheduled restart
        ordered = tuple({member.name: member for member in ordered}.values())
    selected = ordered[:1] if options.any_one else ordered
    leader = cluster.leader_member
    if options.switchover and leader in selected and (lowered_limits := restarts.limits_lowered_by_leader(leader)):
        raise RequestRefused(
            f"{', '.join(lowered_limits)} shrinks, and no standby may have less of it than the leader",
            hint=f"Restart {leader.name} in its place, without --switchover.",
        )
    return selected


def check_no_failure(cluster: Cluster, members: Sequence[Member], options: RestartOptions) -> None:
    """Raises RequestRefused if a server has failed to start, and others would be restarted with the same settings."""
    applies_new_settings = options.pending or any(
        member.pending_restart and not restarts.has_failed_start(member) for member in members
    )
    if applies_new_settings and not options.insist and (why := restarts.blocker(cluster)) is not None:
        raise RequestRefused(f"nothing is restarted: {why}", hint="Or remove the cause, and try again with --insist.")


@dataclass(frozen=True, kw_only=True)
class Skip(RestartServer):
    """This step ends a turn without a request, because the user has not agreed to that restart."""

    turn: Turn

    def precondition(self, seen: Observation) -> Turn:
        return self.turn


@dataclass(frozen=True)
class RollingRestart:
    """This is what the user has agreed to: these `members` have their turns, in the cluster as it was `before`."""

    before: Cluster
    members: Sequence[Member]
    options: RestartOptions
    not_streaming: Collection[str]
    """These standbys did not stream before the first turn, so no turn waits for them to stream."""
    skipped: Mapping[str, str] = field(default_factory=dict)
    """The user was told that these members would be skipped. One that gave no answer has the reason for that."""

    @classmethod
    def of(cls, seen: Observation, chosen: Sequence[Member], options: RestartOptions) -> "RollingRestart":
        """Returns the turns of those among the chosen members that are to restart. Raises as `select_members` does."""
        cluster = current_cluster(seen)
        not_streaming = seen.without_stream.union(standby.name for standby in seen.picture.standbys if standby.lacks_stream)
        return cls(cluster, select_members(cluster, chosen, options), options, not_streaming)

    def next_step(self, seen: Observation, turns: Sequence[Turn]) -> RestartServer | None:
        """Returns the step of the member whose turn it is, or None after the last one."""
        remaining = self._turns_left(turns) or self._second_turns(seen, turns)
        if not remaining:
            return None
        # A standby that has become the leader meanwhile goes last.
        member, *later_members = sorted(remaining, key=lambda candidate: self._has_become_leader(seen, candidate))
        later_names = [candidate.name for candidate in later_members]
        options = self.options
        was_restarted = any(turn.result.member == member.name and turn.result.outcome is Outcome.DONE for turn in turns)
        if was_restarted:  # a second restart is only for what is still pending
            options = replace(options, pending=True, version=None)
        name = member.name
        if self._has_become_leader(seen, member) and not self._may_still_restart_leader(turns):
            leader = current_cluster(seen).leader_member
            if options.pending and leader is not None and not leader.pending_restart:
                return Skip(member, options, turn=Turn.not_needed(name))
            return Skip(
                member, options, turn=Turn.skipped(name, "it has become the leader meanwhile. Run the command again")
            )
        # With --switchover the leader gives its role up for its restart.
        if not options.switchover and not target.has_role(seen.keys, member, options.role):
            return Skip(member, options, turn=Turn.skipped(name, f"it no longer has the role {options.role}"))
        if self.is_scheduled_already(seen.keys.member(name)):
            sentence = f"That restart of {name} is scheduled already."
            return Skip(
                member, options, turn=Turn(MemberResult(name, Outcome.ALREADY, "it is scheduled", sentence=sentence))
            )
        if options.scheduled_at is not None:
            return ScheduleRestart(member, options, turns, later_names)
        step_class = RestartBySwitchover if options.switchover and member.name == seen.keys.leader_name else RestartServer
        step = step_class(member, options, turns, later_names, broken=self.not_streaming)
        # While the reason for skipping it lasts, the step itself reports that reason.
        if name in self.skipped and not isinstance(step.precondition(seen), Turn):
            if seen.answer(name).answered:
                return Skip(member, options, turn=Turn.skipped(name, "that was announced. It could be restarted by now"))
            # A frozen agent would carry the request out later, and another agent would accept a switchover.
            result = MemberResult(name, Outcome.UNREACHABLE, seen.answer(name).problem or self.skipped[name])
            return Skip(member, options, turn=Turn(result))
        return step

    def is_scheduled_already(self, member: Member | None) -> bool:
        """Returns whether the member has this very restart scheduled: at that time, on those conditions, and in turn."""
        options = self.options
        stored = member.scheduled_restart if member else None
        if stored is None or options.scheduled_at is None or options.refuses_same_schedule:
            return False
        requested = (options.scheduled_at.timestamp(), options.pending, options.version, options.start_timeout)
        is_same = (restarts.due_at(stored), stored.restart_pending, stored.postgres_version, stored.timeout) == requested
        spares_leader = stored.role is not None and self.before.leader_member in self.members
        return is_same and not spares_leader and (stored.stage is not None or len(self.members) == 1)

    @property
    def may_restart_twice(self) -> list[str]:
        """The standbys that may need a second turn after the leader's, because they do not name their pending changes."""
        ends_with_leader = bool(self.members) and self.members[-1].name == self.before.leader_name
        standbys = self.members[:-1] if ends_with_leader and not self.options.scheduled_at else ()
        return [standby.name for standby in standbys if restarts.UNNAMED_CHANGE in restarts.testable_changes(standby)]

    def _turns_left(self, turns: Sequence[Turn]) -> list[Member]:
        """Returns the members whose planned turns are still to come. A member may be planned twice."""
        remaining = list(self.members)
        for turn in turns[: len(self.members)]:
            remaining.remove(next(member for member in remaining if member.name == turn.result.member))
        return remaining

    def _has_become_leader(self, seen: Observation, member: Member) -> bool:
        """Returns whether the member is the leader now, and was not when the user agreed. There may have been none."""
        return member.name == seen.keys.leader_name and member.name != self.before.leader_name

    def _may_still_restart_leader(self, turns: Sequence[Turn]) -> bool:
        """Returns whether the user has agreed to the write downtime of a leader's restart, and none was restarted yet."""
        was_announced = self.before.leader_member in self.members and self.before.leader_name not in self.skipped
        return was_announced and not any(turn.was_leader for turn in turns)

    def _second_turns(self, seen: Observation, turns: Sequence[Turn]) -> list[Member]:
        """Returns the standbys that were restarted too early: the leader came last, and only now has the new settings.

        Patroni 3.0 does not say which parameters are pending, so its standbys go first even for a lowered limit.
        """
        if not self.members:
            return []
        planned_count = len(self.members)
        last_planned = turns[planned_count - 1].result
        if last_planned.member != self.before.leader_name or last_planned.outcome not in SUCCESSFUL:
            return []
        pending = _pending_after_restart(seen, turns)
        # The leader itself has kept its former limit, so the standbys cannot lower theirs.
        if any(member.name == self.before.leader_name for member in pending):
            return []
        # The user has agreed to a second restart only of these, so a change that came later is left to the next run.
        announced = set(self.may_restart_twice) - {turn.result.member for turn in turns[planned_count:]}
        standbys = (member for member in pending if member.name != seen.keys.leader_name and member.name in announced)
        return [member for member in standbys if not seen.picture.may_be_delayed(seen.answer(member.name))]

    def run(self, context: CommandContext, runner: Runner) -> list[MemberResult]:
        """Restarts the members, and prints each result."""

        def report(turn: Turn) -> None:
            # With --force and --pending, as in a cron job, a failure is printed only once: in the warning at the end.
            is_left_to_warning = self.options.force and self.options.pending and turn.result.outcome not in SUCCESSFUL
            if not is_left_to_warning:
                context.print_message(member_operations.describe(turn.result))

        turns = runner.run(self.next_step, report, Detail.KEYS if self.options.scheduled_at else Detail.STATUSES)
        reported = [turn.result for turn in turns]
        results = _fail_if_still_pending(runner.seen, turns) if self.options.pending else reported
        corrected = (result for result in results if result not in reported and result.outcome in SUCCESSFUL)
        context.print_message(*map(member_operations.describe, corrected))  # failures get a warning at the end
        return results


def await_late_members(seen: Observation, options: RestartOptions) -> Wait | None:
    """Waits one cycle for a member that runs Patroni, should restart first, and may not have read the new settings yet.

    Each member reads the settings in its own cycle. Until then it reports no pending restart, as if it had the change.
    A member that does not answer may run Patroni.
    """
    cluster = current_cluster(seen)
    if cluster.leader_member is None or options.leader_only or options.scheduled_at or seen.restarted:
        return None
    first_members = _first_to_restart(cluster, cluster.leader_member)
    answers = (seen.answer(member.name) for member in first_members if not member.pending_restart)
    late = [answer.name for answer in answers if answer.patroni or not answer.answered]
    if not late:
        return None
    reason = f"{late[0]} may not have read the settings yet"
    return seen.wait_at_most("settings", reason, cluster.settings.loop_wait + _PATRONI_RELOAD_TIMEOUT)


def _first_to_restart(cluster: Cluster, leader: Member) -> list[Member]:
    """Returns the members that should restart before those that already report a pending restart, if there are any."""
    standbys = [member for member in cluster.members if member.name != leader.name]
    # A change of the cluster's settings is tried on a standby first. A lowered limit comes to the leader first.
    if restarts.awaits_shared_change(cluster, leader):
        has_standby_to_try_it = any(map(restarts.testable_changes, standbys))
        return [] if has_standby_to_try_it else standbys
    standby_awaits_leader = any(restarts.blocked_limits(member) and restarts.is_due(cluster, member) for member in standbys)
    return [leader] if standby_awaits_leader else []


def _pending_after_restart(seen: Observation, turns: Sequence[Turn]) -> list[Member]:
    """Returns the members that run Patroni, were restarted, and may still have a limit to lower.

    Patroni reports such a restart as a success, although the server has kept its former limit.
    """
    outcomes = {turn.result.member: turn.result.outcome for turn in turns}
    restarted = (member for member in current_cluster(seen).members if outcomes.get(member.name) is Outcome.DONE)
    answering = (
        member for member in restarted if seen.answer(member.name).patroni and restarts.is_serving(seen.answer(member.name))
    )
    return sorted(filter(restarts.may_lower_limits, answering), key=lambda member: member.name)


def _fail_if_still_pending(seen: Observation, turns: Sequence[Turn]) -> list[MemberResult]:
    """Returns the results, with a failure for each member whose restart is still pending, except a delayed standby."""
    results = [turn.result for turn in turns]
    last_index_by_member = {result.member: index for index, result in enumerate(results)}
    for member in _pending_after_restart(seen, turns):
        index = last_index_by_member[member.name]
        sentence = f"The server on {member.name} was restarted, but {_STILL_PENDING_TEXT}."
        if seen.picture.may_be_delayed(seen.answer(member.name)):  # a later run restarts it, once it has replayed the change
            results[index] = results[index]._replace(sentence=sentence)
        else:
            results[index] = MemberResult(member.name, Outcome.FAILED, _STILL_PENDING_TEXT, sentence=sentence)
    return results


def await_service(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> bool:
    """Waits as `outcome.confirm` does, unless the cluster was down before and only standbys were restarted."""
    restarted_names = {result.member for result in results if result.outcome is Outcome.DONE}
    restarted = [member for member in before.members if member.name in restarted_names]
    leader = before.leader_member
    had_leader = leader is not None and (is_leading(leader) or leader.state == State.RESTARTING)
    if not had_leader and not any(member == leader or member.role == Role.PRIMARY for member in restarted):
        return True
    were_down = [member.name for member in restarted if member.state != State.RUNNING]
    serves = outcome.confirm(context, before, were_down)
    had_no_stream = {each.name for each in pictures.draw(before).standbys if each.lacks_stream} & restarted_names
    if serves and had_no_stream:
        context.warn(*Runner(context, before).wait(partial(_missing_streams, had_no_stream), Detail.STATUSES))
    return serves


def _missing_streams(names: Collection[str], seen: Observation) -> Wait | list[str]:
    """Returns a warning for each of these standbys that its restart has not brought to stream."""
    standbys = (each for each in seen.picture.standbys if each.name in names and each.lacks_stream)
    warnings = [f"{each.name} still does not stream" for each in standbys]
    wait = seen.wait_for_details("streams", warnings[0], 2 * seen.keys.settings.loop_wait) if warnings else None
    return wait or warnings
