"""The procedure of a minor upgrade. It plans again before each step, because the leader may change meanwhile."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, outcome
from pgctl.cli.operations.leader_restart import RestartBySwitchover
from pgctl.cli.operations.member_operations import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.operations.procedure import Again, Observation, SentRequest, Step, Wait
from pgctl.cli.operations.restart_turn import RestartOptions, RestartServer, Turn
from pgctl.cli.operations.runner import Runner
from pgctl.cli.session import Login
from pgctl.model.overview import agent_advice, pictures
from pgctl.model.stored.cluster import Cluster
from pgctl.upgrade import outdated
from pgctl.upgrade.cli import agents, minor
from pgctl.upgrade.cli.minor import InstalledSoftware
from pgctl.upgrade.outdated import AgentRelease

_STREAMS_WITHIN = 120.0
"""Seconds for a standby that has started to stream again, and to catch up."""


def run(context: CommandContext, cluster: Cluster, installed: InstalledSoftware, login: Login) -> list[MemberResult]:
    """Restarts each member in turn and prints the result. Stops at the first failure."""
    runner = Runner(context, cluster)

    def report(turn: Turn) -> None:
        nonlocal installed
        context.print_message(member_operations.describe(turn.result))
        if turn.result.outcome in SUCCESSFUL:
            installed = minor.read_installed(context, runner.seen.keys, login)

    turns = runner.run(lambda seen, turns: next_step(installed, login, seen, turns), report)
    if turns:
        context.print_message(*agents.describe(installed.agents))
    return _merge_results_by_member([each.result for each in turns])


def next_step(installed: InstalledSoftware, login: Login, seen: Observation, turns: Sequence[Turn]) -> Step[Turn] | None:
    """Returns the next restart. New binaries get one of their own before the agent's, for that checks whether they start."""
    plan = minor.make_plan(seen.picture, installed)
    if not plan.members or any(each.result.outcome not in SUCCESSFUL for each in turns):
        return None
    member = plan.members[0]
    common = (member, RestartOptions(switchover=True), turns, plan.names[1:], plan.blockers)
    if member.name == seen.keys.leader_name:
        return UpgradeLeader(*common)
    if member.name in installed.outdated_servers:
        return UpgradeStandby(*common)
    return UpgradeAgent(*common, agent=installed.agents[member.name], login=login)


@dataclass(frozen=True)
class _UpgradeStep(RestartServer):
    """No member restarts while the plan has `blockers`, and none is restarted twice for the same reason."""

    blockers: Sequence[str] = ()
    max_earlier_turns: ClassVar[int] = 0

    def precondition(self, seen: Observation) -> Wait | Turn | None:
        name = self.member.name
        if seen.store_error is not None:
            raise seen.store_error
        problems = minor.health_problems(seen.picture)
        if self.earlier and problems and (wait := _wait_for_health(seen, "; ".join(problems))):
            return wait
        if self.blockers:
            return Turn.skipped(name, "; ".join(self.blockers))
        if sum(each.result.member == name for each in self.earlier) > self.max_earlier_turns:
            return Turn(MemberResult(name, RequestOutcome.FAILED, "it restarted, and still runs the former binaries"))
        return super().precondition(seen)


@dataclass(frozen=True)
class UpgradeLeader(_UpgradeStep, RestartBySwitchover):
    """The leader first becomes a standby. Its agent restarts only after that."""


@dataclass(frozen=True)
class UpgradeStandby(_UpgradeStep):
    """The step restarts a standby's server, and ends when all members are healthy again."""

    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | Turn:
        name = self.member.name
        turn = super().end(seen, request)
        if not isinstance(turn, Turn) or turn.result.outcome is not RequestOutcome.DONE:
            return turn
        if (missing := _why_not_healthy(seen, name)) is not None:
            return _wait_for_health(seen, missing) or Turn(
                MemberResult(name, RequestOutcome.FAILED, f"restarted, but {missing}")
            )
        text = "restarted, and streams again" if seen.picture.members[name].streams else "restarted"
        return Turn(MemberResult(name, RequestOutcome.DONE, text, sentence=f"The server on {name} was {text}."))


@dataclass(frozen=True)
class UpgradeAgent(_UpgradeStep):
    """The step restarts a standby's agent, and ends when the new one answers and all members are healthy again."""

    agent: AgentRelease = field(kw_only=True)
    login: Login = field(kw_only=True)
    max_earlier_turns: ClassVar[int] = 1

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        refusal = agents.request_restart(context, seen.keys, self.member, self.agent, self.login)
        return (refusal or MemberResult(self.member.name, RequestOutcome.STARTED),)

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return ()

    def end(self, seen: Observation, request: SentRequest) -> Wait | Turn:
        name = self.member.name
        (answer,) = request.answers
        if answer.outcome not in SUCCESSFUL:
            return Turn(answer)
        status = seen.answer(name)
        missing = _why_not_healthy(seen, name)
        if outdated.agent_release(status).running in (self.agent.running, ""):
            missing = (
                f"its agent still runs pgctl {self.agent.running}" if status.answered else "its agent has not come back"
            )
        if missing is not None:
            text = f"{missing}. On its host: journalctl -u {agent_advice.unit(seen.keys, name)}"
            return _wait_for_health(seen, missing) or Turn(MemberResult(name, RequestOutcome.FAILED, text))
        sentence = f"The agent on {name} runs the installed release now."
        return Turn(MemberResult(name, RequestOutcome.DONE, "its agent runs the installed release", sentence=sentence))


def _why_not_healthy(seen: Observation, name: str) -> str | None:
    """Returns why the next member may not restart yet: some member has a problem, or this one does not stream."""
    by_keys = pictures.draw(seen.keys)  # the leader's agent goes by these
    if problems := minor.health_problems(seen.picture) or minor.health_problems(by_keys):
        return "; ".join(problems)
    shown = seen.picture.members.get(name)
    is_back = seen.answer(name).answered and shown is not None and (shown.streams or not shown.expected.is_to_stream)
    return None if is_back else f"{name} does not stream"


def _wait_for_health(seen: Observation, missing: str) -> Wait | None:
    return seen.wait("health", missing, _STREAMS_WITHIN, distances=outcome.replay_lags(seen))


def _merge_results_by_member(results: Sequence[MemberResult]) -> list[MemberResult]:
    """Joins the restart of a member's agent to that of its server."""
    joined: list[MemberResult] = []
    for result in results:
        if result.outcome is RequestOutcome.DONE and joined and joined[-1].member == result.member:
            server = joined.pop()
            sentence = f"{member_operations.describe(server)} {result.sentence}"
            result = result._replace(text=f"{server.text}; {result.text}", sentence=sentence)
        joined.append(result)
    return joined
