"""What a member reports of itself over REST. `documents.member_report` writes and reads it. Values only."""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.error_messages import ErrorMessage, Subject
from pgctl.model.failsafe import HandoverReport
from pgctl.model.history import History
from pgctl.model.lsn import Lsn
from pgctl.model.member import PendingParameter, ScheduledRestart
from pgctl.model.observations import (
    ChecksumFailures,
    DiskSpace,
    Edit,
    JobProgress,
    KeptWal,
    Lag,
    Limit,
    Obstacle,
    Page,
    ProbeTrouble,
    ProxyProbe,
    Replication,
    Sender,
    Subscription,
    UnreachedAgent,
    Volume,
    WalPositions,
)
from pgctl.model.server import KeptData, WalEnd
from pgctl.model.serving import Wraparound
from pgctl.model.trials import FailedTrial


class MemberReport(NamedTuple):
    """A field is None if it is unknown: the member runs Patroni or an earlier release, has not observed it, or was not
    asked for details. Where None also means that there is no such thing, the field says so.

    A new field is published under its own name, and the codec needs nothing for it.
    """

    # --- what Patroni reports too ---
    state: str | None = None
    role: str | None = None
    postmaster_start_time: str | None = None
    server_version: int | None = None
    wal: WalPositions | None = None
    """It is there if the server has answered."""
    timeline: int | None = None
    replication_state: str | None = None
    """It is empty if the server is known to get no WAL."""
    replication: tuple[Replication, ...] | None = None
    sync_standby: bool | None = None
    quorum_standby: bool | None = None
    pause: bool | None = None
    cluster_unlocked: bool | None = None
    """It knows of no leader, perhaps because it cannot read the DCS."""
    watchdog_failed: bool | None = None
    failsafe_mode_is_active: bool | None = None
    dcs_last_seen: int | None = None
    """Seconds since 1970 by its own clock, or 0 before its first reading."""
    tags: Mapping[str, object] | None = None
    site: str | None = None
    database_system_identifier: str | None = None
    pending_restart: bool | None = None
    pending_restart_reason: tuple[PendingParameter, ...] | None = None
    patroni_version: str | None = None
    """For pgctl's agent, the version that it is compatible with."""
    scope: str | None = None
    name: str | None = None
    scheduled_restart: ScheduledRestart | None = None
    """None also if there is none."""

    # --- what pgctl's agent knows from its cycles ---
    pgctl_version: str | None = None
    looked_age_s: float | None = None
    """Seconds since the cycle whose view this is."""
    rule: str | None = None
    can_rewind: bool | None = None
    archive_failure: str | None = None
    """The file on which the archiver's last attempt has failed."""
    disk: Mapping[str, DiskSpace] | None = None
    """The file systems of `data` and, if that is another one, of `pg_wal`."""
    kept_data: tuple[KeptData, ...] | None = None
    unmanaged_slots: tuple[str, ...] | None = None
    """Its replication slots that no agent copies to another member, such as those in `ignore_slots`."""
    wraparound: Wraparound | None = None
    probe: ProbeTrouble | None = None
    """None also if the probe has no trouble."""

    # --- what it tells the election; `PeerStatus` explains these ---
    wal_end: WalEnd | None = None
    senders: tuple[Sender, ...] | None = None
    holdups: tuple[str, ...] | None = None
    final_lsn: bool | None = None
    detached: bool | None = None
    next_record_end: Lsn | None = None
    last_promotion: History | None = None
    unbound: bool | None = None
    failsafe_handover: HandoverReport | None = None
    replay_delayed: bool | None = None
    checkpointer_busy: bool | None = None
    replay_hangs: bool | None = None
    withdrawn: str | None = None
    unready_slots: tuple[str, ...] | None = None
    restored_to: str | None = None
    """The recovery target to which its data was restored, or is being restored."""
    may_lead_in_s: float | None = None
    current_lsn: bool | None = None
    """The WAL positions were read for this answer."""

    # --- what its collectors observe ---
    async_subscriptions: tuple[Subscription, ...] | None = None
    """Those that confirm rows to their publisher before a standby has them."""
    collations: Mapping[str, str] | None = None
    """The locale of each database, and each collation that an index names → the version of its library on this host."""
    proxy: ProxyProbe | None = None
    installed: str | None = None
    """The release of pgctl that a new agent would run on this host."""
    new_binaries: bool | None = None
    """An update has replaced the program that its server runs."""
    replaced_proxies: tuple[str, ...] | None = None
    """The proxies on its host whose program an update has replaced, such as `pgbouncer`."""
    unlogged_tables: tuple[str, ...] | None = None
    """Some of them. A promotion empties them."""
    hazard: str | None = None
    """The `hazards.Hazard` that it found when it last compared itself with a leader."""
    damaged_pages: tuple[Page, ...] | None = None
    """Those that the server has complained of, and that still fail their checksum."""
    holds_address: bool | None = None
    """The virtual address is on an interface of its host."""
    trials_under_way: bool | None = None
    """Somebody has asked for new trials, and `failed_trials` are still those of the last ones."""
    trials_left: int | None = None
    """The databases that the trials under way have yet to visit."""
    untried_databases: int | None = None
    """The databases for which there is no result, or none that is recent enough for the last request."""
    failed_trials: tuple[FailedTrial, ...] | None = None

    # --- the details: `lag` and all fields below are only in a detailed status ---
    lag: tuple[Lag, ...] | None = None
    """How a standby has lagged lately, oldest first."""
    errors: tuple[ErrorMessage, ...] | None = None
    """What failed work and the server's log have said."""
    checksum_failures: tuple[ChecksumFailures, ...] | None = None
    sound_pages: tuple[Page, ...] | None = None
    """Those that are damaged on another member, and pass their checksum here."""
    obstacles: tuple[Obstacle, ...] | None = None
    limits: tuple[Limit, ...] | None = None
    volumes: tuple[Volume, ...] | None = None
    edits: tuple[Edit, ...] | None = None
    unreached_agents: tuple[UnreachedAgent, ...] | None = None
    agent_uptime_s: float | None = None
    """Its agent has run for at least so many seconds."""
    job: JobProgress | None = None
    """None also if no job runs."""
    standbys_needed: int | None = None
    """How many standbys must confirm a commit of this primary."""
    pair: Mapping[str, object] | None = None
    """The document that `partner.read_link` reads. None also if it has no partner."""
    alerts: Mapping[str, object] | None = None
    """The document of `verdict.alerts`. None also while alerts are off."""
    memory: int | None = None
    overrides: tuple[str, ...] | None = None
    """The cluster-wide settings that its own configuration overrides."""
    wal_kept: KeptWal | None = None
    """None also if no slot holds WAL."""
    last_backup: float | None = None
    """When the last base backup of its server ended, in seconds since 1970."""

    @property
    def is_from_pgctl(self) -> bool:
        return self.pgctl_version is not None

    @property
    def is_detailed(self) -> bool:
        return self.lag is not None

    def errors_about(self, *subjects: Subject) -> tuple[ErrorMessage, ...]:
        """Returns the known error messages about these subjects."""
        return tuple(error for error in self.errors or () if error.subject in subjects and error.message)


NO_REPORT = MemberReport()
