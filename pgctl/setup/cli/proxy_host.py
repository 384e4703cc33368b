"""Keeps this host's proxies as the setting `proxy` says: the follower, which `proxy.watcher` starts.

The setting is the cluster's one choice, and there are proxies as long as it has hosts. Each member's host enters itself once
it is able to run them, so one that was down, or lacked a package, needs no command.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache

from pgctl.cli import session
from pgctl.cli.context import CommandContext
from pgctl.dcs import keys
from pgctl.dcs.store import Applied
from pgctl.model.settings import proxy_setting
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
from pgctl.model.values import addresses, json_values
from pgctl.primitives import net
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError
from pgctl.primitives.units import Seconds
from pgctl.setup import configuration, host
from pgctl.setup.cli import hosts
from pgctl.setup.proxy import access, behaviours, heartbeat, programs, services, standing
from pgctl.setup.proxy.programs import Program, ThisHost

_POLL_INTERVAL = Seconds(5.0)
"""Also how soon a renewed certificate is noticed, and a failure is tried again."""


def stored(cluster: Cluster) -> Proxy:
    """Raises ConfigError if the settings are missing or wrong, which must not count as a wish for no proxies."""
    try:
        return proxy_setting.read(_config(cluster).get("proxy") or {})
    except ValueError as error:
        raise ConfigError(f"the setting proxy {error}", hint="Correct it by `pgctl edit-config`.") from error


def _config(cluster: Cluster) -> Mapping[str, object]:
    if cluster.config is None:
        raise ConfigError("the DCS has no settings of the cluster", hint="The leader's agent writes them.")
    return cluster.config


def change(context: CommandContext, cluster: Cluster, changed: Callable[[Proxy], Proxy]) -> Cluster:
    """Changes the setting, and returns the cluster with it. Raises PgctlError."""

    def with_change(current: Cluster) -> Mapping[str, object]:
        before = stored(current)
        return access.with_proxy(_config(current), before, proxy_setting.read(changed(before)._asdict()))

    return _write_settings(context, cluster, with_change)


def preserve_behaviours(context: CommandContext, cluster: Cluster, files: Mapping[Program, str | None]) -> Cluster:
    """Stores what these files of an earlier release lack, and returns the cluster with that. Raises PgctlError."""

    def with_preserved(current: Cluster) -> Mapping[str, object]:
        config = _config(current)
        return {**config, **behaviours.to_preserve(config, files)}

    return _write_settings(context, cluster, with_preserved)


def _write_settings(context: CommandContext, cluster: Cluster, wanted: Callable[[Cluster], Mapping[str, object]]) -> Cluster:
    """Stores the wanted settings if they differ. Hosts may do so at the same time, so the write compares."""
    deadline = context.deadline()
    while True:
        document = wanted(cluster)
        if document == cluster.config:
            return cluster
        store = context.store(cluster.scope)
        written = store.change_config(cluster, document, Change.RECONCILIATION, budget=context.budget())
        cluster = context.read_cluster(cluster.scope, event_history=False)
        if isinstance(written, Applied):
            return cluster
        if context.clock.now() > deadline:
            raise OutcomeUnknown("the settings of the proxies could not be changed", hint="Run the same command again.")


@lru_cache(maxsize=1)  # `follow` asks every few seconds, and YAML is slow to parse
def identity(text: str) -> tuple[str, str]:
    """This member's name and address. Raises ConfigError."""
    place = addresses.split(str(configuration.section(text, "postgresql").get("connect_address")), 5432)
    try:
        return configuration.scope_and_name(text)[1], proxy_setting.address(place[0] if place else "")
    except ValueError as error:
        raise ConfigError(f"for the proxies, postgresql.connect_address {error}") from error


def site(text: str, proxy: Proxy, settings: Settings) -> ThisHost:
    """`text` is this host's configuration, and `settings` are the cluster's."""
    own, interfaces, (name, address) = configuration.section(text, "postgresql"), services.read_interfaces(), identity(text)
    api = addresses.split(str(configuration.section(text, "restapi").get("connect_address")), configuration.REST_PORT)
    return ThisHost(
        name,
        services.interface_of(address, interfaces),
        services.device_for(proxy.virtual_address, interfaces) if proxy.virtual_address else "",
        os.path.exists("/proc/net/if_inet6"),
        configuration.server_port(own),
        _superuser(own),
        access.primary_rules({**settings.postgresql, **own}),
        api[1] if api else configuration.REST_PORT,
        tuple(settings.pair.proxy.hosts.items()) if settings.pair else (),
        settings,
    )


