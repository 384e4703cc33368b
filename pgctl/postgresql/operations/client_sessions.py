"""Ends the sessions of a drained standby's clients, so that they connect to another server before the host goes down.

PostgreSQL cannot be told to close a session after its transaction, so the sessions are polled for that moment.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.model.stored.drains import Closing, Sessions
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.primitives.units import Seconds

_ANSWER_WITHIN = 5.0
_POLL_FOR = 1.0
_POLL_INTERVAL = Seconds(0.025)
_IS_KEPT_OPEN = "backend_start < now() - interval '2 s'"
"""The client of a session that has only just begun is likely to close it by itself."""
_IS_DUE = {
    Closing.NONE: "false",
    Closing.IDLE: f"{_IS_KEPT_OPEN} AND state = 'idle'",
    Closing.JUST_BEGUN: f"{_IS_KEPT_OPEN} AND (state = 'idle' OR xact_start > now() - interval '0.1 s')",
    Closing.ALL: "true",
}
_LIST_AND_END_SESSIONS = """
SELECT pid, client_port, current_setting('port')::int, extract(epoch FROM now() - backend_start)::float,
       extract(epoch FROM now() - xact_start)::float, CASE WHEN {is_due} THEN pg_terminate_backend(pid) END IS NOT NULL
FROM pg_stat_activity
WHERE backend_type = 'client backend' AND pg_is_in_recovery() AND application_name !~ '^(pgctl|pgBackRest) '"""
_TCP_ESTABLISHED = "01"
_TCP_LISTENING = "0A"


class _Session(NamedTuple):
    pid: int
    client_port: int | None
    server_port: int
    age: float
    transaction_age: float | None
    is_ended: bool


def end(instance: Instance, closing: Closing) -> Sessions:
    """Ends the sessions that are due within a second. A primary's are never touched. Raises ServerError."""
    deadline = instance.after(_ANSWER_WITHIN)
    polls_until = instance.after(_POLL_FOR)
    ended: dict[int, _Session] = {}
    arrivals = []
    with connection.local(instance, "drain", deadline) as conn:

        def poll() -> list[_Session]:
            sessions = [
                _Session(*row) for row in conn.rows(_LIST_AND_END_SESSIONS.format(is_due=_IS_DUE[closing]), None, deadline)
            ]
            ended.update((each.pid, each) for each in sessions if each.is_ended and each.pid not in ended)
            if sessions:
                arrivals.append(instance.clock.now() - min(each.age for each in sessions))
            return [each for each in sessions if each.pid not in ended]

        left = poll()
        # A query counts as cut if it still runs after two readings without its connection: one reading can skip a line.
        cut = _disconnected_pids(left)
        while (left or closing is Closing.NONE) and instance.clock.now() < polls_until:
            instance.clock.sleep(_POLL_INTERVAL)
            left = poll()
        cut &= _disconnected_pids([each for each in left if each.pid in cut])
    in_use = (each.transaction_age for each in ended.values() if closing is Closing.ALL)
    interrupted = tuple(age for age in in_use if age is not None)
    return Sessions(len(left), interrupted, tuple(sorted(cut)), max(arrivals, default=None))


def _disconnected_pids(sessions: Sequence[_Session]) -> set[int]:
    """Returns the pids of the queries whose TCP connection has ended. The server notices that only when it answers."""
    running = [each for each in sessions if each.transaction_age is not None and (each.client_port or 0) > 0]
    connected = _client_ports(running[0].server_port) if running else None
    return set() if connected is None else {each.pid for each in running if each.client_port not in connected}


def _client_ports(port: int) -> set[int] | None:
    """Returns the ports from which clients are connected, or None if the server's socket is not seen from here.

    Source: proc_net(5).
    """
    rows: list[list[str]] = []
    for name in ("tcp", "tcp6"):
        with suppress(OSError):
            rows += (line.split() for line in Path("/proc/net", name).read_text("ascii").splitlines()[1:])
    sockets = [(remote, state) for _, local, remote, state, *_ in rows if local.endswith(f":{port:04X}")]
    if not any(state == _TCP_LISTENING for _, state in sockets):
        return None
    return {int(remote.rpartition(":")[2], 16) for remote, state in sockets if state == _TCP_ESTABLISHED}
