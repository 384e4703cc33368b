"""A member as it describes itself in the DCS: name, role, state, positions, tags.

This information may be out of date.
"""

from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache
from types import MappingProxyType
from typing import NamedTuple, NewType

from pgctl.model.event_history.events import Event
from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.model.members.identity import ClusterId
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives import quoting

MemberName = NewType("MemberName", str)

_EMPTY: Mapping[str, object] = MappingProxyType({})


def empty_mapping() -> Mapping[str, object]:
    """Returns an empty mapping that cannot be changed, and so may be the default of a field."""
    return _EMPTY


class Role(StrEnum):
    """The role that a member reports. Members before Patroni 4.0 write `master`, which is read as `primary`."""

    PRIMARY = "primary"
    STANDBY_LEADER = "standby_leader"
    REPLICA = "replica"
    DEMOTED = "demoted"
    PROMOTED = "promoted"
    UNINITIALIZED = "uninitialized"


class State(StrEnum):
    """The state of a member's server.

    Patroni, command lines and monitoring compare these texts. The metric numbers them in this order, from 0.
    """

    INITIALIZING = "initializing new cluster"
    INITDB_FAILED = "initdb failed"
    RUNNING_CUSTOM_BOOTSTRAP = "running custom bootstrap script"
    CUSTOM_BOOTSTRAP_FAILED = "custom bootstrap failed"
    CREATING_REPLICA = "creating replica"
    RUNNING = "running"
    STARTING = "starting"
    STARTING_AFTER_CUSTOM_BOOTSTRAP = "starting after custom bootstrap"
    START_FAILED = "start failed"
    RESTARTING = "restarting"
    RESTART_FAILED = "restart failed"
    STOPPING = "stopping"
    STOPPED = "stopped"
    STOP_FAILED = "stop failed"
    CRASHED = "crashed"
    RESTORED = "restored"  # its data is at a recovery target


DOWN_STATES = (State.STOPPED, State.CRASHED, State.START_FAILED)
"""No postmaster runs in these states, so only the agent or a person can make the server accept writes again."""

_STATE_PHRASES: dict[str, str] = {
    State.INITIALIZING: "is initializing a new cluster",
    State.INITDB_FAILED: "failed to run initdb",
    State.RUNNING_CUSTOM_BOOTSTRAP: "is running its bootstrap script",
    State.CUSTOM_BOOTSTRAP_FAILED: "failed to run its bootstrap script",
    State.CREATING_REPLICA: "is being cloned",
    State.STARTING_AFTER_CUSTOM_BOOTSTRAP: "is starting after its bootstrap script",
    State.START_FAILED: "failed to start",
    State.RESTART_FAILED: "failed to restart",
    State.STOP_FAILED: "failed to stop",
    State.CRASHED: "has crashed",
    "": "is in an unknown state",
    "unknown": "is in an unknown state",
}


def state_phrase(state: str | None) -> str:
    """Returns the state as it follows a member's name in a sentence: `is stopped`, or `failed to start`."""
    return _STATE_PHRASES.get(_without_cause(state or ""), f"is {state}")


def is_failed_start(state: str) -> bool:
    """Returns whether the state says that a start or a restart has failed."""
    return _without_cause(state) in (State.START_FAILED, State.RESTART_FAILED)


def _without_cause(state: str) -> str:
    """Removes the cause that Patroni 3.0 adds to a state, as in `restart failed (start failed)`."""
    return state.partition(" (")[0]


class ProblemKind(StrEnum):
    """The kinds of problem that a member reports in its key, so that no reader has to recognize a sentence.

    The values are published. A reader must expect others, and problems without a kind.
    """

    NOT_SERVING = "not serving"
    WRAPAROUND = "wraparound"
    FULL_DISK = "full disk"
    RESTORED = "restored"
    NEEDS_DECISION = "needs decision"
    ABANDONED_DATA = "abandoned data"
    FAILURE = "failure"
    NAME = "name"
    NEXT_START = "next start"
    FAILED_START = "failed start"
    SLOW_REPLAY = "slow replay"
    HELD_REPLAY = "held replay"
    SLOW_STANDBY = "slow standby"
    OUTDATED_DCS = "outdated DCS"
    LOST_SLOT = "lost slot"
    UNREADY_SLOT = "unready slot"
    REJECTED_PARAMETER = "rejected parameter"


_PRIORITY_TAGS = ("failover_priority", "sync_priority")
_DROPPED_WHEN_EXCLUDED = (*_PRIORITY_TAGS, "clonefrom", "preferred_leader", "replicatefrom")


