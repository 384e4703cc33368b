"""What a member reports of itself over REST. `documents.report_document` writes and reads it. Values only.

In the docstrings of the fields "it" is that member. A trial is a test in advance: see `observations.Trial`.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.members.member import PendingParameter, ScheduledRestart
from pgctl.model.reports.waits import RuleWait
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.model.server.observations import (
    ChecksumFailures,
    DiskSpace,
    Edit,
    FailedTrial,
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
    UndeclaredSlot,
    UnreachedAgent,
    Volume,
    WalPositions,
)
from pgctl.model.server.server_state import KeptData, WalEnd
from pgctl.model.server.serving import Wraparound
from pgctl.model.stored.failsafe import HandoverReport
from pgctl.model.wal.confirmed import ConfirmedWal
from pgctl.model.wal.history import History
from pgctl.model.wal.lsns import Lsn


class MemberReport(NamedTuple):
    """The body of a member's answer to `GET /patroni`.

    A field is None if it is unknown: the member runs Patroni or the last release, has not observed it, or was not
    asked for details. A field whose docstring says "if there is one", or the like, is also None if there is none.

    A new field is published under its own name, and the codec needs nothing for it. Its docstring becomes its row in
    docs/internals/status-fields.md.
    """

    # --- what Patroni reports too ---
    state: str | None = None
    """The state of the server, such as `running`. It is `unknown` while the server does not answer."""
    role: str | None = None
    """The role of the server, such as `primary` or `replica`."""
    postmaster_start_time: str | None = None
    """When the server was started."""
    server_version: int | None = None
    """The server's version, as in `server_version_num`."""
    wal: WalPositions | None = None
    """The WAL positions in bytes, if the server has answered. A primary has `location`. A standby has `received_location`,
    `replayed_location`, `replayed_timestamp` and `paused`.
    """
    timeline: int | None = None
    """The server's timeline."""
    replication_state: str | None = None
    """How a standby gets its WAL, such as `streaming`. It is empty if the server is known to get none."""
    replication: tuple[Replication, ...] | None = None
    """The clients that stream from this server."""
    sync_standby: bool | None = None
    """The DCS lists this member as a synchronous standby."""
    quorum_standby: bool | None = None
    """The DCS lists this member as a quorum standby."""
    pause: bool | None = None
    """Maintenance mode is on."""
    cluster_unlocked: bool | None = None
    """It knows of no leader, perhaps because it cannot read the DCS."""
    watchdog_failed: bool | None = None
    """The required watchdog cannot be used."""
    failsafe_mode_is_active: bool | None = None
    """It is the leader and continues or may resume without the DCS, or it has promised such a leader not to take over."""
    dcs_last_seen: int | None = None
    """When it last read the DCS, in seconds since 1970 by its own clock, or 0 before its first reading."""
    tags: Mapping[str, object] | None = None
    """The member's tags."""
    site: str | None = None
    """The member's site."""
    database_system_identifier: str | None = None
    """The system identifier of its data."""
    pending_restart: bool | None = None
    """A changed parameter waits for a restart."""
    pending_restart_reason: tuple[PendingParameter, ...] | None = None
    """Each of those parameters, with its `old_value` and `new_value`."""
    patroni_version: str | None = None
    """The version of Patroni that runs, or with which pgctl's agent is compatible."""
    scope: str | None = None
    """The cluster's name."""
    name: str | None = None
    """The member's name."""
    scheduled_restart: ScheduledRestart | None = None
    """The restart that is scheduled, if there is one."""

    # --- what pgctl's agent knows from its cycles ---
    pgctl_version: str | None = None
    """The release of pgctl that the agent runs."""
    looked_age_s: float | None = None
    """The seconds since the agent last probed its server."""
    dcs_age_s: int | None = None
    """The whole seconds since the agent last read the DCS. Unlike `dcs_last_seen`, this holds if the host's clock is set."""
    dcs_awaited_s: float | None = None
    """The seconds since the agent's start, if it has failed to read the DCS ever since."""
    dcs_unwritable: bool | None = None
    """The DCS answers, but has not accepted the agent's last trial write."""
    rule: str | None = None
    """The rule that the agent followed last."""
    can_rewind: bool | None = None
    """Whether pg_rewind can be used on this member."""
    archive_failure: str | None = None
    """The file on which the archiver's last attempt has failed. It needs PostgreSQL 15 or later."""
    disk: Mapping[str, DiskSpace] | None = None
    """The file systems of `data` and, if that is another one, of `pg_wal`. Sizes are in bytes."""
    kept_data: tuple[KeptData, ...] | None = None
    """The copies of the data that are kept aside. The size is in bytes, and is unknown until it has been measured."""
    unmanaged_slots: tuple[str, ...] | None = None
    """Its replication slots that no agent copies to another member, such as those in `ignore_slots`."""
    undeclared_slots: tuple[UndeclaredSlot, ...] | None = None
    """The slots of outside clients that no setting keeps. The agent drops those that are neither `active` nor `kept`."""
    unguarded_slots: tuple[str, ...] | None = None
    """The logical slots that a failover to this standby gives up, because their consumers may be ahead of it."""
    skipping_slots: tuple[str, ...] | None = None
    """Such slots that continue all the same, because `allow_gaps` names them."""
    final_wal_end: WalEnd | None = None
    """Where its WAL ended when it stopped being the primary. No consumer has got more from it."""
    wraparound: Wraparound | None = None
    """The ages of the oldest transaction ID and multixact ID. From 1 billion on, also what holds back VACUUM."""
    probe: ProbeTrouble | None = None
    """Why the server runs and does not serve clients, if that is so. The `failure` is `disk`, `postmaster`, `sessions` or
    `queries`. A server that was only too busy for a new session has `busy` instead.
    """

    # --- what an election needs to know ---
    wal_end: WalEnd | None = None
    """The `timeline` and `location` at which the WAL on disk ends, until it is replayed. 0 means not known yet."""
    senders: tuple[Sender, ...] | None = None
    """The standbys that are connected to this primary."""
    holdups: tuple[str, ...] | None = None
    """Descriptions of the clients that would hold up a switchover."""
    final_lsn: bool | None = None
    """There is no leader, and the reported position is the end of all WAL that this member has."""
    shutdown_lsn: Lsn | None = None
    """The position of the shutdown checkpoint of a primary that has stopped to hand over, until there is a new leader."""
    detached: bool | None = None
    """This standby receives no WAL from any server, and knows where its own ends. Its position then counts as a vote."""
    next_record_end: Lsn | None = None
    """Where the incomplete record at the end of its WAL would end. If it lacks only WAL before that, it lacks no commit."""
    last_promotion: History | None = None
    """The last line of `history`, as this member has recorded it in its data directory."""
    sees_former_primary: bool | None = None
    """There is no leader, and this member has just seen the last leader's primary run without its fence."""
    stale_lsn: bool | None = None
    """Its last cycle is over a ttl old or from before the end of its promise, so it may have confirmed later commits."""
    may_resume: bool | None = None
    """It was the last leader, has no lease, and leads again without the DCS once all members vouch for it."""
    vouches_for: str | None = None
    """A checksum of the DCS under the last leader that it has seen, unless it has since tried to replace that one."""
    end_of_wal: WalEnd | None = None
    """With `vouches_for`: where its WAL ends, once that is known."""
    commits_stalled_s: float | None = None
    """On a leader: the seconds for which its synchronous standbys have confirmed no commit."""
    failsafe_handover: HandoverReport | None = None
    """The last switchover in failsafe mode."""
    conn_url: str | None = None
    """The address of its server, while it cannot publish that in the DCS."""
    replay_delayed: bool | None = None
    """This standby has a `recovery_min_apply_delay`."""
    checkpointer_busy: bool | None = None
    """A restartpoint would keep this standby from turning on synchronous commits after a promotion."""
    replay_hangs: bool | None = None
    """This standby's replay stands still for no known reason."""
    withdrawn: str | None = None
    """Why this member is no candidate in an election. It then also reports the tag `nofailover`."""
    unready_slots: tuple[str, ...] | None = None
    """The slots whose consumers could not continue if it were promoted now."""
    restored_to: str | None = None
    """The recovery target to which its data was restored, or is being restored."""
    may_lead_in_s: float | None = None
    """With `failsafe_mode`, the seconds for which it is still ineligible after a boot of its host."""
    current_lsn: bool | None = None
    """The WAL positions were read for this answer. Otherwise they are those of the last probe."""
    data_unverified: bool | None = None
    """Its agent has not yet seen the server work as a primary or stream from a leader, so it may have lost WAL."""
    remembered_voters: tuple[str, ...] | None = None
    """If the DCS has lost its keys: the other members that it last saw in `sync`."""
    confirmed_wal: ConfirmedWal | None = None
    """While it knows of no leader: the highest WAL position that it knows each member to have had."""

    # --- what its collectors observe ---
    async_subscriptions: tuple[Subscription, ...] | None = None
    """The subscriptions that confirm rows to their publisher before a standby has them."""
    collations: Mapping[str, str] | None = None
    """The library's version for the locale of each database, and for each collation that an index names."""
    recorded_collations: Mapping[str, str] | None = None
    """The version that the catalogs record for those of `collations` whose library has another one."""
    proxy: ProxyProbe | None = None
    """The addresses of the proxies and poolers that do not work, and the members that no proxy reaches."""
    installed: str | None = None
    """The release of pgctl that a new agent would run on this host."""
    new_binaries: bool | None = None
    """An update has replaced the program that its server runs."""
    replaced_proxies: tuple[str, ...] | None = None
    """The proxies on its host whose program an update has replaced, such as `pgbouncer`."""
    unlogged_tables: tuple[str, ...] | None = None
    """Some of the unlogged tables, which a promotion empties."""
    hazard: str | None = None
    """Why it would be a bad primary: `proxy`, `collation`, `parameters`, `database`, `library` or `replication-login`."""
    result_parameters: Mapping[str, str] | None = None
    """The parameters that change the results of queries, if they do not have their default. One set by role is empty."""
    answers_differ: bool | None = None
    """A collation or a parameter would give its readers other results than the primary's, so it fails `/replica`."""
    damaged_pages: tuple[Page, ...] | None = None
    """The pages that the server has complained of, and that still fail their checksum."""
    holds_address: bool | None = None
    """The virtual address is on an interface of its host."""
    trials_under_way: bool | None = None
    """Somebody has asked for new trials, and `failed_trials` are still those of the last ones."""
    trials_left: int | None = None
    """How many databases the trials under way have yet to visit."""
    untried_databases: int | None = None
    """How many databases have no result, or none that is recent enough for the last request."""
    failed_trials: tuple[FailedTrial, ...] | None = None
    """The trials that have failed. It is unknown from a start or a promotion until they have run, and after three minutes
    without a result.
    """

    # --- the details: `lag` and all fields below are only in a detailed status ---
    lag: tuple[Lag, ...] | None = None
    """How a standby has lagged lately, oldest first. A sample has its age in seconds, and the lag in bytes and in seconds.
    """
    errors: tuple[ErrorMessage, ...] | None = None
    """What failed work and the server's log have said."""
    checksum_failures: tuple[ChecksumFailures, ...] | None = None
    """How many pages have failed their checksum in each database."""
    sound_pages: tuple[Page, ...] | None = None
    """The pages that are damaged on another member, and pass their checksum here."""
    obstacles: tuple[Obstacle, ...] | None = None
    """The files that would stop a clone or a rewind."""
    limits: tuple[Limit, ...] | None = None
    """The parameters whose limit is nearly reached."""
    volumes: tuple[Volume, ...] | None = None
    """The free bytes and inodes of its volumes."""
    edits: tuple[Edit, ...] | None = None
    """What somebody has changed by hand in the configuration files that the agent writes."""
    needs_reload: bool | None = None
    """The agent's own configuration file has changes that no reload has applied."""
    unfinished_commands: Mapping[str, float] | None = None
    """The commands whose work is half done on its host, such as `rotate ca`, each with the seconds since it noticed that."""
    unreached_agents: tuple[UnreachedAgent, ...] | None = None
    """The members whose REST API has not answered this agent twice in a row."""
    agent_uptime_s: float | None = None
    """Its agent has run for at least so many seconds."""
    job: JobProgress | None = None
    """The long operation that is running, if there is one. `idle_s` has the seconds without progress."""
    standbys_needed: int | None = None
    """How many standbys must confirm a commit of this primary."""
    pair: Mapping[str, object] | None = None
    """In a pair of clusters, its `own` report, the last one of the `partner`, and the seconds since that (`silent_for`)."""
    alerts: Mapping[str, object] | None = None
    """The state of alerts, unless they are off. The members compare `serial`, `level`, `findings`, `failover`, `reads_dcs`
    and `calm`, so that only one sends each alert. `failure` and `heartbeat_failure` say why a delivery has failed.
    """
    memory: int | None = None
    """The memory of its host, in bytes."""
    overrides: tuple[str, ...] | None = None
    """The cluster-wide settings that its own configuration overrides."""
    wal_kept: KeptWal | None = None
    """The bytes of WAL that replication slots retain, if there are any, and the name of the oldest slot."""
    last_backup: float | None = None
    """When the last base backup of its server ended, in seconds since 1970."""
    wait: RuleWait | None = None
    """What its rule waits for, if it waits. It ends by itself (`ends_in_s`), by a `way_out`, or with another finding."""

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
