"""Builds the texts of a host's pgctl.yaml and of etcd's configuration, and adapts one host's file for another. Pure.

The files are laid out and commented as a person would write them. A parameter `text` is the text of a pgctl.yaml.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from pgctl.config.layout import Layout
from pgctl.config.sections import StoreSection
from pgctl.model.settings import settings_table
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError
from pgctl.setup.files import defaults, placement, yaml_edit
from pgctl.setup.files.yaml_edit import inline

Section = Mapping[str, Any]

REST_PORT = 8008
CLIENT_PORT = 2379
"""The port of etcd for its clients."""
PEER_PORT = 2380
"""The port of etcd for its other members."""
FORCE_NEW_CLUSTER = "force-new-cluster: true\n"
"""With this line in its configuration, etcd drops all other members when it starts."""
ETCD_SETTINGS = {"pre-vote": True, "snapshot-count": 100}
"""The settings of etcd that `repair` also adds on a host that an earlier release has set up.

Without pre-vote a returning member unseats the leader of etcd 3.4. An upgrade to etcd 3.6 needs a snapshot, and by default
a cluster that writes this little has none for weeks.
"""
ETCD_TIMERS = {"heartbeat-interval": 100, "election-timeout": 1000}
"""In milliseconds. `make overload` shows that they are long enough on a disk that etcd shares with PostgreSQL."""
_WITNESS_ETCD_OPTIONS = ("protocol", "cacert", "cert", "key")


class Member(NamedTuple):
    """The choices from which the first host's file is built. Later hosts differ in `name` and `address`."""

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
    """Returns the pgctl.yaml of the first host."""
    initial_settings = {**settings_table.NEW_CLUSTER, "synchronous_mode": member.synchronous}
    setting_lines = "".join(f"    {name}: {inline(value)}\n" for name, value in initial_settings.items())
    hba_lines = "".join(f"        - {inline(line)}\n" for line in member.pg_hba)
    client_certificate = f"sslcert: {layout.certificate}, sslkey: {layout.key}"
    parameter_lines = "".join(f"        {inline(name)}: {inline(value)}\n" for name, value in member.parameters)
    config_dir_line = f"  config_dir: {inline(member.config_dir)}\n" if member.config_dir else ""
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
{config_dir_line}  authentication:  # the certificate tells other servers that this host is a member
    superuser: {{username: {member.superuser}, password: {inline(new_password())}, {client_certificate}}}
    replication: {{username: replicator, password: {inline(new_password())}, {client_certificate}}}

watchdog:
  mode: automatic  # used if there is one
  safety_margin: 4  # its time-out is ttl minus this, and must be at least 5 s

bootstrap:  # what the cluster began with. Its settings today: pgctl show-config, pgctl edit-config
  dcs:
{setting_lines}    postgresql:
      use_pg_rewind: true
      use_unix_socket_probe: true
      parameters:
        ssl: on
        ssl_cert_file: {layout.certificate}
        ssl_key_file: {layout.key}
        ssl_ca_file: {layout.ca_certificate}
{parameter_lines}      pg_hba:
{hba_lines}  initdb: [encoding: UTF8, data-checksums]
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


def last_unit(text: str) -> str:
    """Returns the unit that `setup` and `join` enable last. A witness has no section `postgresql`, and no agent."""
    return "pgctl-agent" if section(text, "postgresql") else "pgctl-etcd"


def has_own_etcd(text: str, layout: Layout) -> bool:
    """Returns whether the DCS is etcd on the cluster's own hosts, as `pgctl setup` makes it."""
    return section(text, "etcd3").get("cacert") == layout.ca_certificate


def witness_file(text: str, name: str) -> str:
    """Returns the pgctl.yaml of a witness, derived from a member's file.

    A witness runs etcd, and no server or agent. Only the command line reads the file there.
    """
    etcd_section = _section(yaml_edit.read(text), "etcd3")
    option_lines = "".join(
        f"  {key}: {inline(value)}\n" for key, value in etcd_section.items() if key in _WITNESS_ETCD_OPTIONS
    )
    scope, _ = scope_and_name(text)
    return f"""\
# A witness of the cluster: this host is an etcd member, and has no PostgreSQL.
scope: {inline(scope)}
name: {inline(name)}

ctl:  # how the command line calls members
  cacert: {etcd_section["cacert"]}
  verify: full
  # authentication: {{username: reader, password: ...}}  # from `restapi` on another host, for `pgctl doctor` and `explain`

etcd3:
  hosts: {inline(store_hosts(text))}
{option_lines}"""


