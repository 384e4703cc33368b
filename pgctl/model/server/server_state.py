"""The state of the local PostgreSQL server at one moment: plain values.

`postgresql.process.probe` reads it, `ha` decides on it, and the REST API shows it. None means "not known at this moment".
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.members.member import FailedStart, PendingParameter, RejectedParameter
from pgctl.model.server.observations import Subscription
from pgctl.model.server.serving import ProbeResult, Wraparound
from pgctl.model.stored import sync
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory

UNANSWERED = "the server runs, and does not tell its state"
"""A member's problem begins with this text if its agent gets no session."""
ABSENT_STANDBY = "pgctl_read_only"
"""The subscriber of a major upgrade has this name in synchronous_standby_names, and no standby has it.

So a client that overrides the read-only default gets no acknowledgement for its write, which would be lost.
"""


class PredecessorState(StrEnum):
    """What another member's server is, as far as a connection to it and the WAL that it has sent show that."""

    PRIMARY = "primary"
    STANDBY = "standby"
    UNDISCLOSED = "undisclosed"  # it runs, and opens no session that would tell
    SILENT = "silent"  # the connection is not refused, and gets no answer in time
    REFUSING = "refusing"  # its host refuses the connection: the server is down, or a firewall rejects
    SHUT_DOWN = "shut-down"  # it does not answer, and the WAL here ends with a shutdown checkpoint


class Phase(StrEnum):
    """What the server is doing."""

    EMPTY = "empty"  # no data directory, or nothing in it
    UNREADABLE = "unreadable"  # a data directory that cannot be read, or holds no pg_control
    DOWN = "down"  # data, no postmaster
    STARTING = "starting"  # a postmaster that does not accept connections yet
    STOPPING = "stopping"  # a postmaster that no longer does
    HUNG = "hung"  # a postmaster, and a query without an answer: role unknown
    STANDBY = "standby"  # accepts connections, in recovery
    PRIMARY = "primary"  # accepts connections, out of recovery


RUNNING = frozenset({Phase.STARTING, Phase.STOPPING, Phase.HUNG, Phase.STANDBY, Phase.PRIMARY})
"""Phases with a postmaster."""


@dataclass(frozen=True, slots=True)
class Postmaster:
    """The server process. `started` is the kernel's start time, which tells it from a process that reuses its pid."""

    pid: int
    started: float
    start_time: str | None = None
    """pg_postmaster_start_time(), `YYYY-MM-DD HH:MM:SS.ffffff+ZZ:ZZ`, once a query worked."""


@dataclass(frozen=True, slots=True)
class ControlData:
    """The output of pg_controldata for a stopped server. `state` is its English text, such as `shut down`."""

    state: str
    system_identifier: str
    checkpoint_lsn: Lsn
    checkpoint_timeline: int
    redo_wal_file: str = ""
    minimum_recovery_lsn: Lsn | None = None
    minimum_recovery_timeline: int | None = None
    incomplete: bool = False
    """It is a base backup that has not been replayed to its end yet."""
    checksums: bool = False
    wal_log_hints: bool = False
    settings: tuple[tuple[str, str], ...] = ()
    """The parameters that must not be lower on a standby than on its primary, such as max_connections."""
    redo_lsn: Lsn | None = None
    wal_segment_size: int = 0

    @property
    def cleanly_stopped(self) -> bool:
        return self.state in ("shut down", "shut down in recovery")

    @property
    def is_of_primary(self) -> bool:
        """Whether the server last ran as a primary."""
        return self.state in ("shut down", "shutting down", "in production", "in crash recovery")

    @property
    def last_timeline(self) -> int:
        """The timeline of the data. After a promotion the last checkpoint stays on the previous timeline for a while."""
        return max(self.checkpoint_timeline, self.minimum_recovery_timeline or 0)

    @property
    def behind_timeline(self) -> bool:
        """Whether the last checkpoint is on an earlier timeline than the data."""
        return self.last_timeline > self.checkpoint_timeline


class KeptNames(NamedTuple):
    """The names in `/sync` and `/status`, of which a member keeps a copy on its disk in case the DCS loses them."""

    synchronous: tuple[str, ...] = ()
    """The leader and its synchronous standbys."""
    slots: tuple[str, ...] = ()
    """The permanent slots that some leader has had."""


class WalEnd(NamedTuple):
    """The end of the WAL on disk, for a server that cannot be queried."""

    timeline: int
    lsn: Lsn


