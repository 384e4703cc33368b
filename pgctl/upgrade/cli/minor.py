"""Plans a minor upgrade, after which every server and agent runs what is installed on its host.

Each member restarts once all others are healthy. The leader is the last, and first becomes a standby by a switchover.
The plan follows from the servers' current state, so the next run continues an interrupted one.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.model.failover import election, sync_eligibility
from pgctl.model.members.member import Member, State
from pgctl.model.overview import agent_advice, forecast
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.overview.expectations import Expected
from pgctl.model.overview.pictures import Picture
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list, show_version
from pgctl.upgrade.cli import agents, read
from pgctl.upgrade.cli.agents import OutdatedAgents
from pgctl.upgrade.host_report import HostReport
from pgctl.verdict import availability

Hosts = Mapping[str, HostReport | str]
"""Member's name → its report on its binaries, or a text that says why it gave none."""


class InstalledSoftware(NamedTuple):
    """This is what is installed on the members' hosts, compared with what runs there."""

    hosts: Hosts
    """Each member's report, or why it gave none."""
    agents: OutdatedAgents
    """The agents that run another release of pgctl than the one installed on their host."""

    @property
    def unreported(self) -> tuple[str, ...]:
        """The members that have not said which binaries they have."""
        return tuple(name for name, host in self.hosts.items() if isinstance(host, str))

    @property
    def outdated_servers(self) -> tuple[str, ...]:
        """The members whose server is known to run other binaries than the installed ones."""
        return tuple(name for name, host in self.hosts.items() if isinstance(host, HostReport) and host.restart_changes)


def read_installed(context: CommandContext, cluster: Cluster) -> InstalledSoftware:
    """Asks the members which binaries and which release of pgctl they have."""
    outdated_agents = agents.read_outdated(context, cluster)
    return InstalledSoftware(read.read_hosts(context, cluster), outdated_agents)


class Plan(NamedTuple):
    """`members` are in the order of their restarts, the leader last. `blockers` prevent the upgrade."""

    members: tuple[Member, ...]
    blockers: tuple[str, ...]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.members)


def make_plan(picture: Picture, installed: InstalledSoftware, announced: Collection[str] | None = None) -> Plan:
    """Returns which members must restart because their server or agent is outdated, and what prevents that.

    Once some members are `announced`, no other one is restarted, and each stays in the plan until it is known to be current.
    """
    cluster = picture.cluster
    outdated_names = {*installed.outdated_servers, *agents.restartable(installed.agents)}
    if announced is not None:
        outdated_names = {*outdated_names, *installed.unreported} & set(announced)
    outdated_members = [member for member in cluster.members if member.name in outdated_names]
    restart_order = tuple(sorted(outdated_members, key=lambda member: (member.name == cluster.leader_name, member.name)))
    blockers = (
        *_cluster_blockers(picture, installed),
        *_host_blockers(installed),
        *_no_candidate_blocker(cluster, restart_order, installed),
        *_only_synchronous_standby_blocker(cluster, restart_order),
    )
    return Plan(restart_order, blockers)


def health_problems(picture: Picture) -> tuple[str, ...]:
    """Returns what keeps members out of service. A standby that follows the archive is excused: it lags by design."""
    archive_followers = (standby for standby in picture.standbys if standby.expected is Expected.FOLLOWS_ARCHIVE)
    healthy_followers = [
        standby.name
        for standby in archive_followers
        if standby.member.state == State.RUNNING and not standby.member.problems
    ]
    return availability.problems(picture, excused=healthy_followers)


def _cluster_blockers(picture: Picture, installed: InstalledSoftware) -> tuple[str, ...]:
    """Returns what in the cluster's state prevents the upgrade.

    All members must be healthy, so that none is missing while another restarts.
    """
    cluster = picture.cluster
    blockers = list(health_problems(picture))
    if cluster.upgrade.keeper:
        blockers.append(
            f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}: `pgctl upgrade --finish` ends that"
        )
    if cluster.settings.pause:
        blockers.append("the cluster is in maintenance mode: `pgctl resume` ends it")
    # An unreachable standby is a blocker of its own. So is an unreachable single member, which no restart would reach.
    if len(picture.members) < 2 and (installed.agents or not installed.unreported) and cluster.leader is not None:
        restart_command = (
            f"systemctl restart {agent_advice.unit(cluster, cluster.leader_name or '')}"
            if installed.agents
            else "pgctl restart"
        )
        blockers.append(f"there is no standby that could take over: `{restart_command}` stops the server for some seconds")
    return tuple(blockers)


