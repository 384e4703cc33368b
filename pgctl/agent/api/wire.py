"""Reads from and writes to a client's socket, with or without TLS. Where that would block, it yields a `Wait`."""

import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from select import EPOLLIN, EPOLLOUT
from typing import TypeVar

from pgctl.agent.api.waits import Steps, Wait
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant

T = TypeVar("T")

_RECEIVE_BYTES = 16 * 1024
"""One `recv` takes a whole TLS record. Otherwise OpenSSL would buffer a remainder, of which epoll knows nothing."""
_LINGER_S = 2.0
"""Seconds for which we read on after the last reply. A close with unread data would destroy the reply (RFC 9112, 9.6)."""


class Wire:
    """This is the socket of one client. Every wait raises TimeoutError at the deadline of the last `set_timeout`."""

    def __init__(self, accepted: socket.socket, context: ssl.SSLContext | None, clock: Clock) -> None:
        """Raises OSError if the client is gone."""
        accepted.setblocking(False)
        self.socket = accepted
        if context is not None:
            self.socket = context.wrap_socket(accepted, server_side=True, do_handshake_on_connect=False)
        self._clock = clock
        self._deadline = Instant(0)
        self._input = bytearray()

    def set_timeout(self, seconds: float) -> None:
        self._deadline = Instant(self._clock.now() + seconds)

    @property
    def has_input(self) -> bool:
        """Whether bytes have been received that nobody has read yet."""
        return bool(self._input)

    def handshake(self) -> Steps[bool]:
        """Makes the TLS handshake, if there is TLS. Returns whether the client has shown a certificate."""
        if not isinstance(self.socket, ssl.SSLSocket):
            return False
        yield from self._retry_until_ready(self.socket.do_handshake, EPOLLIN)
        return bool(self.socket.getpeercert())

    def peek(self) -> Steps[int]:
        """Returns the next byte without consuming it. It always waits once, so that other clients get their turn."""
        if self._input:
            yield Wait(self._deadline, EPOLLOUT)  # a socket is nearly always writable, so this only lets others go first
        else:
            yield from self._receive()
        return self._input[0]

    def read_line(self, limit: int) -> Steps[bytes]:
        """Returns a line with its line break, or the first `limit` bytes of a longer one."""
        while (newline_at := self._input.find(b"\n", 0, limit)) < 0 and len(self._input) < limit:
            yield from self._receive()
        return self._consume(limit if newline_at < 0 else newline_at + 1)

    def read(self, size: int) -> Steps[bytes]:
        while len(self._input) < size:
            yield from self._receive()
        return self._consume(size)

    def send(self, data: bytes) -> Steps[None]:
        unsent = memoryview(data)
        while unsent:
            sent = yield from self._retry_until_ready(partial(self.socket.send, unsent), EPOLLOUT)
            unsent = unsent[sent:]

    def close_gracefully(self) -> Steps[None]:
        """Shuts down our side of the connection, and discards input until the client has closed its side."""
        self.set_timeout(_LINGER_S)
        if isinstance(self.socket, ssl.SSLSocket):
            with suppress(OSError, ValueError):  # there was no handshake, or the client has not ended TLS yet
                self.socket.unwrap()
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)
            while True:  # the client's close and the timeout both end this loop with an OSError
                self._input.clear()
                yield from self._receive()

    def _consume(self, size: int) -> bytes:
        taken = bytes(self._input[:size])
        del self._input[:size]
        return taken

    def _receive(self) -> Steps[None]:
        """Adds what the client sends next to the input.

        Raises ConnectionError at the end of the input, so that a part of a request is never taken for a whole one.
        """
        yield Wait(self._deadline, EPOLLIN)  # always, so that a client that keeps sending takes turns with the others
        piece = yield from self._retry_until_ready(partial(self.socket.recv, _RECEIVE_BYTES), EPOLLIN)
        if not piece:
            raise ConnectionError("the client has ended its half")
        self._input += piece

    def _retry_until_ready(self, call: Callable[[], T], events: int) -> Steps[T]:
        """Repeats `call` until it would not block, and returns its result.

        Between attempts a plain socket waits for `events`. With TLS, OpenSSL says whether it needs to read or to write.
        """
        while True:
            try:
                return call()
            except ssl.SSLWantReadError:
                awaited_events = EPOLLIN
            except ssl.SSLWantWriteError:
                awaited_events = EPOLLOUT
            except BlockingIOError:
                awaited_events = events
            yield Wait(self._deadline, awaited_events)
