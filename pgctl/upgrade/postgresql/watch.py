"""Watches a server that follows another major version: its apply workers, and the clients that it admits.

PostgreSQL restarts a failing apply worker for ever, and says why only in its log. Source: PostgreSQL 17, 29.6 Conflicts, and
27.2.8 pg_stat_subscription.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.messages import complaints
from pgctl.postgresql.messages.tail import Tail
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.objects import SUBSCRIPTION

_POLL_INTERVAL = Seconds(1.0)
_MAX_FAILED_POLLS = 10
_HEALTHY_AFTER = 3600.0
"""Seconds that one worker must run to count as sound, if there is nothing for it to apply."""
_ANSWER_WITHIN = Seconds(60.0)
_WORKERS = f"""
SELECT d.datname, w.pid, o.remote_lsn::text FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
LEFT JOIN pg_stat_subscription w ON w.subid = s.oid AND w.relid IS NULL
LEFT JOIN pg_replication_origin_status o ON o.external_id = 'pg_' || s.oid
WHERE s.subname = '{SUBSCRIPTION}'"""
_END_BLOCKING_CLIENTS = f"""
SELECT usename, wait_event = 'SyncRep', pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND EXISTS (SELECT FROM pg_subscription WHERE subname = '{SUBSCRIPTION}')
  AND NOT starts_with(application_name, 'pgctl ') AND (wait_event = 'SyncRep' OR pid IN (
    SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock'
      AND (starts_with(backend_type, 'logical replication') OR starts_with(application_name, 'pgctl '))))"""
"""Ends clients that block the upgrade, as a standby ends those that block its replay, and those whose commit waits."""


class WorkerReading(NamedTuple):
    """One database's apply worker. `strikes` counts the polls that missed it since a transaction was last applied."""

    pid: int | None
    applied_lsn: str | None
    since: float
    failed_polls: int = 0

    def with_history(self, last: "WorkerReading") -> "WorkerReading":
        """Returns this reading with the age and the strikes that follow from the `last` one."""
        is_same_process = self.pid is not None and self.pid == last.pid
        is_healthy = self.applied_lsn != last.applied_lsn or (is_same_process and self.since - last.since > _HEALTHY_AFTER)
        since = last.since if is_same_process else self.since
        strikes = last.failed_polls if is_same_process else last.failed_polls + 1
        return self._replace(since=since, failed_polls=0 if is_healthy else strikes)


@dataclass
class Watch:
    """`conn` is a session on the server of `instance`."""

    instance: Instance
    conn: Connection
    _workers: dict[str, WorkerReading] = field(default_factory=dict)
    _next_poll_at: float = 0.0

    def poll(self) -> None:
        """Raises ServerError if replication has stopped, or a client has written here. Asks the server once a second."""
        now = self.instance.clock.now()
        until = self.instance.after(_ANSWER_WITHIN)
        if now < self._next_poll_at:
            return
        self._next_poll_at = now + _POLL_INTERVAL
        self._end_blocking_clients(until)
        readings = {
            str(name): WorkerReading(pid, applied, now) for name, pid, applied in self.conn.rows(_WORKERS, None, until)
        }
        self._workers = {name: worker.with_history(self._workers.get(name, worker)) for name, worker in readings.items()}
        if failing := [name for name, worker in self._workers.items() if worker.failed_polls >= _MAX_FAILED_POLLS]:
            raise replication_error(self.instance, f"logical replication has stopped in {', '.join(failing)}")

    def _end_blocking_clients(self, until: Instant) -> None:
        if writers := sorted({str(role) for role, wrote, _ in self.conn.rows(_END_BLOCKING_CLIENTS, None, until) if wrote}):
            raise ServerError(
                "a client wrote to the server that only follows, and got no acknowledgement",
                detail=f"as {', '.join(writers)}",
                hint="Let it find the primary by target_session_attrs=read-write, or by a load balancer.",
            )


def replication_error(
    instance: Instance, message: str, hint: str = "The server log of the subscriber says why."
) -> ServerError:
    """Returns the error for failing apply workers. It quotes the server log if that says why, and else has `hint`."""
    quoted = complaints.worker_error(Tail().read(instance))
    return ServerError(message, detail=quoted) if quoted else ServerError(message, hint=hint)