def _host_blockers(installed: InstalledSoftware) -> tuple[str, ...]:
    """Returns a blocker for each member that has not reported its binaries, or has none."""
    blockers = []
    for name, host in installed.hosts.items():
        if isinstance(host, str):
            blockers.append(f"{name} does not say which binaries it has: {host}")
        elif not host.bin_dir:
            blockers.append(
                f"{name} has no binaries of the version that runs, in {', '.join(host.looked_in) or 'the search path'}"
            )
    return tuple(blockers)


def _no_candidate_blocker(
    cluster: Cluster, members_to_restart: Sequence[Member], installed: InstalledSoftware
) -> tuple[str, ...]:
    """Blocks an upgrade whose last step, the switchover, would be refused."""
    standbys = [member for member in cluster.members if member.name != cluster.leader_name]
    needs_switchover = cluster.leader_member in members_to_restart
    candidates = [member for member in standbys if sync_eligibility.may_become_candidate(cluster, member)]
    if needs_switchover and standbys and not candidates:
        if membership.silent_members(cluster):  # one of them may be a candidate when it is back
            return ("no standby that is up may take over",)
        if installed.unreported:  # a restart might not reach them either
            return ("no standby may take over",)
        return ("no standby may take over: `pgctl restart` stops each server for some seconds",)
    uncopied = [election.uncopied_slots(cluster, member.unready_slots) for member in candidates]
    if needs_switchover and uncopied and all(uncopied):
        return (f"the switchover would lose slots that no setting names ({', '.join(uncopied[0])}): list them in `slots`",)
    return ()


def _only_synchronous_standby_blocker(cluster: Cluster, members_to_restart: Sequence[Member]) -> tuple[str, ...]:
    """Blocks a restart of the only possible synchronous standby: with synchronous_mode_strict writes would wait."""
    standby = sync_eligibility.indispensable_standby(cluster)
    if standby is None or standby not in members_to_restart:
        return ()
    return (
        f"writes would wait while {standby.name} restarts, because no other standby can be synchronous: "
        f"`pgctl edit-config -s synchronous_mode_strict=false` until it is done",
    )


def is_done(installed: InstalledSoftware) -> bool:
    """Whether every server is known to run what is installed, and no agent is left that pgctl could restart."""
    are_all_binaries_known = all(isinstance(host, HostReport) and host.bin_dir for host in installed.hosts.values())
    return are_all_binaries_known and not installed.outdated_servers and not agents.restartable(installed.agents)


def describe(cluster: Cluster, installed: InstalledSoftware) -> tuple[str, ...]:
    """Returns a line for each member, on whether it runs the installed PostgreSQL, and then one for each outdated agent."""
    lines = []
    for member in sorted(cluster.members, key=lambda member: member.name):
        host = installed.hosts.get(member.name)
        if isinstance(host, HostReport) and host.bin_dir:
            state = "is installed, and not running yet" if host.restart_changes else "is running"
            lines.append(f"  {member.name}: PostgreSQL {show_version(host.version)} in {host.bin_dir} {state}")
    return (*lines, *agents.describe(installed.agents))


def forecast_upgrade(
    cluster: Cluster, plan: Plan, installed: InstalledSoftware, answers: Sequence[PeerStatus]
) -> Announcement:
    """Returns the forecast of the plan, for --check and the confirmation."""
    # With `moves` the leader restarts by a switchover.
    restart_forecast = forecast.of_restart(cluster, plan.members, unready={}, moves=True, answers=answers)
    agent_hosts = [name for name in plan.names if name in agents.restartable(installed.agents)]
    agent_steps = []
    costs = (*restart_forecast.costs, *(Cost(agents.restart_title(name)) for name in agent_hosts))
    if agent_hosts:
        agent_steps.append(f"On {show_list(agent_hosts)} the agent will restart too, while its server is a standby.")
    steps = (*restart_forecast.steps, *agent_steps)
    return restart_forecast._replace(action="upgrade", steps=steps, problems=plan.blockers, costs=costs)
