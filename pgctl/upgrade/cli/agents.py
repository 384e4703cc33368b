"""Asks the members' agents which release they run, and has an outdated one restart."""

from collections.abc import Mapping
from contextlib import suppress

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.cli.operations.member_operations import MemberResult, RequestOutcome
from pgctl.cli.session import Login, Session
from pgctl.cli.target import server_addresses
from pgctl.model.members.member import Member
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError
from pgctl.rest.operation import DryRun
from pgctl.upgrade import operations, outdated
from pgctl.upgrade.outdated import AgentRelease

OutdatedAgents = Mapping[str, AgentRelease]
"""The outdated ones, by their members' names."""

_RESTART_PROGRAM = "/opt/pgctl/bin/python -I -m pgctl.upgrade.agent.own_restart"
_ANSWER_WITHIN = 30.0


def read_outdated(context: CommandContext, cluster: Cluster, login: Login) -> OutdatedAgents:
    """A member that does not answer is left out: it blocks the upgrade, as it reports no binaries either."""
    found = {name: outdated.agent_release(each) for name, each in member_operations.ask_cluster(context, cluster).items()}
    later = [member for member in cluster.members if not found.get(member.name, AgentRelease()).is_before_1_0]
    for result in member_operations.send(context, later, operations.RESTART_AGENT, DryRun(True)):
        if release := result.read(operations.RESTART_AGENT):
            found[result.member] = release
        elif result.member in found:
            found[result.member] = found[result.member]._replace(problem=result.text or str(result.outcome))
    for name in [name for name, each in found.items() if each.is_before_1_0]:
        try:
            _run_through_server(cluster, name, login, f"{_RESTART_PROGRAM} --dry-run")
        except PgctlError as error:
            lacks = "its host has no later release in /opt/pgctl, or systemd does not run it"
            found[name] = found[name]._replace(problem=lacks if _RESTART_PROGRAM in error.message else error.message)
    return {name: each for name, each in sorted(found.items()) if each.outdated}


def _run_through_server(cluster: Cluster, name: str, login: Login, program: str) -> None:
    """Has the member's server run the program: an agent from before 1.0 has no request for it. Raises PgctlError."""
    ((_, host, port),) = server_addresses(cluster, name, None)
    with Session.open_internal(host, port, login, "postgres") as session:
        session.run(f"COPY (SELECT WHERE false) TO PROGRAM '{program}'", _ANSWER_WITHIN)


def restartable(agents: OutdatedAgents) -> tuple[str, ...]:
    return tuple(name for name, each in agents.items() if not each.problem)


def describe(agents: OutdatedAgents) -> tuple[str, ...]:
    todo = ". Restart it on its host, the leader's last, for pgctl cannot: "
    return tuple(f"  {name}: the agent runs {each}{each.problem and todo + each.problem}" for name, each in agents.items())


def request_restart(
    context: CommandContext, cluster: Cluster, member: Member, agent: AgentRelease, login: Login
) -> MemberResult | None:
    """Returns a refusal, or None. An agent that ends may cut its answer off, so only the next one proves the restart."""
    if agent.is_before_1_0:
        with suppress(PgctlError):
            _run_through_server(cluster, member.name, login, _RESTART_PROGRAM)
        return None
    result = member_operations.call(context, member, operations.RESTART_AGENT, DryRun(False))
    return result if result.outcome in (RequestOutcome.REFUSED, RequestOutcome.UNREACHABLE) else None
