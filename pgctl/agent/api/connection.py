"""One client of the REST API, as a generator (`waits`). `http.server` parses its requests and writes the replies.

This file adds what `http.server` lacks. Each request and each reply has a deadline that a trickle of bytes does not extend.
Head and body have a size limit. A body may come in chunks, and is read only if its sender may make the request.

uvicorn lacks deadlines and the limit on heads, too. Adding them there takes more code, and private classes of asyncio.
"""

import io
import logging
import re
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import lru_cache
from http.server import BaseHTTPRequestHandler
from typing import NoReturn

from pgctl.agent.api import access, held_checks
from pgctl.agent.api.access import Requester
from pgctl.agent.api.handler import RequestHandler
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.api.waits import Steps, Turns, Wait
from pgctl.agent.api.wire import Wire
from pgctl.agent.shared.command_queue import Refused, Reply
from pgctl.primitives.units import Instant
from pgctl.rest import schema

log = logging.getLogger(__name__)

SLOWEST = 10.0
"""Seconds a client has for a TLS handshake, for a whole request, and to take its reply."""
_IDLE = 60.0
"""Seconds a connection may be kept between two requests."""
_HEAD_LIMIT = 16 * 1024
_LARGE = 16 * 1024
LARGE_AT_ONCE = 2
"""Large bodies wait for each other: 1 MB of JSON may take 100 MB when it is parsed."""
_TLS_GREETING = 0x16
_AMBIGUOUS = re.compile(rb"\r(?!\n)|\n[ \t]")
"""A lone CR or a folded line. `http.server` accepts both, and a proxy may see other headers in them (RFC 9112, 2.2, 5.2)."""
_MALFORMED = 400, "malformed request"
_HEAD_TOO_LARGE = 431, "the head of the request is too large"
_TOO_LARGE = 413, "the body of the request is too large"


