"""The cluster-wide settings: `Settings` has their defaults, and `TABLE` their types, minimums and meanings.

`settings_document` reads them from `/config`.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.members.member import empty_mapping
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.setting_types import Consent as Consent
from pgctl.model.settings.setting_types import CrossSite as CrossSite
from pgctl.model.settings.setting_types import Kind, Notify
from pgctl.model.settings.setting_types import StandbyCluster as StandbyCluster
from pgctl.model.settings.setting_types import SyncMode as SyncMode


class Settings(NamedTuple):
    """The settings in effect, with defaults filled in and within their bounds. `TABLE` explains each of them.

    Durations are in seconds, and sizes in bytes.
    """

    ttl: float = 30
    loop_wait: float = 10
    retry_timeout: float = 10
    maximum_lag_on_failover: int = 1048576
    maximum_lag_on_syncnode: int = -1
    maximum_delay_on_syncnode: float = 3
    failover_catchup_timeout: float = 10
    max_timelines_history: int = 0
    primary_start_timeout: float = 300
    primary_stop_timeout: float = 0
    primary_probe_timeout: float = 30
    primary_race_backoff: float = 0
    prewarm_timeout: float = 10
    analyze_after_promotion: bool = True
    check_timeline: bool = False
    synchronous_mode: SyncMode = SyncMode.OFF
    synchronous_mode_strict: bool = False
    synchronous_node_count: int = 1
    synchronous_cross_site: CrossSite | None = None
    failover_site_first: bool | None = None
    failsafe_mode: bool = False
    fast_failover: bool = False
    failover_on_crash: bool = False
    host_silence_timeout: float = 1.5
    pause: bool = False
    standby_cluster: StandbyCluster | None = None
    member_slots_ttl: float = 1800
    maximum_backup_age: float = 8 * 86400
    notify: Notify | None = None
    backup_full_interval: float = 7 * 86400
    backup_incremental_interval: float = 86400
    backup_offset: float = 3600
    backup_retention: float = 14 * 86400
    backup_second_retention: float = 14 * 86400
    restore_test_interval: float = 7 * 86400
    slots: Mapping[str, object] = empty_mapping()
    ignore_slots: tuple[Mapping[str, object], ...] = ()
    allow_gaps: tuple[str, ...] = ()
    postgresql: Mapping[str, object] = empty_mapping()
    proxy: Proxy | None = None
    pooler_reset: Consent = Consent.ON
    pooler_refusal: Consent = Consent.ON
    read_port_lag_check: Consent = Consent.ON
    read_port_affinity: Consent = Consent.ON
    witness_sites: Mapping[str, str] = MappingProxyType({})
    pair: Pair | None = None
    staging_copy: bool = False
    accepted_findings: tuple[str, ...] = ()

    @property
    def start_timeout(self) -> float:
        """Seconds for a start or a promotion. A setting of 0 is only meant for a crash, so the default applies then."""
        return self.primary_start_timeout or Settings().primary_start_timeout

    @property
    def stop_timeout(self) -> float:
        """Seconds for an orderly shutdown.

        There is a limit even if the setting is 0, because a standby or a session that hangs must not keep the server down.
        """
        return self.primary_stop_timeout or 30.0

    @property
    def probe_interval(self) -> float:
        """Seconds between two probes of a running server. A server that fails its probes for this long is reported."""
        return self.primary_probe_timeout / 3

    @property
    def host_silence_s(self) -> float:
        """`host_silence_timeout` as it is used: less than a second would be too few probes."""
        return max(1.0, self.host_silence_timeout)

    @property
    def synchronous(self) -> bool:
        """Whether synchronous replication is wanted. It never is in a standby cluster."""
        return self.synchronous_mode is not SyncMode.OFF and self.standby_cluster is None

    @property
    def site_before_priority(self) -> bool:
        """Whether an election prefers the primary's site to a higher `failover_priority` in another site."""
        if self.failover_site_first is None:
            return self.synchronous_cross_site is not None
        return self.failover_site_first

    @property
    def uses_slots(self) -> bool:
        """Whether each standby streams through a replication slot of its own."""
        return self.postgresql.get("use_slots", True) is not False

    @property
    def margin(self) -> float:
        """How many seconds before the end of its lease a primary is stopped, if the lease was not renewed."""
        return margin(self.ttl)


def margin(ttl: float) -> float:
    """Returns how many seconds before the end of a lease the fence stops a primary: a sixth of the `ttl`, from 1 to 5."""
    return min(5.0, max(1.0, ttl / 6))


