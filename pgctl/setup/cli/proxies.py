"""Installs, changes and removes the proxies for `setup`, `join`, `forget` and `leave`.

The proxies are HAProxy, and optionally PgBouncer (the pooler) and keepalived (for a virtual address). The cluster-wide
setting `proxy` says which of them run, and on which hosts. On each host the follower, a part of pgctl-proxy.service,
applies that setting.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import click

from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.model.settings import proxy_setting, settings_document
from pgctl.model.settings.proxy_setting import HEALTH_PORT, POOLER_PORT, READ_PORT, WRITE_PORT, Proxy
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, PgctlError, StoreUnreachable, UsageError
from pgctl.setup.cli import hosts, proxy_host, proxy_members
from pgctl.setup.files import configuration
from pgctl.setup.proxy import programs, services, standing
from pgctl.setup.system import host
from pgctl.setup.system.outlet import THIS_HOST
from pgctl.setup.system.steps import Command, Step, systemctl

_START_FOLLOWER = systemctl("enable", "--now", services.FOLLOWER)
_STOP_FOLLOWER = systemctl("stop", services.FOLLOWER)
"""The follower is stopped while a command writes the proxies' files, which the follower writes too."""
_ADDRESS_HELD_WITHIN = 30.0


class ProxyOptions(NamedTuple):
    """The proxy options of `pgctl setup`. None keeps what the cluster has, and an empty address removes the address."""

    proxy: bool | None = None
    virtual_address: str | None = None
    pooler: bool | None = None

    @property
    def asks_for_proxies(self) -> bool:
        return bool(self.proxy or self.virtual_address or self.pooler)

    def applied_to(self, proxy: Proxy) -> Proxy:
        """Returns the setting `proxy` as these options change it."""
        pooler = proxy.pooler if self.pooler is None else self.pooler
        address = proxy.virtual_address if self.virtual_address is None else self.virtual_address
        return proxy._replace(virtual_address=address, pooler=pooler)


def pop_options(command_options: dict[str, Any]) -> ProxyOptions:
    """Removes the proxy options from a command's options, and returns them. Raises UsageError if they contradict."""
    proxy_options = ProxyOptions(
        proxy=command_options.pop("proxy"),
        virtual_address=command_options.pop("virtual_address"),
        pooler=command_options.pop("pooler"),
    )
    no_address = command_options.pop("no_virtual_address")
    contradicts_no_proxy = proxy_options.proxy is False and proxy_options.asks_for_proxies
    contradicts_no_address = no_address and bool(proxy_options.virtual_address)
    if contradicts_no_proxy or contradicts_no_address:
        disabling_option = "--no-proxy" if proxy_options.proxy is False else "--no-virtual-address"
        enabling_option = "--virtual-address" if proxy_options.virtual_address else "--pooler"
        raise UsageError(f"{disabling_option} contradicts {enabling_option}", hint="Leave out one of them.")
    return proxy_options._replace(virtual_address="") if no_address else proxy_options


def _parse_virtual_address(_ctx: click.Context, _: click.Parameter, value: str | None) -> str | None:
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
        callback=_parse_virtual_address,
        help="Like --proxy, and also keep this free address on a host whose proxies work.",
    ),
    click.option("--no-virtual-address", is_flag=True, help="Remove the virtual address, and keep the proxies."),
    click.option("--pooler/--no-pooler", default=None, help="Like --proxy, and also run PgBouncer on port 6432."),
)


