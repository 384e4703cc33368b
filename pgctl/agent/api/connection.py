"""One client of the REST API, in a thread of its own. `http.server` parses its requests and writes the replies.

This file adds what `http.server` lacks. Each request and each reply has a deadline that a trickle of bytes does not extend.
Head and body have a size limit. A body may come in chunks, and is read only if its sender may give the order.

uvicorn lacks deadlines and the limit on heads, too. Adding them there takes more code, and private classes of asyncio.
"""

import io
import logging
import re
import socket
import ssl
import struct
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import lru_cache
from http.server import BaseHTTPRequestHandler
from threading import BoundedSemaphore
from typing import NoReturn

from pgctl.agent.api import access, routes
from pgctl.agent.api.access import Requester
from pgctl.agent.api.handler import RequestHandler
from pgctl.agent.api.orders.request import Refused
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.shared.command_queue import Reply
from pgctl.clock import Clock
from pgctl.rest import schema
from pgctl.units import Instant

log = logging.getLogger(__name__)

SLOWEST = 10.0
"""Seconds a client has for a TLS handshake, for a whole request, and to take its reply."""
_IDLE = 60.0
"""Seconds a connection may be kept between two requests."""
_LINGER = 2.0
"""Seconds for which we read on after the last reply. A close with unread data would destroy the reply (RFC 9112, 9.6)."""
_HEAD_LIMIT = 16 * 1024
_LARGE = 16 * 1024
_TLS_GREETING = b"\x16"
_AMBIGUOUS = re.compile(rb"\r(?!\n)|\n[ \t]")
"""A lone CR or a folded line. `http.server` accepts both, and a proxy may see other headers in them (RFC 9112, 2.2, 5.2)."""
_MALFORMED = 400, "malformed request"
_HEAD_TOO_LARGE = 431, "the head of the request is too large"
_TOO_LARGE = 413, "the body of the request is too large"
_large_bodies = BoundedSemaphore(2)
"""Large bodies wait for each other: 1 MB of JSON may take 100 MB when it is parsed."""


