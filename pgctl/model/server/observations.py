"""The observations that make up a `MemberReport`, such as WAL positions and disk space. Their field names are published."""

from enum import StrEnum
from typing import NamedTuple

from pgctl.model.wal.lsns import Lsn


class WalPositions(NamedTuple):
    """A server's WAL positions under Patroni's names. A primary has only `location`, and a standby only the others."""

    location: Lsn | None = None
    received_location: Lsn | None = None
    replayed_location: Lsn | None = None
    replayed_timestamp: str | None = None
    paused: bool | None = None
    hidden: str = ""
    """The name of a position that the member reported as null. That does not mean zero: it may have the most WAL."""


class Replication(NamedTuple):
    """A row of pg_stat_replication."""

    usename: str = ""
    application_name: str = ""
    client_addr: str | None = None
    state: str = ""
    sync_state: str = ""
    sync_priority: int = 0


class Transaction(NamedTuple):
    """A client's transaction that has run for `age_s` seconds. Its statement is left out, because it may hold secrets."""

    pid: int = 0
    age_s: float = 0.0
    has_written: bool = False
    application: str = ""
    user: str = ""
    database: str = ""


class Sender(NamedTuple):
    """A WAL sender of a primary: how far the standby `name` has flushed. Others then judge it as the primary does."""

    name: str = ""
    state: str = ""
    flush_lsn: Lsn | None = None
    client_addr: str | None = None
    pid: int | None = None
    slot: str | None = None


class UndeclaredSlot(NamedTuple):
    """An outside client's replication slot that no setting keeps."""

    name: str = ""
    type: str = ""
    database: str | None = None
    plugin: str | None = None
    active: bool = False
    kept: bool = False
    """It has had a consumer, so this member keeps it while it is the leader."""


class Lag(NamedTuple):
    """A standby's replication lag `age` seconds ago: `size` in bytes, and a lower bound in `seconds`. None is unknown."""

    age: float
    size: int | None
    seconds: float | None


class DiskSpace(NamedTuple):
    """The bytes of a file system, and the seconds until it is full if it keeps filling."""

    free: int | None = None
    total: int | None = None
    full_in_s: float | None = None


class KeptWal(NamedTuple):
    """The replication slot that retains the most WAL, and how many bytes."""

    size: int = 0
    slot: str = ""


class ProbeTrouble(NamedTuple):
    """Why a running server does not serve clients."""

    failure: str = ""
    """A `serving.Cause`."""
    why: str = ""
    """The failure in words."""
    for_s: float | None = None
    busy: str = ""
    """Why the server was only too busy for a new session, which is no failure."""


class JobProgress(NamedTuple):
    """A job that `rule` has started. It has run `for_s` seconds, and has made no progress for `idle_s`."""

    name: str = ""
    rule: str = ""
    for_s: float = 0.0
    progress: str = ""
    idle_s: float = 0.0
    ended: bool = False
    ok: bool = False


class Subscription(NamedTuple):
    database: str = ""
    name: str = ""


class ProxyProbe(NamedTuple):
    """The failures of proxies and poolers that this host found twice in a row while `leader` was the primary."""

    leader: str = ""
    dead: tuple[str, ...] = ()
    """The addresses for clients at which the write port leads to no server."""
    unreached: tuple[str, ...] = ()
    """The members whose port for the other hosts' proxies accepts no connection."""
    dead_poolers: tuple[str, ...] = ()
    """The addresses for clients at which no pooler answers, if the cluster has poolers."""


class Page(NamedTuple):
    """A page of a relation. `path` is relative to the data directory, and `block` counts through all its segments."""

    path: str = ""
    block: int = 0

    def __str__(self) -> str:
        return f"block {self.block} of {self.path}"


class ChecksumFailures(NamedTuple):
    """A row of pg_stat_database. The database is empty for the shared catalogs."""

    database: str = ""
    failures: int = 0


class Obstacle(NamedTuple):
    """A file in the data directory that would make a clone or a rewind fail."""

    path: str = ""
    reason: str = ""
    stops_clone: bool = False
    """It makes a clone or a rewind from this member fail. Otherwise it is only in the way of a rewind of this member."""


class Limit(NamedTuple):
    """A parameter that is a limit: `used` of its value `most` are in use. `holder` is the slot, for a limit per slot."""

    parameter: str = ""
    used: int = 0
    most: int = 0
    holder: str = ""


class Volume(NamedTuple):
    """A file system that the server writes to. `place` is its purpose, such as `pg_wal`, and `path` is a directory on it."""

    place: str = ""
    path: str = ""
    free: int = 0
    total: int = 0
    free_inodes: int = 0
    inodes: int = 0


class Edit(NamedTuple):
    """A change by hand in a file that the agent writes."""

    path: str = ""
    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    key: str = ""
    """The key of the section `postgresql` from which the file is written, such as `pg_hba` or `parameters`."""
    values: tuple[str, ...] = ()
    """The value that would keep the change if that key had it: all lines, or each `name=value`. Empty if it has a secret."""
    is_local: bool = False
    """The member's own configuration file sets that key."""


class UnreachedAgent(NamedTuple):
    """A member that has its key in the DCS, and whose REST API has given no answer `for_s` seconds."""

    name: str = ""
    address: str = ""
    problem: str = ""
    for_s: float = 0.0


class Trial(StrEnum):
    """A test that a member runs in advance, of something that must work after a change of primary.

    The values are published, and are the ids of the checks that report them.
    """

    DATABASE = "database"  # a session in a database of its own server
    SKIPPED = "untried"  # like DATABASE, but it failed for a reason that concerns only the agent's own session
    LIBRARY = "library"  # the file of a library that the catalogs name
    REPLICATION = "replication-login"  # a replication connection to another member
    REWIND = "rewind-login"  # a session on another member, with the privileges that pg_rewind needs
    NO_REWIND = "rewind"  # like REWIND, but the role has no password, so that a clone takes the place of a rewind


class FailedTrial(NamedTuple):
    """A trial that has failed. `target` is the database, the library, or the member to which it has connected."""

    trial: str = ""
    target: str = ""
    message: str = ""
    sqlstate: str = ""
    role: str = ""
    hint: str = ""
    expired: bool = False
    """The role's VALID UNTIL has passed. The server refuses such a password as if it were wrong."""
