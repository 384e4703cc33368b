"""Runs the queries by which a member compares its WAL with its upstream's, and tells a refusal from a lost connection.

A standby that connects without the comparison may overwrite the only copy of some commits. So after a lost connection or a
timeout the result is unknown, and the comparison is repeated. But a server that refuses the rewind role would refuse every
repetition too, and its commits may be waiting for this standby. Only then do the callers continue without the answer.
"""

from collections.abc import Sequence
from contextlib import suppress

from pgctl.model.server.server_config import Upstream
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection, NoAnswer, QueryFailed, Row, SessionRefused
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_ACCESS_RULE_VIOLATION = "42"
"""The class of SQLSTATEs that has a missing privilege."""
_NOT_RUNNING = "57P"
"""The SQLSTATEs of a server that is starting, is stopping or has crashed begin with this."""
_TOO_MANY_CONNECTIONS = "53300"


class Refused(ServerError):
    """The upstream runs, and would refuse the query again."""

    def __init__(self, cause: ServerError) -> None:
        super().__init__(cause.message, detail=cause.detail, hint=cause.hint)


def rows(
    instance: Instance, upstream: Upstream, sql: str, parameters: Sequence[object] | None, deadline: Instant
) -> list[Row]:
    """Runs one statement on `upstream`, and returns its rows. Raises Refused, and any other ServerError for no answer."""
    with _log_in(instance, upstream, deadline) as conn:
        try:
            return conn.rows(sql, parameters, deadline)
        except QueryFailed as error:
            if error.sqlstate.startswith(_ACCESS_RULE_VIOLATION):
                raise Refused(error) from error
            raise


def _log_in(instance: Instance, upstream: Upstream, deadline: Instant) -> Connection:
    """Connects as the rewind role. If the server is full, it tries the connections that are reserved for the superuser.

    A full server counts as a refusal, because its sessions may be commits that wait for this standby.
    """
    role = connection.rewind_role(instance)
    try:
        return connection.remote(instance, upstream, role, deadline)
    except NoAnswer:
        raise
    except ServerError as error:
        sqlstate = error.sqlstate if isinstance(error, SessionRefused) else ""
        if sqlstate.startswith(_NOT_RUNNING):
            raise
        if sqlstate == _TOO_MANY_CONNECTIONS and role != instance.section.superuser:
            with suppress(ServerError):
                return connection.remote(instance, upstream, instance.section.superuser, deadline)
        # A missing password or an expired certificate has no SQLSTATE, just as a server that has died. This raises for that.
        connection.remote_replication(instance, upstream, deadline).close()
        raise Refused(error) from error
