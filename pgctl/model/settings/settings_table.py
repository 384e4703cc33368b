"""The table of cluster-wide settings: name, type, unit, bounds, default, meaning; and their reading from `/config`.

Pure: reads no file.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, NamedTuple

from pgctl.model.members.member import nothing
from pgctl.model.settings import parameter_durations, postgresql_section
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.setting_types import MOST, READERS, Kind, Notify, plain_number, shown, slot_errors
from pgctl.model.settings.setting_types import Consent as Consent
from pgctl.model.settings.setting_types import CrossSite as CrossSite
from pgctl.model.settings.setting_types import StandbyCluster as StandbyCluster
from pgctl.model.settings.setting_types import SyncMode as SyncMode
from pgctl.model.values import json_values, plain_values
from pgctl.model.values.merge import merge_patch as merge_patch


class Settings(NamedTuple):
    """Settings in effect: defaults filled in, bounds kept, timing repaired. Durations in seconds, sizes in bytes."""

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
    slots: Mapping[str, object] = nothing()
    ignore_slots: tuple[Mapping[str, object], ...] = ()
    postgresql: Mapping[str, object] = nothing()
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
    def stop_timeout(self) -> float:
        """Seconds for an orderly shutdown: a standby or a session that hangs must not keep the server from coming back."""
        return self.primary_stop_timeout or 30.0

    @property
    def probe_interval(self) -> float:
        """Seconds between two probes of a server that serves, and until one that does not is reported."""
        return self.primary_probe_timeout / 3

    @property
    def silence(self) -> float:
        """`host_silence_timeout` as it is used: less than a second would be too few probes."""
        return max(1.0, self.host_silence_timeout)

    @property
    def synchronous(self) -> bool:
        """Synchronous replication is wanted; never in a standby cluster."""
        return self.synchronous_mode is not SyncMode.OFF and self.standby_cluster is None

    @property
    def site_before_priority(self) -> bool:
        """Whether an election prefers the primary's site to a higher `failover_priority` in another site."""
        if self.failover_site_first is None:
            return self.synchronous_cross_site is not None
        return self.failover_site_first

    @property
    def margin(self) -> float:
        """The margin for a lease of `ttl`; see the function `margin`."""
        return margin(self.ttl)


def margin(ttl: float) -> float:
    """Seconds before the end of a lease of `ttl` at which the fence stops a writable server: a sixth of it, 1 to 5."""
    return min(5.0, max(1.0, ttl / 6))


class Setting(NamedTuple):
    """One setting. `older` are former names that are still read. They take precedence if `older_wins` is set."""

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
"""The settings of a new cluster, however it begins, unless its `bootstrap.dcs` has others. With them a lost host costs no
commit and at most ten seconds: the lease, half a second until etcd notices its end, and the promotion. An outage of the DCS
does not stop the primary. The defaults differ: they are Patroni's, for clusters that rely on them and for members that run
Patroni.
"""
NEW_WITH_SITES: Mapping[str, object] = {"failover_site_first": True}
"""A new cluster also gets these if the member that creates it has a site."""

