"""One client of the REST API. uvicorn speaks HTTP with it; this file adds the limits that uvicorn does not have.

Each request and each reply has a deadline that a trickle of bytes does not extend. The head of a request has a size limit.

The parser is httptools: with h11, `GET /primary` gives half as many answers, less than twice as many as Patroni's.
"""

import asyncio
import math
import re
import socket
import ssl
from asyncio.sslproto import SSLProtocol
from contextlib import suppress
from http import HTTPStatus

import httptools
from uvicorn import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
from uvicorn.server import ServerState

from pgctl.agent.api import access, routes
from pgctl.agent.shared.command_queue import Reply

SLOWEST = 10.0
"""Seconds that a client has for a TLS handshake, for a whole request, and to take its reply."""
PIECE = 16 * 1024
"""Bytes of a reply that are buffered at a time."""
_IDLE = 60.0
"""Seconds for which a connection is kept between two requests."""
_LINGER = 2.0
"""Seconds for which we read on after the last reply. A close with unread data would destroy the reply (RFC 9112, 9.6)."""
_HEAD_LIMIT = 16 * 1024
_PIPELINE_LIMIT = 32
_READ_SIZE = 4096


class _Tls(SSLProtocol):
    """asyncio's TLS with a small buffer. It also sends the alert that tells a client why its certificate was refused."""

    max_size = PIECE  # asyncio takes 256 kB for each connection

    def __init__(self, loop: asyncio.AbstractEventLoop, inner: asyncio.BaseProtocol, context: ssl.SSLContext) -> None:
        super().__init__(loop, inner, context, None, True, ssl_shutdown_timeout=_LINGER)  # type: ignore[arg-type]

    def _on_handshake_complete(self, handshake_exc: BaseException | None) -> None:
        self._process_outgoing()  # type: ignore[attr-defined]
        super()._on_handshake_complete(handshake_exc)


class _LentSocket(socket.socket):
    """A socket that stays open when asyncio closes it, so that its owner can linger."""

    def __init__(self, owned: socket.socket) -> None:
        super().__init__(fileno=owned.fileno())
        self.setblocking(False)
        self.returned = asyncio.Event()

    def close(self) -> None:
        self.detach()
        self.returned.set()


