"""The procedures that stop all servers of a cluster, and start them again. The primary goes first in both.

`pgctl stop` turns maintenance mode on, stops the primary, and then the standbys. `pgctl start` starts the primary, then the
standbys, and turns maintenance mode off. Each chooses its next step by the results of the steps that are `done`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import DEFAULT_TIMEOUT, CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.operations.restart import restart_request
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, SentRequest, Sources, Step, Wait
from pgctl.model.members.member import Member, Role, State
from pgctl.model.overview.pictures import Picture
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.premises import Premises
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import show_list
from pgctl.rest import operations
from pgctl.rest.operation import DryRun
from pgctl.rest.operations import Restart

Results = Sequence[MemberResult]
"""A step has a result for each member whose server it has stopped or started."""
# These are the titles of the changes.
STOP_OF_PRIMARY = "the stop of the primary"
STOP_OF_STANDBYS = "the stop of the standbys"
START_OF_PRIMARY = "the start of the primary"
START_OF_STANDBYS = "the start of the standbys"
PAUSE = "the beginning of maintenance mode"
RESUME = "the end of maintenance mode"
_STREAM_ENDS_WITHIN = 2.0
"""Seconds for a standby's server to notice that its primary has stopped."""


def next_stop(seen: Observation, done: Sequence[Results]) -> Step[Results] | None:
    """Returns the next step of `pgctl stop`. The standbys keep running unless the primary has stopped."""
    match done:
        case []:
            return ChangeMaintenanceMode(turns_on=True)
        case [_paused]:
            return StopServers(_primaries(seen.keys), STOP_OF_PRIMARY)
        case [_paused, primaries] if member_operations.have_succeeded(primaries):
            return StopStandbys(_remaining_members(seen.keys, primaries), STOP_OF_STANDBYS)
        case [_paused, primaries, standbys] if running := _members_running_again(seen, (*primaries, *standbys)):
            return StopServers(running, "the stop of the servers that were started meanwhile")
    return None


def next_start(seen: Observation, done: Sequence[Results]) -> Step[Results] | None:
    """Returns the next step of `pgctl start`, in a cluster that is in maintenance mode."""
    cluster = seen.picture.cluster
    match done:
        case []:
            # A former primary that has stayed down still has that role in its key, but does not stand in for a missing one.
            is_missing = membership.last_leader(cluster) in membership.silent_members(cluster)
            return StartServers([] if is_missing else _members_not_running(_primaries(cluster)), START_OF_PRIMARY)
        case [primaries]:
            return StartServers(_members_not_running(_remaining_members(cluster, primaries)), START_OF_STANDBYS)
        case [primaries, standbys]:
            return ResumeWithPrimary(turns_on=False, started=(*primaries, *standbys))
    return None


def refuse_if_primary_is_out_of_reach(picture: Picture) -> None:
    """Raises RequestRefused if standbys stream from a primary that has no agent to stop it. Its commits may need them."""
    if streaming := picture.streaming_without_primary:
        raise RequestRefused(
            "the standbys are not stopped, because the primary runs and its agent does not answer",
            detail=f"WAL still reaches {show_list(streaming)}",
            hint="Start that agent, or stop its server with pg_ctl. Then run the command again.",
        )


def _primaries(cluster: Cluster) -> list[Member]:
    """Returns the primary, or the member that last was the primary. In a standby cluster that is the standby leader."""
    return [
        member for member in cluster.members if member.name == cluster.leader_name or member.role not in (Role.REPLICA, None)
    ]


def _remaining_members(cluster: Cluster, earlier_results: Results) -> list[Member]:
    return [member for member in cluster.members if all(member.name != result.member for result in earlier_results)]


def _members_running_again(seen: Observation, results: Results) -> list[Member]:
    """Returns the members whose servers were stopped and have been started since, as by somebody's switchover."""
    stopped = {result.member for result in results if result.outcome in SUCCESSFUL}
    running_states = (State.RUNNING, State.STARTING)
    return [
        member for member in seen.keys.members if member.name in stopped and seen.answer(member.name).state in running_states
    ]


def _members_not_running(members: Sequence[Member]) -> list[Member]:
    """A server that is starting is left alone. The request would begin its recovery anew, or restart it once it is up."""
    return [member for member in members if member.state not in (State.RUNNING, State.STARTING, State.RESTORED)]


