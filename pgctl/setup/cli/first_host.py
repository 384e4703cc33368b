"""Collects and checks the choices of `pgctl setup` before anything is changed."""

import os
from contextlib import closing
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.config import dcs_url, distribution, load, machine, table
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model import addresses
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.primitives.spelling import did_you_mean
from pgctl.setup import ca, configuration, defaults, host, plan
from pgctl.setup.cli import hosts
from pgctl.setup.configuration import Member
from pgctl.setup.facts import DebianServer, Host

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


def choose(context: CommandContext, here: Host, wanted: Wanted, *, ask: bool, read_only: bool) -> Member:
    """Returns the first member. Raises UsageError, ConfigError, StoreUnreachable, and Declined if the user says no."""
    if (why := ca.name_error(wanted.scope)) is not None:
        raise UsageError(why, hint="Name the cluster with --cluster.")
    address, store = _address(here, wanted.address, ask=ask), _store(wanted.store, wanted.scope) if wanted.store else None
    server = next((each for each in here.servers if each.port == wanted.port and each.used), None)
    if wanted.adopt and server is None:
        raise UsageError(f"no server with databases has port {wanted.port}", hint="Name its port with --port.")
    if server is not None and ask and not wanted.adopt:
        wanted = _adopt_or_port(server, wanted)
    name, data_dir = hosts.member_name(wanted.name, here), wanted.data_dir
    if not os.path.isabs(data_dir):
        raise UsageError(f'--data-dir "{data_dir}" is not an absolute path', hint="Begin it with a /.")
    sized = defaults.parameters(here._replace(data_space=host.free_space(data_dir)), wanted.scope)
    member = Member(wanted.scope, name, address, wanted.port, data_dir, _bin_dir(here, wanted.version), store)
    sized |= defaults.crash_recovery(here, machine.versioned_directories().get(member.bin_dir, 0))
    member = member._replace(parameters=tuple(sized.items()), synchronous=not wanted.asynchronous)
    if server is not None and wanted.adopt:
        if wanted.version is not None and member.bin_dir != server.bin_dir:
            raise UsageError(
                f"{server.name} keeps its version", hint="Leave out --version; `pgctl upgrade` changes it later."
            )
        own = host.parameters_of(server, hosts.LAYOUT.owner)
        pg_hba = host.text_of(own.get("hba_file", server.hba_file)) or ""
        member = plan.adopted(member, server, pg_hba, defaults.adopted_parameters(own, here, wanted.scope))
    _check_free(member, here)
    if store is not None and not read_only:
        _check_store(context, store)
    if ask:
        prompt.confirm(_question(member), hint="Use --yes to skip the questions, or --dry-run to see what would be done.")
    return member


def _adopt_or_port(server: DebianServer, wanted: Wanted) -> Wanted:
    """Asks whether to adopt the existing server, or to leave it alone and use another port."""
    free = next(port for port in range(server.port + 1, 65536) if machine.ThisMachine().port_free("", port))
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
    scope, name = configuration.names(text)
    store = None if configuration.has_own_etcd(text, hosts.LAYOUT) else load.load_ctl(hosts.LAYOUT.configuration, None).store
    superuser = (server.get("authentication") or {}).get("superuser", {}).get("username", "postgres")
    directories = str(server.get("data_dir")), str(server.get("bin_dir"))
    return Member(scope, name, *place, *directories, store=store, superuser=superuser)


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
            hint="docs/kubernetes.md has a cluster to start from. On hosts leave out --store: setup then runs etcd.",
        )
    known = [key.place.partition(".")[2] for key in table.TABLE if key.place.startswith(f"{section.kind}.")]
    if wrong := [name for name in section.options if name not in known]:
        raise UsageError(f'{section.kind} has no option "{wrong[0]}"', hint=did_you_mean(wrong[0], known))
    return section


def _check_store(context: CommandContext, section: StoreSection) -> None:
    """Raises StoreUnreachable if the DCS does not answer, and ConfigError if it already has this cluster."""
    with closing(ClusterStore(factory.open_store(section, context.clock), section.scope)) as store:
        found = store.read(budget=context.budget(), journal=False).revisions
    if found:
        raise ConfigError(
            f"the DCS has a cluster {section.scope} already",
            hint="To be its next host, run what `pgctl token new` prints on one of its members. Another name: --cluster.",
        )


def _bin_dir(here: Host, version: int | None) -> str:
    """Returns the binaries of that major version, by default the newest. Raises UsageError if it is not installed."""
    if version is None:
        return next(iter(here.bin_dirs), "")
    installed = {number: path for path, number in machine.versioned_directories().items()}
    if version not in installed:
        has = ", ".join(map(str, sorted(installed))) or "none"
        raise UsageError(
            f"PostgreSQL {version} is not installed: this host has {has}",
            hint=distribution.install_command(f"postgresql-{version}", red_hat=here.red_hat),
        )
    return installed[version]


def _address(here: Host, given: str | None, *, ask: bool) -> str:
    """Returns the address at which other hosts reach this one. Raises UsageError if this host does not have it."""
    found = list(here.addresses)
    chosen = given or next(iter(found), "")
    if len(found) > 1 and not given and ask:
        question = f"At which address do the other hosts reach this one: {', '.join(found)}? [{chosen}] "
        chosen = prompt.ask(question, "Name it with --address.").strip() or chosen
    return hosts.own_address(chosen, here)


def _check_free(member: Member, here: Host) -> None:
    """Raises ConfigError if another program uses a needed port. That of the distribution's empty server is freed."""
    own = {each.port for each in here.servers}
    own_etcd = () if member.store else (configuration.CLIENT_PORT, configuration.PEER_PORT)
    ports = {configuration.REST_PORT: "", **dict.fromkeys(own_etcd, member.address)}
    ports |= {} if member.port in own else {member.port: ""}
    for port, place in ports.items():
        if not machine.ThisMachine().port_free(place, port):
            raise ConfigError(
                f"another program has port {port}", hint=f"`ss -ltnp 'sport = :{port}'` shows which: stop it, or move it."
            )


def _question(member: Member) -> str:
    return (
        f"This host becomes {member.name}, the first one of the cluster {member.scope}. Others reach it at "
        f"{member.address}, PostgreSQL listens on port {member.port}, its data go to {member.data_dir}. "
        f"{_SYNCHRONOUS if member.synchronous else _ASYNCHRONOUS} Continue?"
    )
