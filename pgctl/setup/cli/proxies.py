"""What `setup`, `join`, `forget` and `leave` do about the proxies."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import click

from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.output import prompt
from pgctl.model.settings import proxy_setting, settings_document
from pgctl.model.settings.proxy_setting import HEALTH_PORT, POOLER_PORT, READ_PORT, WRITE_PORT, Proxy
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, StoreUnreachable, UsageError
from pgctl.primitives.units import Seconds
from pgctl.setup import configuration, host
from pgctl.setup.cli import hosts, proxy_host, proxy_members
from pgctl.setup.proxy import programs, services, standing
from pgctl.setup.steps import Command, Step, systemctl

_START = systemctl("enable", "--now", services.FOLLOWER)
_STOP = systemctl("stop", services.FOLLOWER)
"""While a command writes the same files."""
_HELD_WITHIN = 30.0


class Wanted(NamedTuple):
    """The options of `pgctl setup`. None leaves what the cluster has, and an empty address takes that away."""

    proxy: bool | None = None
    virtual_address: str | None = None
    pooler: bool | None = None

    @property
    def given(self) -> bool:
        """Whether they ask for proxies."""
        return bool(self.proxy or self.virtual_address or self.pooler)

    def over(self, proxy: Proxy) -> Proxy:
        pooler = proxy.pooler if self.pooler is None else self.pooler
        address = proxy.virtual_address if self.virtual_address is None else self.virtual_address
        return proxy._replace(virtual_address=address, pooler=pooler)


def take(given: dict[str, Any]) -> Wanted:
    """Takes the values of `options` out of a command's. Raises UsageError if they contradict each other."""
    wanted = Wanted(given.pop("proxy"), given.pop("virtual_address"), given.pop("pooler"))
    no_address = given.pop("no_virtual_address")
    if (wanted.proxy is False and wanted.given) or (no_address and wanted.virtual_address):
        off = "--no-proxy" if wanted.proxy is False else "--no-virtual-address"
        on = "--virtual-address" if wanted.virtual_address else "--pooler"
        raise UsageError(f"{off} contradicts {on}", hint="Leave out one of them.")
    return wanted._replace(virtual_address="") if no_address else wanted


def _address(_ctx: click.Context, _: click.Parameter, value: str | None) -> str | None:
    try:
        return None if value is None else proxy_setting.address(value)
    except ValueError as error:
        raise UsageError(f"--virtual-address {error}") from error


_OPTIONS = (
    click.option(
        "--proxy/--no-proxy", default=None, help="Run HAProxy on every host: the primary on 5000, standbys on 5001."
    ),
    click.option(
        "--virtual-address",
        metavar="ADDRESS",
        callback=_address,
        help="Like --proxy, and also keep this free address on a host whose proxies work.",
    ),
    click.option("--no-virtual-address", is_flag=True, help="Remove the virtual address, and keep the proxies."),
    click.option("--pooler/--no-pooler", default=None, help="Like --proxy, and also run PgBouncer on port 6432."),
)


def options(command: Callable[..., None]) -> Callable[..., None]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def check(wanted: Wanted) -> None:
    """Raises ConfigError if this host cannot run these proxies for a new cluster."""
    if wanted.given:
        services.check(wanted.over(Proxy()))
    if wanted.virtual_address:
        services.check_unused(wanted.virtual_address)


def needed(context: CommandContext, wanted: Wanted, *, is_member: bool) -> Proxy | None:
    """Returns the proxies that this host must be able to run for these options; None if they ask for none."""
    if not wanted.given:
        return None
    present = None
    if is_member:
        hosts.use_file_of_agent(context)
        with suppress(StoreUnreachable, NoSuchCluster):  # the steps may have to start them; `install` checks again
            present = context.read_cluster(event_history=False).settings.proxy
    return wanted.over(present or Proxy())


def planned(wanted: Wanted, text: str) -> tuple[Step, ...]:
    """The steps for a dry run, as for a cluster of one host whose configuration is `text`."""
    if not wanted.given:
        return services.removal(hosts.LAYOUT) if wanted.proxy is False else ()
    name, address = proxy_host.identity(text)
    proxy = wanted.over(Proxy({name: address}))
    first = json_values.fields(configuration.section(text, "bootstrap").get("dcs"))
    site = proxy_host.site(text, proxy, settings_document.read(first)[0])
    site = site._replace(superuser=(site.superuser[0], "PASSWORD"))
    return (*(file for each in programs.needed(proxy) for file in programs.files(each, proxy, site, hosts.LAYOUT)), _START)


