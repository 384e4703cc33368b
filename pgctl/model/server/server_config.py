"""The desired state of a server: whom it follows, which names must confirm, which slots exist.

`ha` decides these values; `postgresql` turns them into files and statements. They hold no path and no password.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.members.member import empty_mapping
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_state import KeptNames, WalEnd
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
    """Its configuration files must not take effect in a clone."""


class Replacement(NamedTuple):
    """How a clone treats the data that it replaces."""

    reason: str
    wal_end: WalEnd | None = None
    """The data are kept until the clone has WAL up to here."""
    loss_accepted: bool = False
    """An operator allows the data to be removed even if the source cannot be read to its end."""
    permission: Permission | None = None
    """Allows the data to be deleted before the clone, if they cannot be kept meanwhile. Without it they never are."""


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
    """The upstream that the standby gets once its agent has compared the two servers. It is not configured until then."""
    held_back: bool = False
    """The standby must receive no WAL, because pg_resetwal was run on its upstream. Its data directory is marked so."""
    sync_names: str | None = None
    """The value of synchronous_standby_names. None leaves it to the operator's own parameter, and "" removes it."""
    hot_standby_feedback: bool = False
    sync_slots: bool = False
    """The standby's server keeps failover slots in step (PostgreSQL 17), unless the operator says otherwise."""
    confirm_slots: tuple[str, ...] = ()
    """Physical slots whose standbys must have a change before a logical consumer gets it (PostgreSQL 17)."""
    copy_slots: tuple[str, ...] = ()
    """The logical slots that are copied from `leader` before this standby starts, because it cannot create them itself."""
    leader: Upstream | None = None
    member_slots: tuple[str, ...] = field(default=(), compare=False)
    """Slots whose WAL is given up if the server could not start otherwise, as its disk is full."""
    closed: bool = False
    """Only the agents' roles may log in, and sessions begin read-only."""
    read_only: bool = False
    """Sessions begin read-only, so that libpq tries its next host. Commits wait for `sync_names` by default."""
    archive: bool = True
    """If false, WAL is kept and archived once this is true again."""
    discard_log: bool = False
    """WAL is never archived, because no server must be restored from it."""
    postgresql: Mapping[str, object] = field(default_factory=empty_mapping)
    """The section `postgresql` of `/config`. It is merged with that of the member's own file when it is applied."""
    restore_command: str | None = None
    archive_cleanup_command: str | None = None
    recovery_min_apply_delay: str | None = None
    archive_tells_timelines: bool = False
    """The timelines are a remote primary's, so the archive knows them and the DCS does not."""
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
    """Remarks for people."""
    clear_xmin: tuple[str, ...] = ()
    """The slots that are to hold back VACUUM no more."""
    give_up: tuple[str, ...] = ()
    """Those slots in `advance` whose members still need the WAL that is released."""


@dataclass(frozen=True, slots=True)
class LogicalPlan:
    """Work on logical slots, which can take long."""

    create: tuple[WantedSlot, ...] = ()
    advance: tuple[tuple[WantedSlot, Lsn], ...] = ()
    make_failover: tuple[str, ...] = ()
    """These are to become failover slots (PostgreSQL 17)."""
    read_xmins: tuple[str, ...] = ()
    """The catalog_xmin of these slots is read on `leader`."""
    check_copyable: tuple[str, ...] = ()
    """These are checked for whether they can be copied from `leader`."""
    check_failover: tuple[str, ...] = ()
    """These are checked for whether they are failover slots on `leader`."""
    leader: Upstream | None = None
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


def logical_slot_method(version: int, *, synchronized: bool) -> LogicalSlotMethod:
    """Returns the best method for this server_version_num. If `synchronized`, PostgreSQL's own may be used.

    From 16 on a standby can decode, and so create logical slots.
    """
    if synchronized and has_failover_slots(version):
        return LogicalSlotMethod.SYNCHRONIZED
    return LogicalSlotMethod.CREATED if version >= 160000 else LogicalSlotMethod.COPIED
