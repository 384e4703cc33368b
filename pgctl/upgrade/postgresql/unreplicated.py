"""Copies what logical replication does not: passwords, transaction ids, sequences, and the content of materialized views.

It serves both the upgrade and the rollback. `serving` holds a session for each database of the serving server, and
`following` the same for the subscriber that will be the primary.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.values.pg_syntax import quoted
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.objects import USER_TABLES
from pgctl.upgrade.postgresql import rows
from pgctl.upgrade.postgresql.rows import Table

Sessions = Mapping[str, Connection]


class ViewStamp(NamedTuple):
    """A value that changes with each refresh of a view, which makes a new file or, with CONCURRENTLY, changes rows."""

    populated: bool
    file: int
    changes: int
    rows: tuple[object, ...]
    """A digest of a small view."""


ViewStamps = Mapping[str, Mapping[str, ViewStamp]]
"""The materialized views of each database."""


def copy_while_writable(serving: Sessions, following: Sessions, until: Instant) -> ViewStamps:
    """Does the slow part while clients still write. Pass its result to `copy_after_writes_stop`. Raises ServerError."""
    _copy_passwords(serving, following, until)
    views = _refresh_differing_views(serving, following, until)
    _advance_transaction_ids(serving, following, until)
    return views


def copy_after_writes_stop(serving: Sessions, following: Sessions, until: Instant, views: ViewStamps) -> None:
    """Carries over the rest, once writes have stopped and the following server has all rows. Raises ServerError."""
    _copy_passwords(serving, following, until)
    for database, session in following.items():
        for name, stamp in _view_stamps(serving[database], until).items():
            if views[database].get(name) != stamp:
                _refresh_view(session, name, stamp.populated, until)
    copy_sequences(serving, following, until)
    _advance_transaction_ids(serving, following, until)


_PASSWORDS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolname !~ '^pg_'"


def _copy_passwords(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Copies the stored hashes. Other changes of roles are schema changes."""
    (source, *_) = serving.values()
    (target, *_) = following.values()
    known: dict[str, str | None] = dict(target.rows(_PASSWORDS, None, until))
    changed = {name: stored for name, stored in source.rows(_PASSWORDS, None, until) if known.get(name, stored) != stored}
    if changed:
        target.keep_unlogged(until)
    for name, stored in changed.items():
        target.rows(f"ALTER ROLE {quoted(name).replace('%', '%%')} PASSWORD %s", [stored], until)


_NEXT_XID = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint"
_SPARE_XIDS = 1000
"""Transaction ids for what the serving server does until it has stopped."""
_XIDS_PER_STATEMENT = 100_000
_CONSUME_XIDS = "DO $$ BEGIN FOR i IN 1..{} LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$"


