"""Asks the members whether their hosts can follow a choice of proxies, and waits until they have."""

from collections.abc import Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import MemberResult, RequestOutcome
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member
from pgctl.model.values import json_values
from pgctl.model.values.proxy import Proxy
from pgctl.primitives.errors import ConfigError, PgctlError
from pgctl.primitives.units import Seconds, show_list
from pgctl.rest import schema
from pgctl.setup.cli import proxy_host
from pgctl.setup.proxy import programs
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
    needs = f", if it has {', '.join(each.name for each in programs.wanted(proxy))}" if proxy.hosts else ""
    command = "pgctl setup --proxy" if proxy.hosts else "pgctl proxy remove"
    for name in (each.name for each in health.with_silent(cluster) if each.name != own):
        if name not in found:
            context.warn(f"{name} is unreachable. It follows when it is back{needs}")
        elif found[name].abstains:
            context.warn(f"{name} {found[name].abstains}, and is not waited for. On its host: {command}")
    return tuple(each for each in cluster.members if each.name in found.keys() - {own} and not found[each.name].abstains)


def _by_hint(failed: dict[str, Standing]) -> dict[str, list[str]]:
    return {each.hint: [name for name in failed if failed[name].hint == each.hint] for each in failed.values()}


def wait(context: CommandContext, members: Sequence[Member]) -> None:
    """Waits until these members run the proxies of the setting, and are in it. Raises PgctlError."""
    deadline = context.deadline(_FOLLOW_WITHIN)
    while members:
        proxy = proxy_host.stored(context.read_cluster(journal=False))
        results = _ask(context, members, proxy)
        late = ", ".join(each.member for each in results if not (_standing(each) or Standing()).applied)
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


def _ask(context: CommandContext, members: Sequence[Member], proxy: Proxy) -> list[MemberResult]:
    body = {"proxy": proxy._replace(hosts=dict(proxy.hosts))._asdict()}
    return member_operations.send(context, members, "POST", schema.PROXY_CHECK, body)


def _standing(result: MemberResult) -> Standing | None:
    """None if the member does not answer."""
    if result.outcome is RequestOutcome.DONE:
        return json_values.record(Standing, json_values.load(result.body))
    if result.status == 501:
        return Standing(abstains="runs Patroni or an earlier pgctl")
    return Standing(result.text, "`pgctl doctor` checks its agent.") if result.status else None
