"""An application that writes all the time, and remembers what was acknowledged."""

import threading
import time
import uuid
from contextlib import closing
from itertools import pairwise

import psycopg2
from psycopg2.extensions import make_dsn

from tests.hosts.shell import Failed, wait_for

_ROWS_A_SESSION = 10
"""It connects again and again, so that a wrong certificate or password shows."""


class Writer(threading.Thread):
    def __init__(self, dsn, password):
        super().__init__(daemon=True)
        self.dsn = make_dsn(dsn, password=password)
        self.commits = []
        """(time, row) of each acknowledged one."""
        self.errors = []
        self.start()

    def run(self):
        while True:
            try:
                with closing(psycopg2.connect(self.dsn)) as session:
                    session.autocommit = True
                    for _ in range(_ROWS_A_SESSION):
                        row = uuid.uuid4().hex
                        session.cursor().execute("INSERT INTO rows VALUES (%s)", (row,))
                        self.commits.append((time.time(), row))
                        time.sleep(0.1)
            except psycopg2.Error as error:
                self.errors.append((time.time(), " ".join(str(error).split())))
                time.sleep(0.1)

    def await_commits(self, count):
        """So many more than `count` that a new session is among them."""
        enough = count + _ROWS_A_SESSION + 1

        def writes():
            if len(self.commits) < enough:
                raise Failed(self.errors[-1][1] if self.errors else "it got no error")
            return True

        wait_for("a client to write", writes, 90)

    def gap(self, since):
        """The longest time without a commit since then."""
        return max(later - max(earlier, since) for (earlier, _), (later, _) in pairwise(self.commits[:]) if later > since)

    def take_lost(self):
        """The times at which rows were acknowledged that the primary lacks; the next call leaves those out."""
        commits = self.commits[:]
        with closing(psycopg2.connect(self.dsn)) as session, session.cursor() as cursor:
            cursor.execute("SELECT id FROM rows")
            there = {None, *(row for (row,) in cursor)}
        self.commits[: len(commits)] = [(at, row if row in there else None) for at, row in commits]
        return [at for at, row in commits if row not in there]
