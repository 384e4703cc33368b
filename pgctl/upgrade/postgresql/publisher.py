"""The publisher's side of a live upgrade: a publication and a logical slot in each database.

Every change reaches the subscriber exactly once, because three things happen in this order:

1. The publications are created. They must be older than the slots, because decoding reads the catalogs as they were then.
2. The slots are created, and keep all later changes.
3. `choose_start` picks a WAL position. The standby's physical replay ends there, and its subscriptions begin there.

A publication lists its tables. With FOR ALL TABLES a table that a client creates meanwhile would stop the subscriber. If it
had no key, the publisher would also refuse UPDATE and DELETE on it. Instead such a table stays unpublished, and the standby
drops it before it is upgraded. The later comparison of the two schemas then reports the table as a change.

Source: PostgreSQL 17, pg_createsubscriber, and 47.2 Logical Decoding Concepts.
"""

import hashlib
from functools import partial
from typing import NamedTuple

from pgctl.model.features.upgrade import SLOT_PREFIX
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.slots import physical_slots
from pgctl.postgresql.sql.connection import Connection, QueryFailed, ignoring_sqlstates
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.objects import HAS_DATA, HAS_KEY, OBJECT_KINDS, QUALIFIED_NAME, USER_TABLES, show_names
from pgctl.upgrade.postgresql import sessions
from pgctl.upgrade.postgresql.sessions import Connect

PUBLICATION = "pgctl_upgrade"
_FIND_SLOT = "SELECT slot_name FROM pg_replication_slots WHERE slot_name = %s"
_CREATE_SLOT = "SELECT lsn FROM pg_create_logical_replication_slot(%s, 'pgoutput')"
_END_CONSUMER = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = %s AND active"
_DROP_SLOT = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s"
_WRITE_WAL_RECORD = "SELECT pg_logical_emit_message(true, 'pgctl', '')"
_CONFIRMED_LSN = "SELECT min(confirmed_flush_lsn) FROM pg_replication_slots WHERE starts_with(slot_name, %s)"
_APPLIED_LSN = """SELECT r.write_lsn FROM pg_replication_slots s JOIN pg_stat_replication r ON r.pid = s.active_pid
WHERE s.slot_name = %s"""
"""An apply worker applies each message before it reads the next, so it has applied what it reports as written."""
_END_CLIENTS = """SELECT pid, pg_terminate_backend(pid) FROM (
  SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND NOT starts_with(application_name, 'pgctl ')
  UNION SELECT pid FROM pg_locks WHERE locktype = 'virtualxid' AND pid NOT IN (SELECT pid FROM pg_stat_activity)) clients
WHERE pid <> pg_backend_pid()"""
"""A client that is logging in shows only in pg_locks."""
_PHYSICAL_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary"
_TABLES_AND_IDENTITY = f"SELECT {QUALIFIED_NAME}, c.relreplident = 'f' OR {HAS_KEY} {USER_TABLES.format('p')}"
"""Returns each permanent table, and whether it has a usable replica identity."""
_UNPUBLISHED_TABLES = f"""SELECT {QUALIFIED_NAME} {USER_TABLES.format("p")} AND NOT EXISTS (
  SELECT FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid
  WHERE pubname = '{PUBLICATION}' AND prrelid = c.oid)"""
"""Returns the permanent tables that the upgrade's publication does not cover; all of them if there is no publication."""
_PUBLICATION_EXISTS = f"SELECT 1 FROM pg_publication WHERE pubname = '{PUBLICATION}'"
_REMAINING_SESSIONS = "SELECT pid FROM pg_stat_activity WHERE pid = ANY (%s)"
_OBJECT_IN_USE = "55006"
_QUERY_CANCELED = "57014"
_UNDEFINED_TABLE = "42P01"
_STATEMENT_TIMEOUT = 60
"""Seconds for which a publication waits for a lock, and a slot for the transactions that were open before it."""
_OPEN_TRANSACTION_KINDS = tuple(kind for kind in OBJECT_KINDS if kind.id in ("open-transaction", "prepared-transaction"))


