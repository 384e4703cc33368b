"""Runs *trials*: it tries now what this member would have to do after a change of primary, to find failures in advance.

It opens each database, a replication connection, and pg_rewind's session. No trial writes anything, or loads a library.

Each function returns what has failed. It raises ServerError if the outcome is unknown, because the server is busy, or is
starting or stopping.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server import own_sessions
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.model.server.server_config import Upstream
from pgctl.postgresql import version
from pgctl.postgresql.config import requirements
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, observations, roles
from pgctl.postgresql.sql.connection import Connection, NoAnswer, QueryFailed, SessionRefused
from pgctl.primitives import net
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

_LOGIN_TIMEOUT = Seconds(2.0)
_TOO_MANY_CONNECTIONS = "53300"
_TRANSIENT = ("57", "40", "55P03", "53")
"""SQLSTATEs: the server starts or stops, or a query was cancelled, met recovery or a lock, or ran out of resources."""
_DATABASE_GONE = ("3D000", "55000")
"""SQLSTATEs: the database has just been dropped or closed."""
_READ_ONLY = "25006"
_LOGIN_REFUSED = "28000"
_ONLY_AGENT_AFFECTED = ("28", "42501", "0A000", "22021", "22P05", _READ_ONLY)
"""SQLSTATEs that say nothing of other clients: the agent's role is kept out, or names cannot be converted to UTF-8."""
_DATABASE_TIMEOUT = Seconds(10.0)
_MAX_LIBRARIES = 200
_LIBRARIES = f"""
SELECT probin FROM pg_proc WHERE oid >= 16384 AND prolang = (SELECT oid FROM pg_language WHERE lanname = 'c')
UNION SELECT plugin::text FROM pg_replication_slots WHERE database = current_database()
ORDER BY 1 LIMIT {_MAX_LIBRARIES}"""
"""This lists the libraries that a database needs: those of C functions that are not built in, and its slots' plugins."""
_LIBRARY_PATHS = "SELECT setting, current_setting('dynamic_library_path') FROM pg_config WHERE name = 'PKGLIBDIR'"
_EXPIRED_ROLES = "SELECT rolname FROM pg_roles WHERE rolvaliduntil < now() AND rolname = ANY (%s)"


class TriedDatabase(NamedTuple):
    """This is the result of the trial of one database."""

    report: MemberReport | None = None
    """This is what `observations.read_database` reads, or None if the database cannot be read."""
    failures: tuple[FailedTrial, ...] = ()
    libraries: tuple[str, ...] = ()


def try_database(instance: Instance, name: str, session: Connection | None = None) -> TriedDatabase:
    """Opens a session in a database, unless the caller passes one, and checks that the libraries it needs are installed."""
    deadline = instance.after(_DATABASE_TIMEOUT)
    try:
        with ExitStack() as stack:
            conn = session or stack.enter_context(
                connection.local(instance, "inspection", deadline, database=name, timeout=_DATABASE_TIMEOUT)
            )
            report = observations.read_database(conn, deadline)
            libraries = tuple(str(library) for (library,) in conn.rows(_LIBRARIES, None, deadline))
            return TriedDatabase(report, tuple(_missing_libraries(conn, name, libraries, deadline)), libraries)
    except (SessionRefused, QueryFailed) as error:
        if error.sqlstate.startswith(_DATABASE_GONE):
            return TriedDatabase()
        if error.sqlstate.startswith(_TRANSIENT):
            raise
        # If only the agent is kept out, the database may be fine for clients, so the trial counts as skipped.
        trial = Trial.SKIPPED if error.sqlstate.startswith(_ONLY_AGENT_AFFECTED) else Trial.DATABASE
        failure = FailedTrial(trial, target=name, message=_error_text(error), sqlstate=error.sqlstate)
        return TriedDatabase(failures=(failure,))