class Setting(NamedTuple):
    """A row of `TABLE`. `older` are former names that are still read. They take precedence if `older_wins` is set."""

    name: str
    kind: Kind
    meaning: str
    minimum: int | None = None
    older: tuple[str, ...] = ()
    older_wins: bool = False

    @property
    def default(self) -> object:
        return getattr(_DEFAULTS, self.name)


_DEFAULTS = Settings()
NEW_CLUSTER: Mapping[str, object] = {
    "ttl": 9,
    "loop_wait": 3,
    "retry_timeout": 3,
    "failsafe_mode": True,
    "synchronous_mode": True,
    "failover_on_crash": True,
}
"""The settings of every new cluster, unless its `bootstrap.dcs` has others. With them a lost host costs no
commit and at most ten seconds: the lease, half a second until etcd notices its end, and the promotion. An outage of the DCS
does not stop the primary. The defaults differ: they are Patroni's, for clusters that rely on them and for members that run
Patroni.
"""
NEW_WITH_SITES: Mapping[str, object] = {"failover_site_first": True}
"""A new cluster also gets these if the member that creates it has a site."""

TABLE: tuple[Setting, ...] = (
    Setting("ttl", Kind.TIMING, "how long the leader's lease lasts if it is not renewed", minimum=5),
    Setting("loop_wait", Kind.TIMING, "the longest time between two cycles of the agent's main loop", minimum=1),
    Setting("retry_timeout", Kind.TIMING, "how long the agent retries one operation on the DCS or on the server", minimum=1),
    Setting(
        "maximum_lag_on_failover",
        Kind.BYTES,
        "the largest lag with which a standby is still promoted automatically",
        minimum=0,
    ),
    Setting(
        "maximum_lag_on_syncnode",
        Kind.BYTES,
        "the largest lag with which a standby stays synchronous; 0 or -1 means no limit",
        minimum=-1,
    ),
    Setting(
        "maximum_delay_on_syncnode",
        Kind.SECONDS,
        "how long a synchronous standby may take to confirm WAL before a faster one replaces it; 0 means no limit",
        minimum=0,
    ),
    Setting(
        "failover_catchup_timeout",
        Kind.SECONDS,
        "how long a candidate may fetch missing WAL from a member that cannot be promoted; 0 turns that off",
        minimum=0,
    ),
    Setting("check_timeline", Kind.FLAG, "do not promote a standby that is on an older timeline than the cluster"),
    Setting(
        "max_timelines_history", Kind.COUNT, "how many past timelines the history in the DCS keeps; 0 keeps all", minimum=0
    ),
    Setting(
        "primary_start_timeout",
        Kind.SECONDS,
        "how long a start after a crash, or a promotion, may take before another member takes over; with 0 a crash "
        "causes a failover at once",
        minimum=0,
        older=("master_start_timeout",),
    ),
    Setting(
        "failover_on_crash",
        Kind.FLAG,
        "do not wait for a long crash recovery of the primary if a synchronous standby can take over without any loss",
    ),
    Setting(
        "primary_stop_timeout",
        Kind.SECONDS,
        "how long a shutdown may take after its checkpoint before the agent forces it; with 0 it may stall for 30 s, "
        "or 60 s if the agent itself is stopping",
        minimum=0,
        older=("master_stop_timeout",),
    ),
    Setting(
        "primary_probe_timeout",
        Kind.SECONDS,
        "how long a running primary may fail to accept connections or commits before it is restarted or replaced; 0 "
        "turns the probe off",
        minimum=0,
    ),
    Setting(
        "primary_race_backoff",
        Kind.SECONDS,
        "how long a standby delays the election while it still receives WAL from the old primary",
        minimum=0,
    ),
    Setting(
        "prewarm_timeout",
        Kind.SECONDS,
        "how long the candidate of a switchover may read the primary's hot pages beforehand; 0 turns that off",
        minimum=0,
    ),
    Setting(
        "analyze_after_promotion",
        Kind.FLAG,
        "slowly analyze the tables of a new primary, so that autovacuum finds their dead rows",
    ),
    Setting("synchronous_mode", Kind.SYNC, "use synchronous replication, and promote only synchronous standbys"),
    Setting("synchronous_mode_strict", Kind.FLAG, "let commits wait while there is no synchronous standby"),
    Setting("synchronous_node_count", Kind.COUNT, "how many standbys must confirm each commit", minimum=1),
    Setting(
        "synchronous_cross_site",
        Kind.CROSS_SITE,
        "in which sites the synchronous standbys are; without it, each commit gets a copy in another site if it can",
    ),
    Setting(
        "failover_site_first",
        Kind.FLAG,
        "let the primary's site count before `failover_priority` in an election; without it, that is so only if "
        "`synchronous_cross_site` is set",
    ),
    Setting(
        "failsafe_mode", Kind.FLAG, "keep the primary running while the DCS is unavailable, as long as all members agree"
    ),
    Setting(
        "fast_failover", Kind.FLAG, "let a synchronous standby replace a lost primary before the leader's lease has ended"
    ),
    Setting(
        "host_silence_timeout",
        Kind.SECONDS,
        "how long a host may answer no probes before it counts as lost, at least 1 s; 0 turns these probes off",
        minimum=0,
    ),
    Setting(
        "pause",
        Kind.FLAG,
        "maintenance mode, in which the agents leave the servers alone and there is no automatic failover",
    ),
    Setting("standby_cluster", Kind.STANDBY, "make this a standby cluster, which follows a primary outside the cluster"),
    Setting(
        "member_slots_ttl",
        Kind.SECONDS,
        "how long the members keep the replication slot of a member that is gone; 0 drops it at once",
        minimum=0,
    ),
    Setting(
        "maximum_backup_age",
        Kind.SECONDS,
        "the age at which pgctl reports the last base backup as too old; 0 turns the check off",
        minimum=0,
    ),
    Setting(
        "notify",
        Kind.NOTIFY,
        "where alerts go, either to the webhook `url` or to the program `command`; `heartbeat` is a URL that is "
        "requested every minute",
    ),
    Setting(
        "backup_full_interval",
        Kind.SECONDS,
        "the time between two full backups; with 0 they are taken only on request",
        minimum=0,
    ),
    Setting(
        "backup_incremental_interval",
        Kind.SECONDS,
        "the time between two incremental backups; with 0 they are taken only on request",
        minimum=0,
    ),
    Setting(
        "backup_offset",
        Kind.SECONDS,
        "the intervals of backups and restore tests count from this long after Sunday 00:00 UTC",
        minimum=0,
    ),
    Setting(
        "backup_retention",
        Kind.SECONDS,
        "how far back you can restore from the first repository, rounded up to whole days",
        minimum=86400,
    ),
    Setting(
        "backup_second_retention",
        Kind.SECONDS,
        "how far back you can restore from the second repository, rounded up to whole days",
        minimum=86400,
    ),
    Setting(
        "restore_test_interval",
        Kind.SECONDS,
        "the time between two restore tests; with 0 they run only on request",
        minimum=0,
    ),
    Setting(
        "slots",
        Kind.SLOTS,
        "the permanent replication slots, which survive a failover",
        older=("permanent_replication_slots", "permanent_slots"),
        older_wins=True,
    ),
    Setting("ignore_slots", Kind.MATCHERS, "the replication slots that the agents must not drop"),
    Setting("allow_gaps", Kind.NAMES, "the logical slots and subscriptions that continue after a failover even with a gap"),
    Setting("proxy", Kind.PROXY, "the proxies that `pgctl setup --proxy` runs, with their hosts and the virtual address"),
    Setting("pooler_reset", Kind.CONSENT, "let the pooler of `pgctl setup` reset a session after each transaction"),
    Setting("pooler_refusal", Kind.CONSENT, "let the pooler of `pgctl setup` refuse connections while it has no primary"),
    Setting(
        "read_port_lag_check", Kind.CONSENT, "let the proxies' read port leave out standbys that are delayed or far behind"
    ),
    Setting(
        "read_port_affinity", Kind.CONSENT, "let the proxies' read port lead all sessions from one address to one standby"
    ),
    Setting("pair", Kind.PAIR, "the partner at another site, and which of the two is the primary; the agents write it"),
    Setting("staging_copy", Kind.FLAG, "have `pgctl status` say that the cluster is a copy; `pgctl setup --copy` sets it"),
    Setting("accepted_findings", Kind.NAMES, "the findings that are intended, each as a check or as `check/member`"),
    Setting("witness_sites", Kind.SITES, "the site of each witness, which `pgctl join --witness --site` records"),
    Setting(
        "postgresql", Kind.MAPPING, "the configuration of PostgreSQL for all members, such as `parameters` and `pg_hba`"
    ),
)
BY_NAME: Mapping[str, Setting] = {row.name: row for row in TABLE}
