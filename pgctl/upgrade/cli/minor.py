"""Plans and carries out a minor upgrade, after which every server and agent runs what is installed on its host.

Each member restarts once all others are healthy. The leader is the last, and first becomes a standby by a switchover.
The plan follows from the servers' current state, so the next run continues an interrupted one.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import leader_restart
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.session import Login
from pgctl.model import agent_advice, forecast, sync_eligibility
from pgctl.model import picture as pictures
from pgctl.model.cluster import Cluster
from pgctl.model.forecast import Forecast
from pgctl.model.member import Member
from pgctl.model.picture import Picture
from pgctl.primitives.units import Instant, show_list, show_version
from pgctl.rest.operations import Restart
from pgctl.upgrade import outdated
from pgctl.upgrade.cli import agents, read
from pgctl.upgrade.cli.agents import Agents
from pgctl.upgrade.host_report import HostReport
from pgctl.verdict import availability

Hosts = Mapping[str, HostReport | str]


class Installed(NamedTuple):
    """What the hosts have. `hosts` lacks those with an agent from before 1.0 that will restart, and its server with it."""

    hosts: Hosts
    agents: Agents

    @property
    def servers(self) -> tuple[str, ...]:
        """The members whose server is known to run other binaries."""
        return tuple(name for name, host in self.hosts.items() if isinstance(host, HostReport) and host.restart_changes)


def read_installed(context: CommandContext, cluster: Cluster, login: Login) -> Installed:
    """An agent from before 1.0 would import the code for its report from the later release, and fail."""
    found = agents.read(context, cluster, login)
    unasked = [name for name in agents.restartable(found) if found[name].before_1]
    return Installed(read.read_hosts(context, cluster, but=unasked), found)


class Plan(NamedTuple):
    """`members` are in the order of their restarts, the leader last. `blockers` prevent the upgrade."""

    members: tuple[Member, ...]
    blockers: tuple[str, ...]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.members)


def make_plan(picture: Picture, installed: Installed) -> Plan:
    cluster = picture.cluster
    changes = {*installed.servers, *agents.restartable(installed.agents)}
    waiting = [member for member in cluster.members if member.name in changes]
    ordered = tuple(sorted(waiting, key=lambda member: (member.name == cluster.leader_name, member.name)))
    return Plan(ordered, (*_blockers(picture, installed), *_only_synchronous(cluster, ordered)))


def _blockers(picture: Picture, installed: Installed) -> tuple[str, ...]:
    """Returns what prevents the upgrade. All members must be healthy, so that none is missing while another restarts."""
    cluster = picture.cluster
    found = list(availability.problems(picture))
    if cluster.upgrade.keeper:
        found.append(
            f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}: `pgctl upgrade --finish` ends that"
        )
    if cluster.settings.pause:
        found.append("the cluster is in maintenance mode: `pgctl resume` ends it")
    if len(cluster.members) < 2:
        restart = (
            f"systemctl restart {agent_advice.unit(cluster, cluster.leader_name or '')}"
            if installed.agents
            else "pgctl restart"
        )
        found.append(f"there is no standby that could take over: `{restart}` stops the server for some seconds")
    for name, host in installed.hosts.items():
        if isinstance(host, str) and name in installed.agents and installed.agents[name].before_1:
            found.append(
                f"the agent of {name} runs an earlier release, and fails to name its binaries: restart it on its host"
            )
        elif isinstance(host, str):
            found.append(f"{name} does not say which binaries it has: {host}")
        elif not host.bin_dir:
            found.append(
                f"{name} has no binaries of the version that runs, in {', '.join(host.looked_in) or 'the search path'}"
            )
    return tuple(found)


def _only_synchronous(cluster: Cluster, waiting: Sequence[Member]) -> tuple[str, ...]:
    """Blocks a restart of the only possible synchronous standby: with synchronous_mode_strict writes would wait."""
    standbys = (each for each in cluster.members if each.name != cluster.leader_name)
    able = [each for each in standbys if sync_eligibility.may_be_synchronous(each)]
    strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    if not strict or len(able) != 1 or able[0] not in waiting:
        return ()
    return (
        f"writes would wait while {able[0].name} restarts, because no other standby can be synchronous: "
        f"`pgctl edit-config -s synchronous_mode_strict=false` until it is done",
    )


def is_done(installed: Installed) -> bool:
    """Whether every server is known to run what is installed, and no agent is left that pgctl could restart."""
    known = all(isinstance(host, HostReport) and host.bin_dir for host in installed.hosts.values())
    return known and not installed.servers and not agents.restartable(installed.agents)


def describe(cluster: Cluster, installed: Installed) -> tuple[str, ...]:
    """A line for each member: what its host has, and whether its server runs that. Then one for each outdated agent."""
    lines = []
    for member in sorted(cluster.members, key=lambda member: member.name):
        host = installed.hosts.get(member.name)
        if isinstance(host, HostReport) and host.bin_dir:
            state = "is installed, and not running yet" if host.restart_changes else "is running"
            lines.append(f"  {member.name}: PostgreSQL {show_version(host.version)} in {host.bin_dir} {state}")
    return (*lines, *agents.describe(installed.agents))


def of_plan(cluster: Cluster, wanted: Plan, installed: Installed) -> Forecast:
    """Returns the forecast for --check."""
    found = forecast.of_restart(cluster, wanted.members, {}, moves=True)
    names = [name for name in wanted.names if name in agents.restartable(installed.agents)]
    more = (f"On {show_list(names)} the agent will restart too, while its server is a standby.",) if names else ()
    return found._replace(action="upgrade", steps=(*found.steps, *more), problems=wanted.blockers)


# --- carrying out the plan --------------------------------------------------------------------------------------------

_STREAMS_WITHIN = 120.0
"""Seconds for a standby that has started to stream again, and to catch up."""
_POLL_INTERVAL = 1.0


def run(context: CommandContext, cluster: Cluster, installed: Installed, login: Login) -> list[MemberResult]:
    """Restarts each member in turn and prints the result. Stops at the first failure.

    It plans again after each restart, because another command may restart servers, or the leader may change.
    """
    results: list[MemberResult] = []
    while (plan := make_plan(member_operations.read_picture(context, cluster), installed)).members:
        member = plan.members[0]
        if plan.blockers:
            result = MemberResult(member.name, RequestOutcome.SKIPPED, "; ".join(plan.blockers))
        elif member.name in {result.member for result in results}:
            result = MemberResult(member.name, RequestOutcome.FAILED, "it restarted, and still runs the former binaries")
        else:
            member_operations.announce_restart(context, cluster.scope, member.name, plan.names[1:])
            result = _restart(context, cluster, member, installed, login)
        results.append(result)
        context.print_message(member_operations.describe(result))
        if result.outcome not in SUCCESSFUL:
            break
        cluster = context.read_cluster(cluster.scope)
        installed = read_installed(context, cluster, login)
    if results:
        context.print_message(*agents.describe(installed.agents))
    return results


def _restart(context: CommandContext, cluster: Cluster, member: Member, installed: Installed, login: Login) -> MemberResult:
    """Other binaries get a restart of their own before the agent's, for that one checks whether they can start."""
    done: list[MemberResult] = []
    if member.name in (cluster.leader_name, *installed.servers):
        result = _restart_server(context, cluster, member)
        if result.outcome not in SUCCESSFUL or member.name not in agents.restartable(installed.agents):
            return result
        done.append(result)
    agent = installed.agents[member.name]
    if (refused := agents.request_restart(context, cluster, member, agent, login)) is not None:
        return refused
    if (missing := _await_all(context, cluster.scope, member, former=agent.running)) is not None:
        unit = agent_advice.unit(cluster, member.name)
        return MemberResult(member.name, RequestOutcome.FAILED, f"{missing}. On its host: journalctl -u {unit}")
    text = "; ".join((*(each.text for each in done), "its agent runs the installed release"))
    sentences = (*map(member_operations.describe, done), f"The agent on {member.name} runs the installed release now.")
    return MemberResult(member.name, RequestOutcome.DONE, text, sentence=" ".join(sentences))


