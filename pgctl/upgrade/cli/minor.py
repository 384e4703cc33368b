"""Plans a minor upgrade, after which every server and agent runs what is installed on its host.

Each member restarts once all others are healthy. The leader is the last, and first becomes a standby by a switchover.
The plan follows from the servers' current state, so the next run continues an interrupted one.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.session import Login
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import Member, State
from pgctl.model.overview import agent_advice, forecast
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.forecast import Forecast
from pgctl.model.overview.pictures import Picture
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list, show_version
from pgctl.upgrade.cli import agents, read
from pgctl.upgrade.cli.agents import OutdatedAgents
from pgctl.upgrade.host_report import HostReport
from pgctl.verdict import availability

Hosts = Mapping[str, HostReport | str]


class InstalledSoftware(NamedTuple):
    """What the hosts have. `hosts` lacks those with an agent from before 1.0 that will restart, and its server with it."""

    hosts: Hosts
    agents: OutdatedAgents

    @property
    def outdated_servers(self) -> tuple[str, ...]:
        """The members whose server is known to run other binaries."""
        return tuple(name for name, host in self.hosts.items() if isinstance(host, HostReport) and host.restart_changes)


def read_installed(context: CommandContext, cluster: Cluster, login: Login) -> InstalledSoftware:
    """An agent from before 1.0 would import the code for its report from the later release, and fail."""
    found = agents.read_outdated(context, cluster, login)
    unasked = [name for name in agents.restartable(found) if found[name].is_before_1_0]
    return InstalledSoftware(read.read_hosts(context, cluster, excluded=unasked), found)


class Plan(NamedTuple):
    """`members` are in the order of their restarts, the leader last. `blockers` prevent the upgrade."""

    members: tuple[Member, ...]
    blockers: tuple[str, ...]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.members)


def make_plan(picture: Picture, installed: InstalledSoftware) -> Plan:
    cluster = picture.cluster
    changes = {*installed.outdated_servers, *agents.restartable(installed.agents)}
    waiting = [member for member in cluster.members if member.name in changes]
    ordered = tuple(sorted(waiting, key=lambda member: (member.name == cluster.leader_name, member.name)))
    return Plan(
        ordered,
        (
            *_blockers(picture, installed),
            *_no_candidate_blocker(cluster, ordered),
            *_only_synchronous_standby_blocker(cluster, ordered),
        ),
    )


def health_problems(picture: Picture) -> tuple[str, ...]:
    """Returns what keeps members out of service. A standby that follows the archive is behind by design."""
    followers = (each for each in picture.standbys if each.expected is Expected.FOLLOWS_ARCHIVE)
    sound = [each.name for each in followers if each.member.state == State.RUNNING and not each.member.problems]
    return availability.problems(picture, excused=sound)


def _blockers(picture: Picture, installed: InstalledSoftware) -> tuple[str, ...]:
    """Returns what prevents the upgrade. All members must be healthy, so that none is missing while another restarts."""
    cluster = picture.cluster
    found = list(health_problems(picture))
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
        if isinstance(host, str) and name in installed.agents and installed.agents[name].is_before_1_0:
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


def _no_candidate_blocker(cluster: Cluster, waiting: Sequence[Member]) -> tuple[str, ...]:
    """Blocks an upgrade whose last step, the switchover, would be refused."""
    standbys = [each for each in cluster.members if each.name != cluster.leader_name]
    if cluster.leader_member not in waiting or not standbys or not all(each.tags.nofailover for each in standbys):
        return ()
    return ("no standby may take over: `pgctl restart` stops each server for some seconds",)


def _only_synchronous_standby_blocker(cluster: Cluster, waiting: Sequence[Member]) -> tuple[str, ...]:
    """Blocks a restart of the only possible synchronous standby: with synchronous_mode_strict writes would wait."""
    standbys = (each for each in cluster.members if each.name != cluster.leader_name)
    able = [each for each in standbys if sync_eligibility.may_confirm(cluster, each)]
    strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    if not strict or len(able) != 1 or able[0] not in waiting:
        return ()
    return (
        f"writes would wait while {able[0].name} restarts, because no other standby can be synchronous: "
        f"`pgctl edit-config -s synchronous_mode_strict=false` until it is done",
    )


def is_done(installed: InstalledSoftware) -> bool:
    """Whether every server is known to run what is installed, and no agent is left that pgctl could restart."""
    known = all(isinstance(host, HostReport) and host.bin_dir for host in installed.hosts.values())
    return known and not installed.outdated_servers and not agents.restartable(installed.agents)


def describe(cluster: Cluster, installed: InstalledSoftware) -> tuple[str, ...]:
    """A line for each member: what its host has, and whether its server runs that. Then one for each outdated agent."""
    lines = []
    for member in sorted(cluster.members, key=lambda member: member.name):
        host = installed.hosts.get(member.name)
        if isinstance(host, HostReport) and host.bin_dir:
            state = "is installed, and not running yet" if host.restart_changes else "is running"
            lines.append(f"  {member.name}: PostgreSQL {show_version(host.version)} in {host.bin_dir} {state}")
    return (*lines, *agents.describe(installed.agents))


def forecast_upgrade(cluster: Cluster, wanted: Plan, installed: InstalledSoftware) -> Forecast:
    """Returns the forecast for --check."""
    found = forecast.of_restart(cluster, wanted.members, {}, moves=True)
    names = [name for name in wanted.names if name in agents.restartable(installed.agents)]
    more = (f"On {show_list(names)} the agent will restart too, while its server is a standby.",) if names else ()
    return found._replace(action="upgrade", steps=(*found.steps, *more), problems=wanted.blockers)