class SubscriptionStart(NamedTuple):
    """This is the WAL position at which the subscriber's subscriptions begin, and the databases that need one."""

    position: Lsn
    databases: tuple[str, ...]


def slot_name(database: str) -> str:
    """Returns the name of a database's slot. It uses a hash, because slot names allow few characters."""
    return f"{SLOT_PREFIX}{hashlib.sha256(database.encode()).hexdigest()[:16]}"


def publish(connect: Connect, clock: Clock, until: Instant) -> None:
    """Publishes each database that has data. May be repeated. Raises ServerError; `unpublish` then cleans up.

    At least one database is published, as its slot shows whether the subscriber has caught up. Creating a slot waits for the
    open transactions.
    """
    unpublish(connect, until)  # an earlier attempt may have left something
    is_any_published = False
    for database in sessions.databases(connect, until):
        with connect(database) as conn:
            if conn.rows(HAS_DATA, None, until):
                _publish_database(conn, connect, clock, until)
                is_any_published = True
    with connect("") as conn:  # the default database
        if not is_any_published:
            _publish_database(conn, connect, clock, until)


def _publish_database(conn: Connection, connect: Connect, clock: Clock, until: Instant) -> None:
    """Creates the publication and then the slot in the database of `conn`. `connect` reaches the other databases."""
    conn.rows(f"SET statement_timeout = '{_STATEMENT_TIMEOUT}s'", None, until)
    _create_publication(conn, clock, until)
    database = str(conn.row("SELECT current_database()", None, until)[0])
    _create_slot(conn, database, connect, until)


def choose_start(connect: Connect, until: Instant) -> SubscriptionStart:
    """Chooses the position at which the standby's recovery ends and its subscriptions begin. Raises ServerError."""
    databases = tuple(name for name, conn in sessions.in_each_database(connect, until) if is_published(conn, name, until))
    with connect("") as conn:
        position = lsns.parse(conn.row("SELECT pg_current_wal_insert_lsn()", None, until)[0])
        # Recovery stops only when it meets a record at or after this position, so one is written.
        flush_wal(conn, until)
    return SubscriptionStart(position, databases)


def is_published(conn: Connection, database: str, until: Instant) -> bool:
    """Whether there is a slot for that database. Raises ServerError."""
    return bool(conn.rows(_FIND_SLOT, [slot_name(database)], until))


def flush_wal(conn: Connection, until: Instant) -> Lsn:
    """Commits an empty WAL message, which flushes all earlier commits, and returns the end of WAL. Raises ServerError."""
    conn.rows(_WRITE_WAL_RECORD, None, until)
    return lsns.parse(conn.row("SELECT pg_current_wal_flush_lsn()", None, until)[0])


def unpublish(connect: Connect, until: Instant) -> None:
    """Removes slots and publications, also those in use. Raises ServerError."""
    for name, conn in sessions.in_each_database(connect, until):
        _drop_slot(conn, slot_name(name), until)
        conn.rows(f"DROP PUBLICATION IF EXISTS {PUBLICATION}", None, until)


def drop_physical_slots(conn: Connection, until: Instant) -> None:
    """Drops physical slots, also those in use. Raises ServerError."""
    for (slot,) in conn.rows(_PHYSICAL_SLOTS, None, until):
        _drop_slot(conn, str(slot), until)


def drop_unpublished(connect: Connect, subscription_start: SubscriptionStart, until: Instant) -> None:
    """Drops the tables that were created after the publication, as no change would reach them. Raises ServerError.

    `connect` opens sessions on the promoted standby, which is about to be upgraded.
    """
    for name, conn in sessions.in_each_database(connect, until):
        # An earlier attempt may have dropped these tables and then the publication. All tables would look unpublished then.
        was_published = name in subscription_start.databases
        if was_published and not conn.rows(_PUBLICATION_EXISTS, None, until):
            continue
        for (table,) in conn.rows(_UNPUBLISHED_TABLES, None, until):
            conn.rows(f"DROP TABLE IF EXISTS {table} CASCADE", None, until)


