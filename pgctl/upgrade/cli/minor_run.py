"""This module runs a minor upgrade as a rolling restart, in which each restart of a member is a *turn*.

It plans again before each turn, because the leader may change meanwhile. `seen` is the latest observation of the cluster:
`seen.keys` is the cluster as the DCS has it, and `seen.picture` adds what the members have answered.

The runner takes each step through three methods: `precondition` says whether the request may be sent, `send` sends it, and
`end` is asked until the outcome is known. A `Wait` means "ask again", and a `Turn` is the step's result.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.restart.leader_restart import RestartBySwitchover
from pgctl.cli.operations.restart.restart_turn import RestartOptions, RestartServer, Turn
from pgctl.cli.procedures import member_operations, outcome
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Again, Observation, SentRequest, Step, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.overview import agent_advice, pictures
from pgctl.model.stored.cluster import Cluster
from pgctl.upgrade import outdated
from pgctl.upgrade.cli import agents, minor
from pgctl.upgrade.cli.minor import InstalledSoftware
from pgctl.upgrade.outdated import AgentRelease

_HEALTHY_WITHIN = 120.0
"""After a restart the members have so many seconds to become healthy, which includes streaming and catching up."""


def run(
    context: CommandContext, cluster: Cluster, installed: InstalledSoftware, announced: Collection[str]
) -> list[MemberResult]:
    """Restarts each of the `announced` members in turn and prints the result. Stops at the first failure."""
    runner = Runner(context, cluster)

    def report_and_read_again(turn: Turn) -> None:
        nonlocal installed
        context.print_message(member_operations.describe(turn.result))
        if turn.result.outcome in SUCCESSFUL:
            installed = minor.read_installed(context, runner.seen.keys)

    def choose_step(seen: Observation, earlier_turns: Sequence[Turn]) -> Step[Turn] | None:
        plan = minor.make_plan(seen.picture, installed, announced)
        if seen.keys.leader_name in plan.names and cluster.leader_name not in announced:
            blocker = f"{seen.keys.leader_name} has become the leader, and no switchover was announced"
            plan = plan._replace(blockers=(*plan.blockers, blocker))
        return next_step(plan, installed, seen, earlier_turns)

    turns = runner.run(choose_step, report_and_read_again)
    if turns:
        context.print_message(*agents.describe(installed.agents))
    return _merge_results_by_member([turn.result for turn in turns])


def next_step(plan: minor.Plan, installed: InstalledSoftware, seen: Observation, turns: Sequence[Turn]) -> Step[Turn] | None:
    """Returns the step that restarts the next member, or None after the last one or after a failure.

    If both the server and the agent of a member are outdated, the server is restarted first and by itself, because that
    restart checks whether the new binaries start.
    """
    if not plan.members or any(turn.result.outcome not in SUCCESSFUL for turn in turns):
        return None
    member = plan.members[0]
    options = RestartOptions(switchover=True)
    later_members = plan.names[1:]
    if member.name == seen.keys.leader_name:
        return UpgradeLeader(member, options, turns, later_members, blockers=plan.blockers)
    if member.name in (*installed.outdated_servers, *installed.unreported):
        return UpgradeStandby(member, options, turns, later_members, blockers=plan.blockers)
    return UpgradeAgent(member, options, turns, later_members, blockers=plan.blockers, agent=installed.agents[member.name])


@dataclass(frozen=True)
class _UpgradeStep(RestartServer):
    """This is the base of the steps. It restarts no member while the plan has `blockers`, and repeats no useless restart.

    It inherits `member`, which is the member to restart, and `earlier`, the turns that this run has taken so far.
    """

    blockers: Sequence[str] = ()
    max_earlier_turns: ClassVar[int] = 0
    """A member that has had more turns than this, and is still outdated, counts as failed."""

    def precondition(self, seen: Observation) -> Wait | Turn | None:
        name = self.member.name
        if seen.store_error is not None:  # it waits for the DCS, and then skips the member
            return super().precondition(seen)
        problems = minor.health_problems(seen.picture)
        # After an earlier turn the members get some time to recover, before their problems block this one.
        if self.earlier and problems:
            reason = "; ".join(problems)
            return _wait_for_health(seen, reason).or_else(Turn.skipped(name, reason))
        if self.blockers:
            return Turn.skipped(name, "; ".join(self.blockers))
        turns_of_member = [turn for turn in self.earlier if turn.result.member == name]
        if len(turns_of_member) > self.max_earlier_turns:
            return Turn(MemberResult(name, Outcome.FAILED, "it restarted, and still runs the former binaries"))
        return super().precondition(seen)


@dataclass(frozen=True)
class UpgradeLeader(_UpgradeStep, RestartBySwitchover):
    """The step restarts the leader's server as a standby, by a switchover. Its agent restarts in a later step."""