def _advance_transaction_ids(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Advances transaction ids past the serving server's, or programs that track changes by `xid8` would miss new ones."""
    (source, *_) = serving.values()
    (target, *_) = following.values()
    goal = int(source.row(_NEXT_XID, None, until)[0]) + _SPARE_XIDS
    target.rows("SET synchronous_commit = off", None, until)
    while (missing := goal - int(target.row(_NEXT_XID, None, until)[0])) > 0:
        target.rows(_CONSUME_XIDS.format(min(missing, _XIDS_PER_STATEMENT)), None, until)
    target.rows("SET synchronous_commit = local", None, until)


_SEQUENCES = """
SELECT oid::regclass::text, quote_literal(oid::regclass::text) FROM pg_class
WHERE relkind = 'S' AND relpersistence <> 't' ORDER BY oid"""
_SET_SEQUENCES = """SELECT setval(name::regclass, value, called)
FROM unnest(%s::text[], %s::bigint[], %s::boolean[]) s(name, value, called)"""
_SEQUENCES_PER_QUERY = 500


def sequence_values(session: Connection, until: Instant) -> list[tuple[object, ...]]:
    """Returns the name, last_value and is_called of each sequence in the database."""
    names = session.rows(_SEQUENCES, None, until)
    values = list[tuple[object, ...]]()
    for begin in range(0, len(names), _SEQUENCES_PER_QUERY):
        batch = names[begin : begin + _SEQUENCES_PER_QUERY]
        values += session.rows(
            " UNION ALL ".join(f"SELECT {literal}, last_value, is_called FROM {name}" for name, literal in batch),
            None,
            until,
        )
    return values


def copy_sequences(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Sets each sequence of the following server to its value on the serving one."""
    for name, session in following.items():
        if values := sequence_values(serving[name], until):
            session.rows(_SET_SEQUENCES, [list(column) for column in zip(*values, strict=True)], until)


_COLUMNS_WITH_SEQUENCES = """
SELECT s.seqrelid::regclass::text, a.attrelid::regclass::text, quote_ident(a.attname), s.seqincrement > 0
FROM pg_sequence s JOIN (
  SELECT objid, refobjid, refobjsubid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype IN ('a', 'i')
  UNION SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef f ON (classid, objid) = (f.tableoid, f.oid)
) u(sequence, relation, number) ON u.sequence = s.seqrelid
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (u.relation, u.number) JOIN pg_class c ON c.oid = a.attrelid
WHERE a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) AND c.relkind IN ('r', 'p')
  AND c.relpersistence = 'p' AND NOT s.seqcycle"""
_ADVANCE_SEQUENCE = """SELECT setval(seqrelid, used) FROM pg_sequence, {0} s, (SELECT {3}({2}) AS used FROM {1}) t
WHERE seqrelid = %s::regclass AND used BETWEEN seqmin AND seqmax AND used {4} last_value"""


def advance_sequences(session: Connection, until: Instant) -> None:
    """Moves each sequence past the values in the columns that use it, for when the serving server cannot be asked."""
    for *names, ascending in session.rows(_COLUMNS_WITH_SEQUENCES, None, until):
        sequence, table, column = (name.replace("%", "%%") for name in names)
        aggregate, comparison = ("max", ">=") if ascending else ("min", "<=")
        session.rows(_ADVANCE_SEQUENCE.format(sequence, table, column, aggregate, comparison), names[:1], until)


_UNLOGGED = f"SELECT string_agg('ONLY ' || c.oid::regclass, ', ') {USER_TABLES.format('u')}"


def empty_unlogged(session: Connection, until: Instant) -> None:
    """Empties the unlogged tables of a former primary, which still have the rows from when it stopped serving."""
    if tables := session.row(_UNLOGGED, None, until)[0]:
        session.rows(f"TRUNCATE {tables}", None, until)


_VIEWS = """
SELECT oid::regclass::text, pg_relation_size(oid), relispopulated, pg_relation_filenode(oid),
       pg_stat_get_tuples_inserted(oid) + pg_stat_get_tuples_updated(oid) + pg_stat_get_tuples_deleted(oid)
FROM pg_class WHERE relkind = 'm' ORDER BY oid"""


def _refresh_differing_views(serving: Sessions, following: Sessions, until: Instant) -> ViewStamps:
    """Compares all materialized views in full, and refreshes those that differ.

    Returns the stamps that the serving server's views had before the comparison.
    """
    serving_stamps = {name: _view_stamps(serving[name], until) for name in following}
    for database, session in following.items():
        following_stamps = _view_stamps(session, until)
        for name, stamp in serving_stamps[database].items():
            is_same = name in following_stamps and following_stamps[name].populated == stamp.populated
            if is_same and stamp.populated:
                digest_query = rows.DIGEST.format(name)
                is_same = serving[database].row(digest_query, None, until) == session.row(digest_query, None, until)
            if not is_same:
                _refresh_view(session, name, stamp.populated, until)
    return serving_stamps


def _view_stamps(conn: Connection, until: Instant) -> dict[str, ViewStamp]:
    stamps = {}
    for name, size, populated, file, changes in conn.rows(_VIEWS, None, until):
        content = rows.digest(conn, Table(name, size, ""), until) if populated else ()
        stamps[str(name)] = ViewStamp(populated, file, changes, content)
    return stamps


def _refresh_view(conn: Connection, name: str, populated: bool, until: Instant) -> None:
    try:
        conn.rows(f"REFRESH MATERIALIZED VIEW {name} WITH {'' if populated else 'NO '}DATA", None, until)
    except ServerError as error:
        what = f"the new content of the materialized view {name} could not be carried over"
        raise ServerError(what, detail=str(error), hint="Do not refresh it during the upgrade; then try again.") from error
