"""The writing client of a rehearsal, which goes on from one procedure to the next."""

import time
import uuid
from contextlib import closing
from itertools import pairwise

import psycopg2
from psycopg2.extensions import make_dsn

from tests.hosts.shell import Failed, wait_for
from tests.writing import WritingClient

_ROWS_A_SESSION = 10
"""It connects again and again, so that a wrong certificate or password shows."""


class Writer(WritingClient):
    def __init__(self, dsn, password):
        ids = iter(lambda: uuid.uuid4().hex, None)
        super().__init__(
            make_dsn(dsn, password=password), pause=0.1, rows_a_session=_ROWS_A_SESSION, ids=ids, clock=time.time
        )
        self._known_lost = set()
        self.start()

    def await_commits(self, count):
        """So many more than `count` that a new session is among them."""
        enough = count + _ROWS_A_SESSION + 1

        def writes():
            if len(self.acknowledged) < enough:
                raise Failed(self.failures[-1].text if self.failures else "it got no error")
            return True

        wait_for("a client to write", writes, 90)

    def gap(self, since):
        """The longest time without a commit since then."""
        times = [row.at for row in self.acknowledged]
        return max(later - max(earlier, since) for earlier, later in pairwise(times) if later > since)

    def take_lost(self):
        """The times at which rows were acknowledged that the primary lacks; the next call leaves those out."""
        rows = self.acknowledged[:]
        with closing(psycopg2.connect(self.dsn)) as session, session.cursor() as cursor:
            cursor.execute("SELECT id FROM rows")
            there = {row_id for (row_id,) in cursor}
        lost = [row for row in rows if row.id not in there and row not in self._known_lost]
        self._known_lost.update(lost)
        return [row.at for row in lost]
