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

_EVERY = Seconds(1.0)
_STRIKES = 10
_FORGIVEN_AFTER = 3600.0
"""Seconds that one worker must run to count as sound, if there is nothing for it to apply."""
_ANSWER_WITHIN = Seconds(60.0)
_WORKERS = f"""
SELECT d.datname, w.pid, o.remote_lsn::text FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
LEFT JOIN pg_stat_subscription w ON w.subid = s.oid AND w.relid IS NULL
LEFT JOIN pg_replication_origin_status o ON o.external_id = 'pg_' || s.oid
WHERE s.subname = '{SUBSCRIPTION}'"""
_END_INTRUDERS = f"""
SELECT usename, wait_event = 'SyncRep', pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND EXISTS (SELECT FROM pg_subscription WHERE subname = '{SUBSCRIPTION}')
  AND NOT starts_with(application_name, 'pgctl ') AND (wait_event = 'SyncRep' OR pid IN (
    SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock'
      AND (starts_with(backend_type, 'logical replication') OR starts_with(application_name, 'pgctl '))))"""
"""Ends clients that block the upgrade, as a standby ends those that block its replay, and those whose commit waits."""


class Worker(NamedTuple):
    """One database's apply worker. `strikes` counts the polls that missed it since a transaction was last applied."""

    pid: int | None
    applied: str | None
    since: float
    strikes: int = 0

    def after(self, last: "Worker") -> "Worker":
        """This reading, with what the earlier ones add."""
        steady = self.pid is not None and self.pid == last.pid
        sound = self.applied != last.applied or (steady and self.since - last.since > _FORGIVEN_AFTER)
        return self._replace(since=last.since if steady else self.since, strikes=0 if sound else last.strikes + (not steady))


@dataclass
class Watch:
    """`conn` is a session on the server of `instance`."""

    instance: Instance
    conn: Connection
    _workers: dict[str, Worker] = field(default_factory=dict)
    _due: float = 0.0

    def poll(self) -> None:
        """Raises ServerError if replication has stopped, or a client has written here. Asks the server once a second."""
        now, until = self.instance.clock.now(), self.instance.after(_ANSWER_WITHIN)
        if now < self._due:
            return
        self._due = now + _EVERY
        self._end_intruders(until)
        found = {str(name): Worker(pid, applied, now) for name, pid, applied in self.conn.rows(_WORKERS, None, until)}
        self._workers = {name: each.after(self._workers.get(name, each)) for name, each in found.items()}
        if failing := [name for name, each in self._workers.items() if each.strikes >= _STRIKES]:
            raise stopped(self.instance, f"logical replication has stopped in {', '.join(failing)}")

    def _end_intruders(self, until: Instant) -> None:
        if writers := sorted({str(role) for role, wrote, _ in self.conn.rows(_END_INTRUDERS, None, until) if wrote}):
            raise ServerError(
                "a client wrote to the server that only follows, and got no acknowledgement",
                detail=f"as {', '.join(writers)}",
                hint="Let it find the primary by target_session_attrs=read-write, or by a load balancer.",
            )


def stopped(instance: Instance, message: str, hint: str = "The server log of the subscriber says why.") -> ServerError:
    """The error for apply workers that fail, in their own words if the server log has them, and else with `hint`."""
    quoted = complaints.worker_error(Tail().read(instance))
    return ServerError(message, detail=quoted) if quoted else ServerError(message, hint=hint)