TABLE: tuple[Setting, ...] = (
    Setting("ttl", Kind.TIMING, "how long the leader's lease lasts if it is not renewed", 5),
    Setting("loop_wait", Kind.TIMING, "the longest time between two cycles of the agent's main loop", 1),
    Setting("retry_timeout", Kind.TIMING, "how long the agent retries one operation on the DCS or on the server", 1),
    Setting(
        "maximum_lag_on_failover", Kind.BYTES, "the largest lag with which a standby is still promoted automatically", 0
    ),
    Setting(
        "maximum_lag_on_syncnode",
        Kind.BYTES,
        "the largest lag with which a standby stays synchronous; 0 or -1 means no limit",
        -1,
    ),
    Setting(
        "maximum_delay_on_syncnode",
        Kind.SECONDS,
        "how long a synchronous standby may take to confirm WAL before a faster one replaces it; 0 means no limit",
        0,
    ),
    Setting(
        "failover_catchup_timeout",
        Kind.SECONDS,
        "how long a candidate may fetch missing WAL from a member that cannot be promoted; 0 turns that off",
        0,
    ),
    Setting("check_timeline", Kind.FLAG, "do not promote a standby that is on an older timeline than the cluster"),
    Setting("max_timelines_history", Kind.COUNT, "how many past timelines the history in the DCS keeps; 0 keeps all", 0),
    Setting(
        "primary_start_timeout",
        Kind.SECONDS,
        "how long a start after a crash, or a promotion, may take before another member takes over; with 0 a crash "
        "causes a failover at once",
        0,
        ("master_start_timeout",),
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
        0,
        ("master_stop_timeout",),
    ),
    Setting(
        "primary_probe_timeout",
        Kind.SECONDS,
        "how long a running primary may fail to accept connections or commits before it is restarted or replaced; 0 "
        "turns the probe off",
        0,
    ),
    Setting(
        "primary_race_backoff",
        Kind.SECONDS,
        "how long a standby delays the election while it still receives WAL from the old primary",
        0,
    ),
    Setting(
        "prewarm_timeout",
        Kind.SECONDS,
        "how long the candidate of a switchover may read the primary's hot pages beforehand; 0 turns that off",
        0,
    ),
    Setting(
        "analyze_after_promotion",
        Kind.FLAG,
        "slowly analyze the tables of a new primary, so that autovacuum finds their dead rows",
    ),
    Setting("synchronous_mode", Kind.SYNC, "use synchronous replication, and promote only synchronous standbys"),
    Setting("synchronous_mode_strict", Kind.FLAG, "let commits wait while there is no synchronous standby"),
    Setting("synchronous_node_count", Kind.COUNT, "how many standbys must confirm each commit", 1),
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
        0,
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
        0,
    ),
    Setting(
        "maximum_backup_age",
        Kind.SECONDS,
        "the age at which pgctl reports the last base backup as too old; 0 turns the check off",
        0,
    ),
    Setting(
        "notify",
        Kind.NOTIFY,
        "where alerts go, either to the webhook `url` or to the program `command`; `heartbeat` is a URL that is "
        "requested every minute",
    ),
    Setting(
        "backup_full_interval", Kind.SECONDS, "the time between two full backups; with 0 they are taken only on request", 0
    ),
    Setting(
        "backup_incremental_interval",
        Kind.SECONDS,
        "the time between two incremental backups; with 0 they are taken only on request",
        0,
    ),
    Setting(
        "backup_offset",
        Kind.SECONDS,
        "the intervals of backups and restore tests count from this long after Sunday 00:00 UTC",
        0,
    ),
    Setting(
        "backup_retention",
        Kind.SECONDS,
        "how far back you can restore from the first repository, rounded up to whole days",
        86400,
    ),
    Setting(
        "backup_second_retention",
        Kind.SECONDS,
        "how far back you can restore from the second repository, rounded up to whole days",
        86400,
    ),
    Setting("restore_test_interval", Kind.SECONDS, "the time between two restore tests; with 0 they run only on request", 0),
    Setting(
        "slots",
        Kind.SLOTS,
        "the permanent replication slots, which survive a failover",
        None,
        ("permanent_replication_slots", "permanent_slots"),
        True,
    ),
    Setting("ignore_slots", Kind.MATCHERS, "the replication slots that the agents must not drop"),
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
_SINGLE = frozenset({*MOST, Kind.FLAG, Kind.SYNC, Kind.CONSENT})
"""Kinds whose value is one number or word."""


def read(
    document: Mapping[str, object] | None, previous: Settings | None = None, kept: Mapping[str, object] = nothing()
) -> tuple[Settings, tuple[str, ...]]:
    """Returns the settings in effect, and a note on each value that is not taken as written.

    Without a document `previous` stays in effect. An unusable value does not affect the others. It is replaced by the
    leader's value in `kept`, else by the one in `previous`, else by the largest allowed number or the default. A value below
    its minimum counts as the minimum.

    The minimums of ttl, loop_wait and retry_timeout are lower than Patroni's 20, 1 and 3. pgctl renews the lease on its own
    timer and not in the cycle, so a lease of 5 s is safe.
    """
    before = previous or _DEFAULTS
    if document is None:
        return before, ()
    values, rejected, remarks = _read_values(document)
    leader_values = _read_values(kept)[0]
    for name, _ in rejected:  # an absent setting gets its default, not the previous value
        if name not in values:
            nearest = _maximum_if_too_large(BY_NAME[name], document) if previous is None else None
            values[name] = leader_values.get(name, getattr(before, name) if nearest is None else nearest)
    if parameter_errors := _parameter_errors(values):
        values["postgresql"] = plain_values.fixed(values["postgresql"], before.postgresql)
        remarks += [f"{sentence}: the last good value stays in effect" for sentence in parameter_errors]
    notes = [f"{name} {why}{_replacement_note(values.get(name, BY_NAME[name].default))}" for name, why in rejected]
    settings, repairs = _with_valid_timing(Settings(**values))
    return settings, (*notes, *remarks, *repairs)