class Wire(io.RawIOBase):
    """A client's socket as a file. Every wait for the client ends at the deadline that `allow` has set."""

    def __init__(self, accepted: socket.socket, clock: Clock) -> None:
        self._socket = accepted
        self._socket.setblocking(True)
        self._clock = clock
        self._until = Instant(0)
        self._limits: dict[int, int] = {}

    def allow(self, seconds: float) -> None:
        self._until = Instant(self._clock.now() + seconds)

    def to(self, option: int) -> socket.socket:
        """The socket for one call, with the time that is left as its timeout. `option` is SO_RCVTIMEO or SO_SNDTIMEO.

        Without TLS the kernel keeps the timeout, to a tenth of a second: Python's own costs another system call each time.
        """
        left = self._left()
        if isinstance(self._socket, ssl.SSLSocket):
            self._socket.settimeout(left)
        elif self._limits.get(option) != (limit := int(left * 10) + 1):
            self._socket.setsockopt(socket.SOL_SOCKET, option, struct.pack("ll", limit // 10, limit % 10 * 100_000))
            self._limits[option] = limit
        return self._socket

    def _left(self) -> float:
        if (left := self._until - self._clock.now()) <= 0:
            raise TimeoutError
        return left

    def greet(self, context: ssl.SSLContext) -> bool:
        """Speaks TLS from now on. Whether the client has shown a certificate."""
        secure = context.wrap_socket(self._socket, server_side=True, do_handshake_on_connect=False)
        self._socket = secure
        secure.settimeout(self._left())
        secure.do_handshake()
        return bool(secure.getpeercert())

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        """Raises ConnectionError at the end of the input, so that a part of a request is never taken for a whole one."""
        try:
            size = self.to(socket.SO_RCVTIMEO).recv_into(buffer)
        except BlockingIOError as error:
            raise TimeoutError from error
        if not size:
            raise ConnectionError("the client has ended its half")
        return size

    def abort(self) -> None:
        """Ends every wait for the client."""
        with suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # TLS's own is for the thread that reads

    def end(self) -> None:
        """Ends our half, and reads until the client has ended its own."""
        self.allow(_LINGER)
        with suppress(OSError, ValueError):
            wire = self.to(socket.SO_SNDTIMEO)
            if isinstance(wire, ssl.SSLSocket):
                with suppress(OSError, ValueError):  # there was no handshake, or the client says no goodbye
                    wire.unwrap()
            wire.shutdown(socket.SHUT_WR)
            while self.to(socket.SO_RCVTIMEO).recv(io.DEFAULT_BUFFER_SIZE):
                pass
        self._socket.close()


class Connection(BaseHTTPRequestHandler):
    """`run` serves the client. Other threads may read `since` and `waits_for_us`, and call `abort`."""

    protocol_version = "HTTP/1.1"
    default_request_version = "HTTP/1.0"

    def __init__(
        self, accepted: socket.socket, peer: str, context: ssl.SSLContext | None, handler: RequestHandler, slowest: float
    ) -> None:
        """Does not call the base class, which would serve the client at once. Raises OSError if the client is gone."""
        self.peer = peer
        self.since = handler.clock.now()
        """When the connection last waited for the client."""
        self.waits_for_us = False
        """A complete request waits for its reply."""
        self._local = access.on_one_host(peer, str(accepted.getsockname()[0]))
        self._context = context
        self._certified = False
        self._handler = handler
        self._slowest = slowest
        self._wire = Wire(accepted, handler.clock)
        self.abort = self._wire.abort
        self._input = io.BufferedReader(self._wire)

    def run(self) -> None:
        try:
            self._wire.allow(self._slowest)
            self._certified = self._context is not None and self._wire.greet(self._context)
            self.handle()
        except OSError:  # it is gone, or has kept us waiting
            pass
        finally:
            self._wire.end()

    # --- called by http.server --------------------------------------------------------------------------------------------

    def handle_one_request(self) -> None:
        """Raises OSError if the client is gone, stays idle, or does not take its reply."""
        self._input.peek(1)
        self._wire.allow(self._slowest)
        self.command, self.path, self.request_version = "", "", self.protocol_version
        try:
            self._read_head()
            with ExitStack() as self._until_answered:
                reply = self._answer(routes.parse_request(self.command, self.path), self._requester())
        except Refused as refused:
            reply, self.close_connection = refused.reply, True
        except TimeoutError:
            reply, self.close_connection = Reply(408, "the request took too long to arrive"), True
        except OSError:
            raise
        except Exception:
            log.exception("an unexpected error kept %s %s from being answered", self.command, self.path)
            reply, self.close_connection = Reply(500, "internal error: the member's log has the details"), True
        self.waits_for_us, self.since = False, self._handler.clock.now()
        self._wire.allow(self._slowest)
        self._send(reply)
        self._wire.allow(_IDLE)

    def handle_expect_100(self) -> bool:
        """Sends nothing: `_body` tells the client to go on, after the check of its access."""
        return True

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> NoReturn:
        """Refuses in plain text, not with a page of HTML."""
        raise Refused(*(_HEAD_TOO_LARGE if code == 431 else _MALFORMED))

    # --- one request ------------------------------------------------------------------------------------------------------

    def _read_head(self) -> None:
        head = self._head()
        self.rfile = io.BytesIO(head)
        self.raw_requestline = self.rfile.readline()
        if _AMBIGUOUS.search(head) or not self.parse_request() or self.headers.defects:
            raise Refused(*_MALFORMED)
        self._headers: dict[str, str] = {}
        for name, value in self.headers.raw_items():  # repeated ones are joined (RFC 9110, 5.2): two lengths are no number
            before = self._headers.get(name.lower())
            self._headers[name.lower()] = value.strip(" \t") if before is None else f"{before},{value}"

    def _head(self, before: bytes = b"") -> bytes:
        """All lines up to the blank one. `before` is the end of the previous line, if there is one."""
        if self._input.peek(1)[:1] == _TLS_GREETING:  # it has no end of a line to wait for
            raise Refused(*_MALFORMED)
        head = bytearray(before)
        while not head.endswith((b"\r\n\r\n", b"\n\n")):
            line = self._input.readline(_HEAD_LIMIT + 1 - len(head))
            head += line if head else line.lstrip(b"\r\n")  # RFC 9112, 2.2
            if len(head) > _HEAD_LIMIT:
                raise Refused(*_HEAD_TOO_LARGE)
        return bytes(head)

    def _requester(self) -> Requester:
        origin, host, site = (self._headers.get(name, "") for name in ("origin", "host", "sec-fetch-site"))
        return Requester(
            self.peer,
            self._headers.get("authorization", ""),
            self._certified,
            self._headers.get("from", ""),
            self._local,
            access.foreign_page(origin, host, site),
            host if origin or site else "",
        )

    def _answer(self, request: HttpRequest, requester: Requester) -> Reply:
        self._unread = self._headers.get("content-length", "0") != "0" or "transfer-encoding" in self._headers
        refusal = self._handler.refusal(request, requester)
        if refusal is None and request.changes:
            request = replace(request, body=self._body())
        self.close_connection |= self._unread
        self.waits_for_us = True
        return refusal or self._handler.answer(request, requester)

    def _body(self) -> bytes | None:
        """None: neither a length nor chunks were announced."""
        length, encoding = self._headers.get("content-length"), self._headers.get("transfer-encoding")
        if length is None and encoding is None:
            return None
        if encoding is not None and (length is not None or encoding.lower() != "chunked"):
            raise Refused(*_MALFORMED)
        if length is not None and not re.fullmatch("[0-9]{1,19}", length):
            raise Refused(*_MALFORMED)
        size = None if length is None else int(length)
        if (size or 0) > schema.BODY_LIMIT:
            raise Refused(*_TOO_LARGE)
        if size is None or size > _LARGE:
            if not _large_bodies.acquire(timeout=self._slowest):
                raise Refused(503, "other large requests are under way")
            self._until_answered.callback(_large_bodies.release)
            self._wire.allow(self._slowest)
        if self._headers.get("expect", "").lower() == "100-continue":
            self._wire.to(socket.SO_SNDTIMEO).sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = self._chunks() if size is None else self._input.read(size)
        self._unread = False
        return body

    def _chunks(self) -> bytes:
        """RFC 9112, 7.1."""
        body = bytearray()
        while True:
            size = re.fullmatch(rb"([0-9a-fA-F]{1,8})[ \t]*(;.*)?\r?\n", self._input.readline(_HEAD_LIMIT))
            if size is None:
                raise Refused(*_MALFORMED)
            if int(size[1], 16) == 0:
                self._head(before=b"\r\n")  # trailers are ignored
                return bytes(body)
            if len(body) + int(size[1], 16) > schema.BODY_LIMIT:
                raise Refused(*_TOO_LARGE)
            body += self._input.read(int(size[1], 16))
            if self._input.readline(2) not in (b"\r\n", b"\n"):
                raise Refused(*_MALFORMED)

    def _send(self, reply: Reply) -> None:
        """HEAD gets the headers of GET; OPTIONS gets an empty body. A small reply is sent in one piece."""
        body = b"" if self.command == "OPTIONS" else _encoded(reply.body)
        common = self._handler.options.headers
        headers = {"Server": common["Server"], "Date": self.date_time_string(), **reply.headers}
        if body:
            headers["Content-Type"] = reply.content_type
        headers["Content-Length"] = str(len(body))
        headers["Connection"] = "close" if self.close_connection else "keep-alive"
        self.wfile = head = io.BytesIO()
        self.request_version = self.protocol_version  # for HTTP/0.9 http.server would write no head
        self.send_response_only(reply.status)
        for name, value in (headers | dict(common)).items():
            self.send_header(name, value)
        self.end_headers()
        parts = head.getvalue(), b"" if self.command == "HEAD" else body
        for part in parts if len(body) > _LARGE else (b"".join(parts),):
            self._wire.to(socket.SO_SNDTIMEO).sendall(part)


@lru_cache(maxsize=1)
def _encoded(text: str) -> bytes:
    """Clients that take the same large document slowly share its bytes."""
    return text.encode()
