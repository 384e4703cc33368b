"""Asks the members whether their hosts can follow a choice of proxies, and waits until they have."""

from collections.abc import Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.cli.operations.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, PgctlError
from pgctl.primitives.units import Seconds, show_list
from pgctl.setup import operations
from pgctl.setup.cli import proxy_host
from pgctl.setup.operations import CheckProxies
from pgctl.setup.proxy import behaviours, programs
from pgctl.setup.proxy.standing import Standing

_FOLLOW_WITHIN = 90.0
_POLL_INTERVAL = Seconds(0.5)


def check(context: CommandContext, cluster: Cluster, proxy: Proxy, own: str) -> tuple[Member, ...]:
    """Returns the members besides `own` that follow now, and warns of the rest. Raises ConfigError if any host cannot."""
    results = _ask(context, cluster.members, proxy)
    found = {each.member: standing for each in results if (standing := _standing(each)) is not None}
    if failed := {name: each for name, each in found.items() if each.error}:
        raise ConfigError(
            f"{', '.join(failed)} cannot run these proxies, so nothing was changed",
            detail="; ".join(f"{name}: {each.error}" for name, each in failed.items()),
            hint="; ".join(f"On {', '.join(names)}: {hint}" for hint, names in _by_hint(failed).items()),
        )
    needs = f", if it has {', '.join(each.name for each in programs.needed(proxy))}" if proxy.hosts else ""
    command = "pgctl setup --proxy" if proxy.hosts else "pgctl proxy remove"
    for name in (each.name for each in membership.with_silent(cluster) if each.name != own):
        if name not in found:
            context.warn(f"{name} is unreachable. It follows when it is back{needs}")
        elif found[name].abstains:
            context.warn(f"{name} {found[name].abstains}, and is not waited for. On its host: {command}")
    return tuple(each for each in cluster.members if each.name in found.keys() - {own} and not found[each.name].abstains)


def following(context: CommandContext, members: Sequence[Member], proxy: Proxy) -> list[Member]:
    """Returns those of the members that answer, and that follow the setting by themselves."""
    standings = {each.member: _standing(each) for each in _ask(context, members, proxy)}
    return [each for each in members if (standing := standings[each.name]) and not (standing.abstains or standing.error)]


def _by_hint(failed: dict[str, Standing]) -> dict[str, list[str]]:
    return {each.hint: [name for name in failed if failed[name].hint == each.hint] for each in failed.values()}


def warn_of_unknown_behaviours(context: CommandContext, cluster: Cluster) -> None:
    """Warns a new host if no other has this release. Only that stores in the settings how their proxies treat clients."""
    proxy = proxy_host.stored(cluster)
    is_stored = any(each.setting in (cluster.config or {}) for each in behaviours.ALL)
    if is_stored or not proxy.hosts:
        return
    results = _ask(context, [each for each in cluster.members if each.name in proxy.hosts], proxy)
    answers = [each for each in results if each.status == 200 or each.is_unsupported]
    if answers and not any(map(_names_behaviours, answers)):
        context.warn(
            "the other hosts run an earlier release, whose pooler and read port may treat clients differently. "
            "Install this release there, and this host will do as they do"
        )


def wait_for_behaviours(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> None:
    """Waits until the hosts' proxies have these behaviours, and warns of hosts that cannot say so. Raises PgctlError."""
    members = _knowing_behaviours(context, cluster)
    for name in sorted(proxy_host.stored(cluster).hosts.keys() - {each.name for each in members}):
        context.warn(f"{name} does not say whether its proxies follow. They do so when its host is up and has this release")
    wait(context, cluster.scope, members, names)


def _knowing_behaviours(context: CommandContext, cluster: Cluster) -> list[Member]:
    """Returns the members with proxies whose agents say which behaviours those have."""
    proxy = proxy_host.stored(cluster)
    members = [each for each in cluster.members if each.name in proxy.hosts]
    knowing = {each.member for each in _ask(context, members, proxy) if _names_behaviours(each)}
    return [each for each in members if each.name in knowing]


def _names_behaviours(result: MemberResult) -> bool:
    return "behaviours" in json_values.fields(json_values.load(result.body))


def wait(context: CommandContext, scope: str, members: Sequence[Member], with_behaviours: Sequence[str] = ()) -> None:
    """Waits until these members run the proxies of the setting, and are in it. Raises PgctlError."""

    def has_followed(result: MemberResult) -> bool:
        standing = _standing(result) or Standing()
        return standing.applied and set(with_behaviours) <= set(standing.behaviours)

    deadline = context.deadline(_FOLLOW_WITHIN)
    while members:
        proxy = proxy_host.stored(context.read_cluster(scope, event_history=False))
        late = ", ".join(each.member for each in _ask(context, members, proxy) if not has_followed(each))
        if not late:
            context.print_message(f"The change has been applied on {show_list([each.name for each in members])} too.")
            return
        if context.clock.now() > deadline:
            raise PgctlError(
                f"the cluster's setting is changed, but {late} did not follow",
                hint="`journalctl -u pgctl-proxy` there says why. It keeps trying.",
            )
        context.print_status(f"waiting for the proxies of {late}")
        context.clock.sleep(_POLL_INTERVAL)


def holders(context: CommandContext, cluster: Cluster, proxy: Proxy) -> list[str]:
    """Returns the members that say that their hosts have the virtual address."""
    return [each.member for each in _ask(context, cluster.members, proxy) if (_standing(each) or Standing()).holds_address]


def _ask(context: CommandContext, members: Sequence[Member], proxy: Proxy) -> list[MemberResult]:
    return member_operations.send(context, members, operations.CHECK_PROXIES, CheckProxies(proxy), timeout=10.0)


def _standing(result: MemberResult) -> Standing | None:
    """None if the member does not answer."""
    if standing := result.read(operations.CHECK_PROXIES):
        return standing
    if result.status == 501:
        return Standing(abstains="runs Patroni or an earlier pgctl")
    return Standing(result.text, "`pgctl doctor` checks its agent.") if result.status else None