def kept(document: Mapping[str, object], in_effect: Settings) -> dict[str, object]:
    """Returns the numbers and words that are in effect instead of the document's unusable values."""
    values, rejected, _ = _read_values(document)
    found = {name: getattr(in_effect, name) for name, _ in rejected if name not in values}
    return {name: value for name, value in found.items() if isinstance(value, (int, float, str))}


def usable(document: Mapping[str, object], before: Mapping[str, object]) -> dict[str, object]:
    """Returns the document with each unusable value taken from `before`, or left out if `before` has none."""
    document = plain_numbers(document)
    values, rejected, _ = _read_values(document)
    broken = {_stored_name_and_value(BY_NAME[name], document)[0] for name, _ in rejected if name not in values}
    mended = plain_values.fixed({key: value for key, value in document.items() if key not in broken}, before)
    return mended | {key: before[key] for key in broken if key in before}


def repair(ttl: float, loop_wait: float, retry_timeout: float) -> tuple[float, float, float]:
    """Enforces loop_wait + 2 * retry_timeout <= ttl. Lowers loop_wait first, then retry_timeout, and never changes ttl.

    So a lease outlasts a cycle in which two operations on the DCS take as long as they may.
    """
    if 1 + 2 * retry_timeout > ttl:
        return ttl, 1, (ttl - 1) // 2
    return ttl, min(loop_wait, ttl - 2 * retry_timeout), retry_timeout


def errors(document: Mapping[str, object]) -> tuple[str, ...]:
    """Returns a sentence for each error in a document that is about to be stored, in the order of the table."""
    names = [name for row in TABLE for name in (row.name, *row.older)]
    places = {key: postgresql_section.place_of(str(key), ()) for key in document if key not in names}
    misplaced = {key: place for key, place in places.items() if place is not None}
    values, rejected, _ = _read_values(document)
    section = values.get("postgresql", {})
    remote = document.get("standby_cluster")
    remote = remote if isinstance(remote, Mapping) else {}
    known = set(StandbyCluster._fields)
    sentences = [
        *postgresql_section.unknown({key: None for key in document if key not in misplaced}, names),
        *(f"{key} has no effect here: it belongs to {place}" for key, place in misplaced.items()),
        *(f"{name} {why}" for name, why in rejected),
        *_parameter_errors(values),
        *slot_errors(values.get("slots", {}), values.get("ignore_slots", ())),
        *(f"standby_cluster: {why}" for why in postgresql_section.unknown(remote, known)),
        *(f"postgresql.{key}: {why}" for key, why in postgresql_section.errors(section, local=False, settings=names)),
    ]
    if not any(BY_NAME[name].kind is Kind.TIMING for name, _ in rejected):
        sentences.extend(_with_valid_timing(Settings(**values))[1])
    return tuple(sentences)


def of_new_cluster(document: Mapping[str, object]) -> Mapping[str, object]:
    """Returns the first settings of a cluster with this `bootstrap.dcs`. A synchronous one gets `failover_on_crash`."""
    defaults = {"failover_on_crash": True} if read(document)[0].synchronous else {}
    return {**defaults, **plain_numbers(document)}


def plain_numbers(document: Mapping[str, object]) -> dict[str, object]:
    """Returns the document with bare numbers for sizes and durations, so that every member reads the same.

    `10MB` becomes 10485760, and `5m` 300. A duration for PostgreSQL gets one of its units instead, so `5m` becomes `5min`.
    An unreadable value stays, and `errors` reports it.
    """
    rows = {name: row for row in TABLE for name in (row.name, *row.older)}
    plain = {key: plain_number(rows[key].kind, value) if key in rows else value for key, value in document.items()}
    if isinstance(remote := plain.get("standby_cluster"), Mapping):
        plain["standby_cluster"] = parameter_durations.in_server_units(remote)
    if isinstance(section := plain.get("postgresql"), Mapping):
        plain["postgresql"] = {key: _plain_in_section(key, value) for key, value in section.items()}
    return plain


