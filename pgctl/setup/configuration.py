"""Writes a host's configuration files as a person would, and adapts one host's file for another. Pure."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from pgctl.config.layout import Layout
from pgctl.config.sections import StoreSection
from pgctl.model.settings import settings_table
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError
from pgctl.setup import defaults, placement, yaml_edit
from pgctl.setup.yaml_edit import inline

Section = Mapping[str, Any]

REST_PORT, CLIENT_PORT, PEER_PORT = 8008, 2379, 2380
ETCD_SETTINGS = {"pre-vote": True, "snapshot-count": 100}
"""What the etcd of an earlier release's host gets too. Without pre-vote a returning member unseats the leader of etcd 3.4.
etcd 3.6 needs a snapshot, and by default a cluster that writes this little has none for weeks.
"""
ETCD_TIMERS = {"heartbeat-interval": 100, "election-timeout": 1000}
"""In milliseconds. `make overload` shows that they bear a disk shared with PostgreSQL."""
_WITNESS_ETCD_OPTIONS = ("protocol", "cacert", "cert", "key")


class Member(NamedTuple):
    """The answers about the first host. Later hosts differ in `name` and `address`."""

    scope: str
    name: str
    address: str
    port: int
    data_dir: str
    bin_dir: str
    store: StoreSection | None = None
    """An existing DCS; None for etcd on the cluster's own hosts."""
    superuser: str = "postgres"
    pg_hba: tuple[str, ...] = defaults.rules()
    parameters: tuple[tuple[str, str], ...] = ()
    """Server parameters in addition to those of every new cluster."""
    synchronous: bool = True
    config_dir: str = ""
    """Where an adopted server has its configuration, if not in the data directory."""


def agent_file(member: Member, layout: Layout, new_password: Callable[[], str]) -> str:
    """`pgctl.yaml` of the first host."""
    begin = {**settings_table.NEW_CLUSTER, "synchronous_mode": member.synchronous}
    first = "".join(f"    {name}: {inline(value)}\n" for name, value in begin.items())
    hba = "".join(f"        - {inline(line)}\n" for line in member.pg_hba)
    tls = f"sslcert: {layout.certificate}, sslkey: {layout.key}"
    parameters = "".join(f"        {inline(name)}: {inline(value)}\n" for name, value in member.parameters)
    config_dir = f"  config_dir: {inline(member.config_dir)}\n" if member.config_dir else ""
    return f"""\
# One host of the cluster {member.scope}. The others have the same file, but for `name` and the two `connect_address`.
# After a change: pgctl reload. All keys there are: pgctl-agent --generate-sample-config
scope: {inline(member.scope)}
name: {inline(member.name)}

restapi:
  listen: "*:{REST_PORT}"
  connect_address: {_yaml_address(member.address, REST_PORT)}
  authentication: {{username: pgctl, password: {inline(new_password())}}}  # may change everything
  reader: {{username: reader, password: {inline(new_password())}}}  # read-only: for monitoring
  certfile: {layout.certificate}
  keyfile: {layout.key}
  cafile: {layout.ca_certificate}

ctl:  # how members, and the command line, call each other
  cacert: {layout.ca_certificate}
  verify: full

{_dcs_section(member, layout)}
postgresql:
  listen: "*:{member.port}"
  connect_address: {_yaml_address(member.address, member.port)}
  data_dir: {inline(member.data_dir)}
  bin_dir: {inline(member.bin_dir)}
{config_dir}  authentication:  # the certificate tells other servers that this host is a member
    superuser: {{username: {member.superuser}, password: {inline(new_password())}, {tls}}}
    replication: {{username: replicator, password: {inline(new_password())}, {tls}}}

watchdog:
  mode: automatic  # used if there is one
  safety_margin: 4  # its time-out is ttl minus this, and must be at least 5 s

bootstrap:  # what the cluster began with. Its settings today: pgctl show-config, pgctl edit-config
  dcs:
{first}    postgresql:
      use_pg_rewind: true
      use_unix_socket_probe: true
      parameters:
        ssl: on
        ssl_cert_file: {layout.certificate}
        ssl_key_file: {layout.key}
        ssl_ca_file: {layout.ca_certificate}
{parameters}      pg_hba:
{hba}  initdb: [encoding: UTF8, data-checksums]
"""


def _dcs_section(member: Member, layout: Layout) -> str:
    if member.store is None:
        return f"""\
etcd3:  # it runs on these hosts: {layout.etcd}
  hosts: [{_yaml_address(member.address, CLIENT_PORT)}]
  protocol: https
  cacert: {layout.ca_certificate}
  cert: {layout.certificate}
  key: {layout.key}
"""
    lines = "".join(f"  {inline(name)}: {inline(value)}\n" for name, value in member.store.options.items())
    return f"namespace: {inline(member.store.namespace)}  # in the DCS\n{member.store.kind}:\n{lines}"


def has_own_etcd(text: str, layout: Layout) -> bool:
    """Whether the DCS is etcd on the cluster's own hosts, as `pgctl setup` makes it."""
    return section(text, "etcd3").get("cacert") == layout.ca_certificate