def _superuser_section(own: Mapping[str, object]) -> Mapping[str, object]:
    return json_values.fields(json_values.fields(own.get("authentication")).get("superuser"))


def _superuser(own: Mapping[str, object]) -> tuple[str, str]:
    """Name and password. While the password is being changed, that is the one which this host's server accepts."""
    role = _superuser_section(own)
    name = str(role.get("username") or "postgres")
    previous = role.get("previous_password")
    if previous:
        login = session.Login(name, str(previous), "postgres")
        with suppress(session.SqlError), session.Session("localhost", configuration.server_port(own), login):
            return name, str(previous)
    return name, str(role.get("password") or "")


def follow(context: CommandContext) -> None:
    """Applies every change of the settings, until the watcher can notice the next one, or this host's file changes.

    After an error, also while the DCS is unavailable, the proxies continue as they are.
    """
    layout = hosts.LAYOUT
    text = host.required_text(layout.configuration)
    own = configuration.section(text, "postgresql")
    # No file shows when the server begins to take the new password.
    is_password_changing = bool(_superuser_section(own).get("previous_password"))
    problem = ""
    applied: object = None
    applied_drain: Drain | None = None
    while host.text_of(layout.configuration) == text:
        try:
            cluster = context.read_cluster(event_history=False)
            if not stored(cluster).hosts or standing.is_removed(layout):
                context.print_message("this host is to have no proxies, so they are removed")
                host.Worker(layout).run(services.removal(layout, by_follower=True))
                return
            if not standing.has_follower():
                services.enable_follower()
            cluster = _enter(context, cluster, text)
            inputs = cluster.config, host.text_of(layout.certificate), host.text_of(layout.ca_certificate), _superuser(own)
            if inputs != applied:
                for unit in apply(context, cluster, text):
                    context.print_message(f"{unit} has its new configuration")
            applied = inputs
            problem = ""
            name, address = identity(text)
            drain = cluster.drains.get(name)
            if drain != applied_drain and drain is not None and drain.complete and _holds_address(cluster):
                services.give_up_address()
                context.print_message("this host is drained, so it has given up the virtual address")
            applied_drain = drain
            has_entered = stored(cluster).hosts.get(name) == address
            if has_entered and not is_password_changing and heartbeat.read(context.clock.now()) is not None:
                return
            # A switchover changes many other keys, and the processor is needed elsewhere then.
            context.wait_for_change(cluster, _POLL_INTERVAL, key=keys.CONFIG if has_entered else None)
        except PgctlError as error:
            if error.message != problem:
                context.warn(error.with_hint)
            problem = error.message
            context.clock.sleep(_POLL_INTERVAL)


def _holds_address(cluster: Cluster) -> bool:
    address = stored(cluster).virtual_address
    return bool(address) and net.is_own_address(address)


def _enter(context: CommandContext, cluster: Cluster, text: str) -> Cluster:
    """Adds this host to the setting while its agent runs: a forgotten one stays out. Raises ConfigError if it cannot."""
    (name, address), proxy = identity(text), stored(cluster)
    if proxy.hosts.get(name) == address or cluster.member(name) is None:
        return cluster
    services.check(proxy)
    return change(context, cluster, lambda now: now._replace(hosts={**now.hosts, name: address}) if now.hosts else now)


def apply(context: CommandContext, cluster: Cluster, text: str) -> tuple[str, ...]:
    """Brings this host's proxies in line with the settings, and returns the units that were reloaded. Raises PgctlError."""
    cluster = preserve_behaviours(context, cluster, {program: host.text_of(program.path) for program in programs.ALL})
    proxy = stored(cluster)
    name = identity(text)[0]
    if name not in proxy.hosts:
        context.warn(f"{name} is not in the setting proxy, so its proxies are stopped until its agent runs")
        services.stop(programs.ALL, hosts.LAYOUT)
        return ()
    return services.apply(proxy, site(text, proxy, cluster.settings), hosts.LAYOUT, context.clock.wall())
