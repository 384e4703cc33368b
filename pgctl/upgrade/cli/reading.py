"""`Reading` is the input of the checks before a major upgrade. `read` fills it, and nothing here does I/O."""

import shlex
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from pgctl.upgrade.host_report import HostReport


class Row(NamedTuple):
    """An object in a database, such as a table, and a detail about it."""

    name: str
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Database:
    """This is what was read in one database."""

    name: str
    rows_by_query: Mapping[str, tuple[Row, ...]]
    """The rows of each query, by its name in `catalogs.QUERIES`."""
    problem: str = ""
    """Why the database could not be read completely; empty if it could."""

    def rows(self, query: str) -> tuple[Row, ...]:
        return self.rows_by_query.get(query, ())


class StuckArchive(NamedTuple):
    """The leader's archiver does not get past this `file`, which has waited for so many `seconds`."""

    file: str
    seconds: int
    has_failed: bool


@dataclass(frozen=True, slots=True)
class Reading:
    """Everything that was read. `hosts` holds each member's report, or the reason why it gave none."""

    scope: str
    to: int
    """The major version to upgrade to."""
    leader: str
    running: int
    """The leader's version, as server_version_num."""
    wal_level: str
    size: int
    """Bytes of all databases."""
    databases: tuple[Database, ...]
    closed_databases: tuple[str, ...]
    """Databases that accept no connections, besides template0."""
    external_slots: tuple[str, ...]
    """Physical slots that belong to no member."""
    hosts: Mapping[str, HostReport | str]
    kept_slots: Collection[str] = ()
    """Logical slots that agents keep, also while they are not in use."""
    limits: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """Parameter → its value, and how much of it is in use."""
    in_pods: bool = False
    """Whether the members run in pods of Kubernetes."""
    parameters: Mapping[str, object] = field(default_factory=dict)
    """The server's parameters in the cluster's settings."""
    partner: str = ""
    """The name of the standby cluster, if this cluster is paired with one."""
    stuck_archive: StuckArchive | str | None = None
    """It is None if archiving works or is off. A string says why it could not be read."""

    @property
    def hosts_with_binaries(self) -> Mapping[str, HostReport]:
        """The reports of the members that have the new version's binaries."""
        return {name: host for name, host in self.hosts.items() if isinstance(host, HostReport) and host.bin_dir}

    def command(self, name: str, *arguments: str) -> str:
        """Returns a command for this cluster, quoted for a shell, such as `pgctl restart prod --pending`."""
        return shlex.join(("pgctl", name, self.scope, *arguments))

    def query_command(self, database: str, sql: str) -> str:
        """Returns the `pgctl query` command that runs this SQL on the leader, for as long as a large table needs."""
        return self.command("query", "--statement-timeout", "0", "-d", database, "-c", sql)