def options(command: Callable[..., None]) -> Callable[..., None]:
    """Adds the proxy options to a click command."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def check(proxy_options: ProxyOptions) -> None:
    """Raises ConfigError if this host cannot run these proxies for a new cluster."""
    if proxy_options.asks_for_proxies:
        services.check(proxy_options.applied_to(Proxy()))
    if proxy_options.virtual_address:
        services.check_unused(proxy_options.virtual_address)


def needed(context: CommandContext, proxy_options: ProxyOptions, *, is_member: bool) -> Proxy | None:
    """Returns the proxies that this host must be able to run for these options; None if they ask for none."""
    if not proxy_options.asks_for_proxies:
        return None
    current_proxy = None
    if is_member:
        hosts.use_file_of_agent(context)
        with suppress(StoreUnreachable, NoSuchCluster):  # etcd and the agent may not run yet; `install` checks again
            current_proxy = context.read_cluster(event_history=False).settings.proxy
    return proxy_options.applied_to(current_proxy or Proxy())


def dry_run_steps(proxy_options: ProxyOptions, config_text: str) -> tuple[Step, ...]:
    """Returns the steps that a dry run prints for the proxies, as if this host were the cluster's only one."""
    if not proxy_options.asks_for_proxies:
        return services.removal(hosts.LAYOUT) if proxy_options.proxy is False else ()
    name, address = proxy_host.name_and_address(config_text)
    proxy = proxy_options.applied_to(Proxy({name: address}))
    initial_settings = json_values.fields(configuration.section(config_text, "bootstrap").get("dcs"))
    settings, _ = settings_document.read(initial_settings)
    this_host = proxy_host.read_host_facts(config_text, proxy, settings)
    # The files are printed, so they must not hold the real password.
    superuser_name, _ = this_host.superuser
    this_host = this_host._replace(superuser=(superuser_name, "PASSWORD"))
    files: list[Step] = []
    for program in programs.needed(proxy):
        files += programs.files(program, proxy, this_host, hosts.LAYOUT)
    return (*files, _START_FOLLOWER)


def check_for_cluster(cluster: Cluster) -> None:
    """Raises ConfigError if this host, which is to join, cannot run the cluster's proxies."""
    if cluster.settings.proxy and cluster.settings.proxy.hosts:
        services.check(cluster.settings.proxy)


def install(context: CommandContext, proxy_options: ProxyOptions) -> None:
    """Stores the options and this host in the setting `proxy`, and applies the setting on this host. Raises PgctlError.

    If an option is given, every member checks its host before anything changes, and the command waits until all members
    have applied the change.
    """
    cluster = context.read_cluster(event_history=False)
    config_text = host.required_text(hosts.LAYOUT.configuration)
    if proxy_options.proxy is False:
        _remove_from_all_hosts(context, cluster)
        return
    if not proxy_options.asks_for_proxies and not _inherits_proxies(cluster):
        return
    current_proxy = proxy_host.stored_setting(cluster)
    name, address = proxy_host.name_and_address(config_text)

    def with_options_and_host(proxy: Proxy) -> Proxy:
        return proxy_options.applied_to(proxy)._replace(hosts={**proxy.hosts, name: address})

    has_any_option = proxy_options != ProxyOptions()
    new_proxy = with_options_and_host(current_proxy)
    other_members = proxy_members.check_hosts(context, cluster, new_proxy, name) if has_any_option else ()
    services.check(new_proxy)
    if proxy_options.virtual_address and proxy_options.virtual_address != current_proxy.virtual_address:
        services.check_unused(proxy_options.virtual_address)
    proxy = _store_and_apply(context, cluster, config_text, with_options_and_host)
    proxy_members.wait_until_applied(context, cluster.scope, other_members)
    if proxy.virtual_address:
        _wait_until_address_is_held(context, proxy.virtual_address)
    context.print_message(_describe(proxy))


def _inherits_proxies(cluster: Cluster) -> bool:
    """Returns whether the cluster has proxies, and `pgctl proxy remove` has not made this host an exception."""
    has_proxies = bool(cluster.settings.proxy and cluster.settings.proxy.hosts)
    return has_proxies and not standing.is_removed(hosts.LAYOUT)


def _store_and_apply(
    context: CommandContext, cluster: Cluster, config_text: str, transform: Callable[[Proxy], Proxy]
) -> Proxy:
    """Stores the setting `proxy` as `transform` changes it, applies it on this host, and returns the stored setting."""
    with context.outbox.sending(THIS_HOST):
        services.enable_follower()
    if standing.has_follower():
        context.outbox.discount()
    try:
        hosts.run_steps(context, [_STOP_FOLLOWER])
        context.outbox.discount()  # it is started again below
        # Deleting the marker file of `pgctl proxy remove` ends this host's exception.
        hosts.run_steps(context, [Command(("rm", "-f", standing.removed_file(hosts.LAYOUT)))])
        cluster = _change_setting(context, cluster, transform, "the change of the setting proxy")
        proxy = proxy_host.stored_setting(cluster)
        with context.outbox.sending(THIS_HOST):
            loaded_units = proxy_host.apply(context, cluster, config_text)
        if not loaded_units:
            context.outbox.discount()
    finally:  # this undoes the command's own stop, so it is done even after --timeout has expired
        host.Worker(hosts.LAYOUT).run([_START_FOLLOWER])
    return proxy


