"""This module looks after the last WAL of a primary that stops for another major version.

After a switchover the former primary archives what its shutdown has left over. After an upgrade no server does, because the
other version does not continue this WAL. So the archiver works off its backlog before the stop, while clients still write.

Source: PostgreSQL 15, postmaster/pgarch.c.
"""

from dataclasses import dataclass

from pgctl.model.failover.holdups import ARCHIVER_WITHIN
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.wal import archive_backlog, segments
from pgctl.primitives.units import Seconds
from pgctl.upgrade.postgresql import sessions

_FINISH_SEGMENT = "SELECT pg_switch_wal() WHERE current_setting('archive_mode') <> 'off'"
_QUERY_TIMEOUT = 60.0
_POLL_INTERVAL = Seconds(0.05)


@dataclass(frozen=True, slots=True)
class Archiver:
    """This watches the archiver of the primary on this host."""

    instance: Instance

    def catch_up(self) -> bool:
        """Finishes the present segment, and waits until all finished ones are archived. Raises ServerError.

        Returns False if the archiver completes none for `ARCHIVER_WITHIN` seconds, or if the job is cancelled.
        """
        instance = self.instance
        until = instance.after(_QUERY_TIMEOUT)
        with sessions.connect_local(instance, until)("") as conn:
            is_archiving = bool(conn.rows(_FINISH_SEGMENT, None, until))
        waiting = self.waiting_segments() if is_archiving else []
        for name in waiting:  # the archiver takes them in this order
            until = instance.after(ARCHIVER_WITHIN)
            while self._is_waiting(name):
                if instance.cancelled() or instance.clock.now() >= until:
                    return False
                instance.clock.sleep(_POLL_INTERVAL)
        return True

    def waiting_segments(self) -> list[str]:
        """Returns the segments that are finished and not archived, oldest first. Raises ServerError."""
        return sorted(filter(self._is_waiting, segments.names(self.instance)))

    def _is_waiting(self, name: str) -> bool:
        return archive_backlog.status_file(self.instance, name, "ready").exists()
