"""Clients beside the writer: one that measures write downtime, and the consumer of a logical slot."""

import re
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

import psycopg2

FEED = {"feed": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}}
"""For the setting `slots`."""
DROP = "SELECT pg_drop_replication_slot('feed')"
POSITION = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'feed' AND NOT temporary"
SOUND = "SELECT wal_status <> 'lost' FROM pg_replication_slots WHERE slot_name = 'feed' AND confirmed_flush_lsn IS NOT NULL"


@contextmanager
def in_sessions(cluster, act: Callable[[str, Callable[[str], list]], None], pause: float) -> Iterator[None]:
    """Calls `act` again and again for each member, in a thread of its own: a host that hangs delays no other.

    It gets the member's name, and a function that runs a statement there.
    """
    ends = threading.Event()

    def work(name: str) -> None:
        with closing(_Session(cluster, name)) as session:
            while not ends.wait(pause):
                with suppress(psycopg2.Error):
                    act(name, session.run)

    with ExitStack() as stack:
        for name in cluster.names:
            thread = threading.Thread(target=work, args=(name,), daemon=True)
            thread.start()
            stack.callback(thread.join, 20)
        stack.callback(ends.set)
        yield


class _Session:
    """Connects again after an error."""

    def __init__(self, cluster, name: str) -> None:
        self._connect, self._open = partial(cluster.connect, name), None

    def run(self, statement: str) -> list:
        self._open = self._open or self._connect()
        try:
            with self._open.cursor() as cursor:
                cursor.execute(statement)
                return cursor.fetchall() if cursor.description else []
        except psycopg2.Error:
            self.close()
            raise

    def close(self) -> None:
        if self._open is not None:
            self._open.close()
            self._open = None


@dataclass(frozen=True)
class Outage:
    """The time between two commits, by time.monotonic(). Writes were possible again from `earliest_end` or later."""

    begin: float
    earliest_end: float
    end: float


class Pulse:
    """Commits on whichever member is a primary. It waits for no synchronous standby: an event reports that time apart."""

    COMMIT = (
        "SET synchronous_commit = local;"
        "SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_logical_emit_message(true, 'pulse', '') END"
    )
    PAUSE = 0.1

    def __init__(self) -> None:
        self._commits: list[tuple[float, float]] = []
        """When each was acknowledged, and when the attempt before it on that member began."""
        self._tried: dict[str, float] = {}

    def beat(self, name: str, run: Callable[[str], list]) -> None:
        before, self._tried[name] = self._tried.get(name, 0.0), time.monotonic()
        if run(self.COMMIT) != [(None,)]:
            self._commits.append((time.monotonic(), before))

    def outages(self) -> Sequence[Outage]:
        return [Outage(begin, max(begin, tried), end) for (begin, _), (end, tried) in pairwise(sorted(self._commits))]


class Consumer:
    """Reads the writer's rows from the slot wherever the primary is, and confirms what it has. It retries after errors.

    Like many real consumers, it creates its slot if that is missing.
    """

    CREATE = (
        "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')"
        " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'feed')"
    )
    PEEK = "SELECT lsn, data FROM pg_logical_slot_peek_changes('feed', NULL, 2000)"
    PAUSE = 0.5

    def __init__(self) -> None:
        self.received: set[int] = set()
        self.since: int | None = None
        """It is owed the rows after this one; None until it has a slot."""
        self.stopped = False

    def read(self, _name: str, run: Callable[[str], list]) -> None:
        if self.stopped or run("SELECT pg_is_in_recovery()") != [(False,)]:
            return
        run(self.CREATE)
        if changes := run(self.PEEK):
            found = (re.match(r"table public\.load: INSERT: id\[bigint\]:(\d+)", data) for _, data in changes)
            self.received |= {int(row[1]) for row in found if row}
            run(f"SELECT pg_replication_slot_advance('feed', '{changes[-1][0]}')")
