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
START_OVER = Revision(0)
"""In place of a revision, this says that changes were missed, so the next stream must begin at the DCS's present state."""


class OpenedStream(NamedTuple):
    """A stream of the changes after the revision `since`, and the URL of its server."""

    url: str
    stream: Stream
    since: Revision


class Streams:
    """The watch streams of one DCS. `close` ends them permanently, from any thread."""

    def __init__(self, dcs_name: str, clock: Clock) -> None:
        self._dcs_name = dcs_name
        self._clock = clock
        self._open_streams: set[Stream] = set()
        self.closed = threading.Event()

    def follow(
        self,
        revision: Revision,
        open_stream: Callable[[Revision, Seconds], OpenedStream],
        handle_line: Callable[[bytes, Revision], Revision],
        *,
        budget: Seconds,
        ask_last: Callable[[str], None] = lambda url: None,
        max_lines: int | None = None,
    ) -> None:
        """Reads the changes after `revision` from one stream after another, until the budget ends or `close` is called.

        - `open_stream` opens a stream of the changes after a revision.
        - `handle_line` gets each line and the revision reached so far. It returns the new revision, or START_OVER, which
          ends that stream.
        - `ask_last` is called with the server of a broken stream, so that the next stream tries other servers first.
        - `max_lines` limits the lines of one stream.

        Raises StoreUnreachable if streams keep breaking.
        """
        end = self._clock.now() + budget
        last_error = ""
        for _ in retry.attempts(budget, self._clock):  # each further attempt follows a broken stream
            url = ""
            try:
                while not self.closed.is_set() and (remaining_s := end - self._clock.now()) > 0:
                    url, stream, revision = open_stream(revision, OPEN_WITHIN)
                    self._open_streams.add(stream)
                    try:
                        if self.closed.is_set():  # `close` may have run before this stream was added
                            return
                        lifetime = Seconds(min(remaining_s, _MAX_STREAM_AGE))
                        for line in islice(stream.lines(lifetime), max_lines):
                            revision = handle_line(line, revision)
                            if revision == START_OVER:
                                break
                    finally:
                        self._open_streams.discard(stream)
                        stream.close()
                return
            except (NotSent, NoReply, Refusal) as error:
                ask_last(url)
                last_error = str(error)
        if not self.closed.is_set():
            raise StoreUnreachable(f"{self._dcs_name} cannot be watched", detail=last_error)

    def close(self) -> None:
        self.closed.set()
        for stream in tuple(self._open_streams):
            stream.close()
