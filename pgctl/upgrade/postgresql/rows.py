"""This module compares all rows of a table on two servers while clients write, and copies those of a materialized view.

`serving` is a session on the primary that clients use, and `following` one in the same database of its subscriber.

Invariant. A table that was found equal stays equal for as long as its *stamp* is the same.

Proof. Logical replication applies each later change to the same row, with two exceptions, and the stamp changes with both.
A statement may rewrite or redirect rows without replicating that, as ALTER COLUMN TYPE and RENAME do. It then writes a row
of the catalogs, whose new xmin remains even if the statement is undone. And without a key the subscriber may take a row for
another that is equal but not identical, as with citext. The stamp of such a table counts its updates and deletes.

Source: PostgreSQL 17, 13.3 Explicit Locking, and 29.8 Logical Replication, Restrictions.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from pgctl.postgresql.sql.connection import Connection, QueryFailed
from pgctl.primitives.units import Instant
from pgctl.upgrade.objects import HAS_KEY, IS_USER_RELATION, QUALIFIED_NAME
from pgctl.upgrade.postgresql.publisher import PUBLICATION

_LOCK_NOT_AVAILABLE = ("55P03", "40P01")
_ROWS_PER_FETCH = 1000

_IS_COMPARED = f"c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND {IS_USER_RELATION}"
_RELATIONS = f"""
SELECT {QUALIFIED_NAME}, c.relkind = 'm', pg_table_size(c.oid), (
  SELECT coalesce(string_agg(format(CASE atttypid WHEN 'pg_lsn'::regtype THEN $$t.%I - '0/0'$$ ELSE 't.%I' END, attname),
    ', ' ORDER BY attnum), '') FROM pg_attribute
  WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND (attgenerated = '' OR atttypid <> 'tsvector'::regtype)), (
  SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
  WHERE attrelid = c.oid AND NOT attisdropped AND attgenerated <> '' AND atttypid <> 'tsvector'::regtype)
FROM pg_class c WHERE {_IS_COMPARED} ORDER BY c.oid"""
"""Returns the fields of `Relation`. A generated tsvector is left out: each version computes it for its own text search.

A pg_lsn is compared as a number, because version 19 prints it with more digits.
"""
_STAMPS = f"""
WITH written (relation, xid) AS (
  SELECT attrelid, xmin FROM pg_attribute WHERE attrelid >= 16384 AND attnum > 0
  UNION ALL SELECT adrelid, xmin FROM pg_attrdef
  UNION ALL SELECT adrelid, p.xmin FROM pg_attrdef f JOIN pg_depend ON (classid, objid) = (f.tableoid, f.oid)
    JOIN pg_proc p ON (refclassid, refobjid) = (p.tableoid, p.oid)
    JOIN pg_attribute ON (attrelid, attnum, attgenerated) = (adrelid, adnum, 's')
  UNION ALL SELECT typrelid, xmin FROM pg_type WHERE typrelid >= 16384
  UNION ALL SELECT attrelid, e.xmin FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
    JOIN pg_enum e ON enumtypid = coalesce(nullif(typelem, 0), nullif(typbasetype, 0), t.oid)
  UNION ALL SELECT c.oid, n.xmin FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  UNION ALL SELECT oid, xmin FROM pg_class WHERE relkind = 'm')
SELECT {QUALIFIED_NAME}, w.xids,
  coalesce(w.age < (SELECT age(xmin) FROM pg_publication WHERE pubname = '{PUBLICATION}'), true),
  CASE WHEN c.relkind = 'm' OR {HAS_KEY} OR NOT EXISTS (
      SELECT FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_collation l ON l.oid = a.attcollation
      WHERE a.attrelid = c.oid AND (t.oid >= 16384 AND t.typtype <> 'e' OR NOT l.collisdeterministic
        OR a.atttypmod < 0 AND ltrim(t.typname, '_') IN ('interval', 'numeric', 'bpchar', 'jsonb'))) THEN ''
    WHEN current_setting('track_counts')::bool
    THEN (pg_stat_get_tuples_updated(c.oid) + pg_stat_get_tuples_deleted(c.oid))::text ELSE clock_timestamp()::text END
FROM pg_class c JOIN (
  SELECT relation, sum(xid::text::bigint) AS xids, min(age(xid)) FILTER (WHERE age(xid) >= 0) AS age FROM written GROUP BY 1
) w ON w.relation = c.oid WHERE {_IS_COMPARED}"""
"""Returns each relation's name, and the fields of its `Stamp`.

A rename writes the table's row in pg_type. Its row in pg_class does not count, as TRUNCATE and VACUUM FULL write that too.
Only a materialized view's does, because every REFRESH writes it.
A known weakness: before version 15 the statistics may lack the last half second.
"""
_HAS_LONG_WRITER = """SELECT EXISTS (SELECT FROM pg_locks l LEFT JOIN pg_stat_activity a USING (pid)
WHERE l.relation = %s::regclass AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND l.mode = 'RowExclusiveLock' AND (l.pid IS NULL OR a.xact_start < now() - %s * interval '1 s'))"""
_HOLD_SETTINGS = "SET LOCAL deadlock_timeout = '20ms'; SET LOCAL idle_in_transaction_session_timeout = '10s'"
"""Autovacuum gives up its lock after deadlock_timeout. The last setting frees the writers if the agent hangs."""
_AS_TEXT = "SET LOCAL extra_float_digits = 3; SET LOCAL timezone = 'UTC'; SET LOCAL bytea_output = hex"
"""With these settings a value has all its digits, and reads the same on both servers."""
_SET_KIND = "UPDATE pg_class SET relkind = %s, relhasrules = %s, relispopulated = true WHERE oid = %s::regclass"


class Relation(NamedTuple):
    """This is a permanent table or a materialized view."""

    name: str
    is_view: bool
    bytes: int
    columns: str
    """The columns that are compared, as a list for SQL in which the relation is called `t`."""
    generated_columns: str | None = None
    """The names of those among them that each server computes itself, as a list for a message."""


class Stamp(NamedTuple):
    """This value changes whenever a relation may have got rows that replication does not give the subscriber."""

    catalog_xids: int
    is_altered: bool
    """Whether a statement has written one of its catalog rows since the publication was created."""
    ambiguous_changes: str
    """For a table in which the subscriber may mistake a row: a value that changes with each update and delete."""


def relations(conn: Connection, until: Instant) -> tuple[Relation, ...]:
    """Returns the relations of the session's database. Raises ServerError."""
    return tuple(Relation(*row) for row in conn.rows(_RELATIONS, None, until))


