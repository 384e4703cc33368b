"""An HTTP server before a store's, which spoils answers: what gateways, proxies and dying servers send instead of them.

A request is passed on first, so that what it asks for is done; then its answer is replaced. A watch is not passed on,
as its answer has no end.
"""

import re
import socket
import ssl
import struct
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass(frozen=True)
class SpoiledAnswer:
    """`raw` is sent as it stands instead of the answer, or after what `keep` slices from its head. Then the connection is
    closed, or even reset, unless the answer is `whole`. `refuses`: who believes it may take the write for not done.
    """

    name: str
    raw: bytes = b""
    keep: int = 0
    reset: bool = False
    whole: bool = False
    refuses: bool = False


def complete_answer(status: int, body: str, kind: str = "text/html", *headers: str) -> SpoiledAnswer:
    """A complete answer of that status."""
    head = [f"HTTP/1.1 {status} Said", f"content-type: {kind}", f"content-length: {len(body.encode())}", *headers]
    raw = "\r\n".join([*head, "", body]).encode()
    refuses = 400 <= status < 500 and status not in (408, 499)
    return SpoiledAnswer(f"{status} {kind} {body[:12] or 'empty'}", raw, whole=True, refuses=refuses)


HTML = "<html>Bad Gateway</html>"
JSON = "application/json"
_WATCH = re.compile(r"/watch$|[?&](watch|wait)=")
SPOILED_ANSWERS = (
    complete_answer(200, HTML),
    complete_answer(200, ""),
    complete_answer(200, "{}", JSON),
    complete_answer(200, "null", JSON),
    complete_answer(200, '{"result": {}}', JSON),
    complete_answer(200, '{"node": 5}', JSON),
    complete_answer(200, "false", JSON),
    complete_answer(204, ""),
    complete_answer(200, '{"status": "ok"}', JSON, "x-consul-index: 7", "x-etcd-index: x"),
    complete_answer(302, "", "text/html", "location: /login"),
    complete_answer(400, HTML),
    complete_answer(401, "{}", JSON),
    complete_answer(403, HTML),
    complete_answer(404, HTML),
    complete_answer(408, HTML),
    complete_answer(499, ""),
    complete_answer(404, '{"error": "no route"}', JSON),
    complete_answer(409, "{}", JSON),
    complete_answer(429, HTML),
    complete_answer(502, HTML),
    complete_answer(504, ""),
    complete_answer(500, '{"message": "Key not found"}', JSON),
    SpoiledAnswer("closed without a word"),
    SpoiledAnswer("reset without a word", reset=True),
    SpoiledAnswer("reset in the head", b"HTTP/1.1 200 OK\r\n", reset=True),
    SpoiledAnswer("less than announced", keep=-3),
    SpoiledAnswer("reset in the body", keep=-3, reset=True),
    SpoiledAnswer("no HTTP", bytes(range(128, 256)) * 8),
    SpoiledAnswer("a chunk cut short", b'HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nff\r\n{"header'),
    SpoiledAnswer("no length", b"HTTP/1.1 200 OK\r\ncontent-length: many\r\n\r\n{}"),
)


class SpoilingProxy:
    """Sends `spoiled`, if there is one, in answer to each request (`METHOD path`) that matches `about`.

    `passed_on` are those requests.
    """

    def __init__(self) -> None:
        self.port = 0
        self.spoiled: SpoiledAnswer | None = None
        self.about = re.compile("")
        self.passed_on: list[str] = []

    def spoil_with(self, spoiled: SpoiledAnswer | None, about: str = "") -> None:
        self.spoiled, self.about, self.passed_on = spoiled, re.compile(about), []


@contextmanager
def spoiling_proxy(url: str, context: ssl.SSLContext | None = None) -> Iterator[SpoilingProxy]:
    """Runs one before the server at `url`, on a port of the loopback, without TLS."""
    state = SpoilingProxy()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, format: str, *arguments: object) -> None:
            """Says nothing."""

        def _answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length") or 0)) or None
            what = f"{self.command} {self.path}"
            spoiled, passed_on = (
                state.spoiled if state.about.search(what) else None,
                state.passed_on,
            )  # as it came, not as it goes
            honest = b"" if _WATCH.search(self.path) else self._ask(body)
            if spoiled is None:
                self.wfile.write(honest)
                return
            passed_on.append(what)
            self.wfile.write(honest[: spoiled.keep] + spoiled.raw if spoiled.keep else spoiled.raw)
            self.close_connection = not spoiled.whole
            if spoiled.reset:  # Source: socket(7), SO_LINGER
                self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                self.connection.close()

        def _ask(self, body: bytes | None) -> bytes:
            headers = {name: value for name, value in self.headers.items() if name.lower() not in ("host", "connection")}
            request = urllib.request.Request(url + self.path, body, headers, method=self.command)
            try:
                with urllib.request.urlopen(request, timeout=10, context=context) as answer:
                    status, found, sent = answer.status, answer.read(), answer.headers.items()
            except urllib.error.HTTPError as error:
                with error:
                    status, found, sent = error.code, error.read(), error.headers.items()
            kept = [
                f"{name}: {value}"
                for name, value in sent
                if name.lower() not in ("content-length", "transfer-encoding", "connection")
            ]
            head = "\r\n".join([f"HTTP/1.1 {status} Said", *kept, f"content-length: {len(found)}", "", ""]).encode()
            whole: bytes = head + found
            return whole

        do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = _answer

    class Server(ThreadingHTTPServer):
        daemon_threads = True

        def handle_error(self, request: object, client_address: object) -> None:
            """A connection that the client has cut."""

    with Server(("127.0.0.1", 0), Handler) as server:
        state.port = server.server_port
        thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield state
        server.shutdown()
        thread.join(5)
