"""Keeps this host's proxies in line with the cluster-wide setting `proxy`.

pgctl-proxy.service has two processes. The small *watcher* runs permanently, and learns of changes by a *heartbeat* file that
the agent writes. It then starts the *follower*, which applies the change, and whose loop is `follow`.

The cluster has proxies as long as the setting lists hosts. Each member's host adds itself to that list once it can run them,
so a host that was down, or lacked a package, catches up without a command.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from pgctl.cli import session
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.config import secret_files
from pgctl.dcs import keys
from pgctl.model.settings import proxy_setting
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
from pgctl.model.values import addresses, json_values
from pgctl.primitives import net
from pgctl.primitives.errors import ConfigError, PgctlError
from pgctl.primitives.units import Seconds
from pgctl.setup.cli import hosts
from pgctl.setup.files import configuration
from pgctl.setup.proxy import access, behaviours, heartbeat, programs, services, standing
from pgctl.setup.proxy.programs import Program, ThisHost
from pgctl.setup.system import host

_POLL_INTERVAL = Seconds(5.0)
"""The longest wait in `follow`. It is also how soon a renewed certificate is noticed, and a failure is tried again."""


class _FileInputs(NamedTuple):
    """What the proxies' files are written from, besides this host's configuration. A change rewrites them."""

    cluster_config: Mapping[str, object] | None
    certificate: str | None
    ca_certificate: str | None
    superuser_login: tuple[str, str]


def stored_setting(cluster: Cluster) -> Proxy:
    """Returns the cluster's setting `proxy`.

    Raises ConfigError if the settings are missing or invalid, which must not be taken as a request to remove the proxies.
    """
    try:
        return proxy_setting.read(settings_operations.require_settings(cluster).get("proxy") or {})
    except ValueError as error:
        raise ConfigError(f"the setting proxy {error}", hint="Correct it by `pgctl edit-config`.") from error


def change_setting(context: CommandContext, cluster: Cluster, transform: Callable[[Proxy], Proxy]) -> Cluster:
    """Stores the setting `proxy` as `transform` changes it, and returns the updated cluster. Raises PgctlError."""

    def with_change(current: Cluster) -> Mapping[str, object]:
        old_proxy = stored_setting(current)
        config = settings_operations.require_settings(current)
        new_proxy = proxy_setting.read(transform(old_proxy)._asdict())  # reading it again validates it
        return access.with_proxy(config, old_proxy, new_proxy)

    return _write_settings(context, cluster, with_change)


def preserve_behaviours(context: CommandContext, cluster: Cluster, files: Mapping[Program, str | None]) -> Cluster:
    """Keeps a new release from changing how the proxies treat clients, and returns the updated cluster.

    A behaviour is a way of treating clients that a later release has added. `files` are the proxies' current configuration
    files. If an earlier release wrote them without a behaviour, the cluster's settings record that behaviour as pending,
    which leaves it off. Raises PgctlError.
    """

    def with_preserved(current: Cluster) -> Mapping[str, object]:
        config = settings_operations.require_settings(current)
        return {**config, **behaviours.to_preserve(config, files)}

    return _write_settings(context, cluster, with_preserved)


def _write_settings(
    context: CommandContext, cluster: Cluster, build_settings: Callable[[Cluster], Mapping[str, object]]
) -> Cluster:
    """Stores the settings that `build_settings` returns, if they differ, and returns the updated cluster."""
    if build_settings(cluster) == cluster.config:
        return cluster
    settings_operations.update(context, cluster, build_settings, Change.RECONCILIATION)
    return context.read_cluster(cluster.scope, event_history=False)


@lru_cache(maxsize=1)  # `follow` asks every few seconds, and YAML is slow to parse
def name_and_address(config_text: str) -> tuple[str, str]:
    """Returns this member's name and address, from the text of its configuration. Raises ConfigError."""
    host_and_port = addresses.split(str(configuration.section(config_text, "postgresql").get("connect_address")), 5432)
    try:
        _, name = configuration.scope_and_name(config_text)
        return name, proxy_setting.address(host_and_port[0] if host_and_port else "")
    except ValueError as error:
        raise ConfigError(f"for the proxies, postgresql.connect_address {error}") from error