def witness_file(text: str, name: str) -> str:
    """`pgctl.yaml` of a witness, which runs etcd and no server, from a member's file. The command line uses it there."""
    section = _section(yaml_edit.read(text), "etcd3")
    options = "".join(f"  {key}: {inline(value)}\n" for key, value in section.items() if key in _WITNESS_ETCD_OPTIONS)
    return f"""\
# A witness of the cluster: this host is an etcd member, and has no PostgreSQL.
scope: {inline(scope_and_name(text)[0])}
name: {inline(name)}

ctl:  # how the command line calls members
  cacert: {section["cacert"]}
  verify: full
  # authentication: {{username: reader, password: ...}}  # from `restapi` on another host, for `pgctl doctor` and `explain`

etcd3:
  hosts: {inline(store_hosts(text))}
{options}"""


def etcd_file(name: str, address: str, members: Mapping[str, str], layout: Layout) -> str:
    """etcd's configuration. `members` maps names to peer URLs, this host included. One member starts a new cluster."""
    peers = ",".join(f"{each}={url}" for each, url in members.items())
    client, peer = (f"https://{addresses.join(address, port)}" for port in (CLIENT_PORT, PEER_PORT))
    more = "".join(f"{key}: {inline(value)}\n" for key, value in {**ETCD_TIMERS, **ETCD_SETTINGS}.items())
    tls = f"""
  cert-file: {layout.certificate}
  key-file: {layout.key}
  trusted-ca-file: {layout.ca_certificate}
  client-cert-auth: true
"""
    return f"""\
# This host's member of etcd. Its unit is pgctl-etcd.
name: "{name}"
data-dir: {layout.etcd_data}
listen-client-urls: {client}
advertise-client-urls: {client}
listen-peer-urls: {peer}
initial-advertise-peer-urls: {peer}
initial-cluster: {peers}
initial-cluster-state: {"new" if len(members) == 1 else "existing"}
enable-grpc-gateway: true  # by which pgctl asks it

# An election must end before the primary's lease does. The same on all hosts.
{more}
auto-compaction-mode: periodic
auto-compaction-retention: 1h

client-transport-security:{tls}
peer-transport-security:{tls}"""


def own_store_host(etcd: str) -> str:
    """The client address in an etcd configuration, in the form of `etcd3.hosts`."""
    return str(yaml_edit.read(etcd).get("advertise-client-urls")).partition("://")[2]


def own_peer_url(etcd: str) -> str:
    """The peer URL in an etcd configuration."""
    return str(yaml_edit.read(etcd).get("initial-advertise-peer-urls"))


def peer_url(address: str) -> str:
    """The URL at which other members of etcd reach this address."""
    return f"https://{addresses.join(address, PEER_PORT)}"


def for_host(text: str, name: str, address: str) -> str:
    """Adapts another member's file for this host. Raises ConfigError.

    It keeps the comments and all else, except that member's site, tags and delay, and `bootstrap`. A joining host must not
    create a new cluster if the DCS loses everything.
    """
    text = yaml_edit.put(yaml_edit.put(text, ("name",), name), ("bootstrap",), None)
    text = placement.remove(text)
    for part, port in (("restapi", REST_PORT), ("postgresql", 5432)):
        place = addresses.split(str(section(text, part).get("connect_address") or ""), port)
        if place is None:
            raise ConfigError(
                "the configuration of the other host cannot be taken over",
                detail=f"it has no {part}.connect_address",
                hint="Add it to that host's file, and try again.",
            )
        text = yaml_edit.put(text, (part, "connect_address"), addresses.join(address, place[1]))
    return text


def server_port(server: Section) -> int:
    """The port in a section `postgresql`."""
    place = addresses.split(str(server.get("connect_address")), 5432)
    return place[1] if place else 5432


def with_store_host(text: str, address: str, layout: Layout) -> str:
    """Adds a host to `etcd3.hosts` if the cluster runs its own etcd; else returns the text unchanged."""
    hosts = store_hosts(text)
    place = addresses.join(address, CLIENT_PORT)
    return text if place in hosts or not has_own_etcd(text, layout) else with_store_hosts(text, (*hosts, place))


def with_store_hosts(text: str, hosts: tuple[str, ...]) -> str:
    """Replaces `etcd3.hosts`."""
    return yaml_edit.put(text, ("etcd3", "hosts"), hosts)


def without_secrets(text: str) -> str:
    """The file for a dry run to show."""
    for path in _secret_paths(yaml_edit.read(text)):
        text = yaml_edit.put(text, path, "SECRET")
    return text


def _secret_paths(mapping: Section) -> Iterator[tuple[str, ...]]:
    for key, value in mapping.items():
        if str(key).endswith(("password", "token", "auth_data")):
            yield (key,)
        elif isinstance(value, Mapping):
            yield from ((key, *path) for path in _secret_paths(value))


def store_hosts(text: str) -> tuple[str, ...]:
    """`etcd3.hosts`."""
    hosts = _section(yaml_edit.read(text), "etcd3").get("hosts")
    return tuple(map(str, hosts)) if isinstance(hosts, Sequence) and not isinstance(hosts, str) else ()


def scope_and_name(text: str) -> tuple[str, str]:
    """`scope` and `name`."""
    document = yaml_edit.read(text)
    return str(document.get("scope")), str(document.get("name"))


def section(text: str, name: str) -> Section:
    """A section of a file; empty if it is missing or not a mapping. Raises ConfigError for invalid YAML."""
    return _section(yaml_edit.read(text), name)


def _section(document: Section, name: str) -> Section:
    found = document.get(name)
    return found if isinstance(found, dict) else {}


def _yaml_address(host: str, port: int) -> str:
    return inline(addresses.join(host, port))
