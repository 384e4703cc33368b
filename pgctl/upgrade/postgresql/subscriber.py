"""The subscriber's side of a live upgrade: it drops the copied subscriptions, and subscribes to the serving server.

Source: PostgreSQL 17, 29.2 Subscription, 9.28.6 Replication Management Functions, and pg_createsubscriber.
"""

from collections.abc import Callable, Iterable

from pgctl.model.values import pg_syntax
from pgctl.model.wal import lsns
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant
from pgctl.upgrade.objects import SUBSCRIPTION
from pgctl.upgrade.postgresql import publisher, sessions
from pgctl.upgrade.postgresql.publisher import SubscriptionStart
from pgctl.upgrade.postgresql.sessions import Connect

_IN_THIS_DATABASE = "FROM pg_subscription WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())"
_SUBSCRIPTIONS = f"SELECT subname {_IN_THIS_DATABASE}"
_UPGRADE_SUBSCRIPTION = f"{_SUBSCRIPTIONS} AND subname = '{SUBSCRIPTION}'"
_IS_ENABLED = f"SELECT subenabled {_IN_THIS_DATABASE} AND subname = '{SUBSCRIPTION}'"
_SUBSCRIPTION_OID = f"SELECT oid {_IN_THIS_DATABASE} AND subname = '{SUBSCRIPTION}'"
_ADVANCE_ORIGIN = f"SELECT pg_replication_origin_advance('pg_' || oid, %s::pg_lsn) FROM ({_SUBSCRIPTION_OID}) s"
"""Sets the WAL position at which the subscription begins. PostgreSQL keeps that in the replication origin `pg_<oid>`."""
_DROP_SLOTS = """SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE NOT temporary AND coalesce(database, current_database()) = current_database()"""
"""Drops this database's logical slots, and the physical slots, which belong to no database."""
_PREPARED_TRANSACTIONS = "SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = current_database()"
_WORKERS = "SELECT pid FROM pg_stat_subscription WHERE subname = %s AND pid IS NOT NULL"


def drop_inherited(connect: Connect, until: Instant) -> None:
    """Drops the slots and subscriptions that came with the copied data, without affecting the servers that use them.

    Prepared transactions are rolled back; each arrives from the serving server once it commits there. Until this has run,
    the server must have no logical replication workers. Raises ServerError.
    """
    for _, conn in sessions.in_each_database(connect, until):
        for (subscription,) in conn.rows(_SUBSCRIPTIONS, None, until):
            _drop_subscription(conn, str(subscription), until)
        conn.rows(f"DROP PUBLICATION IF EXISTS {publisher.PUBLICATION}", None, until)
        conn.rows(_DROP_SLOTS, None, until)
        for (transaction,) in conn.rows(_PREPARED_TRANSACTIONS, None, until):
            conn.rows(f"ROLLBACK PREPARED {transaction}", None, until)


def subscribe(
    connect: Connect, conninfo: Callable[[str], str], subscription_start: SubscriptionStart, until: Instant
) -> None:
    """Creates and enables a subscription in each published database, which begins at the given WAL position.

    May be repeated: a subscription then continues with the current connection string, whose password may be new. `conninfo`
    gives the connection string for a database. Raises ServerError.
    """
    for database in subscription_start.databases:
        with connect(database) as conn:
            enabled_rows = conn.rows(_IS_ENABLED, None, until)
            conn.keep_unlogged(until)  # the connection string has a password, which the server must not log
            is_subscribed = bool(enabled_rows)
            is_enabled = enabled_rows == [(True,)]
            if is_subscribed:
                conn.rows(f"ALTER SUBSCRIPTION {SUBSCRIPTION} CONNECTION %s", [conninfo(database)], until)
            else:
                conn.rows(
                    f"CREATE SUBSCRIPTION {SUBSCRIPTION} CONNECTION %s PUBLICATION {publisher.PUBLICATION} "
                    "WITH (enabled = false, create_slot = false, copy_data = false, slot_name = %s)",
                    [conninfo(database), publisher.slot_name(database)],
                    until,
                )
            if not is_enabled:
                # Only a subscription that is not running yet gets the start position. An enabled one keeps its progress.
                conn.rows(_ADVANCE_ORIGIN, [lsns.show(subscription_start.position)], until)
                conn.rows(f"ALTER SUBSCRIPTION {SUBSCRIPTION} ENABLE", None, until)


def enable_synchronous_commit(sessions: Iterable[Connection], until: Instant) -> None:
    """Makes the subscriptions flush and confirm each transaction at once, so that the wait for the last one is short.

    Call it only near the end, as it costs more than the usual delay of up to wal_writer_delay. Raises ServerError.
    """
    for conn in sessions:
        conn.rows(f"ALTER SUBSCRIPTION {SUBSCRIPTION} SET (synchronous_commit = 'local')", None, until)


def apply_workers(conn: Connection, until: Instant) -> frozenset[int]:
    """Returns the pids of the apply workers, one for each database. Raises ServerError.

    A worker that fails is restarted every few seconds, with another pid.
    """
    return frozenset(pid for (pid,) in conn.rows(_WORKERS, [SUBSCRIPTION], until))


def has_subscription(conn: Connection, until: Instant) -> bool:
    """Whether any database has the subscription. Raises ServerError."""
    return bool(conn.rows("SELECT 1 FROM pg_subscription WHERE subname = %s", [SUBSCRIPTION], until))


def unsubscribe(conn: Connection, until: Instant) -> None:
    """Ends the subscription in this database. The slot on the other server stays. Raises ServerError."""
    if conn.rows(_UPGRADE_SUBSCRIPTION, None, until):
        _drop_subscription(conn, SUBSCRIPTION, until)


def _drop_subscription(conn: Connection, subscription: str, until: Instant) -> None:
    """Drops the subscription without its slot, which PostgreSQL would otherwise drop on the publisher."""
    name = pg_syntax.quoted(subscription)
    for statement in (f"ALTER SUBSCRIPTION {name} DISABLE", f"ALTER SUBSCRIPTION {name} SET (slot_name = NONE)"):
        conn.rows(statement, None, until)
    conn.rows(f"DROP SUBSCRIPTION {name}", None, until)