def read_host_facts(config_text: str, proxy: Proxy, settings: Settings) -> ThisHost:
    """Collects the facts about this host that go into the proxies' files. `settings` are those of the cluster."""
    postgresql = configuration.section(config_text, "postgresql")
    interfaces = services.read_interfaces()
    name, address = name_and_address(config_text)
    api_address = addresses.split(
        str(configuration.section(config_text, "restapi").get("connect_address")), configuration.REST_PORT
    )
    return ThisHost(
        name=name,
        interface=services.interface_of(address, interfaces),
        device=services.device_for(proxy.virtual_address, interfaces) if proxy.virtual_address else "",
        has_ipv6=os.path.exists("/proc/net/if_inet6"),
        port=configuration.server_port(postgresql),
        superuser=_read_pooler_login(postgresql, proxy),
        pg_hba=access.primary_rules({**settings.postgresql, **postgresql}),
        rest_port=api_address[1] if api_address else configuration.REST_PORT,
        partner_hosts=tuple(settings.pair.proxy.hosts.items()) if settings.pair else (),
        settings=settings,
    )


def _superuser_section(postgresql: Mapping[str, object]) -> Mapping[str, object]:
    return json_values.fields(json_values.fields(postgresql.get("authentication")).get("superuser"))


def _read_pooler_login(postgresql: Mapping[str, object], proxy: Proxy) -> tuple[str, str]:
    """Returns the login of the pooler, if there is one. The other proxies do not depend on the file of a password."""
    return _read_superuser(postgresql) if proxy.pooler else ("", "")


def _read_superuser(postgresql: Mapping[str, object]) -> tuple[str, str]:
    """Returns the superuser's name and password. Raises ConfigError if a file with the password cannot be read.

    During a password change that is the previous password, for as long as the local server accepts a login with it.
    """
    role = secret_files.read_section("postgresql.authentication.superuser", _superuser_section(postgresql))
    name = str(role.get("username") or "postgres")
    previous = role.get("previous_password")
    if previous:
        login = session.Login(name, str(previous), "postgres")
        with suppress(session.SqlError), session.Session("localhost", configuration.server_port(postgresql), login):
            return name, str(previous)
    return name, str(role.get("password") or "")


