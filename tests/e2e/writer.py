"""The writing client for a `Cluster`, whose members it tries one after the other."""

import itertools
import logging
import time

import psycopg2
from psycopg2.extensions import connection as Connection

from tests.e2e.cluster import PATIENCE, Cluster
from tests.writing import Failure, WritingClient

PERIOD = 0.010
TABLE = "CREATE TABLE IF NOT EXISTS load (id bigint PRIMARY KEY, at timestamptz DEFAULT clock_timestamp())"


class Writer(WritingClient):
    """Writes rows to whichever member is writable, in a thread of its own, from `with` to its end."""

    def __init__(self, cluster: Cluster, pause: float = PERIOD) -> None:
        super().__init__(insert="INSERT INTO load (id) VALUES (%s)", pause=pause)
        self._cluster = cluster
        self._begun = time.monotonic()

    def __enter__(self) -> "Writer":
        leader = self._cluster.wait_leader()
        self._cluster.query(leader, TABLE)
        ((first,),) = self._cluster.query(leader, "SELECT coalesce(max(id), 0) + 1 FROM load")
        self._ids = itertools.count(first)
        self.start()
        self.wait_more(1)
        return self

    @property
    def failed(self) -> int:
        """How many writes ended in an error."""
        return sum(failure.of_row for failure in self.failures)

    def wait_more(self, count: int, timeout: float = PATIENCE) -> None:
        """Waits for `count` further acknowledged writes."""
        there = len(self.acknowledged)
        self._cluster.wait(f"{count} more writes", lambda: len(self.acknowledged) >= there + count, timeout)

    def gap(self, since: float = 0.0) -> float:
        """The longest time without an acknowledged write, in seconds, among writes acknowledged after `since`."""
        times = [one.at for one in self.acknowledged if one.at >= since]
        return max((after - before for before, after in zip(times, times[1:], strict=False)), default=0.0)

    def lost(self) -> tuple[int, ...]:
        """Acknowledged writes that the present primary does not have."""
        there = self.present()
        return tuple(one.id for one in self.acknowledged if one.id not in there)

    def present(self) -> set[int]:
        """The rows that the present primary has."""
        return {row[0] for row in self._cluster.query(self._cluster.wait_leader(), "SELECT id FROM load")}

    def _pause_after(self, failure: Failure) -> float:
        if failure.of_row:
            return 0.0
        last_write = self.acknowledged[-1].at if self.acknowledged else self._begun
        return self._cluster.pause_after(failure.at - last_write, self._pause)

    def _members(self) -> tuple[str, ...]:
        """The members that it tries."""
        return self._cluster.names

    def _connect(self) -> Connection:
        """A session on a member that accepts writes, as libpq finds it."""
        for name in self._members():
            try:
                session = self._cluster.connect(name)
                with session.cursor() as cursor:
                    cursor.execute("SHOW transaction_read_only")
                    if cursor.fetchone() == ("off",):
                        self._member = name
                        return session
                session.close()
            except psycopg2.Error:
                continue
        raise psycopg2.OperationalError("no member accepts writes")


def note(what: str, writer: Writer) -> None:
    """Logs how long nobody could write: for people who run with --log-cli-level=INFO; the benchmarks judge times."""
    logging.getLogger("e2e").info("%s: %.0f ms without a write", what, writer.gap() * 1000)
