"""Collects the choices of `pgctl setup`, and changes nothing."""

import os
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.config import dcs_url, load, machine, table
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.primitives.spelling import did_you_mean
from pgctl.setup import ca, configuration, defaults, host, plan, survey
from pgctl.setup.cli import hosts
from pgctl.setup.configuration import Member
from pgctl.setup.facts import Host, Needs, Obstacle, Server

_SYNCHRONOUS = "A commit waits for one standby, if there is one, so that a failover loses none (--async turns that off)."
_ASYNCHRONOUS = "Replication is asynchronous: a failover may lose the last commits."


class Wanted(NamedTuple):
    """The options of the command. None means that the option was not given."""

    scope: str
    name: str | None
    address: str | None
    port: int
    data_dir: str
    adopt: bool
    store: str | None
    version: int | None = None
    asynchronous: bool = False


def choose(here: Host, wanted: Wanted, *, ask: bool, may_adopt: bool) -> tuple[Member, Host, Needs]:
    """Returns the first member, the host with a server that is to be adopted, and what the member needs.

    Raises UsageError or ConfigError for an option that is wrong on any host.
    """
    if (why := ca.name_error(wanted.scope)) is not None:
        raise UsageError(why, hint="Name the cluster with --cluster.")
    if not os.path.isabs(wanted.data_dir):
        raise UsageError(f'--data-dir "{wanted.data_dir}" is not an absolute path', hint="Begin it with a /.")
    name = hosts.member_name(wanted.name, here)
    address = _address(here, wanted.address, ask=ask)
    store = _store(wanted.store, wanted.scope) if wanted.store else None
    server = next(
        (each for each in here.servers if each.port == wanted.port and each.has_user_data and each.is_running), None
    )
    if server is not None and ask and may_adopt and not wanted.adopt:
        wanted = _adopt_or_port(server, wanted)
    bin_dir = next((path for path, major in here.binaries.items() if wanted.version in (None, major)), "")
    sized = defaults.parameters(here._replace(data_space=host.free_space(wanted.data_dir)), wanted.scope)
    sized |= defaults.crash_recovery_parameters(here, here.binaries.get(bin_dir, 0))
    member = Member(wanted.scope, name, address, wanted.port, wanted.data_dir, bin_dir, store)
    member = member._replace(parameters=tuple(sized.items()), synchronous=not wanted.asynchronous)
    if wanted.adopt:
        here = survey.with_adoptee(here, wanted.port)
    if here.adoptee is not None:
        member = plan.with_adopted_server(member, here.adoptee)
        if wanted.version not in (None, survey.find_binaries(member.bin_dir).get(member.bin_dir)):
            hint = "Leave out --version; `pgctl upgrade` changes it later."
            raise UsageError(f"the server {here.adoptee.server.name} keeps its version", hint=hint)
    return member, here, _needs(member)._replace(major=wanted.version or 0, adopts=wanted.adopt, may_adopt=may_adopt)


def resume(here: Host, text: str, *, may_adopt: bool) -> tuple[Member, Host, Needs]:
    """Returns the same as `choose`, from the configuration that an earlier run has written."""
    if not configuration.section(text, "postgresql"):
        raise ConfigError("this host is a witness", hint="Run this on a host that has a server.")
    member = read_member(text)
    own = (each for each in here.servers if each.data_dir == os.path.realpath(member.data_dir))
    is_on_its_own = any((each.is_running or each.starts_at_boot) and not each.supervisor for each in own)
    adopts = may_adopt and member.superuser == plan.SUPERUSER_OF_ADOPTED and not here.is_member and is_on_its_own
    return member, survey.with_adoptee(here, member.port) if adopts else here, _needs(member)._replace(adopts=adopts)