def follow(context: CommandContext) -> None:
    """Applies each change of the settings to this host's proxies, until the watcher can take over.

    Each round has four steps:

    1. Remove the proxies, and return, if the cluster has none or `pgctl proxy remove` was run on this host.
    2. Add this host to the setting `proxy`, and rewrite the proxies' files if anything that goes into them has changed.
    3. Give up the virtual address, once, when a drain (`pgctl drain`) of this host is complete.
    4. Return if the watcher can take over, or else wait for the next change.

    The watcher can take over once this host is in the setting `proxy`, the superuser's password cannot change unnoticed,
    and the agent writes its heartbeat. The function also returns when this host's configuration changes, or its proxies
    are removed. After an error, also while the DCS is unavailable, the proxies keep running as they are.
    """
    layout = hosts.LAYOUT
    config_text = host.required_text(layout.configuration)
    postgresql = configuration.section(config_text, "postgresql")
    # The watcher watches files, and no file shows when the server begins to accept the new password. Nor does it know
    # the file of a password, which may change at any time.
    superuser = _superuser_section(postgresql)
    may_password_change = any(map(superuser.get, ("previous_password", "previous_password_file", "password_file")))
    last_warning = ""  # an error that repeats is printed once
    applied_file_inputs: _FileInputs | None = None
    previous_drain: Drain | None = None
    while host.text_of(layout.configuration) == config_text:
        try:
            cluster = context.read_cluster(event_history=False)
            if not stored_setting(cluster).hosts or standing.is_removed(layout):
                context.print_message("this host is to have no proxies, so they are removed")
                host.Worker(layout).run(services.removal(layout, by_follower=True))
                return
            if not standing.has_follower():  # pgctl-proxy.service is not enabled yet
                services.enable_follower()
            cluster = _add_this_host(context, cluster, config_text)
            file_inputs = _read_file_inputs(cluster, postgresql)
            if file_inputs != applied_file_inputs:
                for unit in apply(context, cluster, config_text):
                    context.print_message(f"{unit} has its new configuration")
            applied_file_inputs = file_inputs
            last_warning = ""
            name, address = name_and_address(config_text)
            drain = cluster.drains.get(name)
            if drain != previous_drain:
                _give_up_address_if_drained(context, cluster, drain)
            previous_drain = drain
            is_listed = stored_setting(cluster).hosts.get(name) == address
            if is_listed and not may_password_change and _has_heartbeat(context):
                return
            # Once listed, wake only for the settings: a switchover changes many other keys, and needs the CPU itself.
            context.wait_for_change(cluster, _POLL_INTERVAL, key=keys.CONFIG if is_listed else None)
        except PgctlError as error:
            if error.message != last_warning:
                context.warn(error.with_hint)
            last_warning = error.message
            context.clock.sleep(_POLL_INTERVAL)


def _read_file_inputs(cluster: Cluster, postgresql: Mapping[str, object]) -> _FileInputs:
    return _FileInputs(
        cluster_config=cluster.config,
        certificate=host.text_of(hosts.LAYOUT.certificate),
        ca_certificate=host.text_of(hosts.LAYOUT.ca_certificate),
        superuser_login=_read_pooler_login(postgresql, stored_setting(cluster)),
    )


def _has_heartbeat(context: CommandContext) -> bool:
    return heartbeat.read(context.clock.now()) is not None


def _give_up_address_if_drained(context: CommandContext, cluster: Cluster, drain: Drain | None) -> None:
    """Gives up the virtual address if this host holds it, and its `drain` is complete."""
    if drain is not None and drain.complete and _holds_address(cluster):
        services.give_up_address()
        context.print_message("this host is drained, so it has given up the virtual address")


def _holds_address(cluster: Cluster) -> bool:
    address = stored_setting(cluster).virtual_address
    return bool(address) and net.is_own_address(address)


def _add_this_host(context: CommandContext, cluster: Cluster, config_text: str) -> Cluster:
    """Adds this host to the setting `proxy`, and returns the updated cluster.

    The host is added only while its agent runs, so that a forgotten host stays out. Raises ConfigError if the host cannot
    run the proxies.
    """
    name, address = name_and_address(config_text)
    proxy = stored_setting(cluster)
    if proxy.hosts.get(name) == address or cluster.member(name) is None:
        return cluster
    services.check(proxy)

    def with_this_host(current: Proxy) -> Proxy:
        if not current.hosts:  # the proxies were removed meanwhile
            return current
        return current._replace(hosts={**current.hosts, name: address})

    return change_setting(context, cluster, with_this_host)


def apply(context: CommandContext, cluster: Cluster, config_text: str) -> tuple[str, ...]:
    """Brings this host's proxies in line with the settings, and returns the units that were reloaded. Raises PgctlError."""
    cluster = preserve_behaviours(context, cluster, {program: host.text_of(program.path) for program in programs.ALL})
    proxy = stored_setting(cluster)
    name, _ = name_and_address(config_text)
    if name not in proxy.hosts:
        context.warn(f"{name} is not in the setting proxy, so its proxies are stopped until its agent runs")
        services.stop(programs.ALL, hosts.LAYOUT)
        return ()
    return services.apply(proxy, read_host_facts(config_text, proxy, cluster.settings), hosts.LAYOUT, context.clock.wall())