def etcd_file(name: str, address: str, members: Mapping[str, str], layout: Layout) -> str:
    """Returns the text of etcd's configuration.

    `members` maps names to peer URLs, this host included. If this host is the only one, its etcd starts a new cluster.
    """
    peers = ",".join(f"{member_name}={url}" for member_name, url in members.items())
    client_url, this_peer_url = (f"https://{addresses.join(address, port)}" for port in (CLIENT_PORT, PEER_PORT))
    tuning_lines = "".join(f"{key}: {inline(value)}\n" for key, value in {**ETCD_TIMERS, **ETCD_SETTINGS}.items())
    tls_lines = f"""
  cert-file: {layout.certificate}
  key-file: {layout.key}
  trusted-ca-file: {layout.ca_certificate}
  client-cert-auth: true
"""
    return f"""\
# This host's member of etcd. Its unit is pgctl-etcd.
name: "{name}"
data-dir: {layout.etcd_data}
listen-client-urls: {client_url}
advertise-client-urls: {client_url}
listen-peer-urls: {this_peer_url}
initial-advertise-peer-urls: {this_peer_url}
initial-cluster: {peers}
initial-cluster-state: {"new" if len(members) == 1 else "existing"}
enable-grpc-gateway: true  # by which pgctl asks it

# An election must end before the primary's lease does. The same on all hosts.
{tuning_lines}
auto-compaction-mode: periodic
auto-compaction-retention: 1h

client-transport-security:{tls_lines}
peer-transport-security:{tls_lines}"""


def own_store_host(etcd_text: str) -> str:
    """Returns the client address in an etcd configuration, in the form of `etcd3.hosts`."""
    return str(yaml_edit.read(etcd_text).get("advertise-client-urls")).partition("://")[2]


def own_peer_url(etcd_text: str) -> str:
    """Returns the peer URL in an etcd configuration."""
    return str(yaml_edit.read(etcd_text).get("initial-advertise-peer-urls"))


def peer_url(address: str) -> str:
    """Returns the URL at which other members of etcd reach the member at this address."""
    return f"https://{addresses.join(address, PEER_PORT)}"


def for_host(text: str, name: str, address: str) -> str:
    """Adapts another member's file for this host. Raises ConfigError.

    It keeps the comments and all else, except that member's site, tags and delay, and `bootstrap`. A joining host must not
    create a new cluster if the DCS loses everything.
    """
    text = yaml_edit.put(text, ("name",), name)
    text = yaml_edit.put(text, ("bootstrap",), None)
    text = placement.remove(text)
    for section_name, default_port in (("restapi", REST_PORT), ("postgresql", 5432)):
        host_and_port = addresses.split(str(section(text, section_name).get("connect_address") or ""), default_port)
        if host_and_port is None:
            raise ConfigError(
                "the configuration of the other host cannot be taken over",
                detail=f"it has no {section_name}.connect_address",
                hint="Add it to that host's file, and try again.",
            )
        _, port = host_and_port
        text = yaml_edit.put(text, (section_name, "connect_address"), addresses.join(address, port))
    return text


def server_port(postgresql_section: Section) -> int:
    """Returns the port of the server's connect_address."""
    host_and_port = addresses.split(str(postgresql_section.get("connect_address")), 5432)
    return host_and_port[1] if host_and_port else 5432


def with_store_host(text: str, address: str, layout: Layout) -> str:
    """Adds a host to `etcd3.hosts` if the cluster runs its own etcd; else returns the text unchanged."""
    hosts = store_hosts(text)
    new_host = addresses.join(address, CLIENT_PORT)
    if new_host in hosts or not has_own_etcd(text, layout):
        return text
    return with_store_hosts(text, (*hosts, new_host))


def with_store_hosts(text: str, hosts: tuple[str, ...]) -> str:
    """Replaces `etcd3.hosts`."""
    return yaml_edit.put(text, ("etcd3", "hosts"), hosts)


def without_secrets(text: str) -> str:
    """Returns the text with each password and token replaced by SECRET, for a dry run to show."""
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
    """Returns the list `etcd3.hosts`; empty if that is not a list."""
    hosts = _section(yaml_edit.read(text), "etcd3").get("hosts")
    return tuple(map(str, hosts)) if isinstance(hosts, Sequence) and not isinstance(hosts, str) else ()


def scope_and_name(text: str) -> tuple[str, str]:
    document = yaml_edit.read(text)
    return str(document.get("scope")), str(document.get("name"))


def section(text: str, name: str) -> Section:
    """Returns a section of the file; empty if it is missing or not a mapping. Raises ConfigError for invalid YAML."""
    return _section(yaml_edit.read(text), name)


def _section(document: Section, name: str) -> Section:
    value = document.get(name)
    return value if isinstance(value, dict) else {}


def _yaml_address(host: str, port: int) -> str:
    return inline(addresses.join(host, port))
