"""The desired state of a server: its upstream, its synchronous standbys, and its replication slots.

`ha` decides these values; `postgresql` turns them into files and statements. They hold no path and no password.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.members.member import empty_mapping
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_state import KeptNames, WalEnd
from pgctl.model.stored import sync
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory

LITTLE_WAL = 16 * 1024**2
"""Bytes of WAL that are not worth giving up a slot for: one segment of the usual size."""


@dataclass(frozen=True, slots=True)
class Upstream:
    """A server to stream or clone from.

    A `remote` server is outside this cluster, and a standby cluster follows it. Slots are then created on it, and `host` may
    be a comma-separated list, from which the writable host is chosen.
    """

    name: str
    host: str
    port: int
    slot: str | None = None
    database: str = "postgres"
    remote: bool = False
    foreign_configuration: bool = False
    """The server's configuration files must not take effect in a clone of it."""


class Replacement(NamedTuple):
    """How a clone treats the data that it replaces."""

    reason: str
    wal_end: WalEnd | None = None
    """The data are kept until the clone has WAL up to here."""
    loss_accepted: bool = False
    """An operator allows the data to be removed even if the source cannot be read to its end."""
    permission: Permission | None = None
    """Allows the data to be deleted before the clone, if they cannot be kept meanwhile. Without it they never are."""
    requested: bool = False
    """An operator has asked for the clone, and must learn of it if the data come back."""


class KnownTimelines(NamedTuple):
    """The cluster's timeline history according to the DCS, and the highest timeline that a leader may have opened."""

    history: TimelineHistory
    newest: int


@dataclass(frozen=True, slots=True)
class ServerConfig:
    """The wanted configuration. `standby` False means: no recovery settings, no signal file.

    A standby without `upstream` replays what it has and what restore_command brings.
    """

    standby: bool = True
    upstream: Upstream | None = None
    withheld: Upstream | None = None
    """An upstream that is left out of the configuration for now, in maintenance mode (`ha.failover.reset_guard`).

    The agent must first compare the two servers' WAL, to rule out that pg_resetwal was run on the upstream. If the agent
    stops before that, it configures this upstream, because the standby would otherwise never connect.
    """
    held_back: bool = False
    """That comparison has shown that pg_resetwal was run on the upstream, so the standby must receive no WAL from it.

    Unlike `withheld`, this lasts beyond the agent's process, because it is marked in the data directory.
    """
    sync_names: str | None = None
    """The value of synchronous_standby_names. None leaves it to the operator's own parameter, and "" removes it."""
    sync_bypassed: bool = False
    """Commits may have bypassed the standbys in `/sync`. That is marked in the data directory, for the next agent."""
    hot_standby_feedback: bool = False
    sync_slots: bool = False
    """This turns on sync_replication_slots (PostgreSQL 17), unless the operator has set that parameter."""
    confirm_slots: tuple[str, ...] = ()
    """synchronized_standby_slots (PostgreSQL 17): these slots' standbys get each change before a logical consumer does."""
    copy_slots: tuple[str, ...] = ()
    """The logical slots that are copied from `leader` before this standby starts, because it cannot create them itself."""
    leader: Upstream | None = None
    """The leader's server, from which `copy_slots` are read. A cascading standby has another server as its `upstream`."""
    member_slots: tuple[str, ...] = field(default=(), compare=False)
    """The other members' slots. The WAL that they retain is given up if a full disk keeps the server from starting."""
    closed: bool = False
    """Clients are kept out: pg_hba.conf admits only the agents' roles, and default_transaction_read_only is on."""
    private_port: int = 0
    """If not 0, the server listens on this port instead of its own, and only at the address that the agent uses."""
    handing_over: bool = False
    """The primary is about to stop for another major version. Every login but pgctl's waits, whatever pg_hba.conf says."""
    read_only: bool = False
    """Clients may log in, but should not write. It turns two parameters on.

    With default_transaction_read_only, a libpq client that asks for a writable server tries its next host. With
    synchronous_commit, a client that writes all the same waits for the standbys in `sync_names`.
    """
    archive: bool = True
    """If false, archive_command is empty. The server then keeps its WAL, and archives it once this is true again."""
    discard_log: bool = False
    """The server discards its WAL unarchived (archive_command is `true`), because nothing must be restored from that WAL."""
    postgresql: Mapping[str, object] = field(default_factory=empty_mapping)
    """The section `postgresql` of `/config`. It is merged with that of the member's own file when it is applied."""
    restore_command: str | None = None
    archive_cleanup_command: str | None = None
    recovery_min_apply_delay: str | None = None
    archive_tells_timelines: bool = False
    """restore_command may fetch timeline history files. Otherwise it fetches only WAL segments.

    Normally the DCS says which timeline to follow, and a history file in the archive may be that of a restored copy. In a
    standby cluster the timelines are the remote primary's, and only the archive knows them.
    """
    timelines: KnownTimelines | None = field(default=None, compare=False)
    """The cluster's timelines, if known, for a standby that starts."""
    archive_timeline: int = 0
    """The cluster's timeline, for a standby that follows only an archive without history files."""
    create_replica_methods: tuple[str, ...] | None = None
    """How data is cloned; None leaves it to the host's own list."""
    settings: Mapping[str, object] | None = None
    """`/config`, of which a copy is kept beside the data; None leaves the copy as it is."""
    last_promotion: History | None = None
    """The last line of `/history`, of which a copy is kept beside the data; None leaves it as it is."""
    kept_names: KeptNames | None = None
    """The names in `/sync` and `/status`, of which a copy is kept beside the data; None leaves the copy as it is."""

    @property
    def serves_commits(self) -> bool:
        """Whether it is for a primary that is open to clients, or for a standby that gets its names for a promotion."""
        standbys = set(sync.parse_sync_names(self.sync_names or "").names) - {sync.PLACEHOLDER}
        return bool(standbys) if self.standby else not (self.closed or self.read_only)