def _plain_in_section(key: str, value: object) -> object:
    """Does what `plain_numbers` does for one key of the section `postgresql`."""
    if key in postgresql_section.PARAMETERS and isinstance(value, Mapping):
        return parameter_durations.in_server_units(value)
    return plain_number(Kind.SECONDS, value) if key == "pg_ctl_timeout" else value


def unusable(document: Mapping[str, object]) -> tuple[str, ...]:
    """Returns a sentence for each value that no member can use. Unknown keys are not reported."""
    document = plain_numbers(document)
    rejected = (f"{name} {why}" for name, why in _read_values(document)[1] if BY_NAME[name].kind in _SINGLE)
    malformed = (f"{place} {why}" for place, why in plain_values.errors(document))
    section = json_values.fields(document.get("postgresql"))
    unreadable = (f"postgresql.{key} {why}" for key, why in postgresql_section.unreadable_values(section))
    return tuple(dict.fromkeys((*malformed, *rejected, *unreadable)))


def _maximum_if_too_large(row: Setting, document: Mapping[str, object]) -> object:
    """Returns the largest allowed number in place of one that is too large; None for any other value."""
    try:
        too_large = row.kind in MOST and READERS[row.kind](_stored_name_and_value(row, document)[1])[0] > MOST[row.kind]
    except ValueError:
        return None
    return MOST[row.kind] if too_large else None


def _read_values(document: Mapping[str, object]) -> tuple[dict[str, Any], list[tuple[str, str]], list[str]]:
    """Returns the values by name, the pairs (name, error), and remarks on older names. Null counts as absent."""
    values: dict[str, Any] = {}
    rejected: list[tuple[str, str]] = []
    remarks: list[str] = []
    for row in TABLE:
        key, value = _stored_name_and_value(row, document)
        if key != row.name:
            remarks.append(f"{key} is an older name of {row.name}")
        if value is None:
            continue
        malformed = None if row.name == "postgresql" else next(plain_values.errors(value), None)
        try:
            if malformed is not None:
                raise ValueError(malformed[1])
            values[row.name], why = READERS[row.kind](value)
        except ValueError as error:
            rejected.append((row.name, str(error)))
            continue
        if row.minimum is not None and values[row.name] < row.minimum:
            values[row.name] = row.minimum
            why = f"must be at least {row.minimum}, not {shown(value)}"
        if row.kind in MOST and values[row.name] > MOST[row.kind]:
            del values[row.name]
            why = f"must be at most {MOST[row.kind]}, not {shown(value)}"
        if why:
            rejected.append((row.name, why))
    return values, rejected, remarks


def _parameter_errors(values: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the unusable values in the section `postgresql`, where one bad value does not spoil the others."""
    return tuple(f"{place} {why}" for place, why in plain_values.errors(values.get("postgresql"), "postgresql"))


def _stored_name_and_value(row: Setting, document: Mapping[str, object]) -> tuple[str, object]:
    """Returns the name under which the setting is written, and its value; its own name and None when it is not."""
    names = (*row.older, row.name) if row.older_wins else (row.name, *row.older)
    for name in names:
        value = document.get(name)
        if value is not None and (value or not row.older_wins):
            return name, value
    return row.name, document.get(row.name)


def _replacement_note(value: object) -> str:
    """Returns the end of a note, which says what is used in the place of an unusable value."""
    return f": {shown(value)} is used" if isinstance(value, (int, float, str)) else ""


def _with_valid_timing(settings: Settings) -> tuple[Settings, tuple[str, ...]]:
    """Returns the settings with a timing that `repair` accepts, and a note if that has changed them."""
    ttl, loop_wait, retry_timeout = repair(settings.ttl, settings.loop_wait, settings.retry_timeout)
    if (loop_wait, retry_timeout) == (settings.loop_wait, settings.retry_timeout):
        return settings, ()
    note = (
        f"loop_wait {settings.loop_wait:g} + 2 * retry_timeout {settings.retry_timeout:g} exceeds ttl {ttl:g}: "
        f"loop_wait {loop_wait:g} and retry_timeout {retry_timeout:g} are used"
    )
    return settings._replace(loop_wait=loop_wait, retry_timeout=retry_timeout), (note,)
