"""Collects and checks the choices of `pgctl setup` before anything is changed."""

import ipaddress
from contextlib import closing
from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.setup import hosts
from pgctl.config import dcs_url, load, machine, table
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model import addresses
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.primitives.spelling import did_you_mean
from pgctl.setup import ca, configuration, host, plan
from pgctl.setup.configuration import Member
from pgctl.setup.facts import DebianServer, Host


class Wanted(NamedTuple):
    """The options of the command. None means that the option was not given."""

    scope: str
    name: str | None
    address: str | None
    port: int
    data_dir: str
    adopt: bool
    store: str | None
    networks: tuple[str, ...]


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
    name, bin_dir = hosts.member_name(wanted.name, here), next(iter(here.bin_dirs), "")
    networks = _networks(wanted.networks)
    member = Member(wanted.scope, name, address, wanted.port, wanted.data_dir, bin_dir, networks, store)
    if server is not None and wanted.adopt:
        parameters = host.parameters_of(server, hosts.LAYOUT.owner)
        member = plan.adopted(member, server, host.text_of(server.hba_file) or "", parameters)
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


def _networks(given: tuple[str, ...]) -> tuple[str, ...]:
    """Normalizes the networks. Raises UsageError for an invalid one."""
    try:
        return tuple(str(ipaddress.ip_network(each)) for each in given)
    except ValueError as error:
        raise UsageError(f"--network: {error}", hint="Write it as 192.0.2.0/24.") from error


def _address(here: Host, given: str | None, *, ask: bool) -> str:
    """Returns the address at which other hosts reach this one. Raises UsageError if this host does not have it."""
    found = list(here.addresses)
    chosen = given or next(iter(found), "")
    if len(found) > 1 and not given and ask:
        question = f"At which address do the other hosts reach this one: {', '.join(found)}? [{chosen}] "
        chosen = prompt.ask(question, "Name it with --address.").strip() or chosen
    if chosen not in found:
        has = f"it has {', '.join(found)}" if found else "it has only loopback addresses"
        raise UsageError(f'this host does not have the address "{chosen}": {has}', hint="Name one of these with --address.")
    return chosen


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
        f"{member.address}, PostgreSQL listens on port {member.port}, its data go to {member.data_dir}. Continue?"
    )
