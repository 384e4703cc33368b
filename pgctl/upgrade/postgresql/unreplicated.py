"""This module copies what logical replication omits: passwords, transaction ids and sequences.

It is used for both the upgrade and the rollback. `serving` holds a session in each database of the primary that clients use.
`following` holds the same for the subscriber, which is about to become the primary.
"""

from collections.abc import Mapping

from pgctl.model.values.pg_syntax import quoted
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant
from pgctl.upgrade.objects import USER_TABLES
from pgctl.upgrade.postgresql import publisher

Sessions = Mapping[str, Connection]
"""Database → a session in it."""


def copy_all_but_sequences(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Copies passwords and transaction ids. A call while clients write leaves little to the last one. Raises ServerError."""
    copy_passwords(serving, following, until)
    _advance_transaction_ids(serving, following, until)


def _any_session(sessions: Sessions) -> Connection:
    """Returns one of a server's sessions, for what is the same in all its databases."""
    (first_session, *_) = sessions.values()
    return first_session


_PASSWORDS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolname !~ '^pg_'"


def copy_passwords(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Copies the password hashes that differ. Any other change of a role counts as a schema change."""
    source = _any_session(serving)
    target = _any_session(following)
    target_hashes: dict[str, str | None] = dict(target.rows(_PASSWORDS, None, until))
    changed_hashes = {
        role: password_hash
        for role, password_hash in source.rows(_PASSWORDS, None, until)
        if role in target_hashes and target_hashes[role] != password_hash
    }
    if changed_hashes:
        target.keep_unlogged(until)  # the hashes must not appear in the server log
    for role, password_hash in changed_hashes.items():
        target.rows(f"ALTER ROLE {_escape_percent(quoted(role))} PASSWORD %s", [password_hash], until)


_SPARE_XIDS = 1000
"""The following server gets ahead by so many transaction ids, because the serving one uses some more until it stops."""
_XIDS_PER_STATEMENT = 100_000
_CONSUME_XIDS = "DO $$ BEGIN FOR i IN 1..{} LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$"


def _advance_transaction_ids(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Consumes transaction ids on the following server until it is ahead of the serving one.

    Otherwise programs that track changes by `xid8` would miss the changes that follow the handover.
    """
    source = _any_session(serving)
    target = _any_session(following)
    goal_xid = publisher.next_xid(source, until) + _SPARE_XIDS
    # Each id takes a commit, and those need not wait for the disk.
    target.rows("SET synchronous_commit = off", None, until)
    while (missing_xids := goal_xid - publisher.next_xid(target, until)) > 0:
        target.rows(_CONSUME_XIDS.format(min(missing_xids, _XIDS_PER_STATEMENT)), None, until)
    target.rows("SET synchronous_commit = local", None, until)


_SEQUENCES = """
SELECT oid::regclass::text, quote_literal(oid::regclass::text) FROM pg_class
WHERE relkind = 'S' AND relpersistence <> 't' ORDER BY oid"""
_SET_SEQUENCES = """SELECT setval(seqrelid, value, called)
FROM unnest(%s::text[], %s::bigint[], %s::boolean[]) s(name, value, called) JOIN pg_sequence ON seqrelid = to_regclass(name)
WHERE value BETWEEN seqmin AND seqmax AND (NOT called OR value IS DISTINCT FROM pg_sequence_last_value(seqrelid))"""
"""Sets the sequences that differ. One that was created or altered on the serving server alone does not stop the others."""
_SEQUENCES_PER_QUERY = 500


def sequence_values(session: Connection, until: Instant) -> list[tuple[object, ...]]:
    """Returns the name, last_value and is_called of each sequence in the database."""
    names = session.rows(_SEQUENCES, None, until)
    values: list[tuple[object, ...]] = []
    for offset in range(0, len(names), _SEQUENCES_PER_QUERY):
        batch = names[offset : offset + _SEQUENCES_PER_QUERY]
        values += session.rows(
            " UNION ALL ".join(f"SELECT {literal}, last_value, is_called FROM {name}" for name, literal in batch),
            None,
            until,
        )
    return values


def copy_sequences(serving: Sessions, following: Sessions, until: Instant) -> None:
    """Sets each sequence of the following server to its value on the serving one."""
    for database, session in following.items():
        if values := sequence_values(serving[database], until):
            # The statement takes three arrays: the names, the values, and is_called.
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
"""Returns each sequence, the table and the integer column that use it, and whether the sequence ascends.

A column uses a sequence if it owns it (serial and identity columns), or if its default depends on it. These are the two
halves of the UNION.
"""
_ADVANCE_SEQUENCE = """SELECT setval(seqrelid, used) \
FROM pg_sequence, {sequence} s, (SELECT {aggregate}({column}) AS used FROM {table}) t
WHERE seqrelid = %s::regclass AND used BETWEEN seqmin AND seqmax AND used {comparison} last_value"""
"""Sets the sequence to the furthest value in the column, if that is within its bounds and not behind its last value."""

_SKIP_VALUES = """SELECT setval(seqrelid, (last_value + seqincrement * least(100000, div(remaining, 100)))::bigint)
FROM pg_sequence, {sequence} s,
  div(CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END::numeric - last_value, seqincrement) remaining
WHERE seqrelid = {literal}::regclass"""
"""Skips far more values than clients use between two copies, but at most a hundredth of those that are left."""


def advance_sequences(session: Connection, until: Instant) -> None:
    """Moves each sequence past the values in the columns that use it, and past those drawn since it was last copied.

    This takes the place of `copy_sequences` when the serving server is lost.
    """
    for sequence, table, column, is_ascending in session.rows(_COLUMNS_WITH_SEQUENCES, None, until):
        statement = _ADVANCE_SEQUENCE.format(
            sequence=_escape_percent(sequence),
            table=_escape_percent(table),
            column=_escape_percent(column),
            aggregate="max" if is_ascending else "min",
            comparison=">=" if is_ascending else "<=",
        )
        session.rows(statement, [sequence], until)
    for sequence, literal in session.rows(_SEQUENCES, None, until):
        session.rows(_SKIP_VALUES.format(sequence=sequence, literal=literal), None, until)


def _escape_percent(name: str) -> str:
    """Doubles each % in a name, as a statement with parameters needs it."""
    return name.replace("%", "%%")


_UNLOGGED = f"SELECT string_agg('ONLY ' || c.oid::regclass, ', ') {USER_TABLES.format('u')}"


def empty_unlogged(session: Connection, until: Instant) -> None:
    """Empties the unlogged tables of a former primary, which still have the rows from when it stopped serving."""
    if tables := session.row(_UNLOGGED, None, until)[0]:
        session.rows(f"TRUNCATE {tables}", None, until)
