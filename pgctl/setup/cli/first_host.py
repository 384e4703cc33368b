"""Turns the options of `pgctl setup`, and the user's answers, into the cluster's first member. It changes nothing.

A `Member` holds the choices from which the agent's configuration is written. A `Host` holds the facts found on this host,
and `Needs` what the member requires of the host. To adopt a server is to make an existing PostgreSQL server, with its data,
the first member; that server is the `adoptee`. `may_adopt` is false if the cluster's data come from elsewhere, such as a
backup. A member whose `store` is None uses the etcd that `setup` runs on the hosts.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.config import dcs_url, load, machine, secret_files, table
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.primitives.spelling import did_you_mean
from pgctl.setup.certificates import ca
from pgctl.setup.cli import hosts
from pgctl.setup.files import configuration, defaults
from pgctl.setup.files.configuration import Member
from pgctl.setup.membership import survey
from pgctl.setup.planning import plan
from pgctl.setup.system import host
from pgctl.setup.system.facts import Host, Needs, Obstacle, Server

_SYNCHRONOUS = "A commit waits for one standby, if there is one, so that a failover loses none (--async turns that off)."
_ASYNCHRONOUS = "Replication is asynchronous: a failover may lose the last commits."


class MemberOptions(NamedTuple):
    """The options of `pgctl setup` that describe the first member. None means that the option was not given."""

    scope: str
    name: str | None
    address: str | None
    port: int
    data_dir: str
    adopt: bool
    store: str | None
    version: int | None = None
    asynchronous: bool = False


def choose(this_host: Host, options: MemberOptions, *, ask: bool, may_adopt: bool) -> tuple[Member, Host, Needs]:
    """Chooses the first member in a first run. Returns the member, the host's facts, and what the member needs of the host.

    The returned facts include the server to adopt, if there is one. `ask` allows questions to the user. Raises UsageError
    or ConfigError for an option that would be wrong on any host.
    """
    if (name_error := ca.name_error(options.scope)) is not None:
        raise UsageError(name_error, hint="Name the cluster with --cluster.")
    if not os.path.isabs(options.data_dir):
        raise UsageError(f'--data-dir "{options.data_dir}" is not an absolute path', hint="Begin it with a /.")
    name = hosts.member_name(options.name, this_host)
    address = _choose_address(this_host, options.address, ask=ask)
    store = _parse_store_url(options.store, options.scope) if options.store else None
    existing_server = _find_running_server_with_data(this_host, options.port)
    if existing_server is not None and ask and may_adopt and not options.adopt:
        options = _ask_whether_to_adopt(existing_server, options)
    member = _new_member(this_host, options, name=name, address=address, store=store)
    if options.adopt:
        this_host = survey.with_adoptee(this_host, options.port)
    if this_host.adoptee is not None:
        member = plan.with_adopted_server(member, this_host.adoptee)
        _require_version_unchanged(this_host.adoptee.server, member.bin_dir, options.version)
    needs = _needs(member)._replace(major=options.version or 0, adopts=options.adopt, may_adopt=may_adopt)
    return member, this_host, needs


def _find_running_server_with_data(this_host: Host, port: int) -> Server | None:
    for server in this_host.servers:
        if server.port == port and server.has_user_data and server.is_running:
            return server
    return None


def _new_member(this_host: Host, options: MemberOptions, *, name: str, address: str, store: StoreSection | None) -> Member:
    """Returns a member with a new server, whose programs and parameters suit this host."""
    # `binaries` maps each directory of PostgreSQL programs to its major version. Without --version the first will do.
    bin_dir = next((path for path, major in this_host.binaries.items() if options.version in (None, major)), "")
    parameters = defaults.parameters(this_host._replace(data_space=host.free_space(options.data_dir)), options.scope)
    parameters |= defaults.crash_recovery_parameters(this_host, this_host.binaries.get(bin_dir, 0))
    return Member(
        scope=options.scope,
        name=name,
        address=address,
        port=options.port,
        data_dir=options.data_dir,
        bin_dir=bin_dir,
        store=store,
        parameters=tuple(parameters.items()),
        synchronous=not options.asynchronous,
    )


def _require_version_unchanged(adopted_server: Server, bin_dir: str, version_option: int | None) -> None:
    """Raises UsageError if --version names another major version than that of the adopted server's programs."""
    adopted_major = survey.find_binaries(bin_dir).get(bin_dir)
    if version_option not in (None, adopted_major):
        hint = "Leave out --version; `pgctl upgrade` changes it later."
        raise UsageError(f"the server {adopted_server.name} keeps its version", hint=hint)


def resume(this_host: Host, config_text: str, *, may_adopt: bool) -> tuple[Member, Host, Needs]:
    """Returns the member, the host's facts and the member's needs, from the configuration that an earlier run wrote."""
    if not configuration.section(config_text, "postgresql"):
        raise ConfigError("this host is a witness", hint="Run this on a host that has a server.")
    member = read_member(config_text)
    member_servers = (server for server in this_host.servers if server.data_dir == os.path.realpath(member.data_dir))
    has_unsupervised_server = any(
        (server.is_running or server.starts_at_boot) and not server.supervisor for server in member_servers
    )
    # Only an adoption gives the agent a superuser of this name.
    was_adopting = member.superuser == plan.SUPERUSER_OF_ADOPTED
    # An interrupted adoption continues if the agent is not enabled yet, and the server is not under its control.
    adopts = may_adopt and was_adopting and not this_host.is_member and has_unsupervised_server
    if adopts:
        this_host = survey.with_adoptee(this_host, member.port)
    return member, this_host, _needs(member)._replace(adopts=adopts)