class Connection(HttpToolsProtocol, asyncio.BufferedProtocol):
    """Used by the event loop's thread only. The application finds it in `scope["state"]["connection"]`."""

    def __init__(self, config: Config, accepted: socket.socket, peer: str, slowest: float) -> None:
        """Raises OSError if the client is gone."""
        super().__init__(config, ServerState(), {"connection": self})
        self.peer = peer
        self.is_local = access.on_one_host(peer, str(accepted.getsockname()[0]))
        self.has_certificate = False
        self.slowest = slowest
        self.allow(slowest)
        self._socket = accepted
        self._buffer = memoryview(bytearray(_READ_SIZE))
        self._head_size = 0
        """Bytes read since a head or a piece of a body ended. So the limit also holds for the trailers of chunks."""
        self._receiving = False
        """A request has begun, and is not complete."""
        self._unanswered = 0
        """Complete requests without a complete reply."""
        self._refusal: Reply | None = None
        self._new_parser()

    def allow(self, seconds: float) -> None:
        """Gives the client at least `slowest` seconds for its next step. Infinite: the client waits for us."""
        self.since = self.loop.time()
        self._until = self.since + seconds

    @property
    def waits_for_us(self) -> bool:
        """Whether a reply is being prepared."""
        return self._until == math.inf

    async def run(self, context: ssl.SSLContext | None) -> None:
        """Serves the client until it leaves or misses a deadline, or the task is cancelled. The caller closes the socket."""
        with suppress(OSError):
            lent = _LentSocket(self._socket)
            protocol = self if context is None else _Tls(self.loop, self, context)
            transport, _ = await self.loop.connect_accepted_socket(lambda: protocol, lent)
            try:
                await self._watch(lent.returned)
            finally:
                transport.abort()
            await self._linger()
        if self.tasks:  # a thread that works for a client that has left still counts against the limit of connections
            await asyncio.wait(self.tasks)

    async def _watch(self, closed: asyncio.Event) -> None:
        """Waits until the connection is closed or its deadline has passed. No new deadline is nearer than `slowest`."""
        while not closed.is_set() and (left := self._until - self.loop.time()) > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left, self.slowest)):
                    await closed.wait()
        if self._receiving:
            self._refuse(Reply(408, "the request took too long to arrive"))

    async def _linger(self) -> None:
        """Ends our half, and reads until the client has ended its own. Raises OSError."""
        self._socket.shutdown(socket.SHUT_WR)
        async with asyncio.timeout(_LINGER):
            while await self.loop.sock_recv(self._socket, PIECE):
                await asyncio.sleep(0)  # sock_recv lets no other task run while there is data

    def _refuse(self, reply: Reply) -> None:
        """Takes no more requests, and closes with this reply once the earlier requests are answered."""
        self._refusal = reply = self._refusal or reply
        if not self._unanswered and not self.transport.is_closing():
            status = f"HTTP/1.1 {reply.status} {HTTPStatus(reply.status).phrase}"
            headers = f"content-type: {reply.content_type}\r\ncontent-length: {len(reply.body)}\r\nconnection: close"
            self.transport.write(f"{status}\r\n{headers}\r\n\r\n{reply.body}".encode())
            self.transport.close()

    def _new_parser(self) -> None:
        """Scripts end their lines with LF alone (RFC 9112, 2.2). httptools needs both options to accept that."""
        self.parser = httptools.HttpRequestParser(self)
        self.parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True, lenient_optional_lf_after_cr=True)

    def _parse(self, data: bytes) -> None:
        """httptools skips the body of a request that offers an `Upgrade`. It is parsed again without the offer."""
        if not self._receiving and re.fullmatch(rb"[^\r\n]+\n\n", data):
            data += b"\n"  # httptools takes two LFs after the first line for one
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserError:
            self._refuse(Reply(400, "malformed request"))
        except httptools.HttpParserUpgrade as offer:
            method, version = self.parser.get_method(), self.parser.get_http_version().encode()
            if method == b"CONNECT":
                self._refuse(routes.UNSUPPORTED)
                return
            headers = b"".join(b"%b: %b\r\n" % header for header in self.headers if header[0] != b"upgrade")
            self._new_parser()
            self._parse(b"%b %b HTTP/%b\r\n%b\r\n%b" % (method, self.url, version, headers, data[offer.args[0] :]))

    # --- called by asyncio ------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        transport.set_write_buffer_limits(PIECE)
        self.has_certificate = bool(transport.get_extra_info("peercert"))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer if self._refusal else self._buffer[: _HEAD_LIMIT - self._head_size]

    def buffer_updated(self, nbytes: int) -> None:
        if self._refusal is None:
            self._head_size += nbytes
            self._parse(bytes(self._buffer[:nbytes]))
            if self._head_size >= _HEAD_LIMIT:
                self._refuse(Reply(431, "the head of the request is too large"))

    def eof_received(self) -> bool:  # type: ignore[override]
        """A client that has ended its half still gets its replies. asyncio cannot do that with TLS."""
        if self._receiving or self.scheme == "https":
            return False
        self.shutdown()
        return True

    # --- called by httptools and uvicorn ----------------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        if len(self.pipeline) >= _PIPELINE_LIMIT:
            self._refuse(Reply(503, "too many requests were sent without waiting for a reply"))
            raise ConnectionError  # stops the parser
        super().on_message_begin()
        if not self._receiving and not self._unanswered:
            self.allow(self.slowest)
        self._receiving = True

    def on_headers_complete(self) -> None:
        self._head_size = 0
        if not self.parser.should_upgrade():
            super().on_headers_complete()
            self.headers = []  # else uvicorn would add the trailers of chunks to the request's headers

    def on_body(self, body: bytes) -> None:
        self._head_size = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        if not self.parser.should_upgrade():
            self._receiving, self._head_size = False, 0
            self._unanswered += 1
            super().on_message_complete()

    def on_response_complete(self) -> None:
        self._unanswered -= 1
        self.allow(self.slowest if self._receiving else max(_IDLE, self.slowest))
        super().on_response_complete()
        if self._refusal:
            self._refuse(self._refusal)

    def timeout_keep_alive_handler(self) -> None:
        """`_watch` closes idle connections."""
