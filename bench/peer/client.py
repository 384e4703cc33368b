"""The client whose view the figures are. It has a session on each server, and commits on whichever is a primary."""

import itertools
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from psycopg2.extensions import connection as Connection
from psycopg2.extensions import cursor as Cursor

from bench.peer.table import Figure
from tests.writing import Acknowledged, Failure, WritingClient

_IDS = itertools.count()
_BACKOFF = 0.05
"""Seconds. A refused login costs a TLS handshake, on the processors that the servers need just then."""
_FLOWING = 1.0
"""Seconds. With a longer time since the last commit, an outage has not ended."""


class Commit(NamedTuple):
    """One that was acknowledged."""

    at: float
    id: int
    member: str
    server_start: object
    """When that postmaster was started."""


class _MemberClient(WritingClient):
    """Stays with one member, so that a host that hangs delays no other."""

    def __init__(self, cluster, member: str, commits: list[Commit], done: threading.Event) -> None:
        super().__init__(insert="INSERT INTO commits VALUES (%s)", pause=Client.PAUSE, ids=_IDS, done=done)
        self._cluster = cluster
        self._member = member
        self._commits = commits
        self._server_start: object = None

    def _connect(self) -> Connection:
        return self._cluster.connect(self._member)

    def _is_writable(self, cursor: Cursor) -> bool:
        cursor.execute("SELECT pg_is_in_recovery(), pg_postmaster_start_time()")
        is_standby, self._server_start = cursor.fetchone()
        return not is_standby

    def _note_row(self, row: Acknowledged) -> None:
        self._commits.append(Commit(row.at, row.id, row.member, self._server_start))

    def _pause_after(self, failure: Failure) -> float:
        return Client.PAUSE if failure.of_row else Client.PAUSE + _BACKOFF


class Client:
    """The commits on all members, in the order in which they were acknowledged."""

    PAUSE = 0.02

    def __init__(self) -> None:
        self.commits: list[Commit] = []
        self._first_watched = 0

    @contextmanager
    def writing(self, cluster) -> Iterator[None]:
        done = threading.Event()
        with ExitStack() as stack:
            for member in cluster.names:
                stack.enter_context(_MemberClient(cluster, member, self.commits, done))
            yield

    def watch_from_now(self) -> None:
        """Leaves the gaps before the latest commit out of the downtime."""
        self._first_watched = len(self.commits) - 1

    def resumption(self) -> Commit | None:
        """Returns the first commit on a promoted or restarted server."""
        return next((each for each in self.commits if each.server_start != self.commits[0].server_start), None)

    def downtime(self, now: float) -> Figure:
        """Returns the longest time without a commit."""
        times = sorted(each.at for each in self.commits[self._first_watched :])
        longest = max(after - before for before, after in itertools.pairwise([*times, now]))
        return Figure(longest, is_capped=now - times[-1] > _FLOWING)
