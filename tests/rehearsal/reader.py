"""An application that is nearly always in a query on the read port, and connects again for each one."""

import threading
from contextlib import closing, suppress

import psycopg2
from psycopg2.extensions import make_dsn


class Reader(threading.Thread):
    """It reads for the time of a `with` block."""

    def __init__(self, dsn, password):
        super().__init__(daemon=True)
        self.dsn = make_dsn(dsn, password=password, port=5001, target_session_attrs="any")
        self.answers = 0
        self.failed_queries = []
        self._ended = threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._ended.set()
        self.join(60)

    def run(self):
        while not self._ended.wait(0.01):
            with suppress(psycopg2.OperationalError), closing(psycopg2.connect(self.dsn)) as session:
                self._query(session)

    def _query(self, session):
        try:
            session.cursor().execute("SELECT count(*), pg_sleep(0.5) FROM orders")
            self.answers += 1
        except psycopg2.Error as error:
            self.failed_queries.append(" ".join(str(error).split()))