def _restart_server(context: CommandContext, cluster: Cluster, member: Member) -> MemberResult:
    longest = member_operations.longest_restart(cluster.settings, cluster.settings.primary_start_timeout)
    if member.name == cluster.leader_name:
        until = Instant(context.clock.now() + longest)
        moved = leader_restart.restart(context, cluster.scope, member, until)
        return moved or MemberResult(member.name, RequestOutcome.ALREADY, "it is not the leader any more")
    result = member_operations.restart(context, cluster.scope, member, Restart(), longest)
    if result.outcome is not RequestOutcome.DONE:
        return result
    if (missing := _await_all(context, cluster.scope, member)) is not None:
        return MemberResult(member.name, RequestOutcome.FAILED, f"restarted, but {missing}")
    sentence = f"The server on {member.name} was restarted, and streams again."
    return MemberResult(member.name, RequestOutcome.DONE, "restarted, and streams again", sentence=sentence)


def _await_all(context: CommandContext, scope: str, member: Member, former: str | None = None) -> str | None:
    """Waits until the member's agent reports streaming and no member has a problem. Returns None, or why it timed out.

    The answer must not come from an agent of the release `former`.
    """
    deadline = context.deadline(_STREAMS_WITHIN)
    while True:
        cluster = context.read_cluster(scope)
        (status,) = member_operations.ask_status(context, [member])
        picture = member_operations.read_picture(context, cluster)
        shown = picture.members.get(member.name)
        streams = status.answered and shown is not None and (shown.streams or not shown.expected.is_to_stream)
        problems = list(availability.problems(picture))
        problems = problems or list(availability.problems(pictures.draw(cluster)))  # the leader's agent goes by the keys
        if former and outdated.agent(status).running in (former, ""):
            problems.append(f"its agent still runs pgctl {former}" if status.answered else "its agent has not come back")
        if streams and not problems:
            return None
        if context.clock.now() >= deadline:
            return "; ".join(problems) or f"{member.name} does not stream"
        context.wait_for_change(cluster, context.time_left(deadline, _POLL_INTERVAL))
