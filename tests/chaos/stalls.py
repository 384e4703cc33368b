"""Notices when this machine stood still: no invariant about time holds for that moment."""

import threading
import time
from typing import Self

PERIOD = 0.02
LONG = 0.5
"""Seconds by which a thread that sleeps may wake late; a fence has twice that to spare."""


class Stalls:
    """Those since `with`: (beginning, end) of each, by time.monotonic()."""

    def __init__(self) -> None:
        self.seen: list[tuple[float, float]] = []
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ends.set()
        self._thread.join(10)

    def _watch(self) -> None:
        before = time.monotonic()
        while not self._ends.wait(PERIOD):
            now = time.monotonic()
            if now - before > PERIOD + LONG:
                self.seen.append((before, now))
            before = now
