"""The data and the load of a busy cluster, for `make bench` and `make chaos`."""

import math
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tests.chaos.slow_disk import Speed

SLOW = Speed(writes=6000, syncs=5000)
"""With it, a checkpoint of 1 GiB takes 22 s."""
BATCH = "BEGIN; LOCK hot IN SHARE MODE; UPDATE hot SET changes = changes + 1; COMMIT"
"""Makes every page of the table dirty. The lock prevents a deadlock with `Load`."""
PAGES_IN_MIB = 128
_FIRST_FILE = 10**9
"""No relation gets so high a number here."""


class Size(NamedTuple):
    """How large and busy a cluster is."""

    data_mib: int
    dirty_mib: int
    sessions: int
    files: int
    pages_a_second: int

    def scaled(self, factor: float) -> "Size":
        return Size(*(math.ceil(factor * each) for each in self))

    def __str__(self) -> str:
        return (
            f"{self.data_mib} MiB of data, {self.dirty_mib} MiB of dirty buffers, {self.sessions} sessions,"
            f" {self.files} more files, {self.pages_a_second} pages changed a second"
        )


FULL = Size(data_mib=2048, dirty_mib=1024, sessions=300, files=20_000, pages_a_second=500)


def table_statements(size: Size) -> Sequence[str]:
    """Returns the SQL that creates the data. Each row has its own page, so that little processor time dirties many.

    Autovacuum would multiply the load during some measurements, and not during others.
    """
    return [
        statement
        for name, mib in (("hot", size.dirty_mib), ("cold", size.data_mib - size.dirty_mib))
        for statement in (
            f"CREATE TABLE {name} (id int PRIMARY KEY, changes int, padding text)"
            " WITH (fillfactor = 10, autovacuum_enabled = off)",
            f"INSERT INTO {name} SELECT generate_series(1, {mib * PAGES_IN_MIB}), 0, repeat('.', 500)",
            f"VACUUM (FREEZE, ANALYZE) {name}",
        )
    ]


def add_files(data_dir: Path, count: int) -> None:
    """Adds files like those of empty tables, up to `count`. Recovery, pg_rewind and a clone never consult the catalog."""
    for number in range(count):
        with suppress(FileExistsError):
            os.mknod(f"{data_dir}/base/1/{_FIRST_FILE + number}")


class Load:
    """Changes the pages of the table `hot` in turn, on whichever member is a primary. For `clients.in_sessions`."""

    PAUSE = 0.2

    def __init__(self, size: Size) -> None:
        self._pages = size.dirty_mib * PAGES_IN_MIB
        self._step = math.ceil(size.pages_a_second * self.PAUSE)
        self._done = 0

    def change(self, _name: str, run: Callable[[str], list]) -> None:
        if run("SELECT pg_is_in_recovery()") == [(False,)]:
            run(f"UPDATE hot SET changes = changes + 1 WHERE id > {self._done} AND id <= {self._done + self._step}")
            self._done = (self._done + self._step) % self._pages