def stamps(conn: Connection, until: Instant) -> dict[str, Stamp]:
    """Returns the stamp of each relation in the session's database. It waits for no table's lock. Raises ServerError."""
    return {name: Stamp(*fields) for name, *fields in conn.rows(_STAMPS, None, until)}


def digest(conn: Connection, relation: Relation, until: Instant) -> tuple[object, ...]:
    """Returns a value that is equal for equal rows in any order; empty for a view without data. Raises ServerError."""
    if relation.is_view and not _is_populated(conn, relation, until):
        return ()
    query = f"SELECT count(*), sum(hashtextextended(ROW({relation.columns})::text, 0)) FROM ONLY {relation.name} t"
    return conn.row(f"{_AS_TEXT}; {query}", None, until)


def compare_at_matching_points(
    serving: Connection,
    following: Connection,
    table: Relation,
    catch_up: Callable[[float | None], bool],
    hold_for: float,
    until: Instant,
) -> bool | None:
    """Returns whether both servers have the same rows; None if writes may explain a difference. Raises ServerError.

    The table's writers wait while both sessions take a snapshot, but not while the rows are read: at most `hold_for`
    seconds for its open transactions, and as long again for the subscriber. `catch_up` waits for at most so many seconds
    until the subscriber has all that is committed by then, and returns whether it has.
    """
    catch_up(None)
    has_long_writer = serving.row(_HAS_LONG_WRITER, [table.name, hold_for], until)[0]  # others would queue behind it in vain
    with _transaction(serving, until), _transaction(following, until):
        # TRUNCATE would empty the table for an older snapshot too, so each session locks it before its first query.
        keep_table = f"LOCK ONLY {table.name} IN ACCESS SHARE MODE"
        serving.rows(f"{keep_table}; SAVEPOINT unlocked", None, until)
        is_matching = not has_long_writer and _hold_writers(serving, table, hold_for, until) and catch_up(hold_for)
        if is_matching:
            following.rows(f"{keep_table}; SELECT", None, until)
        serving.rows("ROLLBACK TO unlocked; SELECT", None, until)
        if not is_matching:  # equal rows are a proof all the same
            catch_up(None)
            following.rows(f"{keep_table}; SELECT", None, until)
        if digest(serving, table, until) == digest(following, table, until):
            return True
    return False if is_matching else None


def copy_view(serving: Connection, following: Connection, view: Relation, until: Instant) -> None:
    """Gives the subscriber's materialized view the rows of the serving server's. Raises ServerError.

    REFRESH would compute other rows: from later data, in another time zone, or from an unlogged table that is empty there.
    No statement inserts into such a view, so for the length of one transaction the catalog calls it a table. That is safe,
    because both are stored alike, the REFRESH locks out all others until the end, and an error or a crash undoes it all.
    """
    name = view.name.replace("%", "%%")
    with _transaction(serving, until, "READ COMMITTED"), _transaction(following, until, "READ COMMITTED"):
        following.rows(f"REFRESH MATERIALIZED VIEW {view.name} WITH NO DATA", None, until)
        if not _is_populated(serving, view, until):
            return
        following.rows(_SET_KIND, ["r", False, view.name], until)
        serving.rows(f"{_AS_TEXT}; DECLARE copied CURSOR FOR SELECT ROW(t.*)::text FROM {view.name} t", None, until)
        while batch := [text for (text,) in serving.rows(f"FETCH {_ROWS_PER_FETCH} FROM copied", None, until)]:
            following.rows(f"INSERT INTO {name} SELECT * FROM unnest(%s::text[]::{name}[])", [batch], until)
        following.rows(_SET_KIND, ["m", True, view.name], until)


def _is_populated(conn: Connection, view: Relation, until: Instant) -> bool:
    return bool(conn.row("SELECT relispopulated FROM pg_class WHERE oid = %s::regclass", [view.name], until)[0])


def _hold_writers(conn: Connection, table: Relation, seconds: float, until: Instant) -> bool:
    """Locks the table against writes and takes the transaction's snapshot. Returns False if a writer keeps it too long."""
    try:
        settings = f"SET LOCAL lock_timeout = '{seconds}s'; {_HOLD_SETTINGS}"
        conn.rows(f"{settings}; LOCK ONLY {table.name} IN SHARE MODE; SELECT", None, until)
    except QueryFailed as error:
        if error.sqlstate not in _LOCK_NOT_AVAILABLE:
            raise
        return False
    return True


@contextmanager
def _transaction(conn: Connection, until: Instant, isolation: str = "REPEATABLE READ") -> Iterator[None]:
    """Runs the block in a transaction, which is rolled back after an error."""
    conn.rows(f"BEGIN ISOLATION LEVEL {isolation}", None, until)
    ending = "ROLLBACK"
    try:
        yield
        ending = "COMMIT"
    finally:
        if not conn.closed:
            conn.rows(ending, None, until)
