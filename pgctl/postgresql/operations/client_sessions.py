"""Lists the long transactions of a server's clients, and ends the client sessions of a drained standby.

A *drained* standby is one that an operator has taken out of service, so that its clients connect to another server before
the host goes down.

PostgreSQL cannot be told to close a session after its transaction, so the sessions are polled for that moment.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server.observations import Transaction
from pgctl.model.stored.drains import Closing, Sessions
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import postmasters
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

_ANSWER_WITHIN = 5.0
_LISTED_WITHIN = 2.0
_POLL_FOR = 1.0
_POLL_INTERVAL = Seconds(0.025)
_IS_OLD_ENOUGH = "backend_start < now() - interval '2 s'"
"""A younger session is spared, because its client is likely to close it by itself."""
_IS_DUE = {
    Closing.NONE: "false",
    Closing.IDLE: f"{_IS_OLD_ENOUGH} AND state = 'idle'",
    Closing.JUST_BEGUN: f"{_IS_OLD_ENOUGH} AND (state = 'idle' OR xact_start > now() - interval '0.1 s')",
    Closing.ALL: "true",
}
"""For each way of closing, this is the SQL condition under which a session is ended."""
_LIST_AND_END_SESSIONS = """
SELECT pid, client_port, current_setting('port')::int, extract(epoch FROM now() - backend_start)::float,
       extract(epoch FROM now() - xact_start)::float, CASE WHEN {is_due} THEN pg_terminate_backend(pid) END IS NOT NULL
FROM pg_stat_activity
WHERE backend_type = 'client backend' AND pg_is_in_recovery() AND application_name !~ '^(pgctl|pgBackRest) '"""
_LONG_TRANSACTIONS = """
SELECT pid, extract(epoch FROM now() - xact_start)::float, backend_xid IS NOT NULL, application_name,
       coalesce(usename::text, ''), coalesce(datname::text, '')
FROM pg_stat_activity
WHERE backend_type = 'client backend' AND application_name !~ '^(pgctl|pgBackRest) '
  AND now() - xact_start > CASE WHEN backend_xid IS NULL THEN interval '1 min' ELSE interval '10 s' END
ORDER BY backend_xid IS NULL, xact_start"""
"""One that has only read loses nothing but its time, so it counts later. Those that have written come first."""
_TCP_ESTABLISHED = "01"
_TCP_LISTENING = "0A"


class _Session(NamedTuple):
    """A row of `_LIST_AND_END_SESSIONS`. The ages are in seconds."""

    pid: int
    client_port: int | None
    server_port: int
    age: float
    transaction_age: float | None
    is_ended: bool


class _Poller:
    """Ends the sessions that are due, and remembers what its polls have seen."""

    def __init__(self, instance: Instance, conn: Connection, closing: Closing, deadline: Instant) -> None:
        self._clock = instance.clock
        self._conn = conn
        self._sql = _LIST_AND_END_SESSIONS.format(is_due=_IS_DUE[closing])
        self._deadline = deadline
        self.ended_by_pid: dict[int, _Session] = {}
        self.newest_start_times: list[float] = []
        """For each poll that saw sessions, this has the time at which the newest of them began."""

    def end_due_sessions(self) -> list[_Session]:
        """Ends the sessions that are due, and returns the remaining sessions. Raises ServerError."""
        sessions = [_Session(*row) for row in self._conn.rows(self._sql, None, self._deadline)]
        for session in sessions:
            if session.is_ended:
                self.ended_by_pid.setdefault(session.pid, session)
        if sessions:
            self.newest_start_times.append(self._clock.now() - min(session.age for session in sessions))
        return [session for session in sessions if session.pid not in self.ended_by_pid]


def long_transactions(instance: Instance) -> tuple[Transaction, ...]:
    """Returns the clients' transactions that a stop would cost much work. Raises ServerError."""
    deadline = instance.after(_LISTED_WITHIN)
    try:
        with connection.local(instance, "transactions", deadline) as conn:
            return tuple(Transaction(*row) for row in conn.rows(_LONG_TRANSACTIONS, None, deadline))
    except ServerError:
        postmaster = postmasters.find(instance)
        if postmaster is not None and postmasters.accepts_connections(instance.pid_file, postmaster):
            raise
        return ()  # the server has been stopped meanwhile, as by another host's cron job


def end(instance: Instance, closing: Closing) -> Sessions:
    """Polls the sessions for up to a second, and ends each one as soon as `closing` allows it. Raises ServerError.

    The sessions of a primary are never ended. The result counts the remaining sessions, and has the ages of the interrupted
    transactions, the pids of the queries that have lost their client, and the time at which the newest session began.
    """
    deadline = instance.after(_ANSWER_WITHIN)
    polls_until = instance.after(_POLL_FOR)
    with connection.local(instance, "drain", deadline) as conn:
        poller = _Poller(instance, conn, closing, deadline)
        remaining = poller.end_due_sessions()
        # A query counts as disconnected only if two readings lack its connection: a reading of /proc can skip a line.
        disconnected = _disconnected_pids(remaining)
        # With Closing.NONE the polling only watches for new sessions, so it continues even if there is none now.
        while (remaining or closing is Closing.NONE) and instance.clock.now() < polls_until:
            instance.clock.sleep(_POLL_INTERVAL)
            remaining = poller.end_due_sessions()
        disconnected &= _disconnected_pids([session for session in remaining if session.pid in disconnected])
    ended = poller.ended_by_pid.values()
    transaction_ages = [session.transaction_age for session in ended if session.transaction_age is not None]
    interrupted = tuple(transaction_ages) if closing is Closing.ALL else ()
    return Sessions(
        left=len(remaining),
        interrupted=interrupted,
        cut=tuple(sorted(disconnected)),
        newest_at=max(poller.newest_start_times, default=None),
    )


def _disconnected_pids(sessions: Sequence[_Session]) -> set[int]:
    """Returns the pids of the queries whose TCP connection has ended. The server notices that only when it answers."""
    # client_port is -1 for a Unix socket.
    over_tcp = [session for session in sessions if (session.client_port or 0) > 0]
    running = [session for session in over_tcp if session.transaction_age is not None]
    connected_ports = _client_ports(running[0].server_port) if running else None
    if connected_ports is None:
        return set()
    return {session.pid for session in running if session.client_port not in connected_ports}


def _client_ports(port: int) -> set[int] | None:
    """Returns the ports from which clients are connected, or None if the server's socket is not seen from here.

    Source: proc_net(5).
    """
    rows: list[list[str]] = []
    for name in ("tcp", "tcp6"):
        with suppress(OSError):
            rows += (line.split() for line in Path("/proc/net", name).read_text("ascii").splitlines()[1:])
    # A row begins like `0: 0100007F:1538 0100007F:D2A4 01`: number, local and remote address, state, in hexadecimal.
    sockets = [(remote, state) for _, local, remote, state, *_ in rows if local.endswith(f":{port:04X}")]
    if not any(state == _TCP_LISTENING for _, state in sockets):
        return None
    return {int(remote.rpartition(":")[2], 16) for remote, state in sockets if state == _TCP_ESTABLISHED}
