"""The REST API as an ASGI application: checks access, reads the body, asks `handler`, and sends its reply.

The event loop answers health checks itself. Every other request may have to wait, so it gets a thread. A body is read only
if its sender may give the order.
"""

import asyncio
import logging
import math
import threading
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future
from contextlib import AsyncExitStack
from dataclasses import replace
from email.utils import formatdate
from functools import lru_cache
from typing import Any, TypeVar

from pgctl.agent.api import access, routes
from pgctl.agent.api.access import Requester
from pgctl.agent.api.connection import PIECE, Connection
from pgctl.agent.api.handler import RequestHandler
from pgctl.agent.api.orders.request import Refused
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.shared.command_queue import Reply
from pgctl.rest import schema

log = logging.getLogger(__name__)

Message = Mapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Result = TypeVar("Result")

_LARGE = 16 * 1024
_TOO_LARGE = 413, "the body of the request is too large"


class Application:
    """Called by uvicorn for each request."""

    def __init__(self, handler: RequestHandler) -> None:
        self._handler = handler
        self._one_a_round = asyncio.Lock()
        """Lets one request start its thread in each round of the event loop, so health checks do not wait behind a crowd."""
        self._large_bodies = asyncio.Semaphore(2)
        """Large bodies wait for each other: 1 MB of JSON may take 100 MB when it is parsed."""

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        connection: Connection = scope["state"]["connection"]
        request = routes.parse_request(
            scope["method"], b"?".join((scope["raw_path"], scope["query_string"])).decode("latin-1")
        )
        headers: dict[str, str] = {}
        for raw_name, raw_value in scope["headers"]:
            name, value = raw_name.decode("latin-1"), raw_value.decode("latin-1")
            headers[name] = f"{headers[name]},{value}" if name in headers else value  # RFC 9110, 5.2
        try:
            reply, close = await self._answer(request, headers, connection, receive)
        except Refused as refused:
            reply, close = refused.reply, True
        except Exception:
            log.exception("an unexpected error kept %s %s from being answered", request.method, request.path)
            reply, close = Reply(500, "internal error: the member's log has the details"), True
        connection.allow(connection.slowest)
        close |= scope["http_version"] == "1.0"  # older versions of uvicorn close without saying so
        # HEAD gets the headers of GET, and uvicorn drops its body.
        body = b"" if request.method == "OPTIONS" else _shared(reply.body)[1]
        await send({"type": "http.response.start", "status": reply.status, "headers": self._head(reply, len(body), close)})
        for start in range(0, len(body) or 1, PIECE):
            if connection.transport.is_closing():
                return
            end = start + PIECE
            await send({"type": "http.response.body", "body": body[start:end], "more_body": end < len(body)})

    async def _answer(
        self, request: HttpRequest, headers: Mapping[str, str], connection: Connection, receive: Receive
    ) -> tuple[Reply, bool]:
        """Returns the reply, and whether a body was left unread. Raises Refused."""
        handler, requester = self._handler, _requester(headers, connection)
        length = int(headers["content-length"]) if "content-length" in headers else None
        chunked = "transfer-encoding" in headers
        unread = chunked or bool(length)
        if request.is_health_check:
            return handler.refusal(request, requester) or handler.answer(request, requester), unread
        async with self._one_a_round:
            await asyncio.sleep(0)
        if not request.changes:
            return await _in_thread(connection, lambda: self._read(request, requester)), unread
        if refusal := await _in_thread(connection, lambda: handler.refusal(request, requester)):
            return refusal, unread
        async with AsyncExitStack() as until_answered:
            if chunked or length is not None:
                if (length or 0) > schema.BODY_LIMIT:
                    raise Refused(*_TOO_LARGE)
                if length is None or length > _LARGE:
                    await self._wait_for_turn(connection)
                    until_answered.callback(self._large_bodies.release)
                connection.allow(connection.slowest)
                request, unread = replace(request, body=await _body(connection, receive)), False
            return await _in_thread(connection, lambda: handler.answer(request, requester)), unread

    def _read(self, request: HttpRequest, requester: Requester) -> Reply:
        reply = self._handler.refusal(request, requester) or self._handler.answer(request, requester)
        return replace(reply, body=_shared(reply.body)[0])

    async def _wait_for_turn(self, connection: Connection) -> None:
        """Raises Refused."""
        connection.allow(2 * connection.slowest)
        try:
            async with asyncio.timeout(connection.slowest):
                await self._large_bodies.acquire()
        except TimeoutError:
            raise Refused(503, "other large requests are under way") from None

    def _head(self, reply: Reply, length: int, close: bool) -> list[tuple[bytes, bytes]]:
        headers = {"Date": formatdate(usegmt=True), **reply.headers, "Content-Length": str(length)}
        if length:
            headers["Content-Type"] = reply.content_type
        if close:
            headers["Connection"] = "close"
        headers |= self._handler.options.headers
        return [(name.encode(), value.encode("latin-1")) for name, value in headers.items()]


def _requester(headers: Mapping[str, str], connection: Connection) -> Requester:
    origin, host, site = (headers.get(name, "") for name in ("origin", "host", "sec-fetch-site"))
    return Requester(
        connection.peer,
        headers.get("authorization", ""),
        connection.has_certificate,
        headers.get("from", ""),
        connection.is_local,
        access.foreign_page(origin, host, site),
        host if origin or site else "",
    )


async def _body(connection: Connection, receive: Receive) -> bytes:
    """Raises Refused, so that a part of a body is never taken for an order."""
    body = bytearray()
    while not connection.transport.is_closing() and (message := await receive())["type"] == "http.request":
        body += message["body"]
        if len(body) > schema.BODY_LIMIT:
            raise Refused(*_TOO_LARGE)
        if not message["more_body"]:
            return bytes(body)
    raise Refused(400, "the request is incomplete")


async def _in_thread(connection: Connection, work: Callable[[], Result]) -> Result:
    """Raises Refused if no thread can be started. asyncio's pool is not used: the agent could not exit while it waits."""
    future: Future[Result] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001  (raised again in the task that waits)
            future.set_exception(error)

    try:
        threading.Thread(target=run, name="rest-request", daemon=True).start()
    except RuntimeError:
        raise Refused(503, "the member cannot start another thread") from None
    connection.allow(math.inf)
    return await asyncio.wrap_future(future)


@lru_cache(maxsize=1)
def _shared(text: str) -> tuple[str, bytes]:
    """The text and its bytes. Clients that take the same large document slowly share one copy of both."""
    return text, text.encode()
