"""What pgctl said about the cluster at one moment, to which caller, and what was true. Values only."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from pgctl.model.server.server_state import Phase

LIST = "list"
LIST_FOR_PEOPLE = "list on a terminal"
CHECK = "list --check"
LIST_ALL = "list --all"
CHECK_ALL = "list --all --check"
STATUS = "status"
MAY_REBOOT = "may-reboot"
PAGE = "the page"
ALERT = "an alert"

BUSY_LAG_LIMIT = 4096
"""The clients write so many bytes in 0.8 s. Those of a busy cluster write the default of 1 MB in that time."""
BEHIND = 1024
"""A standby that lacks more bytes is behind. Its slot shows up to 0.5 s of WAL more, as replication runs in batches."""


class Place(NamedTuple):
    """A place says what a caller reaches, and what the members tell it. The agent of `host` is its local one."""

    host: str
    reaches_dcs: bool = True
    closed_ports: tuple[str, ...] = ()
    """A firewall keeps the caller from the REST API of these members."""
    has_access_file: bool = False
    patroni_members: tuple[str, ...] = ()
    """These members report only what `patroni_version` does."""
    patroni_version: str = ""
    is_busy: bool = False
    """The caller reads `BUSY_LAG_LIMIT` as maximum_lag_on_failover."""

    def __str__(self) -> str:
        unusual = ((name, value) for name, value in self._asdict().items() if value != self._field_defaults.get(name))
        return ", ".join(f"{name}={value}" for name, value in unusual)


class Row(NamedTuple):
    """A row of a table of members. The lag is that of replay, in bytes."""

    name: str
    role: str
    state: str
    lag: int | None = None
    timeline: int | None = None


class Said(NamedTuple):
    """The output of one command. A field is empty if the command does not have it."""

    command: str
    code: int = 0
    rows: tuple[Row, ...] = ()
    level: str = ""
    failover: str = ""
    candidates: tuple[str, ...] = ()
    lossless: bool = False
    problems: tuple[str, ...] = ()
    """The problems and the risks, without advice."""
    text: str = ""
    """All its sentences, including the fixes."""
    answered: frozenset[str] = frozenset()
    """These members have told the command their status."""
    has_read_dcs: bool = True
    partitioned: frozenset[str] = frozenset()
    """No packet passes between the command's host and these members. For a client there, their servers are lost."""


class MemberTruth(NamedTuple):
    """The state of one member in the simulated world. The defaults are those of a sound standby."""

    phase: Phase = Phase.STANDBY
    timeline: int = 1
    streams: bool = True
    """PostgreSQL believes in its session, which it does for a while after a link is cut."""
    has_silent_upstream: bool = False
    """Nothing comes through that session, so both "streams" and "does not stream" can be said of it."""
    is_behind: bool = False
    """It lacks more than `BEHIND`, or has yet to replay what it has."""
    follows_archive: bool = False
    commits: bool = False
    has_lock: bool = False
    had_lock_last: bool = False
    """It was the last member to hold the leader lock, or the last primary to hold it."""
    is_in_sync_key: bool = False
    agent_answers: bool = True
    reaches_dcs: bool = True
    has_key: bool = True
    loop_hangs: bool = False
    has_logical_slot: bool = False
    has_job: bool = False
    is_drained: bool = False
    is_restored: bool = False
    """Its data are those of a recovery target."""
    has_fault: bool = False
    """A fault is at work on its host, its server, its agent or its links."""


class Truth(NamedTuple):
    """The simulated world at one moment, and how its members were before."""

    members: Mapping[str, Mapping[MemberTruth, float]]
    """For each member, this says how many seconds ago it last was in each state."""
    cycle: float = 3.0
    """The longest loop_wait + retry_timeout so far."""
    ttl: float = 5.0
    lags: Mapping[str, int] = {}
    """While one primary answers, this has the replay lag of each standby that answers."""
    etcd: Mapping[str, bool] = {}
    """If etcd runs on the cluster's hosts, this says whether each of its members works."""
    is_paused: bool = False
    is_lease_broken: bool = False
    """The DCS has ended the leader's lease early, within the last ttl. It then says that a primary has stopped that runs."""


@dataclass(frozen=True, slots=True)
class Questioned:
    """A caller has run all commands at one instant. `reference` is what `status` told one that reaches everything."""

    at: float
    place: Place
    said: tuple[Said, ...]
    reference: Said
    truth: Truth
