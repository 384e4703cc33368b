"""One client of the REST API, as a generator (`waits`).

Each request and each reply has a deadline that a trickle of bytes does not extend. Head and body have a size limit.
A body may come in chunks, and is read only if its sender may make the request.

uvicorn lacks deadlines and the limit on heads, too. Adding them there takes more code, and private classes of asyncio.
"""

import logging
import re
from contextlib import ExitStack, suppress
from dataclasses import replace
from email.utils import formatdate
from functools import lru_cache

from pgctl.agent.api import access, heads, held_checks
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
_TOO_LARGE = 413, "the body of the request is too large"


class Connection:
    """The server runs `steps`, and notes in `wait` where they stand."""

    def __init__(
        self, wire: Wire, peer: str, handler: RequestHandler, large_bodies: Turns, slowest: float, *, local: bool
    ) -> None:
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
        self._is_closing = False
        with suppress(OSError):  # the client is gone, stays idle, or does not take its reply
            self.wire.allow(self._slowest)
            self._certified = yield from self.wire.greet()
            while not self._is_closing:
                first = yield from self.wire.peek()
                self.wire.allow(self._slowest)
                parts = self._parts((yield from self._reply(first)))
                self.changing = False
                self.since = self._handler.clock.now()
                self.wire.allow(self._slowest)
                while parts:
                    yield from self.wire.send(parts.pop(0))
                self.wire.allow(_IDLE)
        yield from self.wire.end()

    def _reply(self, first: int) -> Steps[Reply]:
        """Reads the request that begins with the byte `first`, and answers it. Raises OSError if the client is gone."""
        self._request = heads.RequestHead("", "", {}, keeps_connection=False)
        try:
            if first == _TLS_GREETING:  # it has no end of a line to wait for
                raise Refused(*heads.MALFORMED)
            self._request = heads.parse_request((yield from self._head()))
            self._is_closing = not self._request.keeps_connection
            with ExitStack() as self._until_answered:
                request = self._handler.parse(self._request.method, self._request.path)
                return (yield from self._answer(request, self._requester()))
        except Refused as refused:
            reply = refused.reply
        except TimeoutError:
            reply = Reply(408, "the request took too long to arrive")
        except OSError:
            raise
        except Exception:
            log.exception("an unexpected error kept %s %s from being answered", self._request.method, self._request.path)
            reply = Reply(500, "internal error: the member's log has the details")
        self._is_closing = True
        return reply

    def _head(self, before: bytes = b"") -> Steps[bytes]:
        """All lines up to the blank one, or a request of one line. `before` is the end of the previous line, if any."""
        head = bytearray(before)
        while not head.endswith((b"\r\n\r\n", b"\n\n")):
            line = yield from self.wire.line(_HEAD_LIMIT + 1 - len(head))
            head += line if head else line.lstrip(b"\r\n")  # RFC 9112, 2.2
            if len(head) > _HEAD_LIMIT:
                raise Refused(*heads.TOO_LARGE)
            is_first_line = not before and head.count(b"\n") == 1
            if is_first_line and heads.lacks_version(bytes(head)) and not self.wire.has_input:
                break
        return bytes(head)

    def _requester(self) -> Requester:
        origin, host, site = (self._request.headers.get(name, "") for name in ("origin", "host", "sec-fetch-site"))
        return Requester(
            self.peer,
            self._request.headers.get("authorization", ""),
            self._certified,
            self._request.headers.get("from", ""),
            self._local,
            access.foreign_page(origin, host, site),
            host if origin or site else "",
            host if access.is_browser(self._request.headers) else "",
        )

    def _answer(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        self._unread = (
            self._request.headers.get("content-length", "0") != "0" or "transfer-encoding" in self._request.headers
        )
        requester = yield from self._handler.identify(requester)
        refusal = yield from self._handler.refusal(request, requester)
        if refusal is None and request.is_command:
            request = replace(request, body=(yield from self._body(_LARGE if request.is_anonymous else schema.BODY_LIMIT)))
            self.changing = not request.is_anonymous  # else anybody could fill all places with such requests
        self._is_closing |= self._unread
        held_check = self._request.headers.get(held_checks.HEADER, "")
        return refusal or (yield from self._handler.answer(request, requester, held_check))

    def _body(self, limit: int) -> Steps[bytes | None]:
        """None: neither a length nor chunks were announced."""
        length = self._request.headers.get("content-length")
        encoding = self._request.headers.get("transfer-encoding")
        if length is None and encoding is None:
            return None
        if encoding is not None and (length is not None or encoding.lower() != "chunked"):
            raise Refused(*heads.MALFORMED)
        if length is not None and not re.fullmatch("[0-9]{1,19}", length):
            raise Refused(*heads.MALFORMED)
        size = None if length is None else int(length)
        if (size or 0) > limit:
            raise Refused(*_TOO_LARGE)
        if (limit if size is None else size) > _LARGE:
            until = Instant(self._handler.clock.now() + self._slowest)
            yield from self._large_bodies.take(until, "other large requests are under way")
            self._until_answered.callback(self._large_bodies.release)
        self.wire.allow(self._slowest)  # the time that the client has waited for us does not count
        if self._request.headers.get("expect", "").lower() == "100-continue":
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
                raise Refused(*heads.MALFORMED)
            if int(size[1], 16) == 0:
                yield from self._head(before=b"\r\n")  # trailers are ignored
                return bytes(body)
            if len(body) + int(size[1], 16) > limit:
                raise Refused(*_TOO_LARGE)
            body += yield from self.wire.read(int(size[1], 16))
            if (yield from self.wire.line(2)) not in (b"\r\n", b"\n"):
                raise Refused(*heads.MALFORMED)

    def _parts(self, reply: Reply) -> list[bytes]:
        """What to send. HEAD gets the headers of GET; OPTIONS gets an empty body. A small reply is sent in one piece."""
        body = b"" if self._request.method == "OPTIONS" else _encoded(reply.body)
        common = self._handler.options.headers
        headers = {"Server": common["Server"], "Date": formatdate(usegmt=True), **reply.headers}
        if body:
            headers["Content-Type"] = reply.content_type
        headers["Content-Length"] = str(len(body))
        headers["Connection"] = "close" if self._is_closing else "keep-alive"
        parts = [heads.format_reply(reply.status, headers | dict(common)), b"" if self._request.method == "HEAD" else body]
        return parts if len(body) > _LARGE else [b"".join(parts)]


@lru_cache(maxsize=1)
def _encoded(text: str) -> bytes:
    """Clients that take the same large document slowly share its bytes."""
    return text.encode()
