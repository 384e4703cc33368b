"""The publisher's side of a live upgrade: a publication and a logical slot in each database.

Every change reaches the subscriber exactly once. The subscriber starts from a physical copy that ends at a position
(`beginning`), and its subscriptions begin there. The slots are older than that position, so they have all later changes. The
publications are older than the slots, as decoding reads the catalogs of that time. Source: PostgreSQL 17,
pg_createsubscriber, and 47.2 Logical Decoding Concepts.

A publication lists its tables. With FOR ALL TABLES a new table would stop the subscriber, and without a key it would refuse
the application's UPDATE and DELETE. The copy keeps only published tables, so any other shows as a change of the schema.
"""

import hashlib
from functools import partial
from typing import NamedTuple

from pgctl.model.features.upgrade import SLOTS
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.slots import physical_slots
from pgctl.postgresql.sql.connection import Connection, QueryFailed, accepting
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.objects import HAS_DATA, HAS_KEY, KINDS, NAME, OWN_TABLES, listed
from pgctl.upgrade.postgresql import sessions
from pgctl.upgrade.postgresql.sessions import Open

PUBLICATION = "pgctl_upgrade"
_SLOT = "SELECT slot_name FROM pg_replication_slots WHERE slot_name = %s"
_CREATE = "SELECT lsn FROM pg_create_logical_replication_slot(%s, 'pgoutput')"
_END_CONSUMER = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = %s AND active"
_DROP = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s"
_RECORD = "SELECT pg_logical_emit_message(true, 'pgctl', '')"
_CONFIRMED = "SELECT min(confirmed_flush_lsn) FROM pg_replication_slots WHERE starts_with(slot_name, %s)"
_END_CLIENTS = """SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND NOT starts_with(application_name, 'pgctl ')"""
_PHYSICAL = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary"
_TABLES = f"SELECT {NAME}, c.relreplident = 'f' OR {HAS_KEY} {OWN_TABLES.format('p')}"
_UNPUBLISHED = f"""SELECT {NAME} {OWN_TABLES.format("p")} AND NOT EXISTS (
  SELECT FROM pg_publication p LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
  WHERE p.pubname = '{PUBLICATION}' AND (p.puballtables OR r.prrelid IS NOT NULL))"""
_EXISTS = f"SELECT 1 FROM pg_publication WHERE pubname = '{PUBLICATION}'"
_ALIVE = "SELECT pid FROM pg_stat_activity WHERE pid = ANY (%s)"
_IN_USE, _CANCELED, _NO_TABLE = "55006", "57014", "42P01"
_PATIENCE = 60
"""Seconds for which a publication waits for a lock, and a slot for the transactions that were open before it."""
_OPEN = tuple(kind for kind in KINDS if kind.id in ("open-transaction", "prepared-transaction"))


class Published(NamedTuple):
    """The position where the other server has to begin, and the databases that it has to subscribe to."""

    position: Lsn
    databases: tuple[str, ...]


def slot_of(database: str) -> str:
    """The name of a database's slot. It uses a hash, as slot names allow few characters."""
    return f"{SLOTS}{hashlib.sha256(database.encode()).hexdigest()[:16]}"


def publish(open_: Open, clock: Clock, until: Instant) -> None:
    """Publishes each database that has data. May be repeated. Raises ServerError; `unpublish` then cleans up.

    At least one database is published, as its slot shows whether the subscriber has caught up. Creating a slot waits for the
    open transactions.
    """
    unpublish(open_, until)
    published = False
    for name in (*sessions.databases(open_, until), ""):
        with open_(name) as conn:
            if conn.rows(HAS_DATA, None, until) if name else not published:
                conn.rows(f"SET statement_timeout = '{_PATIENCE}s'", None, until)
                _create_publication(conn, clock, until)
                _create_slot(conn, str(conn.row("SELECT current_database()", None, until)[0]), open_, until)
                published = True


def beginning(open_: Open, until: Instant) -> Published:
    """A new position for a copy to end and for its subscriptions to begin. Raises ServerError."""
    found = tuple(name for name, conn in sessions.each(open_, until) if is_published(conn, name, until))
    with open_("") as conn:
        position = lsns.parse(conn.row("SELECT pg_current_wal_insert_lsn()", None, until)[0])
        end_of_log(conn, until)  # recovery ends before the first record from there on, so there has to be one
    return Published(position, found)


