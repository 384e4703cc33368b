"""This module opens superuser sessions in the databases of a server that takes part in an upgrade.

It also has the helpers for checks that run in such sessions.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace

from pgctl.model.server.server_config import Upstream
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection, NoAnswer
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.objects import ObjectKind, show_names

Connect = Callable[[str], Connection]
"""Opens a session in the named database; an empty name means the default one."""

DATABASES = "SELECT datname FROM pg_database WHERE datallowconn ORDER BY oid"
_SESSION_SETTINGS = """SET session_replication_role = replica; SET synchronous_commit = local;
SELECT set_config(name, '1s', false) FROM pg_settings WHERE name = 'client_connection_check_interval'"""
"""With these settings no ordinary trigger fires, no commit waits for a standby, and a statement ends with its connection.

The last one is set through pg_settings, because older versions do not have it.
"""
_RETRY_FOR = 10.0
_RETRY_INTERVAL = Seconds(0.5)


class Difference(ServerError):
    """The serving server has something that the other version lacks. Other errors leave that unknown."""


def connect_local(instance: Instance, until: Instant, host: str = "") -> Connect:
    """Returns a function that opens sessions on the local server. `host` overrides the configured socket directory."""

    def connect(database: str) -> Connection:
        session = connection.local(instance, "upgrade", until, database=database, host=host)
        return _configure(instance, session, until)

    return connect


def connect_remote(instance: Instance, upstream: Upstream, until: Instant) -> Connect:
    """Returns a function that opens sessions on another member's server."""
    role = instance.section.superuser

    def connect(database: str) -> Connection:
        target = replace(upstream, database=database or upstream.database)
        return _configure(instance, connection.remote(instance, target, role, until), until)

    return connect


def databases(connect: Connect, until: Instant) -> tuple[str, ...]:
    """Returns the names of all databases that accept connections. Raises ServerError."""
    with connect("") as conn:
        return tuple(str(name) for (name,) in conn.rows(DATABASES, None, until))


def in_each_database(connect: Connect, until: Instant) -> Iterator[tuple[str, Connection]]:
    """Yields each database's name and a session in it, which stays open until the next one. Raises ServerError."""
    for name in databases(connect, until):
        with connect(name) as conn:
            yield name, conn


def require_no_objects(
    kinds: Iterable[ObjectKind], sessions: Iterable[tuple[str, Connection]], until: Instant, why: str, *, seconds: int = 0
) -> None:
    """Raises Difference if a database has an object of one of these kinds. `why` ends the error's message.

    Prepared transactions count only once they are `seconds` old.
    """
    for database, session in sessions:
        for kind in kinds:
            if names := [str(name) for name, _ in session.rows(kind.query(seconds), None, until)]:
                remedy = kind.remedy.format(kind.fix(names[0]).statement)
                hint = f"{remedy[0].upper()}{remedy[1:]}. Then try again."
                raise Difference(f"{database} has {kind.description}, {why}", detail=show_names(names), hint=hint)


def retry(clock: Clock, check: Callable[[], object]) -> None:
    """Repeats a check of the schema for some seconds until it passes, because an application may soon drop a staging table.

    Raises the check's last ServerError. A server that does not answer is not asked again.
    """
    deadline = clock.now() + _RETRY_FOR
    while True:
        try:
            check()
            return
        except ServerError as error:
            if isinstance(error, NoAnswer) or clock.now() > deadline:
                raise
        clock.sleep(_RETRY_INTERVAL)


def renewable_deadline(clock: Clock, until: Instant) -> Callable[[], Instant]:
    """Returns a function that makes a fresh deadline for each step of long work. Each is as far off as `until` is now."""
    seconds = until - clock.now()
    return lambda: Instant(clock.now() + seconds)


def _configure(instance: Instance, session: Connection, until: Instant) -> Connection:
    """Gives the session pgctl's settings, and lets its statements end with the job."""
    session.cancelled = instance.cancelled
    with ExitStack() as stack:  # closes the session only if the statement fails
        stack.enter_context(session).rows(_SESSION_SETTINGS, None, until)
        stack.pop_all()
    return session
