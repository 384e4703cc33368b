"""Superuser sessions in each database of a server that takes part in an upgrade."""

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
from pgctl.upgrade.objects import Kind, listed

Open = Callable[[str], Connection]
"""Opens a session in the named database; an empty name means the default one."""

DATABASES = "SELECT datname FROM pg_database WHERE datallowconn ORDER BY oid"
_APART = """SET session_replication_role = replica; SET synchronous_commit = local;
SELECT set_config(name, '1s', false) FROM pg_settings WHERE name = 'client_connection_check_interval'"""
"""No trigger or event trigger of a user fires, no commit waits for a standby, and a statement ends with its connection."""
_PASSING, _LOOK_AGAIN = 10.0, Seconds(0.5)


def here(instance: Instance, until: Instant, host: str = "") -> Open:
    """Opens sessions on the local server. `host` overrides the configured socket directory."""
    return lambda database: _own(instance, connection.local(instance, "upgrade", until, database=database, host=host), until)


def there(instance: Instance, of: Upstream, until: Instant) -> Open:
    """Opens sessions on another member's server."""
    role = instance.section.superuser
    return lambda database: _own(
        instance, connection.remote(instance, replace(of, database=database or of.database), role, until), until
    )


def databases(open_: Open, until: Instant) -> tuple[str, ...]:
    """All databases that accept connections. Raises ServerError."""
    with open_("") as conn:
        return tuple(str(name) for (name,) in conn.rows(DATABASES, None, until))


def each(open_: Open, until: Instant) -> Iterator[tuple[str, Connection]]:
    """Yields each database's name and a session in it, which stays open until the next one. Raises ServerError."""
    for name in databases(open_, until):
        with open_(name) as conn:
            yield name, conn


def refuse(
    kinds: Iterable[Kind], among: Iterable[tuple[str, Connection]], until: Instant, why: str, *, seconds: int = 0
) -> None:
    """Raises ServerError if a database has an object of one of these kinds. Short-lived objects may last `seconds`."""
    for database, session in among:
        for kind in kinds:
            if found := [str(name) for name, _ in session.rows(kind.query(seconds), None, until)]:
                remedy = kind.remedy.format(kind.fix(found[0]).statement)
                hint = f"{remedy[0].upper()}{remedy[1:]}. Then try again."
                raise ServerError(f"{database} has {kind.what}, {why}", detail=listed(found), hint=hint)


def patiently(clock: Clock, check: Callable[[], object]) -> None:
    """Repeats a check of the schema for some seconds, as a job may drop its staging table. Raises its last ServerError."""
    patience = clock.now() + _PASSING
    while True:
        try:
            check()
            return
        except ServerError as error:
            if isinstance(error, NoAnswer) or clock.now() > patience:
                raise
        clock.sleep(_LOOK_AGAIN)


def renewable(clock: Clock, until: Instant) -> Callable[[], Instant]:
    """Returns a function that gives each step of long work as much time as `until` leaves now."""
    seconds = until - clock.now()
    return lambda: Instant(clock.now() + seconds)


def _own(instance: Instance, session: Connection, until: Instant) -> Connection:
    """Gives the session pgctl's settings, and lets its statements end with the job."""
    session.cancelled = instance.cancelled
    with ExitStack() as stack:
        stack.enter_context(session).rows(_APART, None, until)
        stack.pop_all()
    return session
