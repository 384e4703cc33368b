"""The values of which a member's report is made. The names of their fields are published."""

from enum import StrEnum
from typing import NamedTuple

from pgctl.model.wal.lsns import Lsn


class WalPositions(NamedTuple):
    """A primary has only `location`, and a standby only the others."""

    location: Lsn | None = None
    received_location: Lsn | None = None
    replayed_location: Lsn | None = None
    replayed_timestamp: str | None = None
    paused: bool | None = None
    hidden: str = ""
    """The name of a position that was answered with null. That is not zero: it may hide the most advanced member."""


class Replication(NamedTuple):
    """A row of pg_stat_replication."""

    usename: str = ""
    application_name: str = ""
    client_addr: str | None = None
    state: str = ""
    sync_state: str = ""
    sync_priority: int = 0


class Sender(NamedTuple):
    """How far a receiver has flushed, so that others judge a primary's standbys as it does itself."""

    name: str = ""
    state: str = ""
    flush_lsn: Lsn | None = None


class Lag(NamedTuple):
    """The lag `age` seconds ago: `size` in bytes, and a lower bound in `seconds`. Both are None if unknown."""

    age: float
    size: int | None
    seconds: float | None


class DiskSpace(NamedTuple):
    """The bytes of a file system, and the seconds until it is full if it keeps filling."""

    free: int | None = None
    total: int | None = None
    full_in_s: float | None = None


class KeptWal(NamedTuple):
    """The slot that holds the most WAL, and how many bytes."""

    size: int = 0
    slot: str = ""


class ProbeTrouble(NamedTuple):
    """Why a running server does not serve, as a `serving.Cause` and in words, or why it is too `busy` for a session."""

    failure: str = ""
    why: str = ""
    for_s: float | None = None
    busy: str = ""


class JobProgress(NamedTuple):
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
    """What this host found twice in a row while `leader` was the primary."""

    leader: str = ""
    dead: tuple[str, ...] = ()
    """The clients' addresses whose port for writes leads to no server."""
    unreached: tuple[str, ...] = ()
    """The members whose port for the other hosts' proxies accepts no connection."""
    dead_poolers: tuple[str, ...] = ()
    """The clients' addresses at which no pooler answers, if the cluster has poolers."""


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
    """How much of a parameter's limit is in use. `holder` is the slot, for a limit that each slot has."""

    parameter: str = ""
    used: int = 0
    most: int = 0
    holder: str = ""


class Volume(NamedTuple):
    """A file system that the server writes to. `place` says what for, and `path` is a directory on it."""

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
    """What that key needs to keep the change: all lines, or each `name=value`. It is empty if that would show a secret."""
    is_local: bool = False
    """The member's own configuration file sets that key."""


class UnreachedAgent(NamedTuple):
    """A member that has its key in the DCS, and whose REST API has given no answer `for_s` seconds."""

    name: str = ""
    address: str = ""
    problem: str = ""
    for_s: float = 0.0


class Trial(StrEnum):
    """What a member tries now, because it would have to do it after a change of primary.

    The values are published, and are the ids of the checks that report them.
    """

    DATABASE = "database"  # a session in a database of its own server
    SKIPPED = "untried"  # the same, if it fails for a reason that concerns only the agent's own session
    LIBRARY = "library"  # the file of a library that the catalogs name
    REPLICATION = "replication-login"  # a replication connection to another member
    REWIND = "rewind-login"  # a session on another member, with the privileges that pg_rewind needs
    NO_REWIND = "rewind"  # the same, if the role has no password, so that a clone takes the place of a rewind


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
