"""What a setup has to know of a host, and what a member needs of one. Values only."""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.config.distribution import System
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.setup.firewall import Firewall
from pgctl.setup.steps import Step

DEBIAN_CONFIG_DIR = "/etc/postgresql"
"""The directory in which Debian keeps the configuration of its servers."""
ENTRY_FILES = ("pg_hba.conf", "pg_ident.conf", "postgresql.conf")
"""The files by which Debian's tools find a server there."""
LOG_DIR = "/var/log/postgresql"
UNIT_DIR = "/etc/systemd/system"
HOLD_FILE = "pgctl-holds-back.conf"
"""The drop-in that keeps a unit from starting a server on the cluster's data."""
PROXY_SELINUX_DOMAINS = ("haproxy_t", "keepalived_t")
"""The domains in which SELinux confines the proxies, whatever their units are called."""


class Obstacle(NamedTuple):
    """A reason why this host cannot be set up, with the `command` that removes it and with `advice` in whole sentences."""

    problem: str
    command: str = ""
    advice: str = ""
    is_usage: bool = False
    """An option names something that does not exist."""


class Server(NamedTuple):
    """A PostgreSQL server of this host, which runs or which a unit of systemd describes."""

    data_dir: str
    port: int
    bin_dir: str = ""
    unit: str = ""
    """The unit whose purpose is to run it; empty if it was started in another way."""
    starts_at_boot: bool = False
    is_running: bool = False
    has_user_data: bool = True
    """False if it has no data, or only what Debian's package has created by itself."""
    entry: str = ""
    """Its name in Debian's list of servers, such as 15/main."""
    socket_dir: str = ""
    supervisor: str = ""
    """The unit of another program that has started it, such as pgctl's agent or Patroni."""

    @property
    def name(self) -> str:
        return self.entry or self.unit.removesuffix(".service") or f"in {self.data_dir}"

    @property
    def entry_dir(self) -> str:
        return f"{DEBIAN_CONFIG_DIR}/{self.entry}"

    @property
    def start_file(self) -> str:
        return f"{self.entry_dir}/start.conf"

    @property
    def hold_file(self) -> str:
        return f"{UNIT_DIR}/{self.unit}.d/{HOLD_FILE}"

    def psql(self, *words: str) -> tuple[str, ...]:
        """Returns the command by which its owner runs psql on it."""
        place = ("-h", self.socket_dir or "localhost", "-p", str(self.port))
        return (f"{self.bin_dir}/psql", "-X", "-q", "--no-password", *place, "-d", "postgres", *words)


def debian_server(entry: str, port: int, data_dir: str) -> Server:
    """Returns the server that has this name in Debian's list."""
    major, _, name = entry.partition("/")
    return Server(data_dir, port, f"/usr/lib/postgresql/{major}/bin", f"postgresql@{major}-{name}.service", entry=entry)


class Adoptee(NamedTuple):
    """What a server that is to be adopted says of itself. `error` says why it could not be asked."""

    server: Server
    error: str = ""
    parameters: Mapping[str, str] = {}
    """What its files and its command line set, as it is written there."""
    pg_hba: str = ""
    files: tuple[str, ...] = ()
    """Its configuration files, the main one first."""
    is_standby: bool = False
    listens: bool = True
    """Whether it accepts connections by TCP."""
    read_only: tuple[str, ...] = ()
    """The directories of its files in which the agent could not write."""


class Directory(NamedTuple):
    """A directory as the cluster's owner finds it. One that does not exist is empty."""

    path: str = ""
    """Without symbolic links."""
    exists: bool = False
    is_usable: bool = True
    """Whether the owner can write in it, or create it."""
    is_empty: bool = True
    has_server: bool = False
    identifier: str = ""
    """The system identifier of that server."""
    is_mount: bool = False


class ProxyHost(NamedTuple):
    """What a host has for a choice of proxies."""

    versions: Mapping[str, str | None] = {}
    """The programs to check, by Debian's names of their packages. None stands for one that is not installed."""
    ports: tuple[int, ...] = ()
    """Those on which the proxies listen."""
    taken_ports: tuple[int, ...] = ()
    has_network: bool = True
    """Whether the virtual address lies in one of its networks."""


class Needs(NamedTuple):
    """What a member needs of its host. Without a `data_dir` there is no server to check, as on a witness."""

    address: str = ""
    data_dir: str = ""
    port: int = 5432
    bin_dir: str = ""
    major: int = 0
    """The version of PostgreSQL; 0 for any."""
    parameters: Mapping[str, object] = {}
    identifier: str = ""
    """The system identifier of the cluster that is joined."""
    etcd: bool = True
    etcd_members: tuple[EtcdStatus, ...] = ()
    proxy: Proxy | None = None
    proxy_advice: str = ""
    backups: bool = False
    """Whether the cluster has a backup repository, to which this member archives once it is the primary."""
    is_first: bool = False
    """Whether it begins a cluster."""
    adopts: bool = False
    may_adopt: bool = True
    """False if the first member gets its data from a backup or another server."""
    ignored: tuple[str, ...] = ()
    """The values of --ignore."""


class Host(NamedTuple):
    """All that the plan of a setup knows of a host."""

    name: str
    addresses: tuple[str, ...]
    """The host's addresses except loopback, in the order of the interfaces."""
    binaries: Mapping[str, int]
    """The directories that have PostgreSQL's server, with their major versions, the newest first."""
    servers: tuple[Server, ...] = ()
    system: System = System()
    kernel: tuple[int, ...] = ()
    """The version of Linux, such as (6, 1)."""
    memory: int = 0
    """Bytes; 0 if unknown."""
    has_systemd: bool = True
    has_owner: bool = True
    has_watchdog: bool = False
    is_configured: bool = False
    """Whether an earlier run has written the agent's file. The data directory is the cluster's from then on."""
    is_member: bool = False
    """Whether an earlier run has also enabled the agent, or the etcd of a witness."""
    foreign_files: tuple[str, ...] = ()
    """Files that pgctl did not write, where it puts its certificates and etcd's configuration."""
    installation_obstacles: tuple[Obstacle, ...] = ()
    installation_steps: tuple[Step, ...] = ()
    etcd: str = ""
    """The etcd program that the user named, if any."""
    etcd_version: str | None = None
    """None if there is no etcd, and empty if it does not run."""
    etcd_space: int | None = None
    """Free bytes for etcd's data; None if that data exists already."""
    spare_etcd: bool = False
    """The distribution's own etcd runs, and is empty."""
    confined: tuple[str, ...] = ()
    """Those of CONFINED for which SELinux enforces its policy."""
    logs: Directory = Directory(LOG_DIR, exists=True)

    # These depend on the member's needs.
    data: Directory = Directory()
    data_space: int = 0
    """Free bytes for a new server's data."""
    server_logs: Directory = Directory()
    """The cluster's log_directory."""
    adoptee: Adoptee | None = None
    taken_ports: tuple[int, ...] = ()
    firewalls: tuple[Firewall, ...] = ()
    proxies: ProxyHost = ProxyHost()
    virtual_address_answers: bool = False
    pgbackrest_version: str | None = None