@dataclass(frozen=True)
class UpgradeStandby(_UpgradeStep):
    """The step restarts a standby's server, and ends when all members are healthy again."""

    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | Turn:
        name = self.member.name
        restart_state = super().end(seen, request)
        has_restarted = isinstance(restart_state, Turn) and restart_state.result.outcome is Outcome.DONE
        if not has_restarted:
            return restart_state
        if (problem := _why_not_healthy(seen, name)) is not None:
            unconfirmed = MemberResult(name, Outcome.UNKNOWN, f"restarted, but {problem}")
            return _wait_for_health(seen, problem).or_else(Turn(unconfirmed))
        text = "restarted, and streams again" if seen.picture.members[name].streams else "restarted"
        return Turn(MemberResult(name, Outcome.DONE, text, sentence=f"The server on {name} was {text}."))


@dataclass(frozen=True)
class UpgradeAgent(_UpgradeStep):
    """The step restarts a standby's agent, and ends when the new one answers and all members are healthy again."""

    agent: AgentRelease = field(kw_only=True)
    """What the agent has reported of its release before the restart."""
    max_earlier_turns: ClassVar[int] = 1
    """The member's server may have had a turn already."""

    def change(self, seen: Observation) -> Change:
        advice = f"`pgctl status {seen.keys.scope}` shows which release it runs."
        return Change(agents.restart_title(self.member.name), Outcome.UNDER_WAY, advice)

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        refusal = agents.request_restart(context, self.member)
        return (refusal or MemberResult(self.member.name, Outcome.STARTED),)

    def end(self, seen: Observation, request: SentRequest) -> Wait | Turn:
        name = self.member.name
        (answer,) = request.answers
        if answer.outcome not in SUCCESSFUL:
            return Turn(answer)
        status = seen.answer(name)
        problem = _why_not_healthy(seen, name)
        running_release = outdated.agent_release(status).running  # empty if the agent does not answer
        runs_new_release = running_release != "" and running_release != self.agent.running
        if not runs_new_release:
            problem = (
                f"its agent still runs pgctl {self.agent.running}" if status.answered else "its agent has not come back"
            )
        if problem is not None:
            text = f"{problem}. On its host: journalctl -u {agent_advice.unit(seen.keys, name)}"
            return _wait_for_health(seen, problem).or_else(Turn(MemberResult(name, Outcome.UNKNOWN, text)))
        sentence = f"The agent on {name} runs the installed release now."
        return Turn(MemberResult(name, Outcome.DONE, "its agent runs the installed release", sentence=sentence))


def _why_not_healthy(seen: Observation, name: str) -> str | None:
    """Returns why the next member may not restart yet: some member has a problem, or this one does not stream."""
    # The member keys in the DCS must show health too, because the leader's agent will judge a switchover by them alone.
    picture_from_dcs = pictures.draw(seen.keys)
    if problems := minor.health_problems(seen.picture) or minor.health_problems(picture_from_dcs):
        return "; ".join(problems)
    member = seen.picture.members.get(name)
    streams_if_expected = member is not None and (member.streams or not member.expected.is_to_stream)
    return None if seen.answer(name).answered and streams_if_expected else f"{name} does not stream"


def _wait_for_health(seen: Observation, problem: str) -> Wait | TimeUp:
    return seen.wait("health", problem, _HEALTHY_WITHIN, distances=outcome.replay_lags(seen))


def _merge_results_by_member(results: Sequence[MemberResult]) -> list[MemberResult]:
    """Returns the results, with the restart of a member's agent merged into the preceding restart of its server."""
    merged: list[MemberResult] = []
    for result in results:
        is_same_member = bool(merged) and merged[-1].member == result.member
        if is_same_member and result.outcome is Outcome.DONE:
            server_result = merged.pop()
            sentence = f"{member_operations.describe(server_result)} {result.sentence}"
            result = result._replace(text=f"{server_result.text}; {result.text}", sentence=sentence)
        merged.append(result)
    return merged