UNKNOWN_END = WalEnd(0, Lsn(0))
"""A placeholder for the end of a server's WAL, as long as that has not been read."""


REPLACED_FILES = "files"
"""The subdirectory of `ReplacedData.path` that holds the former data directory."""


class KeptData(NamedTuple):
    """A former copy of the data on this host. Deleting `paths` removes all of it; the first is its data directory."""

    paths: tuple[str, ...]
    size: int | None = None
    """In bytes; None as long as it has not been measured."""


class ReplacedData(NamedTuple):
    """The data that a clone has replaced. They are kept in `path` until the clone has caught up with them."""

    path: str
    wal_end: WalEnd | None = None
    """The end of their WAL; None if they have none that the clone should get."""

    def matches(self, kept: KeptData) -> bool:
        """Returns whether that copy is this one, and not an earlier one in the same directory."""
        return kept.paths[0] == f"{self.path}/{REPLACED_FILES}"


@dataclass(frozen=True, slots=True)
class WalSender:
    """Row of pg_stat_replication."""

    usename: str
    application_name: str
    client_addr: str | None
    state: str
    sync_state: str
    sync_priority: int
    write_lsn: Lsn | None = None
    flush_lsn: Lsn | None = None
    replay_lsn: Lsn | None = None
    pid: int | None = None
    slot: str | None = None
    """The replication slot that it streams through. It is empty without one, and None if that is unknown."""

    def confirms_as(self, name: str) -> bool:
        """Returns whether PostgreSQL takes this connection for the standby of that name, now or once it has caught up."""
        return self.state not in ("startup", "backup") and sync.is_shown_as(name.lower(), self.application_name.lower())


@dataclass(frozen=True, slots=True)
class Slot:
    """Row of pg_replication_slots."""

    name: str
    type: str
    active: bool
    restart_lsn: Lsn | None = None
    confirmed_flush_lsn: Lsn | None = None
    database: str | None = None
    plugin: str | None = None
    has_xmin: bool = False
    """Holds back vacuum, in the whole database or in the catalogs."""
    catalog_xmin: int | None = None
    wal_status: str | None = None
    failover: bool = False
    synced: bool = False
    temporary: bool = False
    has_sent: bool = False
    """The server's statistics show that a consumer has got a transaction from it. It is known from PostgreSQL 15 on."""


class LastBackup(NamedTuple):
    """When this cluster's newest archived base backup ended; None if there is none. `fault` says why it is unknown."""

    ended: float | None = None
    fault: str = ""


class RestoredBackup(NamedTuple):
    """A backup that an operator restored, and that needs recovery. `target` is its recovery target, as a setting."""

    target: str | None = None

    def __str__(self) -> str:
        return self.target or "the end of its WAL"


class DiskSpace(NamedTuple):
    """Bytes of the file systems that hold the data directory and pg_wal, often the same one."""

    free: int
    total: int
    wal_free: int
    wal_total: int


class Positions(NamedTuple):
    """A server's WAL positions, read between two cycles. The fields are those of ServerState."""

    phase: Phase
    start_time: str
    lsn: Lsn | None = None
    receive_lsn: Lsn | None = None
    replay_lsn: Lsn | None = None
    replay_timestamp: str | None = None
    replay_paused: bool = False
    timeline: int | None = None
    stream_ended: bool = False
    """No WAL receiver streams now. Only a cycle finds out what the standby does instead."""


