"""Plans a minor upgrade, after which every server runs the programs that are installed on its host. Pure.

The plan follows from the servers' current state, so the next run continues an interrupted one.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pgctl.model import forecast, health
from pgctl.model.cluster import Cluster
from pgctl.model.forecast import Forecast
from pgctl.model.member import Member
from pgctl.primitives.units import show_version
from pgctl.upgrade.host_report import HostReport

Hosts = Mapping[str, HostReport | str]


class Plan(NamedTuple):
    """`members` are in the order of their restarts, the leader last. `objections` prevent the upgrade."""

    members: tuple[Member, ...]
    objections: tuple[str, ...]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.members)


def plan(cluster: Cluster, hosts: Hosts) -> Plan:
    changes = {name for name, host in hosts.items() if isinstance(host, HostReport) and host.restart_changes}
    waiting = [member for member in cluster.members if member.name in changes]
    ordered = tuple(sorted(waiting, key=lambda member: (member.name == cluster.leader_name, member.name)))
    return Plan(ordered, (*_objections(cluster, hosts), *_only_synchronous(cluster, ordered)))


def _objections(cluster: Cluster, hosts: Hosts) -> tuple[str, ...]:
    """Returns what prevents the upgrade. All members must be healthy, so that none is missing while another restarts."""
    found = list(health.problems(cluster))
    if cluster.upgrade.keeper:
        found.append(
            f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}: `pgctl upgrade --finish` ends that"
        )
    if cluster.settings.pause:
        found.append("the cluster is in maintenance mode: `pgctl resume` ends it")
    if len(cluster.members) < 2:
        found.append("there is no standby that could take over: `pgctl restart` stops the server for some seconds")
    for name, host in hosts.items():
        if isinstance(host, str):
            found.append(f"{name} does not say which programs it has: {host}")
        elif not host.bin_dir:
            found.append(
                f"{name} has no programs of the version that runs, in {', '.join(host.looked_in) or 'the search path'}"
            )
    return tuple(found)


def _only_synchronous(cluster: Cluster, waiting: Sequence[Member]) -> tuple[str, ...]:
    """Objects to a restart of the only possible synchronous standby: with synchronous_mode_strict writes would wait."""
    able = [each for each in cluster.members if each.name != cluster.leader_name and not each.tags.nosync]
    strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    if not strict or len(able) != 1 or able[0] not in waiting:
        return ()
    return (
        f"writes would wait while {able[0].name} restarts, because no other standby can be synchronous: "
        f"`pgctl edit-config -s synchronous_mode_strict=false` until it is done",
    )


def is_done(hosts: Hosts) -> bool:
    """Whether every server is known to run what is installed."""
    return all(isinstance(host, HostReport) and host.bin_dir and not host.restart_changes for host in hosts.values())


def describe(cluster: Cluster, hosts: Hosts) -> tuple[str, ...]:
    """A line for each member: what its host has, and whether its server runs that."""
    lines = []
    for member in sorted(cluster.members, key=lambda member: member.name):
        host = hosts.get(member.name)
        if isinstance(host, HostReport) and host.bin_dir:
            state = "installed, and not running yet" if host.restart_changes else "running"
            lines.append(f"  {member.name}: PostgreSQL {show_version(host.version)} of {host.bin_dir} {state}")
    return tuple(lines)


def of_plan(cluster: Cluster, wanted: Plan) -> Forecast:
    """Returns the forecast for --check."""
    found = forecast.of_restart(cluster, wanted.members, {}, moves=True)
    return found._replace(action="upgrade", problems=wanted.objections)
