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
"""Replication counts as stopped once so many polls have found a database's apply worker missing or restarted."""
_HEALTHY_AFTER = 3600.0
"""A worker with nothing to apply counts as healthy once the same process has run for so many seconds."""
_ANSWER_WITHIN = Seconds(60.0)
_WORKERS = f"""
SELECT d.datname, w.pid, o.remote_lsn::text FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
LEFT JOIN pg_stat_subscription w ON w.subid = s.oid AND w.relid IS NULL
LEFT JOIN pg_replication_origin_status o ON o.external_id = 'pg_' || s.oid
WHERE s.subname = '{SUBSCRIPTION}'"""
"""Returns each subscribed database, the pid of its apply worker, and the position up to which it has applied changes."""
_END_BLOCKING_CLIENTS = f"""
SELECT usename, wait_event = 'SyncRep', pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND EXISTS (SELECT FROM pg_subscription WHERE subname = '{SUBSCRIPTION}')
  AND NOT starts_with(application_name, 'pgctl ') AND (wait_event = 'SyncRep' OR pid IN (
    SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock'
      AND (starts_with(backend_type, 'logical replication') OR starts_with(application_name, 'pgctl '))))"""
"""Terminates the clients that block an apply worker or pgctl, as a standby does with those that block its replay.

It also terminates those that have written here. pgctl configures a subscriber with a synchronous standby that does not
exist, so such a client's commit waits in SyncRep. Returns the role of each terminated client, and whether it has written.
"""


class WorkerReading(NamedTuple):
    """This is what one poll has found of the apply worker of one database."""

    pid: int | None
    """None while no worker runs."""
    applied_lsn: str | None
    since: float
    """When this process was first seen."""
    failed_polls: int = 0
    """So many polls have found the worker missing or restarted, since it was last healthy."""

    def with_history(self, previous: "WorkerReading") -> "WorkerReading":
        """Returns this fresh reading with `since` and `failed_polls` continued from the `previous` one.

        A worker is healthy if it has applied more, or has run for long. That resets `failed_polls`.
        """
        is_same_process = self.pid is not None and self.pid == previous.pid
        has_applied_more = self.applied_lsn != previous.applied_lsn
        has_run_for_long = is_same_process and self.since - previous.since > _HEALTHY_AFTER
        since = previous.since if is_same_process else self.since
        if has_applied_more or has_run_for_long:
            return self._replace(since=since, failed_polls=0)
        failed_polls = previous.failed_polls if is_same_process else previous.failed_polls + 1
        return self._replace(since=since, failed_polls=failed_polls)


@dataclass
class Watch:
    """This polls the subscriber of `instance` through the session `conn`, and remembers its apply workers between polls."""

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
            str(database): WorkerReading(pid, applied_lsn, since=now)
            for database, pid, applied_lsn in self.conn.rows(_WORKERS, None, until)
        }
        # At the first poll there is no previous reading, so the fresh one stands in for it.
        self._workers = {
            database: worker.with_history(self._workers.get(database, worker)) for database, worker in readings.items()
        }
        failing = [database for database, worker in self._workers.items() if worker.failed_polls >= _MAX_FAILED_POLLS]
        if failing:
            raise replication_error(self.instance, f"logical replication has stopped in {', '.join(failing)}")

    def _end_blocking_clients(self, until: Instant) -> None:
        """Terminates the clients that block replication or have written here. Raises ServerError for the latter."""
        clients = self.conn.rows(_END_BLOCKING_CLIENTS, None, until)
        if writers := sorted({str(role) for role, has_written, _ in clients if has_written}):
            raise ServerError(
                "a client wrote to the server that only follows, and got no acknowledgement",
                detail=f"as {', '.join(writers)}",
                hint="Let it find the primary by target_session_attrs=read-write, or by a load balancer.",
            )


def replication_error(
    instance: Instance, message: str, hint: str = "The server log of the subscriber says why."
) -> ServerError:
    """Returns the error for failing apply workers. It quotes the server log if that says why, and else has `hint`."""
    logged_error = complaints.worker_error(Tail().read(instance))
    return ServerError(message, detail=logged_error) if logged_error else ServerError(message, hint=hint)
