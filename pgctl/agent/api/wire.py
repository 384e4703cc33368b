"""A client's socket, with or without TLS. It never blocks: where it would, it yields a `Wait`."""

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

_AT_ONCE = 16 * 1024
"""A whole TLS record, so that OpenSSL keeps nothing back of which epoll does not know."""
_LINGER = 2.0
"""Seconds for which we read on after the last reply. A close with unread data would destroy the reply (RFC 9112, 9.6)."""


class Wire:
    """Every wait for the client raises TimeoutError at the deadline that `allow` has set."""

    def __init__(self, accepted: socket.socket, context: ssl.SSLContext | None, clock: Clock) -> None:
        """Raises OSError if the client is gone."""
        accepted.setblocking(False)
        self.socket = accepted
        if context is not None:
            accepted.getpeername()  # `wrap_socket` would fail for a connection that was reset too, but leave it open
            self.socket = context.wrap_socket(accepted, server_side=True, do_handshake_on_connect=False)
        self._clock = clock
        self._until = Instant(0)
        self._input = bytearray()

    def allow(self, seconds: float) -> None:
        self._until = Instant(self._clock.now() + seconds)

    @property
    def has_input(self) -> bool:
        """Whether bytes have been received that nobody has read yet."""
        return bool(self._input)

    def greet(self) -> Steps[bool]:
        """Makes the TLS handshake, if there is TLS. Whether the client has shown a certificate."""
        if not isinstance(self.socket, ssl.SSLSocket):
            return False
        yield from self._when_ready(self.socket.do_handshake, EPOLLIN)
        return bool(self.socket.getpeercert())

    def peek(self) -> Steps[int]:
        """The next byte, which stays to be read. Other clients go first, even if it has arrived."""
        if self._input:
            yield Wait(self._until, EPOLLOUT)
        else:
            yield from self._receive()
        return self._input[0]

    def line(self, limit: int) -> Steps[bytes]:
        """A line with its end, or its first `limit` bytes."""
        while (end := self._input.find(b"\n", 0, limit)) < 0 and len(self._input) < limit:
            yield from self._receive()
        return self._take(limit if end < 0 else end + 1)

    def read(self, size: int) -> Steps[bytes]:
        while len(self._input) < size:
            yield from self._receive()
        return self._take(size)

    def send(self, data: bytes) -> Steps[None]:
        rest = memoryview(data)
        while rest:
            sent = yield from self._when_ready(partial(self.socket.send, rest), EPOLLOUT)
            rest = rest[sent:]

    def end(self) -> Steps[None]:
        """Ends our half, and reads until the client has ended its own."""
        self.allow(_LINGER)
        if isinstance(self.socket, ssl.SSLSocket):
            with suppress(OSError, ValueError):  # there was no handshake, or the client has not said goodbye yet
                self.socket.unwrap()
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)
            while True:
                self._input.clear()
                yield from self._receive()

    def _take(self, size: int) -> bytes:
        taken = bytes(self._input[:size])
        del self._input[:size]
        return taken

    def _receive(self) -> Steps[None]:
        """Raises ConnectionError at the end of the input, so that a part of a request is never taken for a whole one."""
        yield Wait(self._until, EPOLLIN)  # always, so that a client that keeps sending takes turns with the others
        piece = yield from self._when_ready(partial(self.socket.recv, _AT_ONCE), EPOLLIN)
        if not piece:
            raise ConnectionError("the client has ended its half")
        self._input += piece

    def _when_ready(self, call: Callable[[], T], events: int) -> Steps[T]:
        """Repeats `call` until it would not block. Without TLS it waits for `events`."""
        while True:
            try:
                return call()
            except ssl.SSLWantReadError:
                wanted = EPOLLIN
            except ssl.SSLWantWriteError:
                wanted = EPOLLOUT
            except BlockingIOError:
                wanted = events
            yield Wait(self._until, wanted)