def require_same_member(member: Member, given_options: Mapping[str, object]) -> None:
    """Raises UsageError if the options ask for another cluster or server than an earlier run has made.

    `given_options` are the options that the user has typed in this run, without the defaults.
    """
    hint = "To start over with other options, run `pgctl leave` first."
    if given_options.get("scope", member.scope) != member.scope:
        raise UsageError(f"this host belongs to the cluster {member.scope}, not to {given_options['scope']}", hint=hint)
    is_adopted = member.superuser == plan.SUPERUSER_OF_ADOPTED and given_options.get("port", member.port) == member.port
    if given_options.get("adopt") and not is_adopted:
        raise UsageError(f"this host has a server of {member.scope} already, and cannot adopt another", hint=hint)


def _needs(member: Member) -> Needs:
    return Needs(
        address=member.address,
        data_dir=member.data_dir,
        port=member.port,
        bin_dir=member.bin_dir,
        parameters=dict(member.parameters),
        etcd=member.store is None,
        is_first=True,
    )


def _ask_whether_to_adopt(server: Server, options: MemberOptions) -> MemberOptions:
    """Asks whether to adopt the existing server, or to leave it alone and use another port."""
    free_port = next(port for port in range(server.port + 1, 65536) if machine.ThisMachine().is_port_free("", port))
    question = (
        f"The server {server.name} has port {server.port}, and databases of its own. Make it the first one of the cluster? "
        f"If not, it stays as it is, and the new one gets port {free_port}. [y/n]: "
    )
    answer = ""
    while answer not in ("y", "yes", "n", "no"):
        answer = prompt.ask(question, "Use --adopt, or --port.").strip().lower()
    return options._replace(adopt=True) if answer.startswith("y") else options._replace(port=free_port)


def read_member(config_text: str) -> Member:
    """Returns the member that an earlier run has configured."""
    postgresql = configuration.section(config_text, "postgresql")
    address, port = addresses.split(str(postgresql.get("connect_address")), 5432) or ("", 5432)
    scope, name = configuration.scope_and_name(config_text)
    store = None
    if not configuration.has_own_etcd(config_text, hosts.LAYOUT):
        store = load.load_agent_file(hosts.LAYOUT.configuration).store
    superuser = (postgresql.get("authentication") or {}).get("superuser", {}).get("username", "postgres")
    return Member(
        scope=scope,
        name=name,
        address=address,
        port=port,
        data_dir=str(postgresql.get("data_dir")),
        bin_dir=str(postgresql.get("bin_dir") or ""),
        store=store,
        superuser=superuser,
        config_dir=str(postgresql.get("config_dir") or ""),
    )


def _parse_store_url(url: str, scope: str) -> StoreSection:
    """Parses --store. Raises ConfigError for a DCS that hosts cannot share, and UsageError for an unknown option."""
    section = dcs_url.section(url, {"scope": scope})
    if section.kind == "sqlite":
        raise ConfigError(
            "the embedded DCS serves members on one host only", hint="Leave out --store: setup then runs etcd."
        )
    if section.kind == "kubernetes":
        raise ConfigError(
            "with Kubernetes as the DCS each member is a pod, and this is a host",
            hint="Start from docs/how-to/kubernetes.md. On hosts leave out --store: setup then runs etcd.",
        )
    known_options = [key.key_path.partition(".")[2] for key in table.TABLE if key.key_path.startswith(f"{section.kind}.")]
    if unknown_options := [name for name in section.options if name not in known_options]:
        raise UsageError(
            f'{section.kind} has no option "{unknown_options[0]}"', hint=did_you_mean(unknown_options[0], known_options)
        )
    return section


def obstacles_in_store(context: CommandContext, section: StoreSection) -> Iterator[Obstacle]:
    """Yields an obstacle if the DCS already has this cluster. Raises StoreUnreachable if it does not answer."""
    section = section._replace(options=secret_files.read_section(section.kind, section.options))
    with closing(ClusterStore(factory.open_store(section, context.clock), section.scope)) as store:
        key_revisions = store.read(budget=context.budget(), event_history=False).revisions
    if key_revisions:
        yield Obstacle(
            f"the DCS has a cluster {section.scope} already",
            advice="To be its next host, run what `pgctl token new` prints on one of its members. Another name: --cluster.",
        )


def _choose_address(this_host: Host, address_option: str | None, *, ask: bool) -> str:
    """Returns the address at which other hosts reach this one. Raises UsageError if this host does not have it."""
    host_addresses = list(this_host.addresses)
    address = address_option or next(iter(host_addresses), "")
    if len(host_addresses) > 1 and not address_option and ask:
        question = f"At which address do the other hosts reach this one: {', '.join(host_addresses)}? [{address}] "
        address = prompt.ask(question, "Name it with --address.").strip() or address
    return hosts.check_own_address(address, this_host)


def question(member: Member, *, adopts: bool) -> str:
    """Returns the question that describes the member which is about to be set up."""
    data = f"the existing server keeps its data in {member.data_dir}" if adopts else f"its data go to {member.data_dir}"
    return (
        f"This host becomes {member.name}, the first one of the cluster {member.scope}. Others reach it at "
        f"{member.address}, PostgreSQL listens on port {member.port}, {data}. "
        f"{_SYNCHRONOUS if member.synchronous else _ASYNCHRONOUS} Continue?"
    )