def _change_setting(context: CommandContext, cluster: Cluster, transform: Callable[[Proxy], Proxy], title: str) -> Cluster:
    """Stores the setting `proxy` as a change with that title, and returns the updated cluster. Raises PgctlError."""
    with context.outbox.carrying_out(Change(title, advice="`pgctl show-config` shows whether it was stored.")):
        return proxy_host.change_setting(context, cluster, transform)


def ends_sessions(context: CommandContext, proxy_options: ProxyOptions) -> bool:
    """Returns whether the options remove proxies that this host's cluster has, or may have."""
    if proxy_options.proxy is not False:
        return False
    hosts.use_file_of_agent(context)
    try:
        return bool(proxy_host.stored_setting(context.read_cluster(event_history=False)).hosts)
    except (StoreUnreachable, NoSuchCluster, ConfigError):  # etcd and the agent may not run yet
        return True


def _remove_from_all_hosts(context: CommandContext, cluster: Cluster) -> None:
    """Removes the proxies from the setting and from this host, and waits until the other hosts have removed theirs."""
    if proxy_host.stored_setting(cluster).hosts:
        _change_setting(context, cluster, lambda _: Proxy(), "the removal of the setting proxy")
    hosts.run_steps(context, services.removal(hosts.LAYOUT))
    _, name = configuration.scope_and_name(host.required_text(hosts.LAYOUT.configuration))
    # An empty `Proxy()` means no proxies.
    other_members = proxy_members.check_hosts(context, cluster, Proxy(), name)
    proxy_members.wait_until_applied(context, cluster.scope, other_members)
    context.print_message(f"{cluster.scope} has no proxies. `pgctl dsn --for libpq` prints how applications connect now.")


def await_others(context: CommandContext, own_name: str) -> None:
    """Waits until the other reachable hosts have applied the setting `proxy`. Raises PgctlError."""
    cluster = context.read_cluster(event_history=False)
    proxy = proxy_host.stored_setting(cluster)
    others = [member for member in cluster.members if member.name in proxy.hosts and member.name != own_name]
    proxy_members.wait_until_applied(context, cluster.scope, proxy_members.find_followers(context, others, proxy))
    if proxy.virtual_address and others:
        _wait_until_address_is_held(context, proxy.virtual_address)


def _wait_until_address_is_held(context: CommandContext, address: str) -> None:
    def attempt() -> None:
        if not services.is_address_in_use(address):
            raise PgctlError(f"no host has taken {address}", hint="`journalctl -u pgctl-keepalived` says why.")

    hosts.retry(context, attempt, _ADDRESS_HELD_WITHIN)


def _describe(proxy: Proxy) -> str:
    pooler = f", the pooler on {POOLER_PORT}" if proxy.pooler else ""
    where = proxy.virtual_address or f"each host (health check: port {HEALTH_PORT}, GET /health)"
    return f"{where} has the primary on port {WRITE_PORT}, the standbys on {READ_PORT}{pooler}"


def forget_hosts(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> None:
    """Removes these hosts from the setting `proxy`, and so from the proxies of all other hosts. Raises PgctlError.

    When the last host is removed, the whole setting is removed too.
    """

    def without_hosts(proxy: Proxy) -> Proxy:
        return proxy._replace(hosts={name: address for name, address in proxy.hosts.items() if name not in names})

    if cluster.settings.proxy and not cluster.settings.proxy.hosts.keys().isdisjoint(names):
        latest = context.read_cluster(cluster.scope, event_history=False)
        _change_setting(context, latest, without_hosts, f"the removal of {', '.join(names)} from the setting proxy")
