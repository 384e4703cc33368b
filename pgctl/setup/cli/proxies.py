"""What `setup`, `join`, `forget`, `leave` and `proxy` do about the proxies."""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import click

from pgctl.cli import session
from pgctl.cli.context import CommandContext
from pgctl.config import distribution
from pgctl.dcs.store import Applied
from pgctl.model import addresses
from pgctl.model.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.model.values import proxy as proxy_setting
from pgctl.model.values.proxy import HEALTH_PORT, POOLER_PORT, READ_PORT, WRITE_PORT, Proxy
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, UsageError
from pgctl.primitives.units import Seconds
from pgctl.setup import configuration, host, next_host
from pgctl.setup.cli import hosts
from pgctl.setup.proxy import access, programs, services
from pgctl.setup.proxy.programs import Site
from pgctl.setup.steps import Step, systemctl

_START = systemctl("enable", "--now", services.FOLLOWER)
_HELD_WITHIN = 30.0
_POLL_INTERVAL = Seconds(5.0)
"""Also how soon a renewed certificate is noticed, and a failure is tried again."""


class Wanted(NamedTuple):
    """The options of `pgctl setup`. None leaves what the cluster has."""

    proxy: bool = False
    virtual_address: str | None = None
    pooler: bool | None = None

    @property
    def given(self) -> bool:
        return self.proxy or bool(self.virtual_address or self.pooler)

    def over(self, proxy: Proxy) -> Proxy:
        pooler = proxy.pooler if self.pooler is None else self.pooler
        return proxy._replace(virtual_address=self.virtual_address or proxy.virtual_address, pooler=pooler)


def _address(_ctx: click.Context, _: click.Parameter, value: str | None) -> str | None:
    try:
        return None if value is None else proxy_setting.address(value)
    except ValueError as error:
        raise UsageError(f"--virtual-address {error}") from error


proxy_option = click.option("--proxy", is_flag=True, help="Run HAProxy on each host: the primary on 5000, standbys on 5001.")
address_option = click.option(
    "--virtual-address",
    metavar="ADDRESS",
    callback=_address,
    help="As --proxy, and keep this free address on a host whose proxies work.",
)
pooler_option = click.option("--pooler/--no-pooler", default=None, help="As --proxy, and run PgBouncer on 6432.")


def check(wanted: Wanted, *, new_cluster: bool) -> None:
    """Raises ConfigError before anything is changed if this host cannot run what the options ask for."""
    if wanted.given:
        services.check(wanted.over(Proxy()))
    if wanted.virtual_address and new_cluster:
        services.check_unused(wanted.virtual_address)


def planned(wanted: Wanted, text: str) -> tuple[Step, ...]:
    """The steps for a dry run, as for a cluster of one host whose configuration is `text`."""
    if not wanted.given:
        return ()
    name, address = _identity(text)
    proxy = wanted.over(Proxy({name: address}))
    first = json_values.fields(configuration.section(text, "bootstrap").get("dcs"))
    site = _site(text, proxy, json_values.fields(first.get("postgresql")))
    site = site._replace(superuser=(site.superuser[0], "PASSWORD"))
    return (*(file for each in programs.wanted(proxy) for file in programs.files(each, proxy, site, hosts.LAYOUT)), _START)


def install(context: CommandContext, wanted: Wanted) -> None:
    """Makes this host one of those with proxies, if the options or the cluster ask for them. Raises PgctlError."""
    cluster = context.read_cluster(journal=False)
    if not wanted.given and not (cluster.settings.proxy and cluster.settings.proxy.hosts):
        return
    before, text = _stored(cluster), host.required_text(hosts.LAYOUT.configuration)
    name, address = _identity(text)
    services.check(wanted.over(before))
    if wanted.virtual_address and wanted.virtual_address != before.virtual_address:
        services.check_unused(wanted.virtual_address)
    cluster = _change(context, cluster, lambda proxy: wanted.over(proxy)._replace(hosts={**proxy.hosts, name: address}))
    proxy, worker = _stored(cluster), host.Worker(hosts.LAYOUT)
    worker.run([systemctl("stop", services.FOLLOWER)])  # it would write the same files
    try:
        services.apply(proxy, _site(text, proxy, cluster.settings.postgresql), hosts.LAYOUT, context.clock.wall())
    finally:
        worker.run([_START])
    if proxy.virtual_address:
        _wait_until_held(context, proxy.virtual_address)
    context.print_message(_describe(proxy))
    if lacking := [member.name for member in cluster.members if member.name not in proxy.hosts]:
        install = distribution.install_command(
            *(each.name for each in programs.wanted(proxy)), red_hat=distribution.is_red_hat()
        )
        context.warn(
            f"the proxies reach only servers whose hosts run them too. On {', '.join(lacking)}: "
            f"{install} && pgctl setup --proxy"
        )