def terminate_clients(conn: Connection, until: Instant) -> None:
    """Terminates all sessions but pgctl's, and waits until they are gone: until then one may commit. Raises ServerError."""
    pids = [pid for pid, _ in conn.rows(_END_CLIENTS, None, until)]
    while pids and conn.rows(_REMAINING_SESSIONS, [pids], until):
        conn.rows("SELECT pg_sleep(0.002)", None, until)


def next_xid(conn: Connection, until: Instant) -> int:
    """Returns the transaction id after the highest one that has ended. Raises ServerError."""
    return int(conn.row("SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint", None, until)[0])


def confirmed_lsn(conn: Connection, until: Instant) -> Lsn | None:
    """Returns the position up to which the subscriber has flushed all commits; None without a slot. Raises ServerError."""
    ((lsn_text,),) = conn.rows(_CONFIRMED_LSN, [SLOT_PREFIX], until)
    return lsns.parse(lsn_text) if lsn_text else None


def applied_lsn(conn: Connection, database: str, until: Instant) -> Lsn:
    """Returns the position up to which the subscriber shows the database's commits; 0 if unknown. Raises ServerError."""
    return next((lsns.parse(text) for (text,) in conn.rows(_APPLIED_LSN, [slot_name(database)], until) if text), Lsn(0))


def _create_publication(conn: Connection, clock: Clock, until: Instant) -> None:
    """Creates the publication of the session's database. Raises ServerError if a table has no replica identity.

    Each table is added in a transaction of its own, which cannot deadlock with a client.
    """
    conn.rows(f"CREATE PUBLICATION {PUBLICATION}", None, until)
    has_identity: dict[str, bool] = dict(conn.rows(_TABLES_AND_IDENTITY, None, until))
    publishable_tables = [table for table in has_identity if has_identity[table]]
    keyless_tables = {table for table in has_identity if not has_identity[table]}
    for table in publishable_tables:
        try:
            with ignoring_sqlstates(_UNDEFINED_TABLE):  # a client has dropped the table meanwhile
                conn.rows(f"ALTER PUBLICATION {PUBLICATION} ADD TABLE ONLY {table}", None, until)
        except QueryFailed as error:
            hint = "If DDL or VACUUM holds a lock on it, try again after that."
            raise ServerError(f"the table {table} could not be published", detail=str(error), hint=hint) from error
    if keyless_tables:  # wait some seconds: they may be staging tables, which the application soon drops
        sessions.retry(clock, partial(_require_dropped, conn, keyless_tables, until))


def _require_dropped(conn: Connection, keyless_tables: set[str], until: Instant) -> None:
    """Raises ServerError if one of these tables without a replica identity still exists, and is not published."""
    if remaining := sorted(keyless_tables & {str(table) for (table,) in conn.rows(_UNPUBLISHED_TABLES, None, until)}):
        raise ServerError(
            "tables have no replica identity", detail=show_names(remaining), hint="Run `pgctl upgrade --check`."
        )


def _create_slot(conn: Connection, database: str, connect: Connect, until: Instant) -> None:
    """Creates the database's slot, which waits for open transactions. Raises ServerError that names any that stay open."""
    while True:
        try:
            conn.rows(_CREATE_SLOT, [slot_name(database)], until)
            return
        except QueryFailed as error:
            if error.sqlstate != _QUERY_CANCELED:
                raise ServerError(f"no logical slot for {database}", detail=physical_slots.describe(error)) from error
        # The statement has timed out. Fail if a transaction has been open for that long, and otherwise try again.
        why = "and changes cannot be kept before their end"
        sessions.require_no_objects(
            _OPEN_TRANSACTION_KINDS, sessions.in_each_database(connect, until), until, why, seconds=_STATEMENT_TIMEOUT
        )


def _drop_slot(conn: Connection, slot: str, until: Instant) -> None:
    """Terminates the slot's consumer and drops the slot. It retries until the deadline, as the consumer may reconnect."""
    while True:
        with ignoring_sqlstates(_OBJECT_IN_USE):
            conn.rows(_END_CONSUMER, [slot], until)
            conn.rows(_DROP_SLOT, [slot], until)
            return
