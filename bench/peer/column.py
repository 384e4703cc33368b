"""Measures one column of the table: one tool, under one load."""

import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing

from bench.peer import table
from bench.peer.cluster import Cluster
from bench.peer.outages import Trial
from bench.peer.rows import LOST, OUTAGES, ROWS
from bench.peer.table import Figure

_BEGUN = time.monotonic()


def say(words: str) -> None:
    print(f"{time.strftime('%T')} {time.monotonic() - _BEGUN:4.0f} s  {words}", file=sys.stderr, flush=True)


class Column:
    """`cells` has what is known so far."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.cells: dict[str, list[Figure | None]] = defaultdict(list)
        self.has_failed = False
        self._lost = 0
        self._unchecked = 0

    def measure(self, names: Sequence[str], start: Callable[[], AbstractContextManager[Cluster]]) -> None:
        """Measures these rows on one cluster. After a failure it continues on a new one."""
        left = list(names)
        while left:
            before = len(left)
            with ExitStack() as stack:
                try:
                    cluster = stack.enter_context(start())
                    while left:
                        cluster.heal()
                        self._measure_row(left.pop(0), cluster)
                except Exception as error:  # noqa: BLE001 - whatever it is, it must not cost the other rows
                    self.has_failed = True
                    say(f"{self.title}: FAILED: {type(error).__name__}: {error}")
            if len(left) == before:  # not even a new cluster works
                for label in (label for name in left for label in ROWS[name].labels):
                    self.cells[label].append(None)
                return

    def _measure_row(self, name: str, cluster: Cluster) -> None:
        say(f"{self.title}: measuring {name}")
        row = ROWS[name]
        missing = list(row.labels)
        try:
            with closing(self._disturb(name, cluster) if name in OUTAGES else row.measure(cluster)) as figures:
                for figure in figures:
                    say(f"{self.title}:   {missing[0]}: {table.show([figure])}")
                    self.cells[missing.pop(0)].append(figure)
        except Exception:
            for label in missing:
                self.cells[label].append(None)
            raise

    def _disturb(self, name: str, cluster: Cluster) -> Iterator[Figure]:
        trial = Trial(cluster)
        self._unchecked += 1
        try:
            yield from ROWS[name].measure(trial)
            self._lost += trial.count_lost()
            self._unchecked -= 1
        finally:
            remark = f"unknown in {self._unchecked} of them" if self._unchecked else ""
            self.cells[LOST] = [Figure(self._lost, "", remark=remark)]
