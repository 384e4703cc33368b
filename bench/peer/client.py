"""The client whose view the figures are. It has a session on each server, and commits on whichever is a primary."""

import itertools
import time
from collections.abc import Callable
from typing import NamedTuple

import psycopg2

from bench.peer.table import Figure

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


class Client:
    """For `clients.in_sessions`."""

    PAUSE = 0.02

    def __init__(self) -> None:
        self.commits: list[Commit] = []
        self._first_watched = 0

    def commit(self, name: str, run: Callable[[str], list]) -> None:
        try:
            ((is_standby, server_start),) = run("SELECT pg_is_in_recovery(), pg_postmaster_start_time()")
        except psycopg2.Error:
            time.sleep(_BACKOFF)
            return
        if not is_standby:
            number = next(_IDS)
            run(f"INSERT INTO commits VALUES ({number})")
            self.commits.append(Commit(time.monotonic(), number, name, server_start))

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
