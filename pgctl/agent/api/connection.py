"""Serves one connection to the REST API: reads its HTTP requests, and writes the replies.

The code is a generator that yields whenever it must wait, as `waits` explains. The *head* of a request is its first line and
its headers.

Each request and each reply has a deadline that a trickle of bytes does not extend. Head and body have a size limit.
A body may come in chunks, and is read only if its sender may make the request.

A server such as uvicorn is not used, because it lacks these deadlines and the limit on heads. Adding them there would take
more code than this, and private classes of asyncio.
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
from pgctl.agent.api.validation import request as validation
from pgctl.agent.api.waits import Steps, Turns, Wait
from pgctl.agent.api.wire import Wire
from pgctl.agent.shared.command_queue import INTERNAL_ERROR, Refused, Reply
from pgctl.primitives.units import Instant
from pgctl.rest import schema

log = logging.getLogger(__name__)

_IDLE_TIMEOUT_S = 60.0
"""Seconds a connection may be kept between two requests."""
_HEAD_LIMIT = 16 * 1024
_LARGE_BODY_BYTES = 16 * 1024
MAX_LARGE_BODIES = 2
"""Only so many large bodies are read at a time, because 1 MB of JSON may take 100 MB when it is parsed."""
_FIRST_BYTE_OF_TLS = 0x16
_CONTENT_LENGTH = "[0-9]{1,19}"
_CHUNK_SIZE_LINE = rb"([0-9a-fA-F]{1,8})[ \t]*(;.*)?\r?\n"
"""It matches a size in hexadecimal with optional extensions, such as `1a2f;name=value`."""
_TOO_LARGE = 413, "the body of the request is too large"


class Connection:
    """This is one client's connection. The server advances the generator `steps`, and keeps its last yield in `wait`."""

    def __init__(self, wire: Wire, peer: str, handler: RequestHandler, large_bodies: Turns, *, local: bool) -> None:
        self.wire = wire
        self.peer = peer
        self.idle_since = handler.clock.now()
        """When the connection was accepted, or last got a reply."""
        self.awaits_command = False
        """A complete command waits for its reply, so the server must not close this connection to admit another."""
        self.steps = self._run()
        self.wait = Wait(Instant(0))  # a placeholder that waits for no event, until the first yield
        self._is_local = local
        self._has_certificate = False
        self._handler = handler
        self._large_bodies = large_bodies

    @property
    def _request_timeout(self) -> float:
        return self._handler.options.section.request_timeout

    def close(self) -> None:
        """Ends the generator, which releases whatever the present request holds or waits for."""
        self.wait = Wait(Instant(0))  # the server ignores a late resume, as that belongs to another `Wait`
        self.steps.close()

    def _run(self) -> Steps[None]:
        """Answers one request after the other, until the client or a reply ends the connection."""
        self._is_closing = False
        with suppress(OSError):  # the client is gone, stays idle, or does not take its reply
            self.wire.set_timeout(self._handler.options.section.handshake_timeout)
            self._has_certificate = yield from self.wire.handshake()
            self.wire.set_timeout(self._request_timeout)
            while not self._is_closing:
                first_byte = yield from self.wire.peek()
                self.wire.set_timeout(self._request_timeout)
                reply = yield from self._read_and_answer(first_byte)
                parts = self._format_reply(reply)
                self.awaits_command = False
                self.idle_since = self._handler.clock.now()
                self.wire.set_timeout(self._request_timeout)
                while parts:
                    yield from self.wire.send(parts.pop(0))
                self.wire.set_timeout(_IDLE_TIMEOUT_S)
        yield from self.wire.close_gracefully()

    def _read_and_answer(self, first_byte: int) -> Steps[Reply]:
        """Reads the request that begins with the byte `first_byte`, and answers it. Raises OSError if the client is gone."""
        # A reply to a head that cannot be parsed is formatted for this blank head.
        self._head = heads.RequestHead(method="", path="", headers={}, keeps_connection=False)
        try:
            if first_byte == _FIRST_BYTE_OF_TLS:  # a TLS client on a plain port would never send a line break
                raise Refused(*heads.MALFORMED)
            head_bytes = yield from self._read_head()
            self._head = heads.parse_request(head_bytes)
            self._is_closing = not self._head.keeps_connection
            self._held_until_answered = ExitStack()  # it releases the turn for a large body, if one is taken
            with self._held_until_answered:
                request = self._handler.parse(self._head.method, self._head.path)
                return (yield from self._answer(request, self._requester()))
        except Refused as refused:
            reply = refused.reply
        except TimeoutError:
            reply = Reply(408, "the request took too long to arrive")
        except OSError:
            raise
        except Exception:
            log.exception("an unexpected error kept %s %s from being answered", self._head.method, self._head.path)
            reply = INTERNAL_ERROR
        self._is_closing = True
        return reply

    def _read_head(self, before: bytes = b"") -> Steps[bytes]:
        """Reads all lines up to the blank one, or a request of one line.

        For the trailers of a chunked body, `before` is the line break that precedes them, so that a blank line ends them
        even if there are none.
        """
        head = bytearray(before)
        while not head.endswith((b"\r\n\r\n", b"\n\n")):
            line = yield from self.wire.read_line(_HEAD_LIMIT + 1 - len(head))
            head += line if head else line.lstrip(b"\r\n")  # blank lines before a request are ignored (RFC 9112, 2.2)
            if len(head) > _HEAD_LIMIT:
                raise Refused(*heads.TOO_LARGE)
            is_first_line = not before and head.count(b"\n") == 1
            # A request in the style of HTTP/0.9 is one line, and no blank line follows it.
            if is_first_line and heads.lacks_version(bytes(head)) and not self.wire.has_input:
                break
        return bytes(head)

    def _requester(self) -> Requester:
        headers = self._head.headers
        origin = headers.get("origin", "")
        host = headers.get("host", "")
        site = headers.get("sec-fetch-site", "")
        return Requester(
            address=self.peer,
            authorization=headers.get("authorization", ""),
            has_certificate=self._has_certificate,
            claimed_name=headers.get("from", ""),
            is_local=self._is_local,
            foreign_page=access.foreign_page(origin, host, site),
            host_asked_by_page=host if origin or site else "",
            host_asked_by_browser=host if access.is_browser(headers) else "",
        )

    def _answer(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        """Checks access, reads the body of a permitted command, and returns the reply.

        An unread body ends the connection.
        """
        self._has_unread_body = (
            self._head.headers.get("content-length", "0") != "0" or "transfer-encoding" in self._head.headers
        )
        requester = yield from self._handler.identify(requester)
        refusal = yield from self._handler.refusal(request, requester)
        if refusal is None and request.is_command:
            body = yield from self._read_body(_LARGE_BODY_BYTES if request.is_anonymous else schema.BODY_LIMIT)
            request = replace(request, body=body, premises=validation.read_premises(self._head.headers.get(schema.PREMISES)))
            self.awaits_command = not request.is_anonymous  # or anybody could use up all connections with such requests
        self._is_closing |= self._has_unread_body
        balancer_state = self._head.headers.get(held_checks.HEADER, "")
        if refusal is not None:
            return refusal
        return (yield from self._handler.answer(request, requester, balancer_state))

    def _read_body(self, limit: int) -> Steps[bytes | None]:
        """Reads a body of at most `limit` bytes. Returns None if the head announces neither a length nor chunks."""
        length = self._head.headers.get("content-length")
        encoding = self._head.headers.get("transfer-encoding")
        if length is None and encoding is None:
            return None
        size = _announced_size(length, encoding)
        if size is not None and size > limit:
            raise Refused(*_TOO_LARGE)
        max_size = limit if size is None else size
        if max_size > _LARGE_BODY_BYTES:
            yield from self._take_turn_for_large_body()
        self.wire.set_timeout(self._request_timeout)  # the time that the client has waited for us does not count
        if self._head.headers.get("expect", "").lower() == "100-continue":
            yield from self.wire.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = yield from (self._read_chunks(limit) if size is None else self.wire.read(size))
        self._has_unread_body = False
        return body

    def _take_turn_for_large_body(self) -> Steps[None]:
        """Waits until few enough large bodies are in memory. The turn lasts until this request is answered."""
        until = Instant(self._handler.clock.now() + self._request_timeout)
        yield from self._large_bodies.take(until, "other large requests are under way")
        self._held_until_answered.callback(self._large_bodies.release)

    def _read_chunks(self, limit: int) -> Steps[bytes]:
        """Reads a body in the chunked transfer coding (RFC 9112, 7.1)."""
        body = bytearray()
        while True:
            size_line = yield from self.wire.read_line(_HEAD_LIMIT)
            match = re.fullmatch(_CHUNK_SIZE_LINE, size_line)
            if match is None:
                raise Refused(*heads.MALFORMED)
            size = int(match[1], 16)
            if size == 0:
                yield from self._read_head(before=b"\r\n")  # trailers are ignored
                return bytes(body)
            if len(body) + size > limit:
                raise Refused(*_TOO_LARGE)
            body += yield from self.wire.read(size)
            if (yield from self.wire.read_line(2)) not in (b"\r\n", b"\n"):
                raise Refused(*heads.MALFORMED)

    def _format_reply(self, reply: Reply) -> list[bytes]:
        """Returns the pieces to send, which are one for a small reply.

        HEAD gets the headers of GET, and OPTIONS an empty body.
        """
        body = b"" if self._head.method == "OPTIONS" else _encoded(reply.body)
        common_headers = self._handler.options.headers
        headers = {"Server": common_headers["Server"], "Date": formatdate(usegmt=True), **reply.headers}
        if body:
            headers["Content-Type"] = reply.content_type
        headers["Content-Length"] = str(len(body))
        headers["Connection"] = "close" if self._is_closing else "keep-alive"
        head = heads.format_reply(reply.status, headers | dict(common_headers))
        sent_body = b"" if self._head.method == "HEAD" else body
        # A large body is not joined to its head, because that would copy it for each client.
        return [head, sent_body] if len(body) > _LARGE_BODY_BYTES else [head + sent_body]


def _announced_size(length: str | None, encoding: str | None) -> int | None:
    """Returns a body's size by the headers Content-Length and Transfer-Encoding, or None if it is chunked.

    Raises Refused if they are malformed.
    """
    # The only transfer coding is chunked, and with a length beside it the end of the body would be ambiguous.
    if encoding is not None and (length is not None or encoding.lower() != "chunked"):
        raise Refused(*heads.MALFORMED)
    if length is None:
        return None
    if not re.fullmatch(_CONTENT_LENGTH, length):
        raise Refused(*heads.MALFORMED)
    return int(length)


@lru_cache(maxsize=1)
def _encoded(text: str) -> bytes:
    """Encodes a body. The result is cached, so that slow clients of the same large document share its bytes."""
    return text.encode()
