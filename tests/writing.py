"""The client that inserts one row after the other and records which were acknowledged: the judge of losses and outages.

Tests and benchmarks run it in a thread. In another network it runs as a program, `python -m tests.writing`, which prints
each acknowledged row with its time, and each error to stderr.
"""

import argparse
import itertools
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Self

import psycopg2
from psycopg2.extensions import connection as Connection
from psycopg2.extensions import cursor as Cursor

_IDS = itertools.count(time.time_ns())
"""They need a bigint, and differ from those of an earlier process."""


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """A row that the server has confirmed. `member` is empty if the client does not know where it writes."""

    id: int | str
    sent: float
    at: float
    member: str


@dataclass(frozen=True, slots=True)
class Failure:
    """An error that ended a session or refused one. With `of_row`, it ended the attempt to insert a row."""

    at: float
    text: str
    sqlstate: str | None
    of_row: bool


class WritingClient:
    """Runs `insert` with a new id every `pause` seconds, until `done` is set. It connects again after each error.

    An id is used once, whatever becomes of its row. A subclass may replace the steps below `run`.
    """

    def __init__(
        self,
        dsn: str = "",
        *,
        insert: str = "INSERT INTO rows VALUES (%s)",
        pause: float,
        rows_a_session: int | None = None,
        ids: Iterator[int | str] = _IDS,
        clock: Callable[[], float] = time.monotonic,
        done: threading.Event | None = None,
    ) -> None:
        self.dsn = dsn
        self.acknowledged: list[Acknowledged] = []
        self.failures: list[Failure] = []
        self._statement = insert
        self._pause = pause
        self._rows_a_session = rows_a_session
        self._ids = ids
        self._clock = clock
        self._done = done or threading.Event()
        self._member = ""
        self._thread = threading.Thread(target=self.run, name="writer", daemon=True)

    def start(self) -> Self:
        self._thread.start()
        return self

    def stop(self, patience: float = 20) -> None:
        """Waits so many seconds at most for a row that is under way."""
        self._done.set()
        self._thread.join(patience)

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def run(self) -> None:
        while not self._done.is_set():
            is_inserting = False
            try:
                with closing(self._connect()) as session, session.cursor() as cursor:
                    for _ in itertools.islice(itertools.count(), self._rows_a_session):
                        if self._done.is_set():
                            return
                        if self._is_writable(cursor):
                            is_inserting = True
                            self._write(cursor)
                            is_inserting = False
                        self._done.wait(self._pause)
            except psycopg2.Error as error:
                failure = Failure(self._clock(), " ".join(str(error).split()), error.pgcode, is_inserting)
                self._note_failure(failure)
                self._done.wait(self._pause_after(failure))

    def _connect(self) -> Connection:
        """Returns a session in autocommit mode."""
        session = psycopg2.connect(self.dsn)
        session.autocommit = True
        return session

    def _is_writable(self, cursor: Cursor) -> bool:
        """Returns whether to try a row now. The session stays either way."""
        return True

    def _write(self, cursor: Cursor) -> None:
        sent = self._clock()
        row_id = self._insert(cursor)
        self._note_row(Acknowledged(row_id, sent, self._clock(), self._member))

    def _insert(self, cursor: Cursor) -> int | str:
        """Commits a row, and returns its id."""
        row_id = next(self._ids)
        cursor.execute(self._statement, (row_id,))
        return row_id

    def _note_row(self, row: Acknowledged) -> None:
        self.acknowledged.append(row)

    def _note_failure(self, failure: Failure) -> None:
        self.failures.append(failure)

    def _pause_after(self, failure: Failure) -> float:
        return self._pause


class _PrintingClient(WritingClient):
    def _note_row(self, row: Acknowledged) -> None:
        sys.stdout.write(f"{row.id} {row.at}\n")
        sys.stdout.flush()

    def _note_failure(self, failure: Failure) -> None:
        sys.stderr.write(f"{time.strftime('%T')} {failure.text}\n")


def read_printed(file: Path) -> dict[str, float]:
    """Returns the wall time of each row that the program has printed so far, by its id."""
    text = file.read_text() if file.exists() else ""
    return {row_id: float(at) for row_id, at in re.findall(r"(\d+) (\S+)\n", text)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dsn")
    parser.add_argument("insert", help="the statement, with %%s for the row's id")
    parser.add_argument("--pause", type=float, default=0.05, help="seconds between two rows (%(default)s)")
    parser.add_argument("--rows-a-session", type=int, help="connect again after so many rows")
    _PrintingClient(**vars(parser.parse_args()), clock=time.time).run()


if __name__ == "__main__":
    main()
