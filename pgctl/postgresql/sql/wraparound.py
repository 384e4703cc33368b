"""Reads how near the server is to wraparound, and what holds VACUUM back.

Source: PostgreSQL 15, 25.1.5 Preventing Transaction ID Wraparound Failures.
"""

from collections.abc import Sequence
from contextlib import suppress

from pgctl.model.server.serving import ID_LIMIT, WARNING_AGE, Holder, Wraparound
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_FROM_DATABASES = "FROM pg_database WHERE datconnlimit <> -2"
"""Databases that accept no connections age too. Only one whose DROP DATABASE was interrupted is ignored by the server."""
AGES = f"(SELECT json_build_array(max(age(datfrozenxid)), max(mxid_age(datminmxid))) {_FROM_DATABASES})"
"""This subquery gives the ages of the oldest transaction ID and multixact ID. It is a part of every cycle's query."""

_OLDEST_DATABASE_AND_HOLDER = f"""
SELECT (SELECT datname {_FROM_DATABASES} ORDER BY greatest(age(datfrozenxid), mxid_age(datminmxid)) DESC, datname LIMIT 1),
       coalesce(kind, ''), coalesce(name, ''), coalesce(db, '')
FROM (SELECT) one LEFT JOIN (
    SELECT 1, '{Holder.PREPARED}', gid, database::text, age(transaction) FROM pg_prepared_xacts
    UNION ALL
    SELECT 2, '{Holder.SLOT}', slot_name::text, database::text,
           greatest(age(xmin), age(catalog_xmin)) FROM pg_replication_slots
    UNION ALL
    SELECT 3, '{Holder.STANDBY}', application_name, NULL, age(backend_xmin) FROM pg_stat_replication
    UNION ALL
    SELECT CASE WHEN age(backend_xid) >= coalesce(age(backend_xmin), 0) THEN 0 ELSE 4 END, '{Holder.TRANSACTION}',
           pid::text, datname::text, greatest(age(backend_xid), age(backend_xmin))
    FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
) held (place, kind, name, db, age) ON held.age > %s
ORDER BY held.age DESC, place LIMIT 1"""
"""This finds the database with the oldest IDs, and the *holder*: what keeps VACUUM from freezing them.

Only a holder older than the parameter counts; `(SELECT) one` makes a row even if there is none. Among equal ages the lowest
`place` wins. Every snapshot is as old as the oldest transaction, so the transaction that owns the ID goes first (0), and a
session that only has a snapshot goes last (4).
"""


def read(conn: Connection, ages: Sequence[int], version: int, deadline: Instant) -> Wraparound:
    """Returns the state of wraparound for the result of `AGES`.

    The database and the holder are looked up only if the IDs are old, and are left out if that query fails.
    """
    xid_age, multixact_age = ages
    # PostgreSQL assigns no more transaction IDs once only so many are left.
    stop_margin = 3_000_000 if version >= 140000 else 1_000_000
    wraparound = Wraparound(xid_age, multixact_age, stopped=xid_age >= ID_LIMIT - stop_margin)
    if wraparound.age >= WARNING_AGE:
        min_holder_age = wraparound.age // 2  # a younger holder would still let VACUUM halve the age
        with suppress(ServerError):
            database_and_holder = conn.row(_OLDEST_DATABASE_AND_HOLDER, (min_holder_age,), deadline)
            return Wraparound(xid_age, multixact_age, wraparound.stopped, *database_and_holder)
    return wraparound