class Connection(BaseHTTPRequestHandler):
    """The server runs `steps`, and notes in `wait` where they stand."""

    protocol_version = "HTTP/1.1"
    default_request_version = "HTTP/1.0"

    def __init__(
        self, wire: Wire, peer: str, handler: RequestHandler, large_bodies: Turns, slowest: float, *, local: bool
    ) -> None:
        """Does not call the base class, which would serve the client at once, and block."""
        self.wire = wire
        self.peer = peer
        self.since = handler.clock.now()
        """When the connection was accepted, or last got a reply."""
        self.changing = False
        """A complete request to change something waits for its reply, and so does not give way to another connection."""
        self.steps = self._run()
        self.wait = Wait(Instant(0))
        self._local = local
        self._certified = False
        self._handler = handler
        self._large_bodies = large_bodies
        self._slowest = slowest

    def close(self) -> None:
        """Gives up what the request holds or waits for."""
        self.wait = Wait(Instant(0))
        self.steps.close()

    def _run(self) -> Steps[None]:
        self.close_connection = False
        with suppress(OSError):  # the client is gone, stays idle, or does not take its reply
            self.wire.allow(self._slowest)
            self._certified = yield from self.wire.greet()
            while not self.close_connection:
                first = yield from self.wire.peek()
                self.wire.allow(self._slowest)
                parts = self._parts((yield from self._reply(first)))
                self.changing, self.since = False, self._handler.clock.now()
                self.wire.allow(self._slowest)
                while parts:
                    yield from self.wire.send(parts.pop(0))
                self.wire.allow(_IDLE)
        yield from self.wire.end()

    def _reply(self, first: int) -> Steps[Reply]:
        """Reads the request that begins with the byte `first`, and answers it. Raises OSError if the client is gone."""
        self.command, self.path, self.request_version = "", "", self.protocol_version
        try:
            if first == _TLS_GREETING:  # it has no end of a line to wait for
                raise Refused(*_MALFORMED)
            self._parse((yield from self._head()))
            with ExitStack() as self._until_answered:
                return (yield from self._answer(self._handler.parse(self.command, self.path), self._requester()))
        except Refused as refused:
            reply = refused.reply
        except TimeoutError:
            reply = Reply(408, "the request took too long to arrive")
        except OSError:
            raise
        except Exception:
            log.exception("an unexpected error kept %s %s from being answered", self.command, self.path)
            reply = Reply(500, "internal error: the member's log has the details")
        self.close_connection = True
        return reply

    # --- called by http.server --------------------------------------------------------------------------------------------

    def handle_expect_100(self) -> bool:
        """Sends nothing: `_body` tells the client to continue, after the check of its access."""
        return True

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> NoReturn:
        """Refuses in plain text, not with a page of HTML."""
        raise Refused(*(_HEAD_TOO_LARGE if code == 431 else _MALFORMED))

    # --- one request ------------------------------------------------------------------------------------------------------

    def _parse(self, head: bytes) -> None:
        self.rfile = io.BytesIO(head)
        self.raw_requestline = self.rfile.readline()
        if _AMBIGUOUS.search(head) or not self.parse_request() or self.headers.defects:
            raise Refused(*_MALFORMED)
        self._headers: dict[str, str] = {}
        for name, value in self.headers.raw_items():  # repeated ones are joined (RFC 9110, 5.2): two lengths are no number
            before = self._headers.get(name.lower())
            self._headers[name.lower()] = value.strip(" \t") if before is None else f"{before},{value}"

    def _head(self, before: bytes = b"") -> Steps[bytes]:
        """All lines up to the blank one. `before` is the end of the previous line, if there is one."""
        head = bytearray(before)
        while not head.endswith((b"\r\n\r\n", b"\n\n")):
            line = yield from self.wire.line(_HEAD_LIMIT + 1 - len(head))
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
            host if access.is_browser(self._headers) else "",
        )

    def _answer(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        self._unread = self._headers.get("content-length", "0") != "0" or "transfer-encoding" in self._headers
        requester = yield from self._handler.identify(requester)
        refusal = yield from self._handler.refusal(request, requester)
        if refusal is None and request.changes:
            request = replace(request, body=(yield from self._body(_LARGE if request.is_anonymous else schema.BODY_LIMIT)))
            self.changing = not request.is_anonymous  # else anybody could fill all places with such requests
        self.close_connection |= self._unread
        return refusal or (yield from self._handler.answer(request, requester, self._headers.get(held_checks.HEADER, "")))

    def _body(self, limit: int) -> Steps[bytes | None]:
        """None: neither a length nor chunks were announced."""
        length, encoding = self._headers.get("content-length"), self._headers.get("transfer-encoding")
        if length is None and encoding is None:
            return None
        if encoding is not None and (length is not None or encoding.lower() != "chunked"):
            raise Refused(*_MALFORMED)
        if length is not None and not re.fullmatch("[0-9]{1,19}", length):
            raise Refused(*_MALFORMED)
        size = None if length is None else int(length)
        if (size or 0) > limit:
            raise Refused(*_TOO_LARGE)
        if (limit if size is None else size) > _LARGE:
            until = Instant(self._handler.clock.now() + self._slowest)
            yield from self._large_bodies.take(until, "other large requests are under way")
            self._until_answered.callback(self._large_bodies.release)
        self.wire.allow(self._slowest)  # the time that the client has waited for us does not count
        if self._headers.get("expect", "").lower() == "100-continue":
            yield from self.wire.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = yield from (self._chunks(limit) if size is None else self.wire.read(size))
        self._unread = False
        return body

    def _chunks(self, limit: int) -> Steps[bytes]:
        """RFC 9112, 7.1."""
        body = bytearray()
        while True:
            size = re.fullmatch(rb"([0-9a-fA-F]{1,8})[ \t]*(;.*)?\r?\n", (yield from self.wire.line(_HEAD_LIMIT)))
            if size is None:
                raise Refused(*_MALFORMED)
            if int(size[1], 16) == 0:
                yield from self._head(before=b"\r\n")  # trailers are ignored
                return bytes(body)
            if len(body) + int(size[1], 16) > limit:
                raise Refused(*_TOO_LARGE)
            body += yield from self.wire.read(int(size[1], 16))
            if (yield from self.wire.line(2)) not in (b"\r\n", b"\n"):
                raise Refused(*_MALFORMED)

    def _parts(self, reply: Reply) -> list[bytes]:
        """What to send. HEAD gets the headers of GET; OPTIONS gets an empty body. A small reply is sent in one piece."""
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
        parts = [head.getvalue(), b"" if self.command == "HEAD" else body]
        return parts if len(body) > _LARGE else [b"".join(parts)]


@lru_cache(maxsize=1)
def _encoded(text: str) -> bytes:
    """Clients that take the same large document slowly share its bytes."""
    return text.encode()
