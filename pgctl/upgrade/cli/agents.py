"""Asks the members' agents which release they run, and has an outdated one restart."""

from collections.abc import Mapping

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.stored.cluster import Cluster
from pgctl.rest.operation import DryRun
from pgctl.upgrade import operations, outdated
from pgctl.upgrade.outdated import AgentRelease

OutdatedAgents = Mapping[str, AgentRelease]
"""Member's name → the releases of its agent, for the agents that do not run the installed release."""


def read_outdated(context: CommandContext, cluster: Cluster) -> OutdatedAgents:
    """Returns the outdated agents, each with the reason why pgctl cannot restart it, if there is one.

    A member that does not answer is left out. It blocks the upgrade anyway, because it reports no binaries either.
    """
    statuses = member_operations.ask_cluster(context, cluster)
    releases = {name: outdated.agent_release(status) for name, status in statuses.items()}
    # A dry run of the restart shows whether it is possible.
    for result in member_operations.send(context, cluster.members, operations.RESTART_AGENT, DryRun(True)):
        if release := result.read(operations.RESTART_AGENT):
            releases[result.member] = release
        elif result.member in releases:
            releases[result.member] = releases[result.member]._replace(problem=result.text or str(result.outcome))
    return {name: release for name, release in sorted(releases.items()) if release.outdated}


def restart_title(name: str) -> str:
    return f"the restart of the agent on {name}"


def restartable(agents: OutdatedAgents) -> tuple[str, ...]:
    return tuple(name for name, release in agents.items() if not release.problem)


def describe(agents: OutdatedAgents) -> tuple[str, ...]:
    """Returns a line for each outdated agent, with advice if pgctl cannot restart it."""
    lines = []
    for name, release in agents.items():
        line = f"  {name}: the agent runs {release}"
        if release.problem:
            line += f". Restart it on its host, the leader's last, for pgctl cannot: {release.problem}"
        lines.append(line)
    return tuple(lines)


def request_restart(context: CommandContext, member: Member) -> MemberResult | None:
    """Asks the member's agent to restart. Returns the result if the request was refused or did not arrive, else None.

    An agent that ends may cut its answer off. So only an answer of the new agent proves the restart.
    """
    result = member_operations.call(context, member, operations.RESTART_AGENT, DryRun(False))
    return result if result.outcome in (Outcome.REFUSED, Outcome.UNREACHABLE) else None