class OverriddenSetting(NamedTuple):
    """A parameter or key of the cluster's settings that has another value on a member. `reason` holds no secret."""

    name: str
    reason: str


class ChangeForecast(NamedTuple):
    """What a change of the cluster's settings would do to one server."""

    needs_restart: tuple[str, ...] = ()
    overridden: tuple[OverriddenSetting, ...] = ()


@dataclass(frozen=True, slots=True)
class WantedSlot:
    """A slot to create: physical with WAL reserved at once, or logical in its database."""

    name: str
    type: str = "physical"
    database: str | None = None
    plugin: str | None = None
    failover: bool = False
    """It is a failover slot, which the standbys' servers synchronize themselves (PostgreSQL 17)."""


@dataclass(frozen=True, slots=True)
class SlotPlan:
    """Changes to slots, each harmless when repeated. They are made in the order drop, create, advance."""

    drop: tuple[str, ...] = ()
    create: tuple[WantedSlot, ...] = ()
    advance: tuple[tuple[str, Lsn], ...] = ()
    notes: tuple[str, ...] = ()
    """Sentences for the operator, such as why a slot is dropped."""
    clear_xmin: tuple[str, ...] = ()
    """The slots whose xmin is cleared, so that they no longer hold back VACUUM."""
    give_up: tuple[str, ...] = ()
    """Those slots in `advance` whose members still need the WAL that is released."""
    placeholders: tuple[str, ...] = ()
    """Physical slots without WAL are created under the names of these lost logical slots."""
    resume: tuple[tuple[WantedSlot, str], ...] = ()
    """Each of these lost logical slots replaces its placeholder again, from the saved copy with this name."""


class Subscriptions(StrEnum):
    """A choice among a server's subscriptions."""

    NONE = "none"
    ASYNCHRONOUS = "asynchronous"  # those whose commits wait for no standby
    ALL = "all"


class StreamsToStop(NamedTuple):
    """The change streams that could continue after a gap, unless they are stopped."""

    slots: tuple[str, ...] = ()
    subscriptions: Subscriptions = Subscriptions.NONE
    spared: tuple[str, ...] = ()
    """The subscriptions with these names continue all the same."""
    saved: tuple[str, ...] = ()
    """Those of `slots` of which a copy is saved first, because evidence may yet show that they can continue."""
    timeline: int = 0
    """The timeline that the promotion ends."""


@dataclass(frozen=True, slots=True)
class LogicalPlan:
    """Work on logical slots, which can take long."""

    create: tuple[WantedSlot, ...] = ()
    advance: tuple[tuple[WantedSlot, Lsn], ...] = ()
    make_failover: tuple[str, ...] = ()
    """These are to become failover slots (PostgreSQL 17). A consumer that streams from one is disconnected for that."""
    read_xmins: tuple[str, ...] = ()
    """The catalog_xmin of these slots is read on `leader`."""
    check_copyable: tuple[str, ...] = ()
    """These are checked for whether they can be copied from `leader`."""
    check_failover: tuple[str, ...] = ()
    """These are checked for whether they are failover slots on `leader`."""
    leader: Upstream | None = None
    """The leader's server, which is queried for the three fields above."""
    make_synced: tuple[str, ...] = ()
    """This standby's own slots that are to be replaced by synchronized ones."""


@dataclass(frozen=True, slots=True)
class LogicalResult:
    """The result of a LogicalPlan."""

    xmins: tuple[tuple[str, int], ...] = ()
    """The leader's catalog_xmin for each slot."""
    broken: tuple[tuple[str, Lsn | None], ...] = ()
    """The slots that are unusable on this server, each with its confirmed position."""
    copyable: tuple[str, ...] = ()
    """The slots that a restart of this standby would copy from the leader."""
    failover: tuple[str, ...] = ()
    """Those of the checked slots that are failover slots on the leader. `not_failover` has those that are not."""
    not_failover: tuple[str, ...] = ()


class StopMode(StrEnum):
    SMART = "smart"
    FAST = "fast"
    IMMEDIATE = "immediate"


class LogicalSlotMethod(StrEnum):
    """How a standby gets a logical slot of the leader."""

    COPIED = "copied"  # its file is copied while the standby is down
    CREATED = "created"  # the standby creates its own
    SYNCHRONIZED = "synchronized"  # by PostgreSQL


def has_failover_slots(version: int) -> bool:
    """Whether a server of this server_version_num keeps the leader's failover slots in step itself (PostgreSQL 17)."""
    return version >= 170000


def standby_can_decode(version: int) -> bool:
    """Whether a standby of this server_version_num can decode its WAL, and so create logical slots (PostgreSQL 16)."""
    return version >= 160000


def logical_slot_method(version: int, *, synchronized: bool) -> LogicalSlotMethod:
    """Returns the best method for this server_version_num. If `synchronized`, PostgreSQL's own may be used."""
    if synchronized and has_failover_slots(version):
        return LogicalSlotMethod.SYNCHRONIZED
    return LogicalSlotMethod.CREATED if standby_can_decode(version) else LogicalSlotMethod.COPIED
