"""Asks the members' agents whether their hosts can run the proxies, and waits until the hosts have applied a change.

A host "follows" when it applies the cluster-wide setting `proxy` by itself. A `Standing` is an agent's answer about that.
Its field `abstains` says why a host ignores the setting, for example because its proxies were removed. A behaviour is a way
of treating clients that a later release has added to the proxies. A setting without hosts means that there are no proxies.
"""

from collections.abc import Mapping, Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import TimeUp
from pgctl.cli.procedures.runner import Runner
from pgctl.model.members.member import Member
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ConfigError, PgctlError
from pgctl.primitives.units import show_list
from pgctl.setup import operations
from pgctl.setup.cli import hosts, proxy_host
from pgctl.setup.operations import CheckProxies
from pgctl.setup.proxy import programs
from pgctl.setup.proxy.standing import Standing

_FOLLOW_WITHIN = 90.0


def check_hosts(context: CommandContext, cluster: Cluster, proxy: Proxy, own_name: str) -> tuple[Member, ...]:
    """Checks that every member's host can run these proxies. Raises ConfigError if one cannot.

    Returns the members other than `own_name` that will apply the change now, and warns of those that will not.
    """
    results = _ask_agents(context, cluster.members, proxy)
    standings = {result.member: standing for result in results if (standing := _parse_standing(result)) is not None}
    _refuse_failed_hosts(standings)
    _warn_of_hosts_not_following(context, cluster, proxy, standings, own_name)
    follower_names = {name for name, standing in standings.items() if name != own_name and not standing.abstains}
    return tuple(member for member in cluster.members if member.name in follower_names)


def _refuse_failed_hosts(standings: Mapping[str, Standing]) -> None:
    """Raises ConfigError, with the fix for each host, if any member says that its host cannot run the proxies."""
    if failures := {name: standing for name, standing in standings.items() if standing.error}:
        raise ConfigError(
            f"{', '.join(failures)} cannot run these proxies, so nothing was changed",
            detail="; ".join(f"{name}: {standing.error}" for name, standing in failures.items()),
            hint="; ".join(f"On {', '.join(names)}: {hint}" for hint, names in _names_by_hint(failures).items()),
        )


def _warn_of_hosts_not_following(
    context: CommandContext, cluster: Cluster, proxy: Proxy, standings: Mapping[str, Standing], own_name: str
) -> None:
    """Warns of each other host that is unreachable, or that ignores the setting, and says what that host needs."""
    if proxy.hosts:
        condition = f", if it has {', '.join(program.name for program in programs.needed(proxy))}"
        command = "pgctl setup --proxy"
    else:
        condition = ""
        command = "pgctl proxy remove"
    for name in (member.name for member in membership.with_silent(cluster) if member.name != own_name):
        if name not in standings:
            context.warn(f"{name} is unreachable. It follows when it is back{condition}")
        elif standings[name].abstains:
            context.warn(f"{name} {standings[name].abstains}, and is not waited for. On its host: {command}")


def find_followers(context: CommandContext, members: Sequence[Member], proxy: Proxy) -> list[Member]:
    """Returns those of the members that answer, and that follow the setting by themselves."""
    standings = {result.member: _parse_standing(result) for result in _ask_agents(context, members, proxy)}
    followers = []
    for member in members:
        standing = standings[member.name]
        if standing and not standing.abstains and not standing.error:
            followers.append(member)
    return followers


def _names_by_hint(failures: dict[str, Standing]) -> dict[str, list[str]]:
    names_by_hint: dict[str, list[str]] = {}
    for name, standing in failures.items():
        names_by_hint.setdefault(standing.hint, []).append(name)
    return names_by_hint


def wait_for_behaviours(context: CommandContext, cluster: Cluster, behaviour_names: Sequence[str]) -> None:
    """Waits until the hosts' proxies have these behaviours, and warns of hosts that cannot say so. Raises PgctlError."""
    proxy = proxy_host.stored_setting(cluster)
    results = _ask_agents(context, [member for member in cluster.members if member.name in proxy.hosts], proxy)
    answering_names = {result.member for result in results if result.read(operations.CHECK_PROXIES)}
    for name in sorted(proxy.hosts.keys() - answering_names):
        context.warn(f"{name} does not say whether its proxies follow. They do so when its host is up")
    members = [member for member in cluster.members if member.name in answering_names]
    wait_until_applied(context, cluster.scope, members, behaviour_names)


def wait_until_applied(
    context: CommandContext, scope: str, members: Sequence[Member], with_behaviours: Sequence[str] = ()
) -> None:
    """Waits until these members' proxies run with the current setting, and with the given behaviours. Raises PgctlError."""

    def has_followed(result: MemberResult) -> bool:
        standing = _parse_standing(result) or Standing()
        return standing.applied and set(with_behaviours) <= set(standing.behaviours)

    def why_not_applied(cluster: Cluster) -> str | None:
        results = _ask_agents(context, members, proxy_host.stored_setting(cluster))
        pending_names = ", ".join(result.member for result in results if not has_followed(result))
        return f"{pending_names} did not follow" if pending_names else None

    if not members:
        return
    result = Runner(context, context.read_cluster(scope)).wait_until(why_not_applied, _FOLLOW_WITHIN)
    if isinstance(result, TimeUp):
        hosts.outlet(context).require_time(f"{result.reason} yet")
        raise PgctlError(
            f"the cluster's setting is changed, but {result.reason}",
            hint="`journalctl -u pgctl-proxy` there says why. It keeps trying.",
        )
    context.print_message(f"The setting is in effect on {show_list([member.name for member in members])} too.")


def find_address_holders(context: CommandContext, cluster: Cluster, proxy: Proxy) -> list[str]:
    """Returns the members that say that their hosts have the virtual address."""
    return [
        result.member
        for result in _ask_agents(context, cluster.members, proxy)
        if (_parse_standing(result) or Standing()).holds_address
    ]


def _ask_agents(context: CommandContext, members: Sequence[Member], proxy: Proxy) -> list[MemberResult]:
    return member_operations.send(context, members, operations.CHECK_PROXIES, CheckProxies(proxy), timeout=10.0)


def _parse_standing(result: MemberResult) -> Standing | None:
    """Returns a member's answer about its proxies, or None if the member is unreachable."""
    if standing := result.read(operations.CHECK_PROXIES):
        return standing
    if result.is_not_implemented:
        return Standing(abstains="runs Patroni or an earlier pgctl")
    if not result.status:  # no HTTP answer at all
        return None
    return Standing(error=result.text, hint="`pgctl doctor` checks its agent.")