@dataclass(frozen=True)
class ChangeMaintenanceMode(Step[Results]):
    """This step turns maintenance mode on or off, and ends once all agents have followed. Else it raises PgctlError."""

    turns_on: bool

    def send(self, context: CommandContext, seen: Observation) -> Results:
        if seen.keys.settings.pause is not self.turns_on:
            # In a patch, None removes the setting.
            settings_operations.change(
                context, seen.keys, {"pause": True if self.turns_on else None}, PAUSE if self.turns_on else RESUME
            )
        return ()

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS)

    def end(self, seen: Observation, request: SentRequest) -> Wait | Results:
        late_members = ", ".join(member.name for member in seen.keys.members if member.pause is not self.turns_on)
        if not late_members:
            return ()
        problem = f"{late_members} has not followed the change of maintenance mode"
        # An agent reads the setting in one cycle, and shows it in its key by the next.
        if isinstance(wait := seen.wait("agents", problem, 2 * seen.keys.settings.loop_wait + 10, blames=True), Wait):
            return wait
        raise seen.store_error or (PgctlError(problem) if self.turns_on else OutcomeUnknown(problem))


@dataclass(frozen=True)
class ResumeWithPrimary(ChangeMaintenanceMode):
    """The step turns automatic failover on again once the primary runs. It raises PgctlError if none does."""

    started: Results

    def precondition(self, seen: Observation) -> Wait | None:
        may_any_member_lead = seen.keys.settings.standby_cluster is not None and bool(seen.keys.members)
        needs_election = may_any_member_lead or membership.has_no_primary_to_start(seen.keys)
        if needs_election or membership.is_leading(seen.keys.leader_member):
            return None
        if isinstance(wait := seen.wait("primary", "the primary has not started", DEFAULT_TIMEOUT, blames=True), Wait):
            return wait
        failed = [member_operations.describe(result) for result in self.started if result.outcome not in SUCCESSFUL]
        absent = (f"{name} does not report to the DCS." for name in membership.silent_members(seen.keys))
        raise seen.store_error or PgctlError(
            "the primary has not started, so the cluster stays in maintenance mode",
            detail=" ".join((*failed, *absent)),
            hint="Run the same command again when its host is up and reaches the DCS. "
            "If it is lost, `pgctl resume` lets a standby take over.",
        )


@dataclass(frozen=True)
class _StepForServers(Step[Results]):
    """The step sends its request to all these members at once."""

    members: Sequence[Member]
    title: str

    def change(self, seen: Observation) -> Change:
        return Change(self.title, advice="`pgctl list` shows which servers run.")

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS)


class StopServers(_StepForServers):
    """The step stops these servers, and ends when the DCS shows that."""

    def send(self, context: CommandContext, seen: Observation) -> Results:
        timeout = (operations.STOP.within or 0.0) + DEFAULT_TIMEOUT  # so that the agent's own answer arrives
        request = DryRun(dry_run=False)
        return restart_request.send(context, seen.keys.settings, self.members, operations.STOP, request, timeout)

    def end(self, seen: Observation, request: SentRequest) -> Wait | Results:
        stopped = {answer.member for answer in request.answers if answer.outcome in SUCCESSFUL}
        late = [member.name for member in seen.keys.members if member.name in stopped and member.state != State.STOPPED]
        wait = seen.wait_for_details("keys", f"{late[0]} has not reported its stop", DEFAULT_TIMEOUT) if late else None
        return wait or request.answers


class StopStandbys(StopServers):
    """The step stops these standbys, unless they still stream after the stop of the primary."""

    def precondition(self, seen: Observation) -> Wait | None:
        """Gives the standbys a cycle to report the end of their streams. Raises RequestRefused."""
        leader = seen.keys.leader_name
        if len(self.members) > 1 and any(member.name == leader for member in self.members):  # as when its agent has returned
            raise RequestRefused(
                f"the standbys are not stopped, because {leader} is the leader now, and has to stop first",
                hint="Run the command again.",
            )
        if streaming := seen.picture.streaming_without_primary:
            longest = seen.keys.settings.loop_wait + _STREAM_ENDS_WITHIN
            if wait := seen.wait_at_most("streams", f"WAL still reaches {show_list(streaming)}", longest):
                return wait
        refuse_if_primary_is_out_of_reach(seen.picture)
        return None


class StartServers(_StepForServers):
    """The step starts these servers, unless somebody else has done so meanwhile."""

    def premises(self, seen: Observation) -> Premises:
        return Premises.of(seen.keys)._replace(is_down=True)

    def send(self, context: CommandContext, seen: Observation) -> Results:
        settings = seen.keys.settings
        timeout = member_operations.longest_restart(settings, settings.primary_start_timeout)
        return restart_request.send(context, settings, self.members, operations.RESTART, Restart(), timeout)

    def end(self, seen: Observation, request: SentRequest) -> Results:
        return [_as_started(answer) for answer in request.answers]


def _as_started(result: MemberResult) -> MemberResult:
    started = result._replace(text="started", sentence=f"The server on {result.member} was started.")
    return started if result.outcome is Outcome.DONE else result