def _missing_libraries(
    conn: Connection, database: str, libraries: Sequence[str], deadline: Instant
) -> Iterator[FailedTrial]:
    """Yields a failure for each library that the database needs, and that is not installed on this host."""
    if not libraries:
        return
    library_dir, path = conn.row(_LIBRARY_PATHS, None, deadline)
    searches_path = version.major_of(conn.server_version) >= version.LIBDIR_IS_SEARCHED
    for library in libraries:
        # Newer servers look for `$libdir/NAME` in all of dynamic_library_path.
        name = library.removeprefix("$libdir/") if searches_path and library.count("/") == 1 else library
        if not requirements.is_installed(name, path.split(":"), library_dir):
            expected_at = Path(library.replace("$libdir", library_dir)) if "/" in name else f"{name} in {path}"
            yield FailedTrial(
                Trial.LIBRARY, library, f'the database "{database}" needs it, and there is no file {expected_at}'
            )


def try_replication(instance: Instance, upstream: Upstream) -> FailedTrial | None:
    """Opens a replication connection to another member, and closes it at once."""
    try:
        connection.remote_replication(instance, upstream, instance.after(_LOGIN_TIMEOUT)).close()
    except ServerError as error:
        # "Too many connections" is transient for a normal session. Here it means that max_wal_senders is reached.
        lacks_wal_sender = _sqlstate(error) == _TOO_MANY_CONNECTIONS
        if not _is_lasting_failure(error, upstream) and not lacks_wal_sender:
            raise
        return _login_failure(Trial.REPLICATION, upstream, instance.section.replication.username, error)
    return None


def try_rewind(instance: Instance, upstream: Upstream) -> FailedTrial | None:
    """Logs in to another member as pg_rewind would, and checks the privileges that it needs.

    The trial must write nothing, but a login trigger might. A superuser's session switches such triggers off. Another role
    may not do that, so its session is read-only.
    """
    role = connection.rewind_role(instance)
    deadline = instance.after(_LOGIN_TIMEOUT)
    options = "-c default_transaction_read_only=on"
    if role.username == instance.section.superuser.username:
        options = f"{connection.superuser_options(instance)} {own_sessions.UNLOGGED}"
    try:
        with connection.remote(instance, upstream, role, deadline, options) as conn:
            roles.check_rewind(conn, deadline)
    except ServerError as error:
        if _sqlstate(error) == _READ_ONLY:  # a login trigger has tried to write, which only this trial forbids
            return None
        if not _is_lasting_failure(error, upstream):
            raise
        if connection.lacks_password(role, error):
            # libpq may give up before the server has refused the login, so the SQLSTATE is filled in here.
            return _login_failure(Trial.NO_REWIND, upstream, role.username, error)._replace(sqlstate=_LOGIN_REFUSED)
        is_from_server = bool(_sqlstate(error))
        hint = "" if is_from_server else error.hint
        return _login_failure(Trial.REWIND, upstream, role.username, error)._replace(hint=hint)
    return None


def _login_failure(trial: Trial, upstream: Upstream, role: str, error: ServerError) -> FailedTrial:
    return FailedTrial(trial, target=upstream.name, message=_error_text(error), sqlstate=_sqlstate(error), role=role)


def expired_roles(instance: Instance, names: list[str]) -> set[str]:
    """Returns those of these roles whose password has expired. Roles are the same on all members."""
    deadline = instance.after(_LOGIN_TIMEOUT)
    with connection.local(instance, "inspection", deadline, timeout=_LOGIN_TIMEOUT) as conn:
        return {name for (name,) in conn.rows(_EXPIRED_ROLES, [names], deadline)}


def _is_lasting_failure(error: ServerError, upstream: Upstream) -> bool:
    """Returns whether the error is a real failure, and not the result of a server that is busy, starting or stopping.

    A server that does not answer in time is only busy if it accepts a TCP connection. Otherwise the packets are being
    dropped.
    """
    if isinstance(error, NoAnswer):
        return not net.accepts_connection(upstream.host, upstream.port, _LOGIN_TIMEOUT)
    return not _sqlstate(error).startswith(_TRANSIENT)


def _sqlstate(error: ServerError) -> str:
    return error.sqlstate if isinstance(error, SessionRefused | QueryFailed) else ""


def _error_text(error: ServerError) -> str:
    """Returns the error with the server's detail and hint, and without libpq's account of the address."""
    message = str(error)
    if isinstance(error, SessionRefused):
        message = error.detail.partition(" failed: ")[2] or error.detail
    remarks = (line for line in str(error.__cause__).splitlines() if line.startswith(("DETAIL:", "HINT:")))
    return " ".join((message, *dict.fromkeys(remarks)))