class Tags(NamedTuple):
    """A member's tags as they are in effect. If a flag such as `nofailover` contradicts its priority, the flag wins."""

    nofailover: bool = False
    failover_priority: int = 1
    nosync: bool = False
    sync_priority: int = 1
    clonefrom: bool = False
    noloadbalance: bool = False
    nostream: bool = False
    preferred_leader: bool = False
    replicatefrom: str | None = None
    published: Mapping[str, object] = empty_mapping()
    """The tags as stored in the member key, custom ones included."""

    def excluded(self) -> "Tags":
        """Returns tags that keep a member out of elections, replication and load balancing, whatever is configured."""
        forced_flags = {"nofailover": True, "nosync": True, "nostream": True, "noloadbalance": True}
        other_tags = {key: value for key, value in self.published.items() if key not in _DROPPED_WHEN_EXCLUDED}
        return Tags(
            nofailover=True,
            failover_priority=0,
            nosync=True,
            sync_priority=0,
            nostream=True,
            noloadbalance=True,
            published=other_tags | forced_flags,
        )

    def drained(self) -> "Tags":
        """Returns the tags of a drained member: one that is taken out of service, and only keeps streaming."""
        forced_flags = {"nofailover": True, "nosync": True, "noloadbalance": True}
        other_tags = {key: value for key, value in self.published.items() if key not in _PRIORITY_TAGS}
        return self._replace(
            nofailover=True,
            failover_priority=0,
            nosync=True,
            sync_priority=0,
            noloadbalance=True,
            published=other_tags | forced_flags,
        )


class PendingParameter(NamedTuple):
    """A parameter whose new value waits for a restart, in readable units."""

    name: str
    old: str
    new: str
    waits: bool = False
    """This lowers a limit such as max_connections, and the standby must first replay the same change of its primary."""

    def without_secrets(self) -> "PendingParameter":
        """Returns the parameter with any secret in its values hidden, so that it may be published."""
        return self._replace(old=quoting.shown_value(self.name, self.old), new=quoting.shown_value(self.name, self.new))


class FailedStart(NamedTuple):
    """Changed parameters with which a server failed to start, so that it keeps their former values.

    An empty value means that the parameter is not configured.
    """

    parameters: tuple[PendingParameter, ...]
    reason: str

    @property
    def change(self) -> str:
        """The new values, as a list for a sentence."""
        return ", ".join(f"{parameter.name} = {parameter.new or 'its default'}" for parameter in self.parameters)

    def __str__(self) -> str:
        return f"the server did not start with {self.change} ({self.reason}), and keeps the settings that it last ran with"


class RejectedParameter(NamedTuple):
    """A parameter whose configured value a server rejects. It runs with `used`, or without it if that is empty."""

    name: str
    value: str
    reason: str
    used: str = ""
    unknown: bool = False
    """Whether the server has no parameter of that name."""

    def __str__(self) -> str:
        if quoting.may_hold_secret(self.name):
            return f"{self.name} = {quoting.HIDDEN}: {quoting.without_secrets(self.reason, [self.value])}"
        return f'{self.name} = "{quoting.without_secrets(self.value)[:60]}": {quoting.without_secrets(self.reason)}'

    @property
    def consequence(self) -> str:
        """What the server does instead."""
        return f"{quoting.shown_value(self.name, self.used)} is used instead" if self.used else "it is left out"


class Stage(StrEnum):
    """How far a member is in a restart that is scheduled for several members, which take turns."""

    WAITING = "waiting"
    CLAIMED = "claimed"  # it has announced that it restarts next
    RESTARTING = "restarting"
    FAILED = "failed"


class ScheduledRestart(NamedTuple):
    """A restart that waits for its time; `schedule` is ISO 8601 with a zone.

    `postmaster_start_time`, `role`, `postgres_version` and `restart_pending` are the conditions of Patroni's `/restart`.
    """

    schedule: str
    postmaster_start_time: str | None = None
    role: str | None = None
    postgres_version: str | None = None
    restart_pending: bool = False
    timeout: float | None = None
    by: str = ""
    stage: Stage | None = None
    """None if this member restarts at that time whatever the others do."""
    second_turn: bool = False
    """This standby has restarted before the leader, and restarts again to adopt limits that the leader has lowered."""


class SettingsCopy(NamedTuple):
    """A member's copy of the cluster's settings: the revision of `/config` that it matches, and when it was written."""

    revision: int
    written: float
    """In seconds since 1970."""


_CRASH_SERIES_OVER_AFTER_S = 300.0
"""A series of crashes is over when no backend of any primary has crashed for this long."""


class BackendCrashes(NamedTuple):
    """How many `times` a backend of a member's primary has crashed, and when it did `last`, in seconds since 1970.

    A query that is killed, as for lack of memory, takes its server down and leaves the postmaster alive. The application
    then retries it on whichever member is the primary, which makes a series of crashes. So each member publishes its count,
    and keeps it until the series is over.
    """

    times: int = 0
    last: float = 0.0

    def is_recent(self, wall: float) -> bool:
        """Returns whether the last crash keeps the series going. A time far in the future is wrong, and does not count."""
        return abs(wall - self.last) < _CRASH_SERIES_OVER_AFTER_S


