"""Asks the members' agents which release they run, and has an outdated one restart."""

from collections.abc import Mapping
from contextlib import suppress

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.session import Login, Session, SqlError
from pgctl.cli.target import server_addresses
from pgctl.model.members.member import Member
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown, PgctlError
from pgctl.rest.operation import DryRun
from pgctl.upgrade import operations, outdated
from pgctl.upgrade.outdated import AgentRelease

OutdatedAgents = Mapping[str, AgentRelease]
"""Member's name → the releases of its agent, for the agents that do not run the installed release."""

_RESTART_PROGRAM = "/opt/pgctl/bin/python -I -m pgctl.upgrade.agent.own_restart"
_ANSWER_WITHIN = 30.0


def read_outdated(context: CommandContext, cluster: Cluster, login: Login) -> OutdatedAgents:
    """Returns the outdated agents, each with the reason why pgctl cannot restart it, if there is one.

    A member that does not answer is left out. It blocks the upgrade anyway, because it reports no binaries either.
    """
    statuses = member_operations.ask_cluster(context, cluster)
    releases = {name: outdated.agent_release(status) for name, status in statuses.items()}
    # A dry run of the restart shows whether it is possible. Only agents from 1.0 on have a request for that.
    modern_members = [member for member in cluster.members if not releases.get(member.name, AgentRelease()).is_before_1_0]
    for result in member_operations.send(context, modern_members, operations.RESTART_AGENT, DryRun(True)):
        if release := result.read(operations.RESTART_AGENT):
            releases[result.member] = release
        elif result.member in releases:
            releases[result.member] = releases[result.member]._replace(problem=result.text or str(result.outcome))
    names_before_1_0 = [name for name, release in releases.items() if release.is_before_1_0]
    for name in names_before_1_0:
        try:
            with _connect(cluster, name, login) as session:
                session.run(_copy_to_program(f"{_RESTART_PROGRAM} --dry-run"), context.budget(_ANSWER_WITHIN))
        except PgctlError as error:
            # PostgreSQL quotes the command if it ran and failed. Any other error is the session's.
            has_program_failed = _RESTART_PROGRAM in error.message
            likely_cause = "its host has no later release in /opt/pgctl, or systemd does not run it"
            releases[name] = releases[name]._replace(problem=likely_cause if has_program_failed else error.message)
    return {name: release for name, release in sorted(releases.items()) if release.outdated}


def _connect(cluster: Cluster, name: str, login: Login) -> Session:
    """Opens a session on the member's server. Raises PgctlError."""
    ((_, host, port),) = server_addresses(cluster, name, None)
    return Session.open_internal(host, port, login, "postgres")


def _copy_to_program(program: str) -> str:
    """Returns SQL that runs a program on the server's host. An agent from before 1.0 has no REST request to restart."""
    return f"COPY (SELECT WHERE false) TO PROGRAM '{program}'"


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


def request_restart(
    context: CommandContext, cluster: Cluster, member: Member, agent: AgentRelease, login: Login
) -> MemberResult | None:
    """Asks the member's agent to restart. Returns the result if the request was refused or did not arrive, else None.

    An agent that ends may cut its answer off. So only an answer of the new agent proves the restart.
    """
    if agent.is_before_1_0:
        with _connect(cluster, member.name, login) as session, suppress(SqlError, OutcomeUnknown):
            session.run_change(context.outbox, _copy_to_program(_RESTART_PROGRAM), context.budget(_ANSWER_WITHIN))
        return None
    result = member_operations.call(context, member, operations.RESTART_AGENT, DryRun(False))
    return result if result.outcome in (Outcome.REFUSED, Outcome.UNREACHABLE) else None
