"""Restarts etcd with the installed version on the cluster's hosts, one at a time, and etcd's leader last.

The steps follow from the versions that are running, so the next run continues an interrupted one.
"""

from collections.abc import Collection, Mapping

from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.model.stored.cluster import Cluster
from pgctl.rest.operation import DryRun
from pgctl.setup.operations import RESTART_ETCD

_PROBE_TIMEOUT = 10.0
Hosts = Mapping[str, EtcdHost]
"""Member's name → the state of the etcd on its host."""


def read(context: CommandContext, cluster: Cluster) -> Hosts:
    """Asks each member about the etcd on its host, by a dry run of the restart.

    The result is empty with an external DCS.
    """
    results = member_operations.send(context, cluster.members, RESTART_ETCD, DryRun(True), _PROBE_TIMEOUT)
    hosts = {result.member: _parse_host(result) for result in results}
    return {name: host for name, host in sorted(hosts.items()) if host.installed or host.problem}


def hosts_to_restart(hosts: Hosts) -> tuple[str, ...]:
    """Returns the hosts whose etcd needs a restart, by name, but with etcd's leader last.

    A host whose installed version is unknown is included, so that its problem blocks the upgrade.
    """
    names = [name for name, host in hosts.items() if host.outdated or not host.installed]
    return tuple(sorted(names, key=lambda name: (hosts[name].leads, name)))


def blockers(hosts: Hosts) -> tuple[str, ...]:
    """Returns the distinct problems of the hosts whose etcd needs a restart."""
    problems = [hosts[name].problem for name in hosts_to_restart(hosts) if hosts[name].problem]
    return tuple(dict.fromkeys(problems))


def describe(hosts: Hosts) -> tuple[str, ...]:
    """Returns a line for each host that does not run the installed version, or has no agent that could restart etcd."""
    lines = []
    for name, host in hosts.items():
        if host.running and host.outdated:
            settings_note = ", with former settings" if host.reconfigured else ""
            lines.append(f"  {name}: etcd {host.installed} installed, {host.running} running{settings_note}")
    # Each agent also names the etcd members that run an older version. Some may be on hosts without an agent.
    with_older_etcd = {name for host in hosts.values() for name in host.older}
    advice = "install the new one there, and run `systemctl restart pgctl-etcd`"
    for name in sorted(with_older_etcd - hosts.keys()):
        lines.append(f"  {name}: an older etcd, and no agent: {advice}")
    return tuple(lines)


def describe_steps(hosts: Hosts) -> tuple[str, ...]:
    """Returns a sentence for each restart, for the forecast that the operator confirms."""
    names = (name for name in hosts_to_restart(hosts) if hosts[name].installed)
    return tuple(f"etcd on {name} will restart with version {hosts[name].installed}." for name in names)


def restart_title(name: str) -> str:
    return f"the restart of etcd on {name}"


def restart_all(context: CommandContext, cluster: Cluster, announced: Collection[str]) -> list[MemberResult]:
    """Restarts etcd in turn on those `announced` hosts that still need it, and prints the result. Stops at a failure."""
    results: list[MemberResult] = []
    remaining = set(announced)
    while remaining and (names := [name for name in hosts_to_restart(read(context, cluster)) if name in remaining]):
        member = cluster.member(names[0])
        assert member is not None, "only members were asked"
        remaining.remove(member.name)
        with context.outbox.requesting(Change(restart_title(member.name), advice="`pgctl doctor` shows the state of etcd.")):
            context.print_status(f"restarting etcd on {', then '.join(names)}")
            result = _restart_result(member_operations.call(context, member, RESTART_ETCD, DryRun(False)))
            context.outbox.observe(result.outcome, result.text)
        context.print_message(member_operations.describe(result))
        results.append(result)
        if result.outcome not in SUCCESSFUL:
            break
    return results


def _parse_host(result: MemberResult) -> EtcdHost:
    """Parses an agent's answer. A failure becomes the host's `problem`, unless the agent just does not know the request."""
    if host := result.read(RESTART_ETCD):
        return host
    if result.is_unsupported:
        return EtcdHost()
    return EtcdHost(problem=f"{result.member}: {result.text}")


def _restart_result(result: MemberResult) -> MemberResult:
    """Returns the result of a restart. It is a failure unless etcd runs the installed version afterwards."""
    host = _parse_host(result)
    if result.outcome is not Outcome.DONE:
        return result
    if host.problem or host.outdated:
        return MemberResult(result.member, Outcome.FAILED, host.problem or "its etcd still runs the former version")
    sentence = f"etcd on {result.member} was restarted, and runs version {host.running} now."
    return MemberResult(result.member, Outcome.DONE, f"etcd {host.running} runs", sentence=sentence)
