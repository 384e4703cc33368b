"""This module handles the column option `pg_attver`, the *mark*. pg_upgrade carries it over only to versions that know it.

PostgreSQL sets the mark on each new column from 15.20, 17.12 and the minor releases of the same date on. If the later major
version does not know the mark, pg_upgrade fails halfway. Reading composite values depends on the mark, so pgctl never
removes it from a server that clients use. A live upgrade removes it from the standby's copy of the data, which nobody reads
before it is upgraded.
"""

import re
from pathlib import Path

from pgctl.postgresql import programs
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError, explained
from pgctl.primitives.units import Instant
from pgctl.upgrade.postgresql import sessions
from pgctl.upgrade.postgresql.sessions import Connect

HINT = "Upgrade live, without --in-place; or install a later minor version that knows it on every host."

_MARK = "pg_attver"
_MARKED = f"attrelid >= 16384 AND EXISTS (SELECT FROM unnest(attoptions) o WHERE starts_with(o, '{_MARK}='))"
_HAS_MARKS = f"SELECT EXISTS (SELECT FROM pg_attribute WHERE {_MARKED})"
_REMOVE_MARKS = f"""UPDATE pg_attribute
SET attoptions = nullif(ARRAY(SELECT o FROM unnest(attoptions) o WHERE NOT starts_with(o, '{_MARK}=')), '{{}}')
WHERE {_MARKED}"""
_SET_MARK_CLAUSE = re.compile(rf"SET \([^()]*{_MARK}=[^()]*\)".encode())
"""Matches the end of a statement in a dump that sets the mark, such as `SET (pg_attver=1)`."""


def is_supported_by(new: Instance) -> bool:
    """Returns whether these binaries know the mark, which is so if `postgres` contains its name. Raises ServerError."""
    path = Path(programs.directory(new), new.program("postgres"))
    with explained(f'could not read "{path}"'):
        return _MARK.encode() in path.read_bytes()


def databases_with_unknown_marks(new: Instance, connect: Connect, until: Instant) -> tuple[str, ...]:
    """Returns the databases with marks that the binaries of `new` do not know. Raises ServerError."""
    if is_supported_by(new):
        return ()
    return tuple(name for name, conn in sessions.in_each_database(connect, until) if conn.row(_HAS_MARKS, None, until)[0])


def remove_from_catalogs(connect: Connect, until: Instant) -> None:
    """Removes the mark from every column in every database. Use it only on a copy of the data. Raises ServerError."""
    for _, conn in sessions.in_each_database(connect, until):
        conn.rows(_REMOVE_MARKS, None, until)


def remove_from_dump(path: Path) -> None:
    """Replaces each clause in the dump that sets the mark by one without an effect. Raises ServerError.

    A schema-only dump in the custom format is not compressed, so it stays readable if each statement keeps its length.
    """
    with explained(f'could not change "{path}"', kind=ServerError):
        path.write_bytes(_SET_MARK_CLAUSE.sub(lambda match: b"RESET (x)".ljust(len(match[0])), path.read_bytes()))
