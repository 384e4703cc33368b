"""Reads from the catalogs what the health checks need: subscriptions, collations, unlogged tables, checksums and limits.

Some of these, such as the content of unlogged tables, would not survive a promotion. No cycle may wait for these queries:
DROP SUBSCRIPTION locks pg_subscription for as long as it waits for the publisher.
"""

from typing import NamedTuple

from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import ChecksumFailures, Limit, Subscription
from pgctl.postgresql.sql.connection import Connection, QueryFailed
from pgctl.primitives.units import Instant

WAITS_FOR_NO_STANDBY = "lower(subsynccommit) IN ('off', 'false', 'no', '0', 'local')"
STOPPED_MARK = "pgctl_stopped_"
IS_STOPPED = f"EXISTS (SELECT FROM pg_replication_origin o WHERE roname = '{STOPPED_MARK}' || s.oid AND o.xmin = s.xmin)"
"""The agent has disabled the subscription `s` because it may have a gap, and nobody has altered it since (`slots.gaps`)."""

_ASYNC_SUBSCRIPTIONS = f"""
SELECT datname, subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
WHERE subenabled AND {WAITS_FOR_NO_STANDBY} AND NOT starts_with(subname, 'pgctl_')
ORDER BY 1, 2 LIMIT 20"""
"""This lists the subscriptions whose synchronous_commit waits for no standby, so that a failover may lose applied changes.

The subscriptions of a live upgrade are left out: they are pgctl's own, and have their own rules.
"""

_COLLATIONS = """
SELECT locale, pg_database_collation_actual_version(min(oid)) FROM (
    SELECT oid, coalesce('ICU ' || coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'), datcollate)
    FROM pg_database d WHERE datlocprovider IN ('c', 'i')
) found (oid, locale) GROUP BY 1"""
"""This lists each database locale with the version of its collation in the installed library (libc or ICU).

The column of an ICU locale was renamed in PostgreSQL 17, so `to_jsonb` reads it under either name.
"""
_COLLATIONS_BEFORE_15 = r"""
SELECT DISTINCT datcollate::text, (
    SELECT pg_collation_actual_version(oid) FROM pg_collation
    WHERE collprovider = 'c' AND lower(replace(collcollate, '-', '')) = lower(replace(datcollate, '-', '')) LIMIT 1
) FROM pg_database"""
_RECORDED_COLLATIONS = """
SELECT coalesce('ICU ' || coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'), datcollate), datcollversion
FROM pg_database d WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid)"""
"""From PostgreSQL 15 on, this lists the recorded version of each database locale whose library has another one."""

_DATABASES_TO_INSPECT = """
SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 ORDER BY oid"""
"""This lists the databases that accept connections. The limit -2 marks an interrupted DROP DATABASE.

Templates are left out, because a session in one holds up CREATE DATABASE.
"""
_INDEXED_COLLATIONS = """
SELECT collname, pg_collation_actual_version(oid), collversion FROM pg_collation
WHERE collprovider IN ('c', 'i') AND oid IN (SELECT unnest(indcollation::oid[]) FROM pg_index) ORDER BY oid LIMIT 20"""
_UNLOGGED_TABLES = """
SELECT format('%I.%I.%I', current_database(), nspname, relname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE relpersistence = 'u' AND relkind = 'r' AND NOT starts_with(nspname, 'pgctl') ORDER BY 1 LIMIT 3"""

_CHECKSUM_FAILURES = """
SELECT coalesce(datname, ''), checksum_failures FROM pg_stat_database
WHERE checksum_failures > 0 AND checksum_last_failure > now() - interval '7 days' ORDER BY 1 LIMIT 5"""
_LIMITS = """
SELECT 'max_wal_senders', count(*), current_setting('max_wal_senders')::bigint, ''
FROM pg_stat_replication WHERE application_name <> 'pgctl replication'
UNION ALL SELECT 'max_replication_slots', count(*), current_setting('max_replication_slots')::bigint, ''
FROM pg_replication_slots
UNION ALL (
    SELECT 'max_slot_wal_keep_size', most - safe_wal_size, most, slot_name::text
    FROM pg_replication_slots, pg_size_bytes(current_setting('max_slot_wal_keep_size')) AS most
    WHERE slot_type = 'physical' AND most > 0 AND safe_wal_size < most ORDER BY safe_wal_size LIMIT 1
)"""
"""Each row has a limit's name, how much is in use, the limit, and for max_slot_wal_keep_size the slot that is nearest to it.

The agents' own replication connections are not counted, as they last only a moment.
"""