@dataclass(frozen=True, slots=True)
class ServerState:
    """The state at one moment. `problem` says why a phase is UNREADABLE or HUNG, or why the last start failed."""

    phase: Phase
    postmaster: Postmaster | None = None
    control: ControlData | None = None
    version: int = 0
    """server_version_num: 150018; the data directory's major times 10000 when the server is down; 0 unknown."""
    system_identifier: str | None = None
    timeline: int | None = None
    lsn: Lsn | None = None
    """Primary: flushed. Standby: the larger of received (written) and replayed."""
    wal_end: WalEnd | None = None
    """The end of the WAL on disk, until the server has replayed it. None if unknown, or for an incomplete base backup."""
    next_record_end: Lsn | None = None
    """For a server that gets no more WAL: where the incomplete record at the end of its WAL would end.

    An open transaction has its WAL flushed by whole pages. So a position that was published or confirmed may lie inside
    that record, and after a crash the WAL ends before that position, though no commit is missing.
    """
    wal_written_at: float | None = None
    """For a primary that crashed: when it last wrote WAL, in seconds since 1970."""
    receive_lsn: Lsn | None = None
    replay_lsn: Lsn | None = None
    replay_timestamp: str | None = None
    replay_paused: bool = False
    replay_blockers: tuple[str, ...] = ()
    """The sessions that replay waits for, in words."""
    apply_delay: float = 0.0
    """A standby's recovery_min_apply_delay in seconds."""
    delayed_by: float = 0.0
    """recovery_min_apply_delay in seconds, while replay has WAL that it holds back for that reason."""
    awaits_wal: bool = False
    """Replay has come to the end of the WAL that is here."""
    replication_state: str | None = None
    """`streaming`, `in archive recovery` or None."""
    detached: bool = False
    """This standby has neither a WAL receiver nor a primary_conninfo."""
    upstream_lsn: Lsn | None = None
    """For a standby: the end of its upstream's WAL, as the upstream last reported it."""
    senders: tuple[WalSender, ...] = ()
    slots: tuple[Slot, ...] = ()
    awaited_slots: tuple[str, ...] = ()
    """The slots in synchronized_standby_slots."""
    may_subscribe: bool = False
    """The data have a replication origin, as each subscription does."""
    sync_names: str = ""
    """The value of synchronous_standby_names."""
    sync_bypassed: bool = False
    """The data directory has the mark of `ServerConfig.sync_bypassed`."""
    altered_sync_names: str | None = None
    """Its value in postgresql.auto.conf, which overrides the agent's from the next reload; None if that file has none."""
    was_read_only_subscriber: bool = False
    """The server is down or stopping, and its configuration is that of a major upgrade's subscriber."""
    synchronous_commit: str = "on"
    local_commits: str = ""
    """What lowers synchronous_commit so that commits wait for no standby, in words: the server, a database or a role."""
    async_subscriptions: tuple[Subscription, ...] | None = ()
    """A primary's subscriptions that confirm rows before a standby has them; None if their catalog is locked."""
    commits_wait: bool = False
    """A commit waits for a synchronous standby."""
    checkpointer_idle: bool = True
    """No checkpoint is running. That matters because the checkpointer is what turns on waiting for standbys."""
    pending_restart: tuple[PendingParameter, ...] = ()
    rejected_parameters: tuple[RejectedParameter, ...] = ()
    """The configured parameters that the server rejected, and runs without."""
    failed_start: FailedStart | None = None
    """The configured change that the server did not start with."""
    start_error: str = ""
    """Why a running server could not start again with the files that it has now."""
    conf_write_due: bool = False
    """Only the synchronous standbys of the last configuration could be written, and it is time to try the rest again."""
    overrides: tuple[str, ...] = ()
    """Keys of the cluster's `postgresql` section for which the host's own file has another value."""
    checkpoint_timeline: int | None = None
    """Timeline of the last finished checkpoint: a fresh primary is usable as a rewind source once it equals `timeline`."""
    redo_lsn: Lsn | None = None
    """Where the last finished checkpoint or restartpoint began, and so where crash recovery would."""
    can_rewind: bool = False
    """use_pg_rewind is set, pg_rewind is installed, and wal_log_hints or checksums are on."""
    lost_data: bool = False
    """The server still runs, although its data directory is gone, unreadable or replaced. Its phase is HUNG."""
    held_back: bool = False
    """The data directory is marked to receive no WAL, because pg_resetwal was run on this standby's upstream."""
    standby_signal: bool = False
    """The data directory has the file standby.signal, so the server starts as a standby."""
    replace_diverged: bool = True
    """Diverged data may be replaced by a clone: remove_data_directory_on_diverged_timelines is not off."""
    replace_unrewound: bool = True
    """Data may be replaced by a clone after a failed rewind: remove_data_directory_on_rewind_failure is not off."""
    port: int | None = None
    """The port of the running server; the configured one counts from its next start."""
    kept_settings: Mapping[str, object] | None = None
    """The copy of `/config` beside the data, as this member last saw it; None where there is none."""
    kept_settings_at: float | None = None
    """When that copy was written, in seconds since 1970 by this host's clock."""
    last_promotion: History = History()
    """The last line of `/history`, as it was kept beside the data."""
    kept_names: KeptNames = KeptNames()
    unfinished: bool = False
    """The data directory is marked as unfinished, because a bootstrap or a recovery has not come to its end."""
    disk: DiskSpace | None = field(default=None, compare=False)
    wraparound: Wraparound | None = field(default=None, compare=False)
    """How close the server is to the wraparound of its transaction IDs or multixact IDs."""
    waits_for_disk: bool = field(default=False, compare=False)
    """A process is writing WAL at this moment, or waits for one that is."""
    probe: ProbeResult = ProbeResult()
    """Whether a new client could connect and commit, as far as the agent has tried."""
    yields_to: str = ""
    """The data are marked not to serve, because those with this system identifier do so (`ha.replication.yielding`)."""
    upgraded_from: str = ""
    """For data that a live upgrade made: the system identifier of its source, as recorded in the data directory."""
    prepared_upgrade: str = ""
    """The system identifier of a new version's data directory that is prepared beside this one."""
    upgraded_copy: str = ""
    """During a live upgrade, a standby clones the new version's server into a directory beside its own data.

    This is the system identifier of that clone, or empty without one. The clone may later replace the standby's data.
    """
    archive_failure: str = ""
    """The segment on which the archiver failed last, if it has archived none since; known from PostgreSQL 15 on."""
    archived_at: float | None = None
    """When the last segment was archived, else when the statistics began; known from PostgreSQL 15 on."""
    archive_failing_since: float | None = None
    """Since when `archive_failure` has been seen here."""
    archive_hole: str = ""
    """The last segment of a hole in the archive that this primary cannot fill, until a base backup begins after it."""
    last_backup: LastBackup | None = None
    """None: no archive of base backups is configured, or it was not asked yet."""
    read_at: float | None = field(default=None, compare=False)
    """When the agent had this state, by its monotonic clock. A slow DCS makes that much later than the cycle's beginning."""
    restored_to: str = ""
    """The data is recovered to this recovery target (ISO 8601), and no further."""
    to_recover: RestoredBackup | None = None
    """The data is a backup that an operator has restored, and that has yet to be recovered."""
    history: TimelineHistory | None = None
    """The history of the data's timeline; None if no file has it."""
    replaced_data: ReplacedData | None = None
    """The former data that a clone has replaced, as long as they are kept for it."""
    kept_data: tuple[KeptData, ...] = ()
    """The former copies of the data that still take up disk space on this host."""
    restorable: bool = False
    """There is no data, and a method in create_replica_methods can restore it without a leader."""
    problem: str = ""

    @property
    def running(self) -> bool:
        return self.phase in RUNNING

    @property
    def shutdown_lsn(self) -> Lsn | None:
        """Where the shutdown checkpoint begins, if pg_control shows that a primary has ended its WAL with one."""
        return self.control.checkpoint_lsn if self.control is not None and self.control.state == "shut down" else None

    @property
    def may_have_orphans(self) -> bool:
        """Whether the postmaster is gone without a clean shutdown. Backends that outlive it can still commit."""
        return not self.running and not (self.control is not None and self.control.cleanly_stopped)

    @property
    def stays_in_recovery(self) -> bool:
        """Whether it is known to be a standby, or to start as one. A server whose role is unknown may be a primary."""
        return self.phase is Phase.STANDBY or (self.phase is Phase.STARTING and self.standby_signal)

    @property
    def queried(self) -> bool:
        """Whether it has just answered a query. Otherwise its slots, senders and parameters are old, or were never read."""
        return self.phase in (Phase.PRIMARY, Phase.STANDBY) and not self.problem

    @property
    def is_read_only_subscriber(self) -> bool:
        """Whether it is out of recovery, but has just shown that it refuses writes as the subscriber of a major upgrade."""
        return self.phase is Phase.PRIMARY and self.queried and self.sync_names == ABSENT_STANDBY

    def is_source_of(self, positions: Positions) -> bool:
        """Returns whether the positions were read from the same postmaster, in the same role."""
        is_same_postmaster = self.postmaster is not None and self.postmaster.start_time == positions.start_time
        return is_same_postmaster and self.phase == positions.phase

    def with_positions(self, positions: Positions) -> "ServerState":
        """Returns the state with these newer positions, unless they are of another postmaster or role."""
        if not self.is_source_of(positions):
            return self
        # A standby may stream a later timeline than it replays, so the higher one counts. None stands for unknown.
        highest_timeline = max(positions.timeline or 0, self.timeline or 0)
        positions = positions._replace(timeline=highest_timeline or None)
        changes = {name: value for name, value in positions._asdict().items() if name not in ("start_time", "stream_ended")}
        if positions.stream_ended and self.replication_state == "streaming":
            changes["replication_state"] = None
        return replace(self, **changes)