def check_for_cluster(cluster: Cluster) -> None:
    """Raises ConfigError if this host, which is to join, cannot run the cluster's proxies."""
    if cluster.settings.proxy and cluster.settings.proxy.hosts:
        services.check(cluster.settings.proxy)


def install(context: CommandContext, wanted: Wanted, *, ask: bool = False) -> None:
    """Makes the options the cluster's choice, and follows it on this host. Raises PgctlError.

    With options, every member checks its host before anything changes, and the command waits until all have followed.
    """
    cluster = context.read_cluster(event_history=False)
    text = host.required_text(hosts.LAYOUT.configuration)
    if wanted.proxy is False:
        _take_back(context, cluster, ask=ask)
        return
    has_proxies = cluster.settings.proxy and cluster.settings.proxy.hosts
    if not wanted.given and (not has_proxies or standing.is_removed(hosts.LAYOUT)):
        return
    before, (name, address) = proxy_host.stored(cluster), proxy_host.identity(text)

    def choose(proxy: Proxy) -> Proxy:
        return wanted.over(proxy)._replace(hosts={**proxy.hosts, name: address})

    others = proxy_members.check(context, cluster, choose(before), name) if wanted != Wanted() else ()
    services.check(choose(before))
    if name not in before.hosts:
        proxy_members.warn_of_unknown_behaviours(context, cluster)
    if wanted.virtual_address and wanted.virtual_address != before.virtual_address:
        services.check_unused(wanted.virtual_address)
    worker = host.Worker(hosts.LAYOUT)
    services.enable_follower()
    try:
        worker.run([_STOP, Command(("rm", "-f", standing.removed_file(hosts.LAYOUT)))])
        cluster = proxy_host.change(context, cluster, choose)
        proxy = proxy_host.stored(cluster)
        proxy_host.apply(context, cluster, text)
    finally:
        worker.run([_START])
    proxy_members.wait(context, cluster.scope, others)
    if proxy.virtual_address:
        _wait_until_held(context, proxy.virtual_address)
    context.print_message(_describe(proxy))


def _take_back(context: CommandContext, cluster: Cluster, *, ask: bool) -> None:
    if proxy_host.stored(cluster).hosts:
        if ask:
            question = "All sessions through the proxies end, and applications need other connection strings. Continue?"
            prompt.confirm(question, hint="Use --yes to skip the question.")
        proxy_host.change(context, cluster, lambda _: Proxy())
    host.Worker(hosts.LAYOUT).run(services.removal(hosts.LAYOUT))
    name = configuration.scope_and_name(host.required_text(hosts.LAYOUT.configuration))[1]
    proxy_members.wait(context, cluster.scope, proxy_members.check(context, cluster, Proxy(), name))
    context.print_message(f"{cluster.scope} has no proxies. `pgctl dsn --for libpq` prints how applications connect now.")


def await_others(context: CommandContext, own: str) -> None:
    """Waits until the proxies of the other reachable hosts follow the setting. Raises PgctlError."""
    cluster = context.read_cluster(event_history=False)
    proxy = proxy_host.stored(cluster)
    others = [each for each in cluster.members if each.name in proxy.hosts and each.name != own]
    proxy_members.wait(context, cluster.scope, proxy_members.following(context, others, proxy))
    if proxy.virtual_address and others:
        _wait_until_held(context, proxy.virtual_address)


def _wait_until_held(context: CommandContext, address: str) -> None:
    deadline = context.deadline(_HELD_WITHIN)
    while not services.is_address_in_use(address):
        if context.clock.now() > deadline:
            raise PgctlError(f"no host has taken {address}", hint="`journalctl -u pgctl-keepalived` says why.")
        context.clock.sleep(Seconds(0.2))


def _describe(proxy: Proxy) -> str:
    pooler = f", the pooler on {POOLER_PORT}" if proxy.pooler else ""
    where = proxy.virtual_address or f"each host (health check: port {HEALTH_PORT}, GET /health)"
    return f"{where} has the primary on port {WRITE_PORT}, the standbys on {READ_PORT}{pooler}"


def forget(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> None:
    """Takes these hosts out of the proxies of all others. The last host takes the setting with it. Raises PgctlError."""

    def without(proxy: Proxy) -> Proxy:
        return proxy._replace(hosts={name: address for name, address in proxy.hosts.items() if name not in names})

    if cluster.settings.proxy and not cluster.settings.proxy.hosts.keys().isdisjoint(names):
        proxy_host.change(context, context.read_cluster(cluster.scope, event_history=False), without)