class Member(NamedTuple):
    """One `members/<name>` document. Absent fields are None."""

    name: MemberName
    conn_url: str | None = None
    api_url: str | None = None
    state: str = "unknown"
    role: str = ""
    version: str | None = None
    timeline: int | None = None
    xlog_location: Lsn | None = None
    """Patroni's name for the position at which the member's WAL ends."""
    receive_lsn: Lsn | None = None
    replay_lsn: Lsn | None = None
    replication_state: str | None = None
    delayed_by: float = 0.0
    """recovery_min_apply_delay in seconds, while its replay holds WAL back for that reason."""
    replay_hangs: bool = False
    """Its replay stands still for no known reason, though it has WAL to replay."""
    tags: Tags = Tags()
    pending_restart: bool = False
    pending_restart_reason: tuple[PendingParameter, ...] = ()
    failed_start: FailedStart | None = None
    scheduled_restart: ScheduledRestart | None = None
    pause: bool = False
    checkpoint_pending: bool = False
    """This new primary has had no checkpoint yet, so pg_rewind must wait. The key has `checkpoint_after_promote: false`."""
    proxy_url: str | None = None
    recent_events: tuple[Event, ...] = ()
    """This member's last events, oldest first, until the leader has put them into the event history."""
    overrides: tuple[str, ...] = ()
    """Keys of the cluster's `postgresql` section for which its own file has another value."""
    problems: tuple[str, ...] = ()
    """What is wrong with its server or its data, a sentence each: `pgctl list` shows them, and `--check` reports them."""
    problem_kinds: tuple[str, ...] = ()
    """The `ProblemKind` of each of the `problems`."""
    agent_has_no_session: bool = False
    """Its server runs, but its agent cannot log in or gets no answer."""
    warnings: tuple[str, ...] = ()
    """Weaknesses that break nothing: `pgctl list --check` shows them."""
    unready_slots: tuple[str, ...] = ()
    """The slots whose consumers could not continue if this standby were promoted now."""
    final_wal_end: tuple[int, int] | None = None
    """The timeline and LSN at which its WAL ended as a primary. It is published while a logical slot is lost."""
    hazard: str = ""
    """The `hazards.Hazard` that says why this standby would be a bad primary even with all WAL."""
    backend_crashes: BackendCrashes = BackendCrashes()
    """This member's part of the cluster's present series of crashes."""
    archive_problems: tuple[str, ...] = ()
    """What a leader finds wrong with the archive of its WAL, or with the base backups: `pgctl list --check` reports it."""
    partner_silent_since: int = 0
    """On a leader whose partner cluster does not answer: since when, in seconds since 1970. The next leader counts on."""
    upgrade: UpgradeProgress | None = None
    """How far it is with its part of a live upgrade."""
    settings_copy: SettingsCopy | None = None
    """On a leader: the copy of the settings in its data directory."""
    substitute_settings: Mapping[str, object] = empty_mapping()
    """On a leader: the values that it uses instead of unusable stored settings. The other members use the same."""
    fast_failover_on: str = ""
    """While `fast_failover` is set: the kind of its DCS. Only an agent that supports fast failover publishes this."""
    site: str | None = None
    """The member is in this rack, room or availability zone."""
    cluster: ClusterId = ClusterId()
    """The agent at `api_url` must belong to this cluster. It is not stored, but follows from where the address was read."""
    drained: bool = False
    """Its agent has applied a drain to its tags."""
    unit: str = ""
    """The systemd unit that runs its agent, if that is not pgctl-agent."""
    keeps_leader_record: bool = False
    """While `failsafe_mode` is set: its agent can vouch for the last leader in an outage of the DCS."""

    @property
    def relays_wal(self) -> bool:
        """Whether the standbys that name it in `replicatefrom` follow it now. Otherwise they follow the leader."""
        return self.state == State.RUNNING and not self.drained

    @classmethod
    def from_addresses(cls, scope: str, name: str, api_url: str | None, conn_url: str | None = None) -> "Member":
        """Returns a member of the cluster `scope` of which only the addresses are known."""
        return cls(MemberName(name), conn_url=conn_url or None, api_url=api_url or None, cluster=ClusterId(scope))


@lru_cache(maxsize=1024)  # a cycle asks for each member's slot several times
def slot_name(member: str) -> str:
    """Returns the name of a member's replication slot. It matches Patroni's, because Patroni creates the slot too."""
    characters = []
    for char in member.lower():
        if char in "-.":
            characters.append("_")
        elif char == "_" or (char.isascii() and char.isalnum()):
            characters.append(char)
        else:
            characters.append(f"u{ord(char):04d}")
    return "".join(characters)[:63]  # the longest name that PostgreSQL allows
