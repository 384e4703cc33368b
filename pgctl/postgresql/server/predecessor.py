"""Finds out whether the last leader's server can still commit, without its agent."""

import errno
import os

from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import PredecessorState
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection, NoAnswer, SessionRefused
from pgctl.postgresql.wal import timeline_history, waldump
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant


def read(
    instance: Instance, server: Upstream | None, identifier: str, wal_end: Lsn | None, deadline: Instant
) -> PredecessorState | None:
    """Returns the state of that server, or None if it is unknown or has another system identifier. Raises ServerError."""
    # The WAL is read first, because a host that is lost uses up all the time.
    has_shut_down = wal_end is not None and waldump.ends_with_shutdown(instance, wal_end, deadline)
    server = server or _upstream(instance, deadline)
    try:
        # The replication role is the only one that pg_hba.conf must admit from every member.
        with connection.remote_replication(instance, server, deadline) as conn:
            timeline_history.identify(conn, server, identifier, deadline)
            return _role(conn, deadline)
    except SessionRefused:
        return PredecessorState.UNDISCLOSED
    except ServerError as error:
        if has_shut_down:
            return PredecessorState.SHUT_DOWN
        if os.strerror(errno.ECONNREFUSED) in error.detail:  # libpq passes on only this text
            return PredecessorState.REFUSING
        return PredecessorState.SILENT if isinstance(error, NoAnswer) else None


def _upstream(instance: Instance, deadline: Instant) -> Upstream:
    with connection.local(instance, "wal", deadline) as conn:
        query = "SELECT sender_host, sender_port FROM pg_stat_wal_receiver WHERE sender_host IS NOT NULL"
        host, port = conn.row(query, None, deadline)
    return Upstream("the upstream", host, port)


def _role(conn: Connection, deadline: Instant) -> PredecessorState:
    def is_on(parameter: str) -> bool:
        return bool(conn.row(f"SHOW {parameter}", None, deadline)[0] == "on")

    if conn.server_version >= 140000:
        return PredecessorState.STANDBY if is_on("in_hot_standby") else PredecessorState.PRIMARY
    if not is_on("transaction_read_only"):
        return PredecessorState.PRIMARY
    return PredecessorState.UNDISCLOSED if is_on("default_transaction_read_only") else PredecessorState.STANDBY