def require_same(member: Member, given: Mapping[str, object]) -> None:
    """Raises UsageError if the `given` options ask for another cluster or server than an earlier run has made."""
    hint = "To start over with other options, run `pgctl leave` first."
    if given.get("scope", member.scope) != member.scope:
        raise UsageError(f"this host belongs to the cluster {member.scope}, not to {given['scope']}", hint=hint)
    is_adopted = member.superuser == plan.SUPERUSER_OF_ADOPTED and given.get("port", member.port) == member.port
    if given.get("adopt") and not is_adopted:
        raise UsageError(f"this host has a server of {member.scope} already, and cannot adopt another", hint=hint)


def _needs(member: Member) -> Needs:
    needs = Needs(member.address, member.data_dir, member.port, member.bin_dir, parameters=dict(member.parameters))
    return needs._replace(etcd=member.store is None, is_first=True)


def _adopt_or_port(server: Server, wanted: Wanted) -> Wanted:
    """Asks whether to adopt the existing server, or to leave it alone and use another port."""
    free = next(port for port in range(server.port + 1, 65536) if machine.ThisMachine().is_port_free("", port))
    question = (
        f"The server {server.name} has port {server.port}, and databases of its own. Make it the first one of the cluster? "
        f"If not, it stays as it is, and the new one gets port {free}. [y/n]: "
    )
    while (answer := prompt.ask(question, "Use --adopt, or --port.").strip().lower()) not in ("y", "yes", "n", "no"):
        pass
    return wanted._replace(adopt=True) if answer.startswith("y") else wanted._replace(port=free)


def read_member(text: str) -> Member:
    """Returns the member that an earlier run has configured."""
    server = configuration.section(text, "postgresql")
    place = addresses.split(str(server.get("connect_address")), 5432) or ("", 5432)
    scope, name = configuration.scope_and_name(text)
    store = (
        None if configuration.has_own_etcd(text, hosts.LAYOUT) else load.load_agent_file(hosts.LAYOUT.configuration).store
    )
    superuser = (server.get("authentication") or {}).get("superuser", {}).get("username", "postgres")
    directories = str(server.get("data_dir")), str(server.get("bin_dir") or "")
    return Member(
        scope, name, *place, *directories, store=store, superuser=superuser, config_dir=str(server.get("config_dir") or "")
    )


def _store(url: str, scope: str) -> StoreSection:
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
    known = [key.key_path.partition(".")[2] for key in table.TABLE if key.key_path.startswith(f"{section.kind}.")]
    if wrong := [name for name in section.options if name not in known]:
        raise UsageError(f'{section.kind} has no option "{wrong[0]}"', hint=did_you_mean(wrong[0], known))
    return section


def obstacles_in_store(context: CommandContext, section: StoreSection) -> Iterator[Obstacle]:
    """Yields an obstacle if the DCS already has this cluster. Raises StoreUnreachable if it does not answer."""
    with closing(ClusterStore(factory.open_store(section, context.clock), section.scope)) as store:
        found = store.read(budget=context.budget(), event_history=False).revisions
    if found:
        yield Obstacle(
            f"the DCS has a cluster {section.scope} already",
            advice="To be its next host, run what `pgctl token new` prints on one of its members. Another name: --cluster.",
        )


def _address(here: Host, given: str | None, *, ask: bool) -> str:
    """Returns the address at which other hosts reach this one. Raises UsageError if this host does not have it."""
    found = list(here.addresses)
    chosen = given or next(iter(found), "")
    if len(found) > 1 and not given and ask:
        question = f"At which address do the other hosts reach this one: {', '.join(found)}? [{chosen}] "
        chosen = prompt.ask(question, "Name it with --address.").strip() or chosen
    return hosts.own_address(chosen, here)


def confirm(member: Member, *, adopts: bool) -> None:
    """Raises Declined if the user says no."""
    data = f"the existing server keeps its data in {member.data_dir}" if adopts else f"its data go to {member.data_dir}"
    prompt.confirm(
        f"This host becomes {member.name}, the first one of the cluster {member.scope}. Others reach it at "
        f"{member.address}, PostgreSQL listens on port {member.port}, {data}. "
        f"{_SYNCHRONOUS if member.synchronous else _ASYNCHRONOUS} Continue?",
        hint="Use --yes to skip the questions, or --dry-run to see what would be done.",
    )