def is_published(conn: Connection, database: str, until: Instant) -> bool:
    """Whether there is a slot for that database. Raises ServerError."""
    return bool(conn.rows(_SLOT, [slot_of(database)], until))


def end_of_log(conn: Connection, until: Instant) -> Lsn:
    """Flushes all commits so far, and returns the end of the WAL. Raises ServerError."""
    conn.rows(_RECORD, None, until)
    return lsns.parse(conn.row("SELECT pg_current_wal_flush_lsn()", None, until)[0])


def unpublish(open_: Open, until: Instant) -> None:
    """Removes slots and publications, also those in use. Raises ServerError."""
    for name, conn in sessions.each(open_, until):
        _drop_slot(conn, slot_of(name), until)
        conn.rows(f"DROP PUBLICATION IF EXISTS {PUBLICATION}", None, until)


def drop_physical_slots(conn: Connection, until: Instant) -> None:
    """Drops physical slots, also those in use. Raises ServerError."""
    for (slot,) in conn.rows(_PHYSICAL, None, until):
        _drop_slot(conn, str(slot), until)


def drop_unpublished(copy: Open, published: Published, until: Instant) -> None:
    """Drops a copy's tables that were made after the publication, as no change would reach them. Raises ServerError."""
    for name, conn in sessions.each(copy, until):
        repeated = name in published.databases and not conn.rows(_EXISTS, None, until)
        for (table,) in () if repeated else conn.rows(_UNPUBLISHED, None, until):
            conn.rows(f"DROP TABLE IF EXISTS {table} CASCADE", None, until)


def end_clients(conn: Connection, until: Instant) -> None:
    """Ends every session except those of agents, and waits for that: one may still commit. Raises ServerError."""
    pids = [pid for pid, _ in conn.rows(_END_CLIENTS, None, until)]
    while pids and conn.rows(_ALIVE, [pids], until):
        conn.rows("SELECT pg_sleep(0.002)", None, until)


def confirmed(conn: Connection, until: Instant) -> Lsn | None:
    """The position up to which the other server has all commits on its disk; None without a slot. Raises ServerError."""
    ((found,),) = conn.rows(_CONFIRMED, [SLOTS], until)
    return lsns.parse(found) if found else None


def _create_publication(conn: Connection, clock: Clock, until: Instant) -> None:
    """Adds one table in each transaction, so that it cannot deadlock with a client."""
    conn.rows(f"CREATE PUBLICATION {PUBLICATION}", None, until)
    tables: dict[str, bool] = dict(conn.rows(_TABLES, None, until))
    for table in filter(tables.get, tables):
        try:
            with accepting(_NO_TABLE):
                conn.rows(f"ALTER PUBLICATION {PUBLICATION} ADD TABLE ONLY {table}", None, until)
        except QueryFailed as error:
            hint = "If DDL or VACUUM holds a lock on it, try again after that."
            raise ServerError(f"the table {table} could not be published", detail=str(error), hint=hint) from error
    if keyless := {table for table, identified in tables.items() if not identified}:
        sessions.patiently(clock, partial(_require_dropped, conn, keyless, until))


def _require_dropped(conn: Connection, keyless: set[str], until: Instant) -> None:
    if left := sorted(keyless & {str(table) for (table,) in conn.rows(_UNPUBLISHED, None, until)}):
        raise ServerError("tables have no replica identity", detail=listed(left), hint="Run `pgctl upgrade --check`.")


def _create_slot(conn: Connection, database: str, open_: Open, until: Instant) -> None:
    """Waits for the open transactions, and names those that do not end."""
    while True:
        try:
            conn.rows(_CREATE, [slot_of(database)], until)
            return
        except QueryFailed as error:
            if error.sqlstate != _CANCELED:
                raise ServerError(f"no logical slot for {database}", detail=physical_slots.describe(error)) from error
        why = "and changes cannot be kept before their end"
        sessions.refuse(_OPEN, sessions.each(open_, until), until, why, seconds=_PATIENCE)


def _drop_slot(conn: Connection, slot: str, until: Instant) -> None:
    """Tries until `until`, as the slot's consumer may reconnect at once."""
    while True:
        with accepting(_IN_USE):
            conn.rows(_END_CONSUMER, [slot], until)
            conn.rows(_DROP, [slot], until)
            return
