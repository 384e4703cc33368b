"""This module compares a table on two servers: a small one in full, a large one by its latest rows and its row count.

`serving` is a session on the primary that clients use, and `following` one on its subscriber.

Counting a large table takes too long for clients to wait, so it is counted while they still write. The two counts may then
differ by the number of rows that were inserted or deleted in between. That number comes from the cumulative statistics.
Sessions report those with a delay, so it may also include the writes of the moments before.
"""

from collections.abc import Callable
from typing import NamedTuple

from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant, Seconds

_SMALL_TABLE_BYTES = 1024**2
"""Bytes up to which a table is compared as a whole."""
_SAMPLE_ROWS = 1000
"""So many of a large table's latest rows are compared. The latest rows are those with the highest primary keys."""
_STATISTICS_DELAY = 2.0
"""Seconds until the statistics include all writes, as sessions report them with a delay."""
_POLL_INTERVAL = Seconds(0.1)
DIGEST = "SELECT count(*), sum(hashtextextended(ROW(t.*)::text, 0)) FROM {} t"
"""Returns a digest of all rows of a relation. It says `ROW(t.*)`, as a bare `t` would mean a column of that name."""

_TABLES = """
SELECT c.oid::regclass::text, pg_relation_size(c.oid),
       (SELECT string_agg(quote_ident(a.attname) || ' DESC', ', ' ORDER BY array_position(i.indkey::int2[], a.attnum))
        FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey)
        WHERE i.indrelid = c.oid AND i.indisprimary)
FROM pg_class c WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384
  AND c.relnamespace <> 'information_schema'::regnamespace
ORDER BY c.oid"""
"""Returns the fields of `Table` for each of the users' permanent tables."""

_ROWS_WRITTEN = """
SELECT CASE WHEN current_setting('track_counts')::bool
            THEN pg_stat_get_tuples_inserted(c) + pg_stat_get_tuples_deleted(c) END FROM (SELECT %s::regclass AS c) x"""
"""Returns the sum of a table's inserted and deleted rows; NULL if the server keeps no statistics."""


class Table(NamedTuple):
    """This is a table to compare, with its size."""

    name: str
    bytes: int
    latest_first: str
    """The ORDER BY list that sorts the table by its primary key, descending; empty without a primary key."""

    @property
    def is_large(self) -> bool:
        """Whether reading the whole table would take long."""
        return self.bytes > _SMALL_TABLE_BYTES


def tables(conn: Connection, until: Instant) -> tuple[Table, ...]:
    """Returns all tables whose changes are replicated. Raises ServerError."""
    return tuple(Table(name, size, latest_first or "") for name, size, latest_first in conn.rows(_TABLES, None, until))


def digest(conn: Connection, table: Table, until: Instant) -> tuple[object, ...]:
    """Returns a value that is equal for equal rows in any order. Takes some milliseconds. Raises ServerError.

    Of a large table it covers only the latest rows, and none if the table has no primary key.
    """
    relation = f"ONLY {table.name}"
    if table.is_large:
        if not table.latest_first:
            return ()
        relation = f"(SELECT * FROM {relation} ORDER BY {table.latest_first} LIMIT {_SAMPLE_ROWS})"
    return conn.row(DIGEST.format(relation), None, until)


def row_counts_agree(
    serving: Connection,
    following: Connection,
    table: Table,
    clock: Clock,
    wait_for_changes: Callable[[], None],
    until: Instant,
) -> bool:
    """Whether both servers have the same row count, apart from the rows that clients write meanwhile.

    Reads the whole table. `wait_for_changes` returns once `following` has all that is committed by then. Raises ServerError.
    """
    written_before = _rows_written(serving, table, until)
    if written_before is None:  # without statistics any difference may be due to writes
        return True
    serving_count = _count_rows(serving, table, until)
    wait_for_changes()
    difference = abs(serving_count - _count_rows(following, table, until))
    deadline = clock.now() + _STATISTICS_DELAY
    # Wait until the statistics show enough inserts and deletes to explain the difference.
    while True:
        written_meanwhile = (_rows_written(serving, table, until) or 0) - written_before
        if difference <= written_meanwhile:
            return True
        if clock.now() > deadline:
            return False
        clock.sleep(_POLL_INTERVAL)


def _count_rows(conn: Connection, table: Table, until: Instant) -> int:
    return int(conn.row(f"SELECT count(*) FROM ONLY {table.name}", None, until)[0])


def _rows_written(conn: Connection, table: Table, until: Instant) -> int | None:
    """Returns how many rows clients have inserted and deleted so far; None if track_counts is off."""
    count = conn.row(_ROWS_WRITTEN, [table.name], until)[0]
    return None if count is None else int(count)


def differing_tables(
    serving: Connection, following: Connection, candidates: tuple[Table, ...], until: Instant
) -> tuple[Table, ...]:
    """Returns those of `candidates` whose digests differ between the two servers. Raises ServerError."""
    return tuple(table for table in candidates if digest(serving, table, until) != digest(following, table, until))
