"""The values from which a setup is planned: what a host has (`Host`), and what a member needs of its host (`Needs`).

`survey` reads them, and `obstacles` and `plan` decide by them. The *owner* is the system user who runs the cluster,
normally postgres. To *adopt* a server is to make an existing PostgreSQL server the first member. A Debian *entry* is a
server as pg_lsclusters lists it, such as 15/main.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.config.distribution import System
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.setup.system.firewall import Firewall
from pgctl.setup.system.steps import Step

DEBIAN_CONFIG_DIR = "/etc/postgresql"
"""The directory in which Debian keeps the configuration of its servers."""
ENTRY_FILES = ("pg_hba.conf", "pg_ident.conf", "postgresql.conf")
"""The files in the directory of an entry by which Debian's tools find a server."""
ETCD_LINK = "/usr/local/bin/etcd"
"""A link to the program that --etcd names. It comes before the distribution's etcd in the search path."""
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
    """Whether this is a usage error: an option names something that does not exist."""


class Server(NamedTuple):
    """A PostgreSQL server of this host, which runs or which a unit of systemd describes."""

    data_dir: str
    port: int
    bin_dir: str = ""
    unit: str = ""
    """The systemd unit whose purpose is to run the server; empty if the server was started in another way."""
    starts_at_boot: bool = False
    is_running: bool = False
    has_user_data: bool = True
    """False if it has no data, or only what Debian's package has created by itself."""
    entry: str = ""
    """Its name in Debian's list of servers, such as 15/main."""
    socket_dir: str = ""
    supervisor: str = ""
    """The unit of another program that has started the server, such as pgctl's agent or Patroni."""

    @property
    def name(self) -> str:
        return self.entry or self.unit.removesuffix(".service") or f"in {self.data_dir}"

    @property
    def entry_dir(self) -> str:
        return f"{DEBIAN_CONFIG_DIR}/{self.entry}"

    @property
    def start_file(self) -> str:
        """Returns the path of the file that tells Debian whether to start this server at boot."""
        return f"{self.entry_dir}/start.conf"

    @property
    def hold_file(self) -> str:
        return f"{UNIT_DIR}/{self.unit}.d/{HOLD_FILE}"

    def psql(self, *arguments: str) -> tuple[str, ...]:
        """Returns the command by which the owner runs psql on this server."""
        connection = ("-h", self.socket_dir or "localhost", "-p", str(self.port))
        return (f"{self.bin_dir}/psql", "-X", "-q", "--no-password", *connection, "-d", "postgres", *arguments)


def debian_server(entry: str, port: int, data_dir: str) -> Server:
    """Returns the server that has this name in Debian's list."""
    major, _, name = entry.partition("/")
    return Server(
        data_dir, port, bin_dir=f"/usr/lib/postgresql/{major}/bin", unit=f"postgresql@{major}-{name}.service", entry=entry
    )


class Adoptee(NamedTuple):
    """The settings and files of a running server that is to be adopted. `error` says why they could not be read."""

    server: Server
    error: str = ""
    parameters: Mapping[str, str] = {}
    """The parameters that its configuration files and its command line set, as they are written there."""
    pg_hba: str = ""
    """The text of its pg_hba.conf."""
    files: tuple[str, ...] = ()
    """The paths of its config_file, hba_file and ident_file, in this order."""
    is_standby: bool = False
    listens: bool = True
    """Whether it accepts connections by TCP."""
    read_only: tuple[str, ...] = ()
    """The directories of its files in which the agent could not write."""


class Directory(NamedTuple):
    """A directory as the cluster's owner sees it. One that does not exist counts as empty."""

    path: str = ""
    """The path, with symbolic links resolved."""
    exists: bool = False
    is_usable: bool = True
    """Whether the owner can write in it, or create it."""
    is_empty: bool = True
    has_server: bool = False
    """Whether it is the data directory of a PostgreSQL server."""
    identifier: str = ""
    """The system identifier of that server."""
    is_mount: bool = False


class ProxyHost(NamedTuple):
    """The programs, ports and network that a host has for the proxies that the cluster is to run."""

    versions: Mapping[str, str | None] = {}
    """The version of each program to check, by the name of its Debian package; None if it is not installed."""
    ports: tuple[int, ...] = ()
    """The ports on which the proxies are to listen."""
    taken_ports: tuple[int, ...] = ()
    """Those of the ports that another program has."""
    has_network: bool = True
    """Whether the virtual address lies in one of the host's networks."""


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
    """Whether the host is to run a member of the cluster's own etcd."""
    etcd_members: tuple[EtcdStatus, ...] = ()
    """The existing members of etcd, whose versions this host's etcd must be compatible with."""
    proxy: Proxy | None = None
    proxy_advice: str = ""
    """A sentence that is added to the advice of each obstacle that concerns the proxies."""
    backups: bool = False
    """Whether the cluster has a backup repository, to which this member archives once it is the primary."""
    is_first: bool = False
    """Whether this is the first member of a new cluster."""
    adopts: bool = False
    """Whether the server that runs on `port` is to be adopted."""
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
    """Whether an earlier run has written pgctl.yaml. The data directory belongs to the cluster from then on."""
    is_member: bool = False
    """Whether an earlier run has also enabled the agent, or the etcd of a witness."""
    foreign_files: tuple[str, ...] = ()
    """Files that pgctl did not write, at the paths where it puts its certificates and etcd's configuration."""
    installation_obstacles: tuple[Obstacle, ...] = ()
    installation_steps: tuple[Step, ...] = ()
    etcd: str = ""
    """The etcd program that the user named, unless `ETCD_LINK` leads to it already."""
    etcd_version: str | None = None
    """None if there is no etcd, and empty if it does not run."""
    etcd_space: int | None = None
    """Free bytes for etcd's data; None if that data exists already."""
    spare_etcd: bool = False
    """Whether the distribution's own etcd runs and has no keys, so that the setup may turn it off."""
    confined: tuple[str, ...] = ()
    """Those of `PROXY_SELINUX_DOMAINS` for which SELinux enforces its policy."""
    logs: Directory = Directory(LOG_DIR, exists=True)
    """The default log directory."""

    # The remaining fields depend on the member's needs, so they are read later.
    data: Directory = Directory()
    """The member's data directory."""
    data_space: int = 0
    """Free bytes for a new server's data."""
    server_logs: Directory = Directory()
    """The cluster's log_directory."""
    adoptee: Adoptee | None = None
    taken_ports: tuple[int, ...] = ()
    firewalls: tuple[Firewall, ...] = ()
    proxies: ProxyHost = ProxyHost()
    virtual_address_answers: bool = False
    """Whether some host already has the virtual address that a new cluster is to get."""
    pgbackrest_version: str | None = None
