"""What a setup has to know of a host. Values only."""

from typing import NamedTuple

DEBIAN = "/etc/postgresql"
"""The directory in which Debian keeps the configuration of its servers."""
ENTRY_FILES, RETIRED = ("pg_hba.conf", "pg_ident.conf", "postgresql.conf"), ".before-pgctl"
"""The files by which Debian's tools find a server there, and the suffix that hides them."""
LOGS = "/var/log/postgresql"


class Obstacle(NamedTuple):
    """A reason why this host cannot be set up, with the `command` that removes it and with `advice` in whole sentences."""

    problem: str
    command: str = ""
    advice: str = ""
    is_usage: bool = False
    """An option names something that does not exist."""


class DebianServer(NamedTuple):
    """A server that Debian's package has created, such as 15/main. It is `used` if it has more than initdb created."""

    name: str
    port: int
    used: bool
    starts: bool
    data_dir: str = ""

    @property
    def bin_dir(self) -> str:
        return f"/usr/lib/postgresql/{self.name.partition('/')[0]}/bin"

    @property
    def directory(self) -> str:
        return f"{DEBIAN}/{self.name}"

    @property
    def hba_file(self) -> str:
        return f"{self.directory}/pg_hba.conf"

    @property
    def start_file(self) -> str:
        return f"{self.directory}/start.conf"

    @property
    def unit(self) -> str:
        return f"postgresql@{self.name.replace('/', '-', 1)}.service"


class Host(NamedTuple):
    """What a setup needs to know of a host."""

    name: str
    addresses: tuple[str, ...]
    """The host's addresses except loopback, in the order of the interfaces."""
    bin_dirs: tuple[str, ...]
    """Where PostgreSQL's binaries are, the newest first."""
    servers: tuple[DebianServer, ...]
    missing: tuple[str, ...]
    """Programs and units that are not there."""
    is_root: bool
    spare_etcd: bool = False
    """The distribution's own etcd runs, and is empty."""
    etcd: str = ""
    """The etcd program that the user named, if any."""
    etcd_space: int | None = None
    """Free bytes for etcd's data; None if that data exists already."""
    memory: int = 0
    """Bytes; 0 if unknown."""
    data_space: int = 0
    """Free bytes for PostgreSQL's data."""
    has_log_directory: bool = False
    has_watchdog: bool = False
    red_hat: bool = False
    kernel: tuple[int, ...] = ()
    """The version of Linux, such as (6, 1)."""
