"""Follows a DCS's watch streams. Each stream continues where the last one ended.

A stream lives for at most thirty seconds. A frozen server keeps its connection open and sends nothing, so only a new stream
proves that the server is alive.
"""

import threading
from collections.abc import Callable
from itertools import islice
from typing import NamedTuple

from pgctl.dcs import retry
from pgctl.dcs.client_errors import Refusal
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent, StoreUnreachable
from pgctl.primitives.net import Stream
from pgctl.primitives.units import Seconds

_MAX_STREAM_AGE = 30.0
OPEN_WITHIN = Seconds(5.0)
"""Seconds to open a stream, even for a shorter watch: the TLS handshake with a far server can outlast that watch."""


class OpenedStream(NamedTuple):
    """A stream of the changes after `at`, and its server."""

    url: str
    stream: Stream
    at: Revision


class Streams:
    """The streams of one DCS; `store` is its name in messages. `close` ends them permanently, from any thread."""

    def __init__(self, store: str, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._open: set[Stream] = set()
        self.closed = threading.Event()

    def follow(
        self,
        at: Revision,
        begin: Callable[[Revision, Seconds], OpenedStream],
        note: Callable[[bytes, Revision], Revision],
        *,
        budget: Seconds,
        ask_last: Callable[[str], None] = lambda url: None,
        longest: int | None = None,
    ) -> None:
        """Calls `note` with each line and the revision reached so far. It returns the new revision, or 0 if that is lost.

        `begin` opens a stream of the changes after a revision. `ask_last` is called with the server of a broken stream.
        `longest` limits the lines of one stream. Raises StoreUnreachable if streams keep breaking.
        """
        end = self._clock.now() + budget
        broken = ""
        for _ in retry.attempts(budget, self._clock):
            url = ""
            try:
                while not self.closed.is_set() and (left := end - self._clock.now()) > 0:
                    url, stream, at = begin(at, OPEN_WITHIN)
                    self._open.add(stream)
                    try:
                        if self.closed.is_set():  # `close` may have missed this stream
                            return
                        for line in islice(stream.lines(Seconds(min(left, _MAX_STREAM_AGE))), longest):
                            if not (at := note(line, at)):
                                break
                    finally:
                        self._open.discard(stream)
                        stream.close()
                return
            except (NotSent, NoReply, Refusal) as error:
                ask_last(url)
                broken = str(error)
        if not self.closed.is_set():
            raise StoreUnreachable(f"{self._store} cannot be watched", detail=broken)

    def close(self) -> None:
        self.closed.set()
        for stream in tuple(self._open):
            stream.close()