def _wait_until_held(context: CommandContext, address: str) -> None:
    deadline = context.deadline(_HELD_WITHIN)
    while not services.is_held(address):
        if context.clock.now() > deadline:
            context.warn(f"no host has taken {address} yet: `journalctl -u pgctl-keepalived` says why")
            return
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
        _change(context, context.read_cluster(cluster.scope, journal=False), without)


def _stored(cluster: Cluster) -> Proxy:
    """Raises ConfigError if the settings are missing or wrong, which must not count as a wish for no proxies."""
    if cluster.config is None:
        raise ConfigError("the DCS has no settings of the cluster", hint="The leader's agent writes them.")
    try:
        return proxy_setting.read(cluster.config.get("proxy") or {})
    except ValueError as error:
        raise ConfigError(f"the setting proxy {error}", hint="Correct it by `pgctl edit-config`.") from error


def _change(context: CommandContext, cluster: Cluster, change: Callable[[Proxy], Proxy]) -> Cluster:
    """Changes the setting, and returns the cluster with it. Hosts may do so at the same time, so the write compares."""
    deadline = context.deadline()
    while True:
        before, config = _stored(cluster), cluster.config or {}
        document = access.with_proxy(config, before, proxy_setting.read(change(before)._asdict()))
        if document == config:
            return cluster
        store = context.store(cluster.scope)
        written = store.write_config(document, expect=cluster.revision("config"), budget=context.budget())
        cluster = context.read_cluster(cluster.scope, journal=False)
        if isinstance(written, Applied):
            return cluster
        if context.clock.now() > deadline:
            raise OutcomeUnknown("the setting proxy could not be changed", hint="Run the same command again.")


def _identity(text: str) -> tuple[str, str]:
    """This member's name and address. Raises ConfigError."""
    place = addresses.split(str(configuration.section(text, "postgresql").get("connect_address")), 5432)
    try:
        return configuration.names(text)[1], proxy_setting.address(place[0] if place else "")
    except ValueError as error:
        raise ConfigError(f"for the proxies, postgresql.connect_address {error}") from error


def _site(text: str, proxy: Proxy, for_all: Mapping[str, object]) -> Site:
    """`text` is this host's configuration, and `for_all` the cluster's section `postgresql`."""
    own, interfaces, (name, address) = configuration.section(text, "postgresql"), services.read_interfaces(), _identity(text)
    api = addresses.split(str(configuration.section(text, "restapi").get("connect_address")), configuration.REST_PORT)
    return Site(
        name,
        services.interface_of(address, interfaces),
        services.device_for(proxy.virtual_address, interfaces) if proxy.virtual_address else "",
        os.path.exists("/proc/net/if_inet6"),
        next_host.port_of(own),
        _superuser(own),
        access.primary_rules({**for_all, **own}),
        api[1] if api else configuration.REST_PORT,
    )


def _superuser(own: Mapping[str, object]) -> tuple[str, str]:
    """Name and password. While the password is being changed, that is the one which this host's server accepts."""
    role = json_values.fields(json_values.fields(own.get("authentication")).get("superuser"))
    name, previous = str(role.get("username") or "postgres"), role.get("previous_password")
    if previous:
        login = session.Login(name, str(previous), "postgres")
        with suppress(session.SqlError), session.Session("localhost", next_host.port_of(own), login):
            return name, str(previous)
    return name, str(role.get("password") or "")


def follow(context: CommandContext) -> None:
    """Applies every change of the settings, until this host's configuration changes. The unit then starts it again.

    After an error, also while the DCS is unavailable, the proxies continue as they are.
    """
    text, layout = host.required_text(hosts.LAYOUT.configuration), hosts.LAYOUT
    own, problem = configuration.section(text, "postgresql"), ""
    applied: object = None
    while host.text_of(layout.configuration) == text:
        try:
            cluster = context.read_cluster(journal=False)
            inputs = cluster.config, host.text_of(layout.certificate), host.text_of(layout.ca_certificate), _superuser(own)
            if inputs != applied:
                _apply(context, cluster, text)
            applied, problem = inputs, ""
            context.wait_for_change(cluster, _POLL_INTERVAL)
        except PgctlError as error:
            if error.message != problem:
                context.warn(error.with_hint)
            problem = error.message
            context.clock.sleep(_POLL_INTERVAL)


def _apply(context: CommandContext, cluster: Cluster, text: str) -> None:
    proxy, name = _stored(cluster), _identity(text)[0]
    if name not in proxy.hosts:
        context.warn(f"{name} is not in the setting proxy, so its proxies are stopped: `pgctl setup --proxy` adds it")
        services.stop(programs.ALL, hosts.LAYOUT)
        return
    site = _site(text, proxy, cluster.settings.postgresql)
    for unit in services.apply(proxy, site, hosts.LAYOUT, context.clock.wall()):
        context.print_message(f"{unit} has its new configuration")
