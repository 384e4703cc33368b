"""The column option `pg_attver`, which pg_upgrade can only carry over to versions that know it.

PostgreSQL sets it on each new column from 15.20, 17.12 and the minor releases of the same date on. Reading composite values
depends on it, so it is never removed from a serving server. If the later major version does not know it, pg_upgrade fails
halfway. In that case it is removed from a copy, which is not read before it is upgraded.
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


def is_supported_by(new: Instance) -> bool:
    """Whether these binaries know the option, judged by its name in the postgres binary. Raises ServerError."""
    path = Path(programs.directory(new), new.program("postgres"))
    with explained(f'could not read "{path}"'):
        return _MARK.encode() in path.read_bytes()


def databases_with_unknown_marks(new: Instance, connect: Connect, until: Instant) -> tuple[str, ...]:
    """Returns the databases with marks that the binaries of `new` do not know. Raises ServerError."""
    if is_supported_by(new):
        return ()
    return tuple(name for name, conn in sessions.in_each_database(connect, until) if conn.row(_HAS_MARKS, None, until)[0])


def remove_from_catalogs(connect: Connect, until: Instant) -> None:
    """Removes the mark from every column of a copy. Raises ServerError."""
    for _, conn in sessions.in_each_database(connect, until):
        conn.rows(_REMOVE_MARKS, None, until)


def remove_from_dump(path: Path) -> None:
    """Turns the statements that set the mark into ones without an effect. Raises ServerError.

    A schema in the custom format is not compressed, and stays readable if each statement keeps its length.
    """
    with explained(f'could not change "{path}"', kind=ServerError):
        path.write_bytes(_SET_MARK_CLAUSE.sub(lambda found: b"RESET (x)".ljust(len(found[0])), path.read_bytes()))