_WORKERS = """
SELECT format('"%s" of the database "%s"', s.subname, d.datname), subenabled, w.pid, e.errors, a.backend_xid::text, {stopped}
FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
CROSS JOIN LATERAL (SELECT coalesce({errors}, 0)) e (errors)
LEFT JOIN pg_stat_subscription w ON subid = s.oid AND relid IS NULL AND to_jsonb(w) ->> 'leader_pid' IS NULL
     AND (received_lsn IS NOT NULL OR last_msg_receipt_time > now() - interval '1 min')
LEFT JOIN pg_stat_activity a ON a.pid = w.pid
WHERE (subenabled OR (to_jsonb(s) ->> 'subdisableonerr')::bool AND errors > 0 OR {stopped})
  AND NOT starts_with(s.subname, 'pgctl_') AND NOT pg_is_in_recovery()
  AND current_setting('max_logical_replication_workers') <> '0'"""
"""This lists a primary's subscriptions that are enabled, or that an error or the agent has disabled, each as a `Worker`.

Only the main apply worker is joined, not those that copy a table (`relid`) or apply in parallel (`leader_pid`). It counts
only if it has received WAL, or has begun or heard from the publisher within a minute. `to_jsonb` reads the columns that
older versions lack.
"""
_WORKER_ERRORS = """(
SELECT sum(value::bigint)::bigint FROM pg_stat_subscription_stats t, jsonb_each_text(to_jsonb(t))
WHERE t.subid = s.oid AND key ~ '_error_count$')"""
"""The view exists since PostgreSQL 15, and the names of its counters differ between versions."""


class Worker(NamedTuple):
    """The state of a subscription and of its apply worker."""

    is_enabled: bool
    pid: int | None
    """The apply worker. It is None if there is none, or if the worker does not reach the publisher."""
    errors: int
    """How often the subscription's workers have failed. It is 0 before PostgreSQL 15."""
    transaction: str | None
    """The id of the local transaction that the worker is applying, if any."""
    is_stopped: bool = False
    """The agent has disabled the subscription, because it may have a gap."""


def subscription_workers(conn: Connection, deadline: Instant) -> dict[str, Worker]:
    """Returns the subscriptions that should be running on this server. Raises ServerError."""
    sql = _WORKERS.format(errors=_WORKER_ERRORS if conn.server_version >= 150000 else "0", stopped=IS_STOPPED)
    return {name: Worker(*row) for name, *row in conn.rows(sql, None, deadline)}


def async_subscriptions(conn: Connection, deadline: Instant) -> tuple[Subscription, ...] | None:
    """Returns the subscriptions that wait for no standby, or None if their catalog is locked. Raises ServerError."""
    try:
        rows = conn.rows(f"SET LOCAL lock_timeout = '10ms'; {_ASYNC_SUBSCRIPTIONS}", None, deadline)
    except QueryFailed:
        return None
    return tuple(Subscription(*row) for row in rows)


def checksum_failures(conn: Connection, deadline: Instant) -> tuple[ChecksumFailures, ...]:
    """Returns the databases in which a page has failed its checksum within the last week. Raises ServerError."""
    return tuple(ChecksumFailures(*row) for row in conn.rows(_CHECKSUM_FAILURES, None, deadline))


def has_refused_setting(conn: Connection, deadline: Instant) -> bool:
    """Returns whether a reload could not apply some line of the configuration files. Raises ServerError."""
    return bool(conn.rows("SELECT 1 FROM pg_file_settings WHERE error IS NOT NULL LIMIT 1", None, deadline))


def limits(conn: Connection, deadline: Instant) -> tuple[Limit, ...]:
    """Returns how much is in use of each limit that a standby depends on. Raises ServerError."""
    return tuple(Limit(*row) for row in conn.rows(_LIMITS, None, deadline))


def databases(conn: Connection, deadline: Instant) -> tuple[str, ...]:
    """Returns the databases that `read_database` should inspect. Raises ServerError."""
    return tuple(name for (name,) in conn.rows(_DATABASES_TO_INSPECT, None, deadline))


def read_database(conn: Connection, deadline: Instant) -> MemberReport:
    """Returns what only a session in this database sees: its indexes' collations, and its first unlogged tables.

    Raises ServerError.
    """
    versions = conn.rows(_INDEXED_COLLATIONS, None, deadline)
    return MemberReport(
        collations={name: version for name, version, _ in versions if version},
        recorded_collations={name: recorded for name, version, recorded in versions if recorded and recorded != version},
        unlogged_tables=tuple(name for (name,) in conn.rows(_UNLOGGED_TABLES, None, deadline)),
    )


def read(conn: Connection, deadline: Instant) -> MemberReport:
    """Returns a report with the asynchronous subscriptions, and the version of each database's locale. Raises ServerError.

    A locale without a version, such as C, sorts alike everywhere, and is left out.
    """
    versions = conn.rows(_COLLATIONS if conn.server_version >= 150000 else _COLLATIONS_BEFORE_15, None, deadline)
    subscriptions = tuple(Subscription(*row) for row in conn.rows(_ASYNC_SUBSCRIPTIONS, None, deadline))
    recorded = conn.rows(_RECORDED_COLLATIONS, None, deadline) if conn.server_version >= 150000 else []
    return MemberReport(
        async_subscriptions=subscriptions,
        collations={locale: version for locale, version in versions if version},
        recorded_collations=dict(recorded) or None,
    )
